//! What a migration and the other databases of its shards do to each other.

use std::collections::BTreeSet;

use almandine_cluster::slot::Slot;
use almandine_tests::scaling::Stage;

use super::{check_filled, direct, endpoint, fill, operate, start, with_databases};
use crate::endpoint::connection::Connection;
use crate::standby::fixture::Site;

/// The home of database 3.
const HOME: usize = 8192;

/// Returns a name that is in the home of database 3 if its own database is sharded.
pub(super) fn key_in_home() -> String {
    let mut names = (0..).map(|number| format!("k{number}"));
    names
        .find(|it| Slot::of(it.as_bytes()).index() == HOME)
        .unwrap()
}

#[test]
fn flushdb_on_either_shard_does_not_restart_the_move_of_another_database() {
    let cluster = start(with_databases().proxies(), 1);
    let key = key_in_home();
    fill(&cluster, &[0, 1, 2, 3]);
    for db in [1, 2] {
        endpoint(&cluster, db).check(&format!("SET {key} v"), "OK");
    }
    // The migration stalls in this value, after the keys of the sharded databases.
    endpoint(&cluster, 3).after(&["SETRANGE large 3000000 x"]);
    cluster.hold_migration(0, Stage::Snapshot, || cluster.import(0, HOME..=HOME));
    for node in [0, 1] {
        direct(&cluster, node, 0).check("FLUSHDB", "OK");
        direct(&cluster, node, 1).check("FLUSHDB", "OK");
    }
    direct(&cluster, 0, 2).check("FLUSHDB", "OK");
    direct(&cluster, 0, 2).check("DBSIZE", "0");
    cluster.release_migration(0);
    cluster.wait("the move", |_| cluster.owner_of(HOME) == 0);

    direct(&cluster, 0, 0).check_contains("CLUSTER MIGRATION STATUS ALL", "retries, 0");
    check_filled(&cluster, 3, 3);
    endpoint(&cluster, 1).check("DBSIZE", "0");
    // Only the target has flushed this database, when the source still served the key.
    endpoint(&cluster, 2).check(&format!("GET {key}"), "v");
    operate(&cluster, "verify");
}

fn move_to(cluster: &Site, node: usize) {
    operate(
        cluster,
        &format!("database move 3 --to {}", cluster.id(node)),
    );
}

#[test]
fn keys_that_expire_during_moves_have_one_event_each() {
    const TIMERS: usize = 3000;
    let cluster = start(
        with_databases().args(&["--notify-keyspace-events", "Ex"]),
        0,
    );
    let mut subscriber =
        Connection::open(cluster.endpoint(0)).after(&["SUBSCRIBE __keyevent@3__:expired"]);
    let mut client = endpoint(&cluster, 3);
    let set = "redis.call('SET', i, 1, 'PX', math.ceil(i / 2))";
    client.call(&format!("EVAL \"for i = 1, {TIMERS} do {set} end\" 0"));
    let mut owner = 1;
    while client.call("DBSIZE") != "0" {
        owner = 1 - owner;
        move_to(&cluster, owner);
    }
    let events = BTreeSet::from_iter((0..TIMERS).map(|_| subscriber.receive()));
    assert_eq!(events.len(), TIMERS);
}

#[test]
fn the_history_lists_each_move_and_each_change_of_kind_once() {
    let cluster = start(with_databases(), 0);
    move_to(&cluster, 0);
    operate(&cluster, "database sharded 3");
    let history = operate(&cluster, "history");
    let events = history
        .lines()
        .filter_map(|it| it.split_once("Database 3 "));
    let moved = format!(
        "moved from {} to {}",
        cluster.host_port(1),
        cluster.host_port(0)
    );
    assert_eq!(
        Vec::from_iter(events.map(|it| it.1)),
        ["became whole", &moved, "became sharded"]
    );
}
