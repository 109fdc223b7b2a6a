//! Forming a group through `cluster-seeds`.

use almandine_tests::cluster::{Cluster, Formation, Plan};
use almandine_tests::process::{Running, Server, Start, wait_until};
use almandine_tests::resp::Value;

use crate::seeded::{Member, members, wait_until_one};
use crate::stage::{PATIENCE, READONLY, error, leading, nodes, wait_for_answer, wait_until_whole};

#[test]
fn a_fresh_node_of_a_group_is_used_as_one_that_stands_alone() {
    let group = nodes(1, &[]);
    let mut client = group.client(0);
    for (line, answer) in [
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
        assert_eq!(client.line(line).expect("an answer"), answer, "{line}");
    }
}

#[test]
fn a_node_without_others_is_a_primary_from_its_first_answer_on() {
    for formation in [Formation::Group, Formation::Cluster] {
        for _ in 0..10 {
            let alone = Plan::new().formation(formation).start(1);
            assert_eq!(alone.group_field(0, "role"), "master", "{}", alone.logs());
        }
    }
}

#[test]
fn nodes_that_start_at_the_same_moment_become_one_group() {
    for _ in 0..3 {
        let members = members(3);
        let nodes: Vec<Running> = std::thread::scope(|scope| {
            let start = |member: &Member| member.start.clone().run();
            let starting: Vec<_> = members
                .iter()
                .map(|member| scope.spawn(move || start(member)))
                .collect();
            let started = starting.into_iter().map(|thread| thread.join());
            let started = started.map(|node| node.expect("no panic").expect("it starts"));
            started.collect()
        });
        wait_until_one(&nodes, &members);
    }
}

#[test]
fn the_node_that_has_keys_stays_the_primary_whoever_comes_together_first() {
    for _ in 0..3 {
        let members = members(3);
        let first = members[2].start.clone().run().expect("it starts");
        let mut client = first.client();
        let answer = client.line("SET lost 1").expect("an answer");
        assert_eq!(answer, error(READONLY), "the others may have keys");
        // With itself as the only seed, the node has no peers to wait for.
        let line = format!("CONFIG SET cluster-seeds 127.0.0.1:{}", members[2].port);
        assert_eq!(client.line(&line).expect("an answer"), Value::ok());
        let is_kept = wait_until(PATIENCE, || {
            client.line("SET kept 1").expect("an answer") == Value::ok()
        });
        assert!(is_kept, "a node without others takes writes");
        let others: Vec<Running> = std::thread::scope(|scope| {
            let starting: Vec<_> = members[..2]
                .iter()
                .map(|member| scope.spawn(|| member.start.clone().run()))
                .collect();
            let started = starting.into_iter().map(|thread| thread.join());
            let started = started.map(|node| node.expect("no panic").expect("it starts"));
            started.collect()
        });
        let nodes: Vec<Running> = others.into_iter().chain([first]).collect();
        assert_eq!(wait_until_one(&nodes, &members), 2);
        for node in &nodes {
            let answer = node.client().line("GET kept");
            assert_eq!(answer.expect("an answer"), Value::bulk("1"));
        }
    }
}

/// Returns whether a node has logged that it refuses to merge for `reason`.
fn says(group: &Cluster, reason: &str) -> bool {
    let logs = group.logs();
    let mut lines = logs.lines();
    lines.any(|line| line.contains("stay apart") && line.contains(reason))
}

#[test]
fn two_nodes_with_keys_stay_apart_until_one_is_emptied() {
    let mut group = nodes(2, &[]);
    group.announce("stay apart");
    for number in 0..2 {
        // A node takes writes as soon as it has a role.
        let line = format!("SET own {number}");
        let is_set = wait_until(PATIENCE, || group.call(number, &line) == Value::ok());
        assert!(is_set, "{}", group.logs());
    }
    group.meet(1, 0);
    let is_told = wait_until(PATIENCE, || says(&group, "both have keys"));
    assert!(is_told, "{}", group.logs());
    for number in 0..2 {
        let own = Value::bulk(number.to_string().as_str());
        assert_eq!(group.call(number, "GET own"), own);
    }
    group.order(1, "FLUSHALL");
    assert_eq!(wait_until_whole(&group), 0);
    wait_for_answer(&group, 1, "GET own", &Value::bulk("0"));
}

#[test]
fn groups_of_different_names_and_clusters_refuse_each_other() {
    let mut group = nodes(1, &[]);
    let other = group.add(&["--replication-group", "other"]);
    group.announce("stay apart");
    let mut cluster = Plan::new().formation(Formation::Cluster).start(1);
    cluster.announce("stay apart");
    group.meet(other, 0);
    let is_told = wait_until(PATIENCE, || {
        says(&group, "replication group 'other'") && says(&group, "replication group 'mymaster'")
    });
    assert!(is_told, "{}", group.logs());
    let place = group.bus(0);
    let line = format!("CLUSTER MEET 127.0.0.1 {} {}", group.port(0), place.port());
    let answer = cluster.call(0, &line);
    let text = "ERR The node cannot be met: it is of the replication group 'mymaster'";
    assert_eq!(answer, crate::stage::error(text));
    let is_told = wait_until(PATIENCE, || says(&group, "a node of a cluster"));
    assert!(is_told, "{}", group.logs());
    for number in [0, other] {
        assert_eq!(group.group_field(number, "group_nodes"), "1");
        assert_eq!(group.group_field(number, "role"), "master");
    }
    assert_eq!(leading(&group), None, "both lead: each its own group");
}

/// Returns the startup error for `args`.
fn refusal(args: &[&str]) -> String {
    let started = Start::new(Server::Almandine).args(args).run();
    match started {
        Ok(_) => panic!("{args:?} is taken"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn what_does_not_fit_together_is_refused_at_the_start() {
    for (args, reason) in [
        (
            &["--replication-group", "a", "--cluster-enabled", "yes"][..],
            "a node is of a cluster or of a replication group",
        ),
        (
            &["--replication-group", "a", "--replicaof", "127.0.0.1 1"],
            "the group decides whom a node follows",
        ),
        (&["--replication-group", "a b"], "the name of a group"),
        (&["--ack-mode", "durable"], "needs replication-group"),
    ] {
        let said = refusal(args);
        assert!(said.contains(reason), "{args:?}: {said}");
    }
}

#[test]
fn a_directory_belongs_to_its_group() {
    let mut group = nodes(1, &[]);
    group.kill(0);
    let refused = group.restart_with(0, &["--replication-group", "other"]);
    let refused = refused.expect_err("it is another group");
    let reason = "this node has been a node of the replication group 'mymaster'";
    assert!(refused.contains(reason), "{refused}");
    group.announce("this node has been");
}
