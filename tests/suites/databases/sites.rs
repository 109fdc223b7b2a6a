//! Standby sites of clusters with several databases, and Valkey as their source.

use almandine_tests::process::{Directory, Server};

use super::{KEYS, check_filled, direct, endpoint, fill, operate, row, start, with_databases};
use crate::fixture::{assert_refused, path};
use crate::standby::fixture::{Site, foreign_plan, plan};

#[test]
fn a_standby_takes_over_the_kinds_and_lost_writes_return_to_their_databases() {
    let (mut old, mut new) = (
        start(with_databases(), 0),
        Site::cluster(plan().endpoints(), 2, 0, 0),
    );
    new.follow(&old.host_port(0));
    operate(&old, "database whole 2");
    fill(&old, &[2]);
    endpoint(&new, 2).check("RENAME key0 renamed", "OK");
    new.wait("the copy", |_| row(&new, 2)["keys"] == KEYS);
    new.kill_all();
    old.wait("the loss of the standby", |_| {
        old.having("site_peer_error", "").is_empty()
    });
    assert_refused(old.port(0), "database whole 1", "standby does not answer");
    fill(&old, &[1, 3]);
    old.kill_all();
    new.restart_all();
    new.order(0, "CLUSTER STANDBY PROMOTE");
    endpoint(&new, 2).check("RENAME key1 other", "OK");
    old.restart_all();
    old.wait_for_role("standby");
    old.wait_for_sync();
    operate(&new, "quarantine apply --all");
    [1, 3].into_iter().for_each(|db| check_filled(&new, db, db));
}

#[test]
fn follow_says_that_a_prepared_whole_database_takes_the_kind_of_the_source() {
    let prepared = start(with_databases(), 0);
    let line = format!("standby follow --from {} --dry-run", prepared.host_port(1));
    assert!(operate(&prepared, &line).contains("Make database 3 sharded"));
}

/// Writes what [`fill`] does, without an endpoint.
fn fill_valkey(valkey: &Site, db: usize) {
    let requests = Vec::from_iter((0..KEYS).map(|key| format!("SET key{key} {db}")));
    (0..2).for_each(|node| _ = direct(valkey, node, db).pipeline(&requests));
}

#[test]
#[ignore = "needs Valkey"]
fn a_valkey_cluster_with_databases_is_imported_followed_and_adopted() {
    let foreign = foreign_plan(Server::valkey()).args(&["--cluster-databases", "4"]);
    let (mut valkey, dir) = (Site::cluster(foreign, 2, 0, 0), Directory::new());
    [0, 3].into_iter().for_each(|db| fill_valkey(&valkey, db));
    let [imported, standby] = [(); 2].map(|()| Site::cluster(with_databases(), 2, 0, 0));
    operate(&imported, "database sharded 3 --wait");
    operate(
        &imported,
        &format!(
            "import --from {} --checkpoint {}",
            valkey.address(0),
            path(&dir, "import")
        ),
    );
    [0, 3]
        .into_iter()
        .for_each(|db| check_filled(&imported, db, db));
    for line in [
        "SELECT 4",
        "SWAPDB 0 1",
        "MOVE key0 3",
        "MOVE key0 1",
        "COPY key1 key1 DB 2",
        "COPY key1 key2 DB 2",
        "CLUSTER COUNTKEYSINSLOT 9189",
        "DBSIZE",
    ] {
        assert_eq!(
            direct(&imported, 1, 0).call(line),
            direct(&valkey, 1, 0).call(line),
            "{line}"
        );
    }

    standby.follow(&valkey.host_port(0));
    fill(&standby, &[0, 2]);
    valkey.order(
        0,
        &format!(
            "CLUSTER MIGRATESLOTS SLOTSRANGE 0 4000 NODE {}",
            valkey.id(1)
        ),
    );
    valkey.wait("the migration", |_| {
        direct(&valkey, 1, 0).call("EXISTS b") == "0"
    });
    standby.wait_for_sync();
    operate(&standby, "standby switch");
    [0, 2, 3]
        .into_iter()
        .for_each(|db| check_filled(&standby, db, db));

    for node in 0..2 {
        valkey.order(node, "SAVE");
        valkey.order(node, "CLUSTER SAVECONFIG");
    }
    valkey.kill_all();
    valkey.allow_warning("'repl-diskless-sync-delay' has no effect");
    (0..2).for_each(|node| valkey.restart_as(node, Server::Almandine).unwrap());
    valkey.wait("the adoption", |_| {
        direct(&valkey, 1, 0).call("SELECT 3") == "OK" && row(&valkey, 3)["keys"] == KEYS
    });
}
