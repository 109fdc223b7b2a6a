//! No key is left on a shard that does not serve it, or else it is reported and can be repaired.

use std::fs;

use almandine_tests::process::Directory;
use almandine_tests::resp::Value;

use super::moves::key_in_home;
use super::{KEYS, check_filled, direct, endpoint, fill, operate, start, with_databases};
use crate::endpoint::connection::Connection;
use crate::fixture::{
    assert_refused, copy_files, path, run, start_node, wait_for_status, wait_until_healthy,
};
use crate::standby::fixture::Site;

/// The slot of the key `b`, which the first shard owns.
const SLOT: usize = 3300;

fn setslot(cluster: &Site, on: usize, slot: usize, action: &str, peer: usize) -> String {
    let line = format!("CLUSTER SETSLOT {slot} {action} {}", cluster.id(peer));
    direct(cluster, on, 0).call(&line)
}

#[test]
fn a_tool_that_moves_only_database_0_is_stopped_and_repair_finishes_its_migration() {
    let cluster = start(with_databases(), 0);
    let check_readable = || (0..3).for_each(|db| endpoint(&cluster, db).check("GET b", "v"));
    (0..3).for_each(|db| endpoint(&cluster, db).check("SET b v", "OK"));
    // These are the steps of `redis-cli --cluster reshard`.
    assert_eq!(setslot(&cluster, 1, SLOT, "IMPORTING", 0), "OK");
    assert_eq!(setslot(&cluster, 0, SLOT, "MIGRATING", 1), "OK");
    let migrate = format!("MIGRATE 127.0.0.1 {} b 0 20000", cluster.port(1));
    direct(&cluster, 0, 0).check(&migrate, "OK");
    assert_eq!(setslot(&cluster, 1, SLOT, "NODE", 1), "OK");
    let refusal = setslot(&cluster, 0, SLOT, "NODE", 1);
    assert!(refusal.contains("They are in database 1"), "{refusal}");
    check_readable();
    wait_until_healthy(cluster.port(0), 2);

    operate(&cluster, "repair");
    cluster.wait("the new owner", |_| cluster.owner_of(SLOT) == 1);
    check_readable();
    assert!(operate(&cluster, "repair").contains("Nothing to repair"));
}

#[test]
fn stray_keys_of_both_kinds_are_reported_and_repaired_without_losing_either_version() {
    let (mut cluster, dir) = (start(with_databases(), 0), Directory::new());
    cluster.allow_warning("Keeping the keys of slots");
    let (port, key) = (cluster.port(0), key_in_home());
    fill(&cluster, &[3]);
    endpoint(&cluster, 1).check(&format!("SET {key} old EX 1000"), "OK");
    endpoint(&cluster, 2).check(&format!("SET {key} old"), "OK");
    assert_eq!(setslot(&cluster, 0, 8192, "NODE", 0), "OK");
    let is_reported = |status: &serde_json::Value| {
        status["health"] == "degraded" && status.to_string().contains("almandine repair")
    };
    wait_for_status(port, is_reported);
    let backup = run(port, &format!("backup {}", path(&dir, "backup")));
    assert!(
        backup.err.contains("has 102 keys in slots of other shards"),
        "{backup:?}"
    );
    let (scratch, file) = (start_node(&[]), path(&dir, "copy.rdb"));
    for shard in 1..=2 {
        let name = format!("backup/shard-{shard}.rdb");
        std::fs::copy(dir.path(&name), &file).unwrap();
        run(
            scratch.address().port(),
            &format!("restore {file} --replace"),
        )
        .success();
    }
    let mut restored = Connection::open(scratch.address()).after(&["SELECT 3"]);
    restored.check("DBSIZE", "100");
    endpoint(&cluster, 2).check(&format!("SET {key} new"), "OK");

    assert!(operate(&cluster, "repair --dry-run").contains("102"));
    endpoint(&cluster, 3).check("GET key0", "nil");
    assert_refused(port, "repair", "also have 1 key");
    check_filled(&cluster, 3, 3);
    endpoint(&cluster, 1).check(&format!("PERSIST {key}"), "1");
    endpoint(&cluster, 2).check(&format!("GET {key}"), "new");
    wait_for_status(port, is_reported);

    operate(&cluster, "repair --replace");
    endpoint(&cluster, 2).check(&format!("GET {key}"), "old");
    wait_until_healthy(port, 2);
}

#[test]
fn a_cluster_that_is_restored_from_its_files_keeps_its_whole_databases() {
    check_restore(|_| true);
}

#[test]
fn the_files_of_an_earlier_release_have_the_whole_databases_in_their_snapshots() {
    check_restore(|line| !line.starts_with("# whole-database"));
}

/// Forms a new cluster from sealed files whose manifests have only the lines that pass `is_kept`.
fn check_restore(is_kept: fn(&&str) -> bool) {
    let old = start(with_databases(), 0);
    // The first shard keeps these slots as those of copies, and the names of many keys of database 2 hash to them.
    old.migrate(1, 2000..=8000);
    operate(&old, &format!("database whole 2 --on {}", old.id(0)));
    fill(&old, &[1, 2, 3]);
    (0..2).for_each(|node| old.order(node, "BACKUP START"));
    old.wait_on_all("the snapshots", |node| {
        direct(&old, node, 0)
            .call("BACKUP STATUS")
            .contains("incrementing")
    });
    // Only a whole database can replay this.
    let rule = "TS.CREATERULE a b AGGREGATION sum 10";
    endpoint(&old, 3).after(&[
        "TS.CREATE a",
        "TS.CREATE b",
        rule,
        "TS.ADD a 1 7",
        "TS.ADD a 11 1",
    ]);
    (0..2).for_each(|node| assert_eq!(old.call(node, "BACKUP SEAL"), Value::ok()));

    let layout = ["--cluster-primaries", "2", "--cluster-replicas", "0"];
    let mut new = with_databases().args(&layout).start(3);
    let seeds = new.seeds();
    for node in 0..3 {
        new.kill(node);
        new.erase(node).unwrap();
        new.add_args(node, &["--cluster-seeds", &seeds]);
    }
    // The first seed is empty, so it knows no kinds.
    for node in 0..2 {
        let files = new.dir(node + 1).path("appendonlydir");
        copy_files(&old.dir(node).path("backupdir"), &files);
        let manifest = files.join("appendonly.aof.manifest");
        let text = fs::read_to_string(&manifest).unwrap();
        fs::write(
            manifest,
            String::from_iter(text.split_inclusive('\n').filter(is_kept)),
        )
        .unwrap();
    }
    drop(old);
    (0..3).for_each(|node| new.restart(node).unwrap());
    wait_until_healthy(new.port(1), 3);
    let client = |db| Connection::open(new.endpoint(1)).after(&[&format!("SELECT {db}")]);
    new.wait("the databases", |_| {
        Connection::open(new.endpoint(1)).call("SELECT 3") == "OK"
    });
    let names = String::from_iter((0..KEYS).map(|key| format!(" key{key}")));
    for db in 1..4 {
        client(db).check(&format!("EXISTS{names}"), &KEYS.to_string());
    }
    client(2).check("RENAME key0 key1", "OK");
    client(3).check_contains("TS.GET b", "7");
}
