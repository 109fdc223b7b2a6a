//! Stops, returns and promotions keep the data. `almandine-simulator contract` checks the bounds of these promises.

use std::fs;
use std::process::Command;

use almandine_tests::cluster::{Cluster, ClusterMode, Plan, Port};
use almandine_tests::process::{Directory, LinkFault, Tool};
use almandine_tests::resp::{Value, info_field};

use crate::groups::fixture::{
    group, sole_primary, wait_for_link, wait_until_healthy, with_witness,
};

const SNAPSHOTS: [&str; 2] = ["--save", "3600 1"];
const AOF: [&str; 2] = ["--appendonly", "yes"];
const SESSIONS: i64 = 6000;
/// The limit of a node that has room for the sessions.
const ROOMY: [&str; 6] = [
    "--maxmemory",
    "100mb",
    "--maxmemory-policy",
    "volatile-lru",
    "--repl-backlog-size",
    "1mb",
];

fn stop(group: &mut Cluster, node: usize) {
    group.allow_warning("the shard is left without a primary");
    group.signal(node, libc::SIGTERM);
    assert_eq!(group.wait_for_exit(node), Some(0), "{}", group.logs());
}

fn field(group: &Cluster, node: usize, name: &str) -> String {
    let info = group.call(node, "INFO").text().unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}

fn tool(group: &Cluster, node: usize, words: &[&str]) -> String {
    let address = group.host_port(node);
    let output = Tool::almandine()
        .args(words)
        .args(["-n", &address])
        .run(b"");
    output.out + &output.err
}

#[test]
fn a_cleanly_restarted_primary_serves_from_its_snapshot_while_its_replica_is_away() {
    let never = ["--cluster-return-timeout", "0"];
    let mut group = with_witness(&[SNAPSHOTS, never].concat(), &[]);
    wait_for_link(&group, 1, 0);
    stop(&mut group, 1);
    group.wait_for_reply(0, "SET second 2", &Value::ok());
    stop(&mut group, 0);
    group.restart(0).expect("the server starts");
    group.wait_for_reply(0, "SET second 3 XX", &Value::ok());

    // The record of that stop must not vouch for the snapshot after a crash.
    group.allow_warning("The shard waits");
    group.kill(0);
    group.restart(0).expect("the server starts");
    group.wait("the wait for the replica", |it| {
        it.logs().contains("restarted without its latest writes")
    });
    assert_eq!(sole_primary(&group), None);
    group.call_ok(0, "CONFIG SET cluster-return-timeout 100");
    group.wait_for_reply(0, "SET second 4 XX", &Value::ok());
}

#[test]
fn a_durable_shard_without_an_aof_does_not_wait_for_a_replica_outside_the_in_sync_set() {
    let mut group = with_witness(&[SNAPSHOTS, ["--ack-mode", "durable"]].concat(), &[]);
    group.allow_warning("Quarantined");
    let has_in_sync = |it: &Cluster, count| it.group_field(0, "insync_replicas") == count;
    group.wait("the in-sync set", |it| has_in_sync(it, "1"));
    stop(&mut group, 1);
    group.wait_for_reply(0, "SET second 2", &Value::ok());
    group.wait("an empty in-sync set", |it| has_in_sync(it, "0"));
    group.kill(0);
    for node in [1, 0] {
        group.restart(node).expect("the server starts");
    }
    group.wait_for_reply(0, "SET third 3", &Value::ok());
}

/// Starts a durable group without an AOF. Every node has a snapshot that lacks the last write.
fn with_outdated_snapshots() -> (Cluster, usize) {
    let (group, primary) = group(3, &[SNAPSHOTS, ["--ack-mode", "durable"]].concat());
    group.wait_for_reply(primary, "SET k older", &Value::ok());
    for node in 0..3 {
        group.wait_for_reply(node, "SAVE", &Value::ok());
    }
    group.call_ok(primary, "SET k newer");
    (group, primary)
}

#[track_caller]
fn assert_serves_after_a_power_loss(group: &mut Cluster, newest: usize) {
    group.allow_warning("The shard waits");
    for node in group.running() {
        group.kill(node);
    }
    for node in 0..3 {
        group.restart(node).expect("the server starts");
    }
    group.wait_for_reply(newest, "SET other 2", &Value::ok());
    for node in 0..3 {
        group.wait_for_reply(node, "GET k", &Value::bulk("newer"));
    }
}

#[test]
fn after_a_power_loss_the_final_snapshot_of_a_former_primary_beats_older_ones() {
    let (mut group, former) = with_outdated_snapshots();
    stop(&mut group, former);
    group.wait("a write without the former primary", |it| {
        sole_primary(it).is_some_and(|new| it.try_call(new, "SET other 1") == Ok(Value::ok()))
    });
    assert_serves_after_a_power_loss(&mut group, former);
}

#[test]
fn after_a_power_loss_the_newest_snapshot_serves_even_from_outside_the_in_sync_set() {
    let (mut group, primary) = with_outdated_snapshots();
    let replica = (primary + 1) % 3;
    group.wait_for_reply(replica, "GET k", &Value::bulk("newer"));
    group.wait_for_reply(replica, "SAVE", &Value::ok());
    group.kill(replica);
    group.wait_for_reply(primary, "SET other 1", &Value::ok());
    assert_serves_after_a_power_loss(&mut group, replica);
}

#[test]
fn after_a_power_loss_unacknowledged_writes_do_not_displace_a_successors_snapshot() {
    let durable = ["--ack-mode", "durable", "--isr-timeout", "60000"];
    let plan = Plan::new().mode(ClusterMode::Group).proxies();
    let plan = plan.args(&SNAPSHOTS).args(&durable);
    let mut group = plan.args(&["--shutdown-timeout", "1"]).start(3);
    (1..3).for_each(|node| group.meet(node, 0));
    let former = wait_until_healthy(&group);
    group.wait("the in-sync set", |it| {
        it.group_field(former, "insync_replicas") == "2"
    });
    for warning in ["No quorum", "Quarantined"] {
        group.allow_warning(warning);
    }
    for replica in [(former + 1) % 3, (former + 2) % 3] {
        group.block_between([former, replica], Port::Client, LinkFault::Silent);
    }
    let mut client = group.client(former);
    let long = "x".repeat(10_000);
    client.send(&["SET", "k", &long]).expect("a connection");
    group.wait("the write", |it| !field(it, former, "db0").is_empty());
    group.isolate(former, LinkFault::Closed);
    stop(&mut group, former);
    group.heal();
    let mut successor = None;
    group.wait("a write without the former primary", |it| {
        successor = sole_primary(it);
        successor.is_some_and(|new| it.try_call(new, "SET k newer") == Ok(Value::ok()))
    });
    let successor = successor.expect("a primary");
    // The successor stores its epoch in the background, from its first heartbeat on. A committed setting is stored after that.
    group.wait("the successor's heartbeat", |it| {
        field(it, 3 - former - successor, "last_failover_cause") == "automatic"
    });
    group.call_ok(successor, "CONFIG SET cluster-return-timeout 61000");
    group.wait_for_reply(successor, "SAVE", &Value::ok());
    assert_serves_after_a_power_loss(&mut group, successor);
}

#[test]
fn history_says_that_a_promotion_has_given_up_on_a_stopped_primary() {
    let soon = ["--cluster-return-timeout", "1500"];
    let mut group = with_witness(&[SNAPSHOTS, soon].concat(), &[]);
    wait_for_link(&group, 1, 0);
    stop(&mut group, 1);
    group.wait_for_reply(0, "SET second 2", &Value::ok());
    stop(&mut group, 0);
    group.allow_warning("The shard waits");
    // The wait of either Raft leader then begins after the start of the replica.
    stop(&mut group, 2);
    for node in [1, 2] {
        group.restart(node).expect("the server starts");
    }
    group.wait_for_reply(1, "SET third 3", &Value::ok());
    group.wait("the reason", |it| {
        tool(it, 1, &["history"]).contains("did not return within cluster-return-timeout")
    });
    let took_ms: u64 = field(&group, 1, "last_failover_duration_ms")
        .parse()
        .expect("a number");
    assert!(took_ms >= 1000, "{took_ms}");
}

/// Stores sessions on the primary, and makes `small` unfit for them.
fn outgrow(group: &mut Cluster, primary: usize, small: usize) {
    group.allow_warning("exceeds maxmemory");
    let fill =
        "for i = 1, ARGV[1] do redis.call('SET', 's' .. i, string.rep('x', 1000), 'EX', 86400) end";
    let request = ["EVAL", fill, "0", &SESSIONS.to_string()];
    let reply = group.client(primary).call(&request).expect("a reply");
    assert!(!reply.is_error(), "{reply:?}");
    group.wait_for_reply(small, &format!("EXISTS s{SESSIONS}"), &Value::Integer(1));
    group.call_ok(small, "CONFIG SET maxmemory 6mb");
    group.wait("the defect", |it| {
        tool(it, primary, &["status"]).contains("smaller maxmemory")
    });
}

#[track_caller]
fn assert_has_all_sessions(group: &Cluster, primary: usize) {
    group.wait_for_reply(primary, "SET first 2", &Value::ok());
    assert_eq!(group.call(primary, "DBSIZE"), Value::Integer(SESSIONS + 1));
}

#[test]
fn a_stopping_primary_keeps_its_role_if_the_replica_would_evict() {
    let mut group = with_witness(&[&ROOMY[..], &SNAPSHOTS].concat(), &[]);
    outgrow(&mut group, 0, 1);
    stop(&mut group, 0);
    group.restart(0).expect("the server starts");
    assert_has_all_sessions(&group, 0);
}

#[test]
fn a_promoted_replica_evicts_nothing_until_its_limit_is_set() {
    let mut group = with_witness(&[&ROOMY[..], &SNAPSHOTS].concat(), &[]);
    outgrow(&mut group, 0, 1);
    group.kill(0);
    assert_has_all_sessions(&group, 1);
    stop(&mut group, 1);
    group.add_args(1, &["--maxmemory", "6mb"]);
    group.restart(1).expect("the server starts");
    assert_has_all_sessions(&group, 1);
    let status = tool(&group, 1, &["status"]);
    assert!(status.contains("a higher limit has applied"), "{status}");

    group.call_ok(1, "CONFIG SET maxmemory 6mb");
    assert_eq!(field(&group, 1, "maxmemory_inherited"), "0");
    group.wait("evictions", |it| field(it, 1, "evicted_keys") != "0");
}

#[test]
fn a_promoted_replica_keeps_its_inherited_limit_after_a_crash() {
    let mut group = with_witness(&[&ROOMY[..], &AOF].concat(), &[]);
    outgrow(&mut group, 0, 1);
    // The record precedes the promotion, so that no crash can come between them.
    let file = group.dir(1).path("nodes.conf.limit");
    group.wait("the record of the replica", |_| file.exists());
    assert_eq!(field(&group, 1, "maxmemory_inherited"), "0");
    group.kill(0);
    assert_has_all_sessions(&group, 1);
    let limit = field(&group, 1, "maxmemory_inherited");
    group.wait("the limit to be stored", |_| {
        fs::read_to_string(&file).is_ok_and(|it| it.ends_with(&format!(" {limit}\n")))
    });
    group.allow_warning("is left without a primary");
    group.add_args(1, &["--maxmemory", "6mb"]);
    for _ in 0..2 {
        group.kill(1);
        group.restart(1).expect("the server starts");
        assert_has_all_sessions(&group, 1);
        assert_eq!(field(&group, 1, "maxmemory_inherited"), limit);
    }

    group.call_ok(1, "CONFIG SET maxmemory 100mb");
    group.wait("the record to be removed", |_| !file.exists());
}

#[test]
fn in_durable_mode_a_fit_replica_is_preferred_to_one_with_an_unconfirmed_write() {
    let durable = ["--ack-mode", "durable", "--isr-timeout", "60000"];
    let plan = Plan::new().mode(ClusterMode::Group).proxies();
    let mut group = plan.args(&ROOMY).args(&durable).start(3);
    (1..3).for_each(|node| group.meet(node, 0));
    let primary = wait_until_healthy(&group);
    group.wait("the in-sync set", |it| {
        it.group_field(primary, "insync_replicas") == "2"
    });
    let (fit, small) = ((primary + 1) % 3, (primary + 2) % 3);
    outgrow(&mut group, primary, small);
    group.block_between([primary, fit], Port::Client, LinkFault::Silent);
    let mut client = group.client(primary);
    client.send(&["SET", "first", "1"]).expect("a connection");
    group.wait_for_reply(small, "EXISTS first", &Value::Integer(1));
    group.kill(primary);
    assert_has_all_sessions(&group, fit);
}

#[test]
fn the_side_that_has_removed_a_forced_node_yields_to_it_and_quarantines_its_writes() {
    let plan = Plan::new().mode(ClusterMode::Group).proxies().args(&AOF);
    let mut group = plan.start(4);
    (1..4).for_each(|node| group.meet(node, 0));
    // Until the third voter is committed, cutting off one node can end the quorum.
    group.wait("all members, and a voter to spare", |it| {
        let is_ready =
            |node| it.members(node).len() == 4 && it.group_field(node, "group_spare_voters") == "1";
        (0..4).all(is_ready) && sole_primary(it).is_some()
    });
    let old = sole_primary(&group).expect("a primary");
    let forced = (old + 1) % 4;
    group.wait_for_reply(old, "SET k before", &Value::ok());
    group.wait_for_reply(forced, "GET k", &Value::bulk("before"));
    for warning in ["No quorum", "Quarantined", "generation"] {
        group.allow_warning(warning);
    }
    group.isolate(forced, LinkFault::Closed);
    let forget = format!("CLUSTER FORGET {}", group.id(forced));
    group.wait_for_reply(old, &forget, &Value::ok());
    group.wait_for_reply(forced, "CLUSTER FAILOVER TAKEOVER", &Value::ok());
    group.wait_for_reply(forced, "SET k forced", &Value::ok());
    group.wait_for_reply(old, "SET k majority", &Value::ok());
    group.heal();
    for node in 0..4 {
        group.wait_for_reply(node, "GET k", &Value::bulk("forced"));
    }
    let files = group.call(old, "CLUSTER QUARANTINE LIST").elements();
    assert_eq!(files.map(|it| it.len()), Some(1));
}

#[test]
fn remove_leaves_one_member_although_the_other_has_it_as_a_seed() {
    let plan = Plan::new().mode(ClusterMode::Group).args(&SNAPSHOTS);
    let mut group = plan.start_seeded(2);
    let primary = wait_until_healthy(&group);
    let replica = 1 - primary;
    // The final snapshot then outlasts several rounds of dialling the seeds.
    let fill = "for i = 1, 50000 do redis.call('SET', i, i) end";
    group
        .client(primary)
        .call(&["EVAL", fill, "0"])
        .expect("a reply");
    group.wait_for_reply(replica, "DBSIZE", &Value::Integer(50_000));
    let output = tool(
        &group,
        primary,
        &["remove", &group.host_port(replica), "--yes"],
    );
    assert_eq!(group.wait_for_exit(replica), Some(0), "{output}");
    assert_eq!(group.group_field(primary, "group_nodes"), "1", "{output}");
    group.wait_for_reply(primary, "SET k v", &Value::ok());
}

fn copy_files(from: &Directory, to: &Directory) {
    let mut copy = Command::new("cp");
    let status = copy
        .arg("-a")
        .arg(from.path("."))
        .arg(to.path("."))
        .status();
    assert!(status.expect("cp runs").success());
}

#[test]
fn a_node_from_an_older_disk_rejoins_by_itself() {
    let (mut group, primary) = group(3, &AOF);
    group.allow_warning("as after the restore of its disk");
    let restored = (primary + 1) % 3;
    let disk = Directory::new();
    group.kill(restored);
    copy_files(group.dir(restored), &disk);
    group.restart(restored).expect("the server starts");
    wait_until_healthy(&group);
    // A switchover adds entries to the Raft log, and the node has acknowledged them once it serves.
    group.wait_for_reply(restored, "REPLICAOF NO ONE", &Value::ok());
    group.wait_for_reply(restored, "SET later 1", &Value::ok());
    wait_for_link(&group, primary, restored);
    group.wait_for_reply(primary, "REPLICAOF NO ONE", &Value::ok());
    wait_for_link(&group, restored, primary);

    group.kill(restored);
    group.erase(restored).expect("the files can be removed");
    copy_files(&disk, group.dir(restored));
    group.restart(restored).expect("the server starts");
    group.wait_for_reply(restored, "GET later", &Value::bulk("1"));
    wait_until_healthy(&group);
}

/// Returns a stopped group whose primary, node 0, has the disk of an earlier clean stop. Only node 1 has the key `later`.
fn group_with_restored_primary() -> Cluster {
    let mut group = with_witness(&AOF, &[]);
    let disk = Directory::new();
    wait_for_link(&group, 1, 0);
    // With its replica stopped first, the primary keeps its role.
    [1, 0].into_iter().for_each(|node| stop(&mut group, node));
    copy_files(group.dir(0), &disk);
    group.restart(0).expect("the server starts");
    group.wait_for_reply(0, "SET later 1", &Value::ok());
    group.restart(1).expect("the server starts");
    group.wait_for_reply(1, "GET later", &Value::bulk("1"));
    wait_for_link(&group, 1, 0);
    [2, 1, 0]
        .into_iter()
        .for_each(|node| stop(&mut group, node));
    group.erase(0).expect("the files can be removed");
    copy_files(&disk, group.dir(0));
    group
}

#[test]
fn a_restored_primary_yields_to_a_replica_that_has_started_before_it() {
    let mut group = group_with_restored_primary();
    group.restart(1).expect("the server starts");
    group.wait("the replica to load", |it| field(it, 1, "loading") == "0");
    group.restart(0).expect("the server starts");
    group.wait_for_reply(1, "SET later 2 XX", &Value::ok());
    group.wait_for_reply(0, "GET later", &Value::bulk("2"));
}

#[test]
fn a_replica_quarantines_what_a_restored_primary_that_already_serves_lacks() {
    let mut group = group_with_restored_primary();
    for node in [2, 0] {
        group.restart(node).expect("the server starts");
    }
    group.wait_for_reply(0, "SET other 1", &Value::ok());
    group.restart(1).expect("the server starts");
    group.wait_for_reply(1, "GET other", &Value::bulk("1"));
    group.wait("status to name the quarantine", |it| {
        tool(it, 0, &["status"]).contains("almandine quarantine")
    });
}

#[test]
fn ack_mode_async_takes_effect_although_the_parameter_had_that_value() {
    let (mut group, _) = group(3, &["--appendonly", "yes", "--ack-mode", "durable"]);
    for node in 0..3 {
        stop(&mut group, node);
        group.add_args(node, &["--ack-mode", "async"]);
        group.restart(node).expect("the server starts");
        wait_until_healthy(&group);
    }
    let primary = wait_until_healthy(&group);
    assert_eq!(group.group_field(primary, "ack_mode"), "durable");
    group.call_ok(primary, "CONFIG SET ack-mode async");
    group.wait("async mode", |it| {
        it.group_field(primary, "ack_mode") == "async"
    });
}

#[test]
fn a_pair_fails_over_by_force_in_both_directions_in_every_mode_and_persistence() {
    for mode in ["async", "durable"] {
        for files in [["--save", ""], SNAPSHOTS, AOF] {
            let (mut pair, mut primary) = group(2, &[files, ["--ack-mode", mode]].concat());
            for turn in 1..=3 {
                let (replica, count) = (1 - primary, Value::bulk(turn.to_string()));
                pair.wait_for_reply(primary, &format!("SET k {turn}"), &Value::ok());
                pair.wait_for_reply(replica, "GET k", &count);
                pair.kill(primary);
                pair.wait_for_reply(replica, "CLUSTER FAILOVER FORCE", &Value::ok());
                pair.restart(primary).expect("the server starts");
                wait_for_link(&pair, primary, replica);
                assert_eq!(pair.call(primary, "GET k"), count, "{mode} {files:?}");
                primary = replica;
            }
        }
    }
}
