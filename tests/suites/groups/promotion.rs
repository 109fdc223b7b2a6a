//! Only a node that has the shard's data is promoted, or resumes as the primary after a restart.

use std::fs;
use std::path::PathBuf;

use almandine_storage::formats::aof::unpadded_length;
use almandine_storage::formats::disk::RealDisk;
use almandine_tests::cluster::Cluster;
use almandine_tests::process::wait_until;
use almandine_tests::resp::Value;

use crate::groups::fixture::{
    TIMEOUT, group, sole_primary, wait_for_link, wait_until_healthy, with_witness,
};

const AOF: [&str; 2] = ["--appendonly", "yes"];
const DURABLE: [&str; 4] = ["--appendonly", "yes", "--ack-mode", "durable"];
const WAITING_MESSAGE: &str = "The shard waits for the node that has its data";

/// Asserts that the group logs [`WAITING_MESSAGE`] instead of promoting a node.
#[track_caller]
fn expect_no_primary(group: &Cluster) {
    wait_until(TIMEOUT, || {
        group.logs().contains(WAITING_MESSAGE) || sole_primary(group).is_some()
    });
    assert_eq!(sole_primary(group), None, "{}", group.logs());
    assert!(group.logs().contains(WAITING_MESSAGE), "{}", group.logs());
}

#[test]
fn a_replica_that_has_not_completed_its_first_sync_is_not_promoted() {
    // The primary rejects the password, so the sync cannot complete.
    let mut group = with_witness(&AOF, &["--masterauth", "wrong"]);
    group.allow_warning("check masterauth");
    group.kill(0);
    group.restart(1).expect("the server starts");
    expect_no_primary(&group);
    group.restart(0).expect("the server starts");
    let reply = group.client(1).call(&["CONFIG", "SET", "masterauth", ""]);
    assert_eq!(reply.expect("a reply"), Value::ok());
    wait_for_link(&group, 1, 0);
    group.wait_for_reply(1, "GET first", &Value::bulk("1"));
}

/// Node 1 has replaced node 0 and taken a write; then it is killed and node 0 is started.
fn with_stale_former_primary() -> Cluster {
    let mut group = with_witness(&AOF, &[]);
    wait_for_link(&group, 1, 0);
    group.kill(0);
    group.wait_for_reply(1, "SET second 2", &Value::ok());
    group.kill(1);
    group.restart(0).expect("the server starts");
    expect_no_primary(&group);
    group
}

#[test]
fn a_former_primary_is_not_promoted_before_it_has_synced_with_its_successor() {
    let mut group = with_stale_former_primary();
    group.restart(1).expect("the server starts");
    wait_for_link(&group, 0, 1);
    group.wait_for_reply(0, "GET second", &Value::bulk("2"));
}

#[test]
fn takeover_ends_the_wait_for_a_primary_that_is_gone() {
    let group = with_stale_former_primary();
    group.call_ok(0, "CLUSTER FAILOVER TAKEOVER");
    group.wait_for_reply(0, "SET third 3", &Value::ok());
}

#[test]
fn a_replica_that_is_promoted_while_it_loads_a_snapshot_keeps_that_snapshot() {
    for load in ["disabled", "flush-before-load"] {
        let mut group = with_witness(&DURABLE, &["--repl-diskless-load", load]);
        // The former primary must not take over again.
        group.call_ok(0, "CONFIG SET replica-priority 0");
        let mut client = group.client(0);
        client.timeout(TIMEOUT);
        let fill = "for i = 1, 10000 do redis.call('SET', redis.call('INCR', 'n'), i) end";
        client
            .pipeline(&vec![vec!["EVAL", fill, "0"]; 40])
            .expect("replies");
        group.wait_for_reply(1, "GET n", &Value::bulk("400000"));
        group.wait("the in-sync set", |it| {
            it.group_field(0, "insync_replicas") == "1"
        });
        // The timeout stands in for a Raft leader that acts on a heartbeat from before the resync.
        let port = group.port(1).to_string();
        let replies = client.pipeline(&[
            vec![
                "FAILOVER",
                "TO",
                "127.0.0.1",
                &port,
                "FORCE",
                "TIMEOUT",
                "4000",
            ],
            vec!["DEBUG", "CHANGE-REPL-ID"],
            vec!["CLIENT", "KILL", "TYPE", "replica"],
        ]);
        assert_eq!(replies.expect("replies")[0], Value::ok());
        let is_demoted = |it: &Cluster| it.group_field(0, "role") == "slave";
        // On a busy host the promotion can come before or after the load, and must keep the keys then too.
        group.wait("the replica to load the snapshot", |it| {
            let reply = it.try_call(1, "GET n").ok().and_then(|it| it.text());
            reply.is_some_and(|it| it.starts_with("LOADING")) || is_demoted(it)
        });
        group.freeze(1);
        group.wait("the promotion", is_demoted);
        group.kill(0);
        group.thaw(1);
        // Once from memory, and once from the AOF.
        for _ in 0..2 {
            group.wait_for_reply(1, "SET first 2", &Value::ok());
            group.wait_for_reply(1, "DBSIZE", &Value::Integer(400_002));
            group.restart(1).expect("the server starts");
        }
    }
}

#[test]
fn a_replica_stays_eligible_across_its_own_restart() {
    let mut group = with_witness(&AOF, &[]);
    wait_for_link(&group, 1, 0);
    group.call_ok(1, "REPLICAOF NO ONE");
    wait_for_link(&group, 0, 1);
    // A graceful stop gives the replica time to record its sync.
    group.wait_for_reply(1, "SET second 2", &Value::ok());
    group.wait_for_reply(0, "GET second", &Value::bulk("2"));
    group.signal(0, libc::SIGTERM);
    assert_eq!(group.wait_for_exit(0), Some(0));
    group.kill(1);
    group.restart(0).expect("the server starts");
    group.wait_for_reply(0, "SET third 3", &Value::ok());
}

/// Returns the path and length of a node's current incremental AOF.
fn incremental_aof(group: &Cluster, number: usize) -> (PathBuf, u64) {
    let files = fs::read_dir(group.dir(number).path("appendonlydir")).expect("an AOF");
    let mut paths = files.map(|file| file.expect("a file").path());
    let path = paths.find(|path| path.to_string_lossy().ends_with("incr.aof"));
    let path = path.expect("an incremental AOF");
    let length = unpadded_length(&RealDisk, &path).expect("a file");
    (path, length)
}

/// Has the primary acknowledge a write, kills all data nodes, and removes that write from the AOF of `damaged`.
fn lose_tail(group: &mut Cluster, primary: usize, replicas: &[usize], damaged: usize) {
    let count = replicas.len().to_string();
    let are_in_sync = || group.group_field(primary, "insync_replicas") == count;
    assert!(wait_until(TIMEOUT, are_in_sync), "{}", group.logs());
    group.wait_for_reply(primary, "SET first 1", &Value::ok());
    let (path, length) = incremental_aof(group, damaged);
    group.call_ok(primary, "SET last 1");
    replicas.iter().for_each(|&replica| group.freeze(replica));
    group.kill(primary);
    replicas.iter().for_each(|&replica| group.kill(replica));
    let file = fs::File::options().write(true).open(path);
    file.and_then(|file| file.set_len(length))
        .expect("a shorter file");
}

#[test]
fn a_primary_with_a_shortened_aof_hands_over_to_the_replica_that_has_everything() {
    for count in [2, 3] {
        let (mut group, primary) = group(count, &DURABLE);
        let replicas: Vec<usize> = (0..count).filter(|&number| number != primary).collect();
        lose_tail(&mut group, primary, &replicas, primary);
        for number in std::iter::once(primary).chain(replicas) {
            group.restart(number).expect("the server starts");
        }
        let promoted = wait_until_healthy(&group);
        assert_ne!(promoted, primary, "{}", group.logs());
        group.wait_for_reply(primary, "GET last", &Value::bulk("1"));
        let logs = group.logs();
        assert!(!logs.contains("Quarantined"), "nothing was lost\n{logs}");
    }
}

#[test]
fn in_durable_mode_one_restarted_node_does_not_serve_without_a_second_copy() {
    for damaged in [0, 1] {
        let mut group = with_witness(&DURABLE, &[]);
        lose_tail(&mut group, 0, &[1], damaged);
        group.restart(damaged).expect("the server starts");
        expect_no_primary(&group);
        group.restart(1 - damaged).expect("the server starts");
        wait_for_link(&group, damaged, 1 - damaged);
        group.wait_for_reply(damaged, "GET last", &Value::bulk("1"));
    }
}

#[test]
fn takeover_lets_a_restarted_primary_serve_without_its_replica() {
    let mut group = with_witness(&DURABLE, &[]);
    lose_tail(&mut group, 0, &[1], 1);
    group.restart(0).expect("the server starts");
    expect_no_primary(&group);
    let refusal = group.call(0, "GET last").text().unwrap_or_default();
    assert!(refusal.starts_with("MASTERDOWN"), "{refusal}");
    group.call_ok(0, "CLUSTER FAILOVER TAKEOVER");
    group.wait_for_reply(0, "GET last", &Value::bulk("1"));
    group.wait_for_reply(0, "SET more 1", &Value::ok());
}

#[test]
fn replicas_that_lag_below_min_insync_stay_eligible() {
    let mut group = with_witness(&DURABLE, &[]);
    for number in [0, 1] {
        group.call_ok(number, "CONFIG SET min-insync 2");
    }
    let is_in_sync = |group: &Cluster, count| group.group_field(0, "insync_replicas") == count;
    assert!(wait_until(TIMEOUT, || is_in_sync(&group, "1")));
    group.wait_for_reply(0, "SET last 1", &Value::ok());
    group.freeze(1);
    assert!(wait_until(TIMEOUT, || is_in_sync(&group, "0")));
    group.kill(0);
    group.thaw(1);
    let is_promoted = wait_until(TIMEOUT, || sole_primary(&group) == Some(1));
    assert!(is_promoted, "{}", group.logs());
    group.restart(0).expect("the server starts");
    group.wait_for_reply(1, "GET last", &Value::bulk("1"));
}

#[test]
fn without_an_aof_the_node_with_the_latest_snapshot_becomes_the_primary() {
    let mut group = with_witness(&[], &[]);
    wait_for_link(&group, 1, 0);
    group.call_ok(0, "SAVE");
    group.call_ok(0, "SET last 1");
    group.wait_for_reply(1, "GET last", &Value::bulk("1"));
    group.call_ok(1, "SAVE");
    group.kill(1);
    group.kill(0);
    for number in [0, 1] {
        group.restart(number).expect("the server starts");
    }
    wait_for_link(&group, 0, 1);
    group.wait_for_reply(0, "GET last", &Value::bulk("1"));
}
