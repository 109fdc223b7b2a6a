//! `almandine history`.

use almandine_tests::cluster::Cluster;
use almandine_tests::process::{TestNode, wait_for, wait_until};

use crate::fixture::{
    TIMEOUT, assert_refused, port, run, start_group, wait_until_healthy, with_role,
};

#[track_caller]
fn wait_for_history(group: &Cluster, texts: &[&str]) -> String {
    let read = || run(group.port(group.running()[0]), "history").out;
    let found = wait_for(TIMEOUT, || {
        Some(read()).filter(|all| texts.iter().all(|it| all.contains(it)))
    });
    found.unwrap_or_else(|| panic!("{texts:?}\n{}\n{}", read(), group.logs()))
}

fn primary(group: &Cluster) -> usize {
    wait_until_healthy(group.port(0), 3);
    with_role(group, "master")[0]
}

#[test]
fn tells_a_crash_from_a_pause_and_survives_a_restart_of_all_nodes() {
    let mut group = start_group(3, &["--appendonly", "yes"]);
    let crashed = primary(&group);
    group.kill(crashed);
    let from = format!("Failover from {}", group.host_port(crashed));
    wait_for_history(&group, &[&from, "the primary's process has exited"]);
    group.restart(crashed).expect("a restart");

    let paused = primary(&group);
    group.freeze(paused);
    let peer = (paused + 1) % 3;
    let has_failed_over = || {
        let lines = group
            .call_ok(peer, "HEALTH HISTORY")
            .elements()
            .expect("lines");
        lines
            .iter()
            .filter_map(|it| it.text())
            .any(|it| it.contains("missed heartbeats"))
    };
    assert!(wait_until(TIMEOUT, has_failed_over));
    group.thaw(paused);
    wait_for_history(
        &group,
        &[&format!("{} did not run for", group.host_port(paused))],
    );

    primary(&group);
    run(group.port(0), "failover").success();
    let before = wait_for_history(&group, &["planned switchover"]);
    assert_eq!(before.matches("process has exited").count(), 1, "{before}");
    let is_stored = |node| {
        let stored = std::fs::read_to_string(group.dir(node).path("nodes.conf.history"));
        stored.is_ok_and(|it| it.contains("Planned"))
    };
    assert!(wait_until(TIMEOUT, || (0..3).all(is_stored)));
    (0..3).for_each(|node| group.kill(node));
    (0..3).for_each(|node| group.restart(node).expect("a restart"));
    wait_for_history(&group, &Vec::from_iter(before.lines().skip(1)));
    let later = run(group.port(0), "history --since 2200-01-01T00:00:00Z --json").success();
    assert_eq!(later.trim(), "[]");
}

#[test]
fn names_the_file_of_quarantined_writes() {
    let mut group = start_group(3, &["--appendonly", "yes"]);
    let (old, replicas) = (primary(&group), with_role(&group, "slave"));
    // Without a cluster secret, the password keeps the replicas from receiving the write.
    group.call_ok(old, "CLUSTER SETTINGS LOCAL CONFIG SET requirepass p");
    let mut client = group.client(old);
    group.allow_warning("authentication failed");
    group.allow_warning("This node has a defect");
    for line in ["AUTH p", "CLIENT KILL TYPE replica", "SET lost 1"] {
        assert!(client.line(line).is_ok_and(|it| !it.is_error()), "{line}");
    }
    group.kill(old);
    assert!(wait_until(TIMEOUT, || replicas
        .iter()
        .any(|&it| group.group_field(it, "role") == "master")));
    group.restart(old).expect("a restart");
    wait_for_history(&group, &[&format!("{} quarantined", group.host_port(old))]);
}

#[test]
fn a_standalone_node_has_none() {
    let node = TestNode::start();
    assert_refused(port(&node), "history", "group or cluster");
}
