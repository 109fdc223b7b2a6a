//! Keys that were on disk stay on disk while slots move and nodes are replaced. The hash tag `{b}` is in the moving slots.

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::{Directory, LinkFault, TestNode};
use almandine_tests::resp::{Value, info_field};
use almandine_tests::scaling::Stage;

use super::fixture::*;

/// A save point that no test reaches.
const SNAPSHOTS: [&str; 2] = ["--save", "3600 1000000"];
const KEYS: usize = 100;

fn save_all(cluster: &Cluster) {
    cluster.wait_until_replicas_match();
    for number in 0..cluster.count() {
        cluster.wait("a snapshot", |it| it.call(number, "SAVE") == Value::ok());
    }
}

/// Returns the number of keys in a node's `dump.rdb`.
fn saved_keys(cluster: &Cluster, number: usize) -> Value {
    let dir = Directory::new();
    let copied = std::fs::copy(cluster.dir(number).path("dump.rdb"), dir.path("dump.rdb"));
    copied.expect("the node has a snapshot");
    let node = TestNode::start_in(&dir, &[]);
    node.client().line("DBSIZE").expect("the node replies")
}

fn completed_saves(cluster: &Cluster, number: usize) -> u64 {
    let info = cluster.call(number, "INFO persistence").text();
    let saves = info_field(&info.unwrap_or_default(), "rdb_saves").and_then(|it| it.parse().ok());
    saves.expect("INFO has the number of saves")
}

/// Makes a node's snapshots fail: the file cannot be renamed over a directory.
fn break_snapshots(cluster: &Cluster, number: usize) {
    let path = cluster.dir(number).path("dump.rdb");
    std::fs::remove_file(&path).expect("the node has a snapshot");
    std::fs::create_dir(&path).expect("the directory is writable");
}

#[test]
fn the_targets_nodes_save_the_keys_before_the_pause() {
    // Without save points, SAVE shows that the operator relies on snapshots.
    for args in [&SNAPSHOTS[..], &[]] {
        let cluster = two_shards(1, args);
        cluster.fill("{b}", 0..KEYS);
        save_all(&cluster);
        let id = held_import(&cluster, Stage::FinalPause);
        for number in [TARGET, TARGET_REPLICA] {
            assert_eq!(saved_keys(&cluster, number), Value::Integer(KEYS as i64));
        }
        cluster.release_migration(TARGET);
        cluster.wait_for_success(&id);
    }
}

#[test]
fn the_targets_nodes_save_unchanged_keys_only_once() {
    let cluster = two_shards(1, &SNAPSHOTS);
    cluster.fill("{b}", 0..KEYS);
    save_all(&cluster);
    let saves = || [TARGET, TARGET_REPLICA].map(|it| completed_saves(&cluster, it));
    let before = saves();
    cluster.migrate(TARGET, MOVING);
    // SAVE succeeds only after any snapshot that the change of owner has started.
    save_all(&cluster);
    assert_eq!(saves(), before.map(|it| it + 2));
}

#[test]
fn a_key_that_arrives_after_the_targets_snapshot_is_saved_once_the_owner_has_changed() {
    let cluster = two_shards(1, &SNAPSHOTS);
    cluster.fill("{b}", 0..KEYS);
    save_all(&cluster);
    let before = completed_saves(&cluster, TARGET);
    // The migration waits for the target's replica, which receives nothing meanwhile.
    cluster.block_client_port(TARGET, LinkFault::Silent);
    let id = cluster.import(TARGET, MOVING);
    cluster.wait("the target's first snapshot", |it| {
        completed_saves(it, TARGET) > before
    });
    cluster.call_ok(SOURCE, "SET {b}:late 1");
    cluster.heal();
    cluster.wait_for_success(&id);
    for number in [TARGET, TARGET_REPLICA] {
        cluster.wait("a snapshot with the late key", |it| {
            saved_keys(it, number) == Value::Integer(KEYS as i64 + 1)
        });
    }
}

#[test]
fn a_slot_that_returns_does_not_bring_back_the_keys_of_an_old_snapshot() {
    let mut cluster = two_shards(0, &SNAPSHOTS);
    cluster.fill("{b}", 0..KEYS);
    save_all(&cluster);
    cluster.migrate(TARGET, MOVING);
    cluster.call_ok(TARGET, "DEL {b}:0");
    cluster.migrate(SOURCE, MOVING);
    for number in [SOURCE, TARGET] {
        cluster.kill(number);
    }
    for number in [SOURCE, TARGET] {
        cluster.restart(number).expect("the node restarts");
    }
    cluster.wait_until_ok();
    cluster.assert_filled("{b}", 1..KEYS);
    assert_eq!(
        [SOURCE, TARGET].map(|it| count(&cluster, it, "DBSIZE")),
        [KEYS - 1, 0]
    );
}

#[test]
fn a_failed_snapshot_on_the_target_leaves_the_slots_on_the_source() {
    for broken in [TARGET, TARGET_REPLICA] {
        let mut cluster = two_shards(1, &SNAPSHOTS);
        cluster.allow_warning("Background saving error");
        cluster.allow_warning("Slot migration failed");
        cluster.fill("{b}", 0..KEYS);
        save_all(&cluster);
        break_snapshots(&cluster, broken);
        let job = cluster.wait_for_job(&cluster.import(TARGET, MOVING));
        assert_eq!(job.text("state"), "failed");
        assert!(job.text("last_error").contains("snapshot"), "{job:?}");
        assert_eq!(cluster.owner_of(SLOT), SOURCE);
        cluster.assert_filled("{b}", 0..KEYS);
    }
}

#[test]
fn the_target_fsyncs_the_keys_even_with_appendfsync_no() {
    let cluster = two_shards(1, &["--appendonly", "yes", "--appendfsync", "no"]);
    cluster.fill("{b}", 0..KEYS);
    let mut client = cluster.client(TARGET);
    let mut run = |line| client.line(line).expect("the node replies");
    let fsynced_on = |nodes| Value::Array(vec![Value::Integer(nodes); 2]);
    // An fsync of the imported keys covers this earlier write too.
    assert_eq!(run("SET a 1"), Value::ok());
    assert_eq!(run("WAITAOF 1 1 1"), fsynced_on(0));
    cluster.migrate(TARGET, MOVING);
    assert_eq!(run("WAITAOF 1 1 5000"), fsynced_on(1));
}

#[test]
fn the_planner_keeps_a_replica_until_its_replacement_has_saved() {
    let mut cluster = Plan::new().args(&SNAPSHOTS).start_shards(1, 1);
    cluster.allow_warning("Background saving error");
    cluster.fill("{b}", 0..KEYS);
    let new = cluster.join(&[]);
    save_all(&cluster);
    break_snapshots(&cluster, new);
    cluster.layout("SET SHARDS 1 REPLICAS 1 PAUSED");
    cluster.layout(&format!("DRAIN {}", cluster.id(1)));
    cluster.layout("RESUME");
    // The retry comes long after the planner would have removed the old replica.
    cluster.wait("a second attempt to save", |it| {
        it.node(new)
            .log()
            .matches("Background saving error")
            .count()
            > 1
    });
    assert_eq!(cluster.group_field(1, "role"), "slave");
    std::fs::remove_dir(cluster.dir(new).path("dump.rdb")).expect("the directory is empty");
    cluster.wait("the old replica to leave", |it| {
        it.group_field(1, "role") == "master"
    });
    assert_eq!(saved_keys(&cluster, new), Value::Integer(KEYS as i64));
}
