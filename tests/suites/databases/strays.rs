//! No key is left on a shard that does not serve it, or else it is reported and can be repaired.

use almandine_tests::process::Directory;

use super::moves::key_in_home;
use super::{check_filled, direct, endpoint, fill, operate, start, with_databases};
use crate::fixture::{assert_refused, path, run, wait_for_status, wait_until_healthy};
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
    cluster.await_that("the new owner", || cluster.owner_of(SLOT) == 1);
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
    assert!(backup.err.contains("OMITS 102 keys"), "{backup:?}");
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
