//! Nodes that wait for their replicas before they acknowledge.
//!
//! With `ack-mode durable`, a write waits for every replica in the in-sync set. A replica leaves that set after lagging
//! for `isr-timeout`. `min-insync` counts the primary too.

use std::time::Duration;

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::Value;

use crate::cluster::fixture::{TIMEOUT, error, pair, replication};

const UNCERTAIN: &str = "UNCERTAIN The in-sync replicas have not confirmed the data that this request read or wrote. A write may be kept or lost.";
/// Long enough for a reply to arrive unless it is being held back.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// Starts primary 0 with two in-sync replicas.
#[track_caller]
fn trio(args: &[&str]) -> Cluster {
    let durable = ["--appendonly", "yes", "--ack-mode", "durable"];
    let cluster = Plan::new().args(&durable).args(args).start(3);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    for number in [1, 2] {
        cluster.meet(number, 0);
    }
    cluster.wait_for_topology("three nodes", |topology| topology.nodes.len() == 3);
    for number in [1, 2] {
        cluster.call_ok(number, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    }
    cluster.wait_until_ok();
    wait_for_in_sync(&cluster, 2);
    cluster
}

#[track_caller]
fn wait_for_in_sync(cluster: &Cluster, count: usize) {
    cluster.wait_for_field(0, "insync_replicas", &count.to_string());
}

fn pong() -> Value {
    Value::Simple(b"PONG".to_vec())
}

#[test]
fn dead_replica_leaves_and_rejoins_in_sync_set() {
    let mut cluster = trio(&[]);
    assert_eq!(cluster.call(0, "SET k 1"), Value::ok());
    for number in 0..3 {
        cluster.wait_for_field(number, "ack_mode", "durable");
    }
    assert!(replication(&cluster, 0, "slave0").ends_with(",insync=yes"));
    cluster.kill(2);
    assert_eq!(cluster.call(0, "SET k 2"), Value::ok());
    wait_for_in_sync(&cluster, 1);
    cluster.restart(2).expect("the server starts");
    wait_for_in_sync(&cluster, 2);
    assert_eq!(cluster.call(0, "INCR k"), Value::Integer(3));
}

#[test]
fn replica_that_keeps_pausing_leaves_in_sync_set() {
    let mut cluster = trio(&["--min-insync", "2"]);
    let mut client = cluster.client(0);
    let has_left = wait_until(TIMEOUT, || {
        cluster.freeze(2);
        client
            .send(&["SET", "k", "1"])
            .expect("the write to the socket succeeds");
        let is_acknowledged = wait_until(QUIET_PERIOD, || client.is_readable());
        cluster.thaw(2);
        assert_eq!(client.receive().unwrap(), Value::ok());
        // On a busy host, one pause can also exceed `isr-timeout`.
        is_acknowledged && cluster.logs().contains("Removing a slow replica")
    });
    assert!(has_left, "{}", cluster.logs());
    wait_for_in_sync(&cluster, 1);
}

#[test]
fn writes_are_refused_while_too_few_are_in_sync() {
    let mut cluster = trio(&["--min-insync", "3"]);
    assert_eq!(cluster.call(0, "SET k 1"), Value::ok());
    cluster.kill(1);
    wait_for_in_sync(&cluster, 1);
    let missing = cluster.port(1);
    let refused = error(format!(
        "NOREPLICAS Not enough good replicas to write. Waiting for 127.0.0.1:{missing}."
    ));
    cluster.wait("the error to name the replica", |it| {
        it.call(0, "SET k 2") == refused
    });
    for line in ["SET k 2", "INCR k", "DEL k"] {
        assert_eq!(cluster.call(0, line), refused, "{line}");
    }
    assert_eq!(cluster.call(0, "GET k"), Value::bulk("1"));
    // Reads also work after a heartbeat, which the dead replica never confirms.
    let offset = replication(&cluster, 0, "master_repl_offset");
    cluster.call_ok(0, "CONFIG SET repl-ping-replica-period 1");
    cluster.wait("a heartbeat", |it| {
        replication(it, 0, "master_repl_offset") != offset
    });
    assert_eq!(cluster.call(0, "GET k"), Value::bulk("1"));
    assert_eq!(cluster.call(0, "CONFIG SET min-insync 2"), Value::ok());
    assert_eq!(cluster.call(0, "SET k 2"), Value::ok());
    assert_eq!(cluster.call(0, "CONFIG SET min-insync 3"), Value::ok());
    assert_eq!(cluster.call(0, "SET k 3"), refused);
    cluster.restart(1).expect("the server starts");
    wait_for_in_sync(&cluster, 2);
    assert_eq!(cluster.call(0, "SET k 3"), Value::ok());
}

#[test]
fn ack_timeout_returns_uncertain_and_keeps_connection() {
    let mut cluster = trio(&["--isr-timeout", "600000"]);
    let mut client = cluster.client(0);
    assert_eq!(client.line("SET k 1").unwrap(), Value::ok());
    cluster.call_ok(0, "CONFIG SET ack-timeout 300");
    cluster.freeze(2);
    let lines = ["SET k 2", "GET k", "MULTI", "INCR k", "EXEC"];
    let requests: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    // The pipeline is read as one batch, so all its replies fail together. MULTI on its own would not have to wait.
    let replies = client.pipeline(&requests).expect("replies");
    assert_eq!(replies, vec![error(UNCERTAIN); lines.len()]);
    assert_eq!(client.line("PING").unwrap(), pong());
    assert_eq!(client.line("GET k").unwrap(), error(UNCERTAIN));
    cluster.thaw(2);
    assert!(wait_until(TIMEOUT, || {
        client.line("GET k").unwrap() == Value::bulk("3")
    }));
    cluster.call_ok(0, "CONFIG SET ack-timeout 15000");
    assert_eq!(client.line("INCR k").unwrap(), Value::Integer(4));
}

#[test]
fn unconfirmed_writes_are_not_visible() {
    let mut cluster = trio(&["--isr-timeout", "600000", "--ack-timeout", "600000"]);
    let [mut writer, mut reader, mut other] = [0; 3].map(|number| cluster.client(number));
    assert_eq!(writer.line("SET k old").unwrap(), Value::ok());
    assert_eq!(reader.line("GET k").unwrap(), Value::bulk("old"));
    cluster.freeze(1);
    writer
        .send(&["SET", "k", "new"])
        .expect("the write to the socket succeeds");
    assert!(!wait_until(QUIET_PERIOD, || writer.is_readable()));
    reader
        .send(&["GET", "k"])
        .expect("the write to the socket succeeds");
    assert!(!wait_until(QUIET_PERIOD, || reader.is_readable()));
    // Commands without keys are not delayed.
    assert_eq!(other.line("PING").unwrap(), pong());
    cluster.thaw(1);
    assert_eq!(writer.receive().unwrap(), Value::ok());
    assert_eq!(reader.receive().unwrap(), Value::bulk("new"));
}

/// One of two nodes has no quorum, so an operator must intervene.
#[test]
fn takeover_resumes_writes_after_only_replica_dies() {
    let args = [
        "--appendonly",
        "yes",
        "--ack-mode",
        "durable",
        "--ack-timeout",
        "300",
    ];
    let mut cluster = pair(&args);
    cluster.wait_until_ok();
    wait_for_in_sync(&cluster, 1);
    assert_eq!(cluster.call(0, "SET k 1"), Value::ok());
    cluster.kill(1);
    assert_eq!(cluster.call(0, "SET k 2"), error(UNCERTAIN));
    assert!(wait_until(TIMEOUT, || {
        cluster.call(0, "CLUSTER FAILOVER TAKEOVER") == Value::ok()
    }));
    wait_for_in_sync(&cluster, 0);
    assert_eq!(cluster.call(0, "INCR k"), Value::Integer(3));
    cluster.restart(1).expect("the server starts");
    wait_for_in_sync(&cluster, 1);
    assert_eq!(cluster.call(0, "INCR k"), Value::Integer(4));
}

#[test]
fn ack_mode_changes_at_runtime() {
    let cluster = pair(&["--appendonly", "yes"]);
    cluster.wait_until_ok();
    cluster.wait_for_field(0, "ack_mode", "async");
    assert_eq!(cluster.call(0, "CONFIG SET ack-mode durable"), Value::ok());
    wait_for_in_sync(&cluster, 1);
    cluster.wait_for_field(1, "ack_mode", "durable");
    assert_eq!(cluster.call(0, "SET k 1"), Value::ok());
    assert_eq!(cluster.call(0, "CONFIG SET ack-mode async"), Value::ok());
    cluster.wait_for_field(1, "ack_mode", "async");
    wait_for_in_sync(&cluster, 0);
    assert_eq!(cluster.call(0, "INCR k"), Value::Integer(2));
}
