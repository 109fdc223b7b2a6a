//! What nodes without settings promise, and what makes a node promise less.

use almandine_cluster::topology::AckMode;
use almandine_tests::cluster::{ClusterMode, Plan};
use almandine_tests::failovers::{Scenario, assert_passes};
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess};
use almandine_tests::resp::Value;

use crate::drop_in::link;

fn start(server: Server, args: &[&str]) -> ServerProcess {
    let builder = ServerBuilder::new(server).own_defaults().args(args);
    builder.run().unwrap()
}

fn call(node: &ServerProcess, line: &str) -> Value {
    node.client().line(line).unwrap()
}

fn parameter(node: &ServerProcess, name: &str) -> String {
    let pair = call(node, &format!("CONFIG GET {name}")).elements();
    pair.unwrap()[1].text().unwrap()
}

#[test]
fn a_killed_node_keeps_every_acknowledged_write() {
    let mut node = start(Server::Almandine, &[]);
    node.wait_for_log("Acknowledged writes survive a crash and a power cut");
    assert_eq!(call(&node, "SET a 1"), Value::ok());
    node.restart(&[]);
    assert_eq!(call(&node, "GET a"), Value::bulk("1"));
}

#[test]
fn a_failover_keeps_every_acknowledged_write() {
    let plan = Plan::new().mode(ClusterMode::Group).own_defaults();
    let mut group = plan.start_seeded(3);
    let primary = group.wait_for_primary_except(None);
    group.wait_for_field(primary, "insync_replicas", "2");
    group
        .node(primary)
        .wait_for_log("a power cut and a failover");
    group.call_ok(primary, "SET a 1");
    group.kill(primary);
    let successor = group.wait_for_primary_except(Some(primary));
    group.wait_for_reply(successor, "GET a", &Value::bulk("1"));
}

/// Each promotion is one CLUSTER FAILOVER FORCE.
#[test]
fn a_pair_is_forced_six_times_in_a_row_and_loses_nothing() {
    let (mode, scenario) = (ClusterMode::Cluster, Scenario::ReverseFailover);
    let report = assert_passes(mode, AckMode::Durable, scenario, 1, 6);
    assert_eq!(report.lost, 0, "{report}");
}

#[test]
fn a_cache_stores_nothing_and_says_so() {
    let mut node = start(Server::Almandine, &["--save", ""]);
    node.wait_for_log("This is a cache");
    assert_eq!(call(&node, "SET a 1"), Value::ok());
    node.restart(&[]);
    assert_eq!(call(&node, "DBSIZE"), Value::Integer(0));
    assert!(!node.dir().join("appendonlydir").exists());
}

#[test]
fn a_rewrite_does_not_turn_a_node_into_a_cache() {
    let dir = Directory::new();
    dir.write("node.conf", "");
    let builder = ServerBuilder::new(Server::Almandine).own_defaults();
    let mut node = builder.config_file(dir.path("node.conf")).run().unwrap();
    for line in ["CONFIG SET maxmemory-policy allkeys-lru", "CONFIG REWRITE"] {
        assert_eq!(call(&node, line), Value::ok());
    }
    node.restart(&[]);
    assert_eq!(parameter(&node, "appendonly"), "yes");
    assert_eq!(parameter(&node, "appendfsync"), "always");
}

#[test]
fn the_names_of_redis_and_valkey_select_their_defaults() {
    let dir = Directory::new();
    for name in ["redis-server", "valkey-server"] {
        let node = start(Server::AlmandineAt(link(&dir, name)), &[]);
        node.wait_for_log("A crash loses the writes since the last snapshot");
        assert_eq!(parameter(&node, "appendfsync"), "everysec");
        assert_eq!(parameter(&node, "ack-mode"), "async");
    }
}
