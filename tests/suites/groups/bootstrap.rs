//! Forming a group through `cluster-seeds`.

use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, wait_until};
use almandine_tests::resp::Value;

use crate::groups::fixture::{
    NOT_SERVING, TIMEOUT, error, nodes, sole_primary, wait_until_healthy,
};
use crate::groups::seeded::{Member, members, wait_for_single_group};

#[test]
fn new_group_node_behaves_like_standalone() {
    let group = nodes(1, &[]);
    let mut client = group.client(0);
    for (line, reply) in [
        ("SET a 1", Value::ok()),
        ("MSET b 2 c 3", Value::ok()),
        ("SELECT 15", Value::ok()),
        ("SET d 4", Value::ok()),
        ("MOVE d 3", Value::Integer(1)),
        ("SWAPDB 0 3", Value::ok()),
        ("SELECT 0", Value::ok()),
        ("GET d", Value::bulk("4")),
        ("COPY d e DB 9", Value::Integer(1)),
    ] {
        assert_eq!(client.line(line).expect("a reply"), reply, "{line}");
    }
}

#[test]
fn lone_node_is_primary_immediately() {
    for mode in [ClusterMode::Group, ClusterMode::Cluster] {
        for _ in 0..10 {
            let alone = Plan::new().mode(mode).start(1);
            assert_eq!(alone.group_field(0, "role"), "master", "{}", alone.logs());
        }
    }
}

#[test]
fn nodes_that_start_at_the_same_moment_become_one_group() {
    for _ in 0..3 {
        let members = members(3);
        let nodes: Vec<ServerProcess> = std::thread::scope(|scope| {
            let start = |member: &Member| member.builder.clone().run();
            let starting: Vec<_> = members
                .iter()
                .map(|member| scope.spawn(move || start(member)))
                .collect();
            let started = starting.into_iter().map(|thread| thread.join());
            let started = started.map(|node| {
                node.expect("the thread does not panic")
                    .expect("the server starts")
            });
            started.collect()
        });
        wait_for_single_group(&nodes, &members);
    }
}

#[test]
fn node_with_keys_stays_primary_in_any_join_order() {
    for _ in 0..3 {
        let members = members(3);
        let first = members[2].builder.clone().run().expect("the server starts");
        let mut client = first.client();
        let reply = client.line("SET lost 1").expect("a reply");
        assert_eq!(reply, error(NOT_SERVING), "its seeds may have keys");
        // With itself as the only seed, the node has no peers to wait for.
        let line = format!("CONFIG SET cluster-seeds 127.0.0.1:{}", members[2].port);
        assert_eq!(client.line(&line).expect("a reply"), Value::ok());
        let is_kept = wait_until(TIMEOUT, || {
            client.line("SET kept 1").expect("a reply") == Value::ok()
        });
        assert!(is_kept, "a node without peers must accept writes");
        let peers: Vec<ServerProcess> = std::thread::scope(|scope| {
            let starting: Vec<_> = members[..2]
                .iter()
                .map(|member| scope.spawn(|| member.builder.clone().run()))
                .collect();
            let started = starting.into_iter().map(|thread| thread.join());
            let started = started.map(|node| {
                node.expect("the thread does not panic")
                    .expect("the server starts")
            });
            started.collect()
        });
        let nodes: Vec<ServerProcess> = peers.into_iter().chain([first]).collect();
        assert_eq!(wait_for_single_group(&nodes, &members), 2);
        for node in &nodes {
            let reply = node.client().line("GET kept");
            assert_eq!(reply.expect("a reply"), Value::bulk("1"));
        }
    }
}

/// Returns whether a node has logged that it refuses to merge for `reason`.
fn logs_merge_refusal(group: &Cluster, reason: &str) -> bool {
    let logs = group.logs();
    let mut lines = logs.lines();
    lines.any(|line| line.contains("Cannot join a peer") && line.contains(reason))
}

#[test]
fn nodes_with_keys_merge_only_after_flush() {
    let mut group = nodes(2, &[]);
    group.allow_warning("Cannot join a peer");
    for number in 0..2 {
        // A node takes writes as soon as it has a role.
        let line = format!("SET own {number}");
        let is_set = wait_until(TIMEOUT, || group.call(number, &line) == Value::ok());
        assert!(is_set, "{}", group.logs());
    }
    group.meet(1, 0);
    let is_logged = wait_until(TIMEOUT, || logs_merge_refusal(&group, "both have keys"));
    assert!(is_logged, "{}", group.logs());
    for number in 0..2 {
        let own = Value::bulk(number.to_string().as_str());
        assert_eq!(group.call(number, "GET own"), own);
    }
    group.call_ok(1, "FLUSHALL");
    assert_eq!(wait_until_healthy(&group), 0);
    group.wait_for_reply(1, "GET own", &Value::bulk("0"));
}

#[test]
fn groups_of_different_names_and_clusters_refuse_each_other() {
    let mut group = nodes(1, &[]);
    let other = group.add(&["--replication-group", "other"]);
    group.allow_warning("Cannot join a peer");
    let mut cluster = Plan::new().mode(ClusterMode::Cluster).start(1);
    cluster.allow_warning("Cannot join a peer");
    group.meet(other, 0);
    let is_logged = wait_until(TIMEOUT, || {
        logs_merge_refusal(&group, "replication group 'other'")
            && logs_merge_refusal(&group, "replication group 'mymaster'")
    });
    assert!(is_logged, "{}", group.logs());
    let bus = group.bus(0);
    let line = format!("CLUSTER MEET 127.0.0.1 {} {}", group.port(0), bus.port());
    let reply = cluster.call(0, &line);
    let text = "ERR The node is incompatible: it belongs to the replication group 'mymaster'";
    assert_eq!(reply, crate::groups::fixture::error(text));
    let is_logged = wait_until(TIMEOUT, || {
        logs_merge_refusal(&group, "it runs in cluster mode")
    });
    assert!(is_logged, "{}", group.logs());
    for number in [0, other] {
        assert_eq!(group.group_field(number, "group_nodes"), "1");
        assert_eq!(group.group_field(number, "role"), "master");
    }
    assert_eq!(
        sole_primary(&group),
        None,
        "each is the primary of a separate group"
    );
}

/// Returns the startup error for `args`.
fn startup_error(args: &[&str]) -> String {
    let started = ServerBuilder::new(Server::Almandine).args(args).run();
    match started {
        Ok(_) => panic!("{args:?} was accepted"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn conflicting_options_are_rejected_at_startup() {
    for (args, reason) in [
        (
            &["--replication-group", "a", "--cluster-enabled", "yes"][..],
            "cluster-enabled and replication-group are mutually exclusive",
        ),
        (
            &["--replication-group", "a", "--replicaof", "127.0.0.1 1"],
            "replicaof cannot be combined with replication-group",
        ),
        (&["--replication-group", "a b"], "group name must be"),
    ] {
        let message = startup_error(args);
        assert!(message.contains(reason), "{args:?}: {message}");
    }
}

#[test]
fn a_directory_belongs_to_its_group() {
    let mut group = nodes(1, &[]);
    // A new node persists its membership before it accepts a write, but after it starts listening.
    group.wait_for_reply(0, "SET key value", &Value::ok());
    group.kill(0);
    let refused = group.restart_with(0, &["--replication-group", "other"]);
    let refused = refused.expect_err("the directory belongs to another group");
    let reason = "this node was a member of the replication group 'mymaster'";
    assert!(refused.contains(reason), "{refused}");
    group.allow_warning("this node was a member");
}
