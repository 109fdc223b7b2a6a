//! Cluster setups and assertions shared by these tests.

use std::time::Duration;

use almandine_tests::cluster::{Cluster, Plan, Topology};
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Value, info_field};

/// Generous enough for a busy host.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// An error reply.
pub(crate) fn error(text: impl AsRef<str>) -> Value {
    Value::Error(text.as_ref().as_bytes().to_vec())
}

/// Starts primary 0 with all slots, and replica 1.
#[track_caller]
pub(crate) fn pair(args: &[&str]) -> Cluster {
    let cluster = Plan::new().args(args).start(2);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.call_ok(0, "CLUSTER SET-CONFIG-EPOCH 1");
    cluster.call_ok(1, "CLUSTER SET-CONFIG-EPOCH 2");
    cluster.meet(0, 1);
    cluster.wait_for_topology("two nodes", |topology| topology.nodes.len() == 2);
    cluster.call_ok(1, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    cluster.wait_for_topology("a replica", |topology| topology.replicas().count() == 1);
    wait_for_links(&cluster, &[1]);
    cluster
}

/// Starts primary 0 with all slots, and the given number of replicas.
#[track_caller]
pub(crate) fn shard(replicas: usize, args: &[&str]) -> Cluster {
    let cluster = Plan::new().args(args).start(1 + replicas);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    for number in 1..=replicas {
        cluster.meet(number, 0);
    }
    cluster.wait_for_topology("all nodes have joined", |topology| {
        topology.nodes.len() == 1 + replicas
    });
    let numbers: Vec<usize> = (1..=replicas).collect();
    for number in &numbers {
        cluster.call_ok(*number, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    }
    cluster.wait_for_topology("replicas", |topology| {
        topology.replicas().count() == replicas
    });
    wait_for_links(&cluster, &numbers);
    cluster.wait_until_ok();
    cluster
}

/// Waits until the replication links of these replicas are up.
#[track_caller]
pub(crate) fn wait_for_links(cluster: &Cluster, replicas: &[usize]) {
    for replica in replicas {
        cluster.wait_for_field(*replica, "master_link_status", "up");
    }
}

/// Waits until a removed node knows no peers.
#[track_caller]
pub(crate) fn assert_alone(cluster: &Cluster, number: usize) {
    let is_alone = wait_until(TIMEOUT, || {
        info(cluster, number, "cluster_known_nodes") == "1"
    });
    assert!(
        is_alone,
        "node {number} still has peers\n{}",
        cluster.logs()
    );
}

/// A field of CLUSTER INFO; empty if there is none.
#[track_caller]
pub(crate) fn info(cluster: &Cluster, number: usize, name: &str) -> String {
    field(cluster, number, "CLUSTER INFO", name)
}

/// A field of INFO replication; empty if there is none.
#[track_caller]
pub(crate) fn replication(cluster: &Cluster, number: usize, name: &str) -> String {
    field(cluster, number, "INFO replication", name)
}

#[track_caller]
fn field(cluster: &Cluster, number: usize, command: &str, name: &str) -> String {
    let info = cluster.call_ok(number, command).text();
    let info = info.unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}

/// Whether every slot has one owner.
pub(crate) fn is_covered(topology: &Topology) -> bool {
    topology.slot_count() == 16384
}
