//! When a primary is replaced, and when it is not.

use std::time::{Duration, Instant};

use almandine_tests::process::{LinkFault, TestNode, wait_until};
use almandine_tests::resp::Value;

use crate::availability::{ENDLESS, assert_serves, group, group_plan, send};

const DURABLE: [&str; 4] = ["--ack-mode", "durable", "--min-insync", "2"];
const SHORT_STALL_TIMEOUT: [&str; 2] = ["--cluster-stall-timeout", "2000"];

#[test]
fn a_primary_with_a_stuck_command_thread_is_replaced_and_fails_its_probes() {
    let (group, former) = group(
        group_plan(&SHORT_STALL_TIMEOUT).args(&["--enable-debug-command", "yes"]),
        3,
    );
    let _client = send(&group, former, &["DEBUG", "SLEEP", "600"]);
    assert_serves(&group, group.wait_for_primary_except(Some(former)));
    group.wait("failing probes", |it| {
        ["/healthz", "/readyz", "/primary", "/replica"]
            .iter()
            .all(|path| !it.passes_probe(former, path))
    });
}

#[test]
fn a_manual_failover_does_not_need_the_stalled_primary() {
    let (group, former) = group(group_plan(&["--cluster-stall-timeout", "0"]), 3);
    let (_client, replica) = (
        send(&group, former, &["EVAL", ENDLESS, "0"]),
        (former + 1) % 3,
    );
    group.wait("the replica to notice", |it| {
        it.group_field(replica, "group_state") == "no-primary"
            && !it.passes_probe(former, "/primary")
    });
    group.call_ok(replica, "REPLICAOF NO ONE");
    assert_serves(&group, replica);
}

#[test]
fn a_primary_whose_data_port_is_cut_off_is_replaced() {
    let (group, former) = group(group_plan(&DURABLE).args(&SHORT_STALL_TIMEOUT).proxies(), 3);
    group.block_client_port(former, LinkFault::Silent);
    assert_serves(&group, group.wait_for_primary_except(Some(former)));
}

#[test]
fn a_primary_steps_down_only_after_its_replicas_extra_time_for_a_large_write() {
    // Without an AOF, a slow disk cannot be another reason to step down.
    let plan = group_plan(&DURABLE).args(&["--appendonly", "no"]);
    let (group, former) = group(plan.args(&SHORT_STALL_TIMEOUT).proxies(), 3);
    let (mut client, large) = (group.client(former), "v".repeat(120 << 20));
    let queued = client.pipeline(&[vec!["MULTI"], vec!["SET", "k", &large]]);
    queued.expect("the write is queued");
    group.block_client_port(former, LinkFault::Silent);
    client.send(&["EXEC"]).expect("the node is connected");
    // The write earns 12 s. Without it, the primary steps down after 4 s of silence.
    let is_cut_off = || group.logs().contains("no replica reaches");
    assert!(!wait_until(Duration::from_secs(7), is_cut_off));
    assert_serves(&group, group.wait_for_primary_except(Some(former)));
}

#[test]
fn fails_over_when_all_replicas_lag() {
    let (mut group, former) = group(
        group_plan(&DURABLE)
            .args(&["--cluster-stall-timeout", "0"])
            .proxies(),
        3,
    );
    group.block_client_port(former, LinkFault::Closed);
    group.wait("both replicas to lag", |it| {
        it.group_field(former, "group_state") == "impaired"
    });
    group.kill(former);
    assert_serves(&group, group.wait_for_primary_except(None));
}

#[test]
fn node_timeout_applies_to_frozen_but_not_killed_primary() {
    let (mut group, primary) = group(group_plan(&["--cluster-node-timeout", "600000"]), 3);
    group.freeze(primary);
    let is_replaced = || {
        group
            .running()
            .into_iter()
            .any(|number| group.passes_probe(number, "/primary"))
    };
    assert!(!wait_until(Duration::from_secs(3), is_replaced));
    group.thaw(primary);
    assert_serves(&group, primary);
    group.kill(primary);
    assert_serves(&group, group.wait_for_primary_except(None));
}

#[test]
fn a_timeout_that_equals_the_default_survives_config_rewrite() {
    let nodes = group_plan(&[]).start(1);
    for (value, is_written) in [("2000", true), ("auto", false)] {
        nodes.call_ok(0, &format!("CONFIG SET cluster-node-timeout {value}"));
        nodes.call_ok(0, "CONFIG REWRITE");
        let file = std::fs::read_to_string(nodes.dir(0).path("server.conf")).expect("the file");
        assert_eq!(
            file.contains("cluster-node-timeout 2000"),
            is_written,
            "{file}"
        );
        let shown = ["cluster-node-timeout", "2000"].map(Value::bulk).to_vec();
        assert_eq!(
            nodes.call_ok(0, "CONFIG GET cluster-node-timeout"),
            Value::Array(shown)
        );
    }
}

#[test]
fn an_idle_standalone_node_rarely_wakes() {
    let node = TestNode::start();
    let (started, before) = (Instant::now(), node.context_switches());
    wait_until(Duration::from_secs(30), || {
        node.context_switches() > before + 100
    });
    let rate = (node.context_switches() - before) as f64 / started.elapsed().as_secs_f64();
    assert!(rate < 60.0, "{rate} wakeups a second");
}

#[test]
fn a_command_that_is_still_computing_gets_more_time() {
    // With a threshold of 0 a script never yields to send BUSY replies, so it occupies its thread like a slow command.
    let (group, former) = group(
        group_plan(&SHORT_STALL_TIMEOUT).args(&["--busy-reply-threshold", "0"]),
        3,
    );
    let started = Instant::now();
    let _client = send(&group, former, &["EVAL", ENDLESS, "0"]);
    assert_serves(&group, group.wait_for_primary_except(Some(former)));
    assert!(
        started.elapsed() > Duration::from_secs(6),
        "{}",
        group.logs()
    );
}
