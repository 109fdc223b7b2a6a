//! How clients learn that roles have changed.

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::LinkFault;
use almandine_tests::resp::{Client, Value};

use crate::availability::{assert_serves, group, group_plan, send};

fn connect(nodes: &Cluster, number: usize, lines: &[&str]) -> Client {
    let mut client = nodes.client(number);
    for line in lines {
        assert!(!client.line(line).expect("a reply").is_error(), "{line}");
    }
    client
}

/// Returns a connection that is a second old. A promoted node keeps younger ones open, because it assumes that they
/// have reconnected after the failover.
fn established(nodes: &Cluster, number: usize) -> Client {
    let mut client = nodes.client(number);
    nodes.wait("the connection to be one second old", |_| {
        client
            .line("CLIENT INFO")
            .expect("a reply")
            .text()
            .is_some_and(|it| !it.contains(" age=0 "))
    });
    client
}

#[test]
fn promoted_group_node_disconnects_all_but_the_requester() {
    let (group, former) = group(group_plan(&[]), 3);
    let (next, other) = ((former + 1) % 3, (former + 2) % 3);
    // StackExchange.Redis (SE.Redis) refreshes its cached roles on a message to this channel.
    let mut watcher = connect(&group, other, &["SUBSCRIBE app:__Booksleeve_MasterChanged"]);
    let mut requester = connect(&group, next, &["PING"]);
    let mut idle = established(&group, next);
    assert_eq!(
        requester.line("REPLICAOF NO ONE").expect("a reply"),
        Value::ok()
    );
    assert_eq!(idle.until_closed().expect("the connection is closed"), []);
    assert_serves(&group, next);
    assert_eq!(
        requester
            .line("SET a 1")
            .expect("the connection stays open"),
        Value::ok()
    );
    let notice = Value::Array(
        ["message", "app:__Booksleeve_MasterChanged", "*"]
            .map(Value::bulk)
            .to_vec(),
    );
    for _ in 0..3 {
        assert_eq!(watcher.receive().expect("the notice is repeated"), notice);
    }
    for number in [former, other] {
        assert_eq!(
            group.call(number, &format!("REPLICAOF 127.0.0.1 {}", group.port(next))),
            Value::ok()
        );
    }

    group.call_ok(other, "CONFIG SET failover-disconnect-clients no");
    let mut idle = established(&group, other);
    group.call_ok(other, "REPLICAOF NO ONE");
    assert_serves(&group, other);
    assert_eq!(
        idle.line("SET a 2").expect("the connection stays open"),
        Value::ok()
    );
}

#[test]
fn a_promoted_cluster_node_disconnects_only_clients_that_cache_roles() {
    let cluster = Plan::new()
        .args(&["--cluster-primaries", "1"])
        .start_seeded(2);
    let next = 1 - cluster.wait_for_primary_except(None);
    let mut caching = connect(&cluster, next, &["CLIENT SETINFO lib-name SE.Redis"]);
    let mut other = established(&cluster, next);
    cluster.call_ok(next, "CLUSTER FAILOVER");
    assert_eq!(
        caching.until_closed().expect("the connection is closed"),
        []
    );
    assert!(other.line("PING").is_ok());
}

#[test]
fn a_demoted_primary_refuses_at_most_one_write_before_it_disconnects() {
    let (group, former) = group(group_plan(&[]), 3);
    let mut writer = connect(&group, former, &["SET a 1", "FAILOVER"]);
    let mut refusals = 0;
    group.wait("the disconnect", |_| {
        writer
            .line("SET a 1")
            .map(|reply| refusals += u32::from(reply.is_error()))
            .is_err()
    });
    assert!(refusals <= 1, "{refusals} writes were refused");
}

#[test]
fn isolated_primary_releases_blocked_subscribed_and_caching_clients() {
    let (group, former) = group(group_plan(&[]).proxies(), 3);
    let mut blocked = send(&group, former, &["BLPOP", "jobs", "0"]);
    let mut subscribed = connect(&group, former, &["SUBSCRIBE news"]);
    let mut caching = connect(
        &group,
        former,
        &["HELLO 3", "CLIENT TRACKING ON", "GET kept"],
    );
    group.isolate(former, LinkFault::Silent);
    assert_eq!(
        blocked.until_closed().expect("the connection is closed"),
        []
    );
    assert_eq!(
        subscribed.until_closed().expect("the connection is closed"),
        []
    );
    assert!(
        matches!(caching.receive(), Ok(Value::Push(push)) if push[0] == Value::bulk("invalidate"))
    );
}

#[test]
fn only_the_topology_refresh_of_lettuce_7_omits_a_failed_primary() {
    const REFRESH: &str = "lettuce#ClusterTopologyRefresh";
    let mut cluster = Plan::new()
        .args(&["--ack-mode", "durable"])
        .start_shards(1, 2);
    let victim = cluster.owner_of(0);
    let id = cluster.id(victim);
    let is_listed = |cluster: &Cluster, name: &str, version: &str| {
        let name = format!("CLIENT SETNAME {name}");
        let version = format!("CLIENT SETINFO lib-ver {version}");
        let reply = connect(cluster, (victim + 1) % 3, &[&name, &version]).line("CLUSTER NODES");
        let nodes = reply.expect("a reply").text().expect("a string");
        nodes.lines().any(|line| line.starts_with(&id))
    };
    cluster.kill(victim);
    cluster.wait("the node to be omitted", |it| {
        !is_listed(it, REFRESH, "7.8.0.RELEASE")
    });
    assert!(is_listed(&cluster, REFRESH, "6.8.1.RELEASE"));
    assert!(is_listed(&cluster, "application", "7.8.0.RELEASE"));
    cluster.restart(victim).expect("the node starts");
    cluster.wait("the node to be listed", |it| {
        is_listed(it, REFRESH, "7.8.0.RELEASE")
    });
}

#[test]
fn the_client_that_directs_a_switchover_keeps_all_its_connections() {
    let (group, former) = group(group_plan(&[]), 3);
    let next = (former + 1) % 3;
    let library = "CLIENT SETINFO lib-name SE.Redis";
    let mut director =
        [0, 1, 2].map(|number| connect(&group, number, &[library, "CLIENT SETNAME admin"]));
    let mut application = connect(&group, former, &[library, "CLIENT SETNAME application"]);
    let tie_breaker = "SET __Booksleeve_TieBreak next";
    assert_eq!(director[former].line(tie_breaker).unwrap(), Value::ok());
    assert_eq!(
        director[next].line("REPLICAOF NO ONE").unwrap(),
        Value::ok()
    );
    // This pause lasts until the demoted primary has disconnected its clients.
    assert_eq!(
        application
            .until_closed()
            .expect("the connection is closed"),
        []
    );
    assert!(director[former].line(tie_breaker).unwrap().is_error());
    for (number, client) in director.iter_mut().enumerate() {
        assert!(
            !client
                .line("PUBLISH __Booksleeve_MasterChanged next")
                .unwrap()
                .is_error()
        );
        if number != next {
            assert_eq!(
                client
                    .line(&format!("REPLICAOF 127.0.0.1 {}", group.port(next)))
                    .unwrap(),
                Value::ok()
            );
        }
        let info = client.line("INFO replication").unwrap().text().unwrap();
        assert_eq!(info.contains("role:master"), number == next);
    }
}
