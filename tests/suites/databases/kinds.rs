//! What each kind allows, and how a database changes its kind and its shard.

use super::{KEYS, check_filled, direct, endpoint, fill, operate, row, start, with_databases};
use crate::endpoint::connection::Connection;
use crate::fixture::{assert_refused, run};

#[test]
fn each_database_has_its_own_keys_and_only_a_whole_one_combines_slots() {
    let mut cluster = start(with_databases(), 0);
    cluster.allow_warning("maxmemory");
    fill(&cluster, &[0, 1, 3]);
    let (mut sharded, mut whole) = (endpoint(&cluster, 1), endpoint(&cluster, 3));
    sharded.check("SELECT 4", "-ERR DB index is out of range");
    sharded.check_contains("RENAME key0 key1", "almandine database whole");
    sharded.check("MOVE key0 2", "1");
    sharded.check("DBSIZE", &(KEYS - 1).to_string());
    assert_eq!(sharded.scan("SCAN", 0).len(), KEYS - 1);
    sharded.check_contains("MOVE key1 3", "whole database");
    sharded.check("SWAPDB 1 2", "-ERR SWAPDB is not allowed in cluster mode");
    sharded.check("FLUSHDB", "OK");
    endpoint(&cluster, 2).check("KEYS *", "[key0]");
    whole.check(
        "EVAL \"return redis.call('MGET', 'key0', 'key1')\" 0",
        "[3, 3]",
    );
    whole.check_contains("INFO keyspace", &format!("db3:keys={KEYS},"));
    let moved = format!("-MOVED 8192 {}", cluster.address(1));
    direct(&cluster, 0, 3).check("GET key0", &moved);
    direct(&cluster, 1, 3).check("MGET key0 key1", "[3, 3]");
    let mut limited =
        endpoint(&cluster, 0).after(&["ACL SETUSER u on nopass ~* +@all db=3", "AUTH u x"]);
    limited.check_contains("GET key0", "-NOPERM");
    limited.after(&["SELECT 3"]).check("GET key0", "3");

    cluster.kill_all();
    cluster.restart_all();
    [0, 3]
        .into_iter()
        .for_each(|db| check_filled(&cluster, db, db));
    assert_eq!(row(&cluster, 3)["keys"], KEYS);
    assert!(operate(&cluster, "status").contains("whole"));
    cluster.order(1, "CONFIG SET maxmemory-policy allkeys-random maxmemory 1");
    cluster.wait("the eviction", |_| {
        direct(&cluster, 1, 3).call("DBSIZE") == "0"
    });
}

#[test]
fn only_an_empty_database_changes_its_kind() {
    let cluster = start(with_databases(), 0);
    fill(&cluster, &[3]);
    assert_refused(cluster.port(0), "database sharded 3", "--sharded N");
    endpoint(&cluster, 1).check("SET foo 1", "OK");
    // Only the second shard has a key, which the first does not know.
    cluster.order(0, &format!("CLUSTER DATABASE WHOLE 1 {}", cluster.id(0)));
    endpoint(&cluster, 1).check("GET foo", "1");
    assert_eq!(row(&cluster, 1)["kind"], "sharded");

    let source = format!(
        "--from {} --checkpoint {}",
        cluster.address(0),
        cluster.dir(0).path("import").display()
    );
    operate(
        &cluster,
        &format!("import {source} --db 3 --into-db 2 --sharded 2"),
    );
    check_filled(&cluster, 2, 3);
    assert_eq!(row(&cluster, 2)["kind"], "sharded");
    endpoint(&cluster, 3).check("FLUSHDB", "OK");
    operate(&cluster, "database sharded 3");
    fill(&cluster, &[3]);
    assert_ne!(direct(&cluster, 0, 3).call("DBSIZE"), "0");
}

#[test]
fn a_database_moves_with_its_rules_and_waiters_but_not_to_a_shard_that_is_too_small() {
    let mut cluster = start(with_databases(), 0);
    cluster.allow_warning("OOM");
    fill(&cluster, &[0, 1, 3]);
    let rule = "TS.CREATERULE raw sums AGGREGATION sum 10";
    let setup = [
        "TS.CREATE raw",
        "TS.CREATE sums",
        rule,
        "TS.ADD raw 1 5",
        "SETRANGE large 60000000 x",
    ];
    let (mut client, mut worker) = (endpoint(&cluster, 3).after(&setup), endpoint(&cluster, 3));
    worker.send("BLPOP high low 0");
    let line = format!("database move 3 --to {}", cluster.id(0));
    cluster.order(0, "CONFIG SET maxmemory 50mb");
    assert!(!run(cluster.port(0), &line).succeeded());
    assert_eq!(row(&cluster, 3)["primary"], cluster.host_port(1));
    cluster.order(0, "CONFIG SET maxmemory 0");
    operate(&cluster, &line);
    assert_eq!(row(&cluster, 3)["primary"], cluster.host_port(0));
    client = client.after(&["TS.ADD raw 11 1", "RPUSH low job"]);
    client.check_contains("TS.GET sums", "5");
    assert_eq!(worker.receive(), "[low, job]");
    let key_by_key = format!("CLUSTER SETSLOT 8192 MIGRATING {}", cluster.id(1));
    direct(&cluster, 0, 0).check_contains(&key_by_key, "cannot move key by key");
    operate(&cluster, "scale --shards 1 --replicas 0 --yes");
    [0, 1, 3]
        .into_iter()
        .for_each(|db| check_filled(&cluster, db, db));
}

#[test]
fn subscribers_get_each_message_once_from_any_node_and_outlast_a_switchover() {
    let cluster = start(with_databases(), 1);
    let subscribe = |connection: Connection| connection.after(&["SUBSCRIBE news"]);
    let mut subscribers = Vec::from_iter((0..4).map(|node| subscribe(direct(&cluster, node, 0))));
    subscribers.push(subscribe(endpoint(&cluster, 3)));
    let mut publish = |mut publisher: Connection, message: &str| {
        let script = format!("EVAL \"redis.call('PUBLISH', 'news', '{message}')\" 0");
        publisher.call(&if message == "script" {
            script
        } else {
            format!("PUBLISH news {message}")
        });
        for subscriber in &mut subscribers {
            assert_eq!(subscriber.receive(), format!("[message, news, {message}]"));
        }
    };
    publish(endpoint(&cluster, 3), "script");
    cluster.order(3, "CLUSTER FAILOVER");
    cluster.wait("the switchover", |_| cluster.field(3, "role") == "master");
    for node in [3, 0, 1, 2, 0] {
        publish(direct(&cluster, node, 0), &node.to_string());
    }
}

#[test]
fn verify_finds_a_difference_in_any_database() {
    let mut cluster = start(with_databases().args(&["--replica-auto-heal", "no"]), 1);
    cluster.allow_warning("differ");
    fill(&cluster, &[0, 1, 3]);
    operate(&cluster, "verify");
    direct(&cluster, 3, 3).after(&["DEBUG POPULATE 1 extra"]);
    let output = run(cluster.port(0), "verify");
    assert!(
        !output.succeeded() && output.out.contains("extra:0"),
        "{output:?}"
    );
}

#[test]
fn cold_keys_of_both_kinds_move() {
    let tier = [
        "--tier-dir",
        "tier",
        "--tier-size",
        "64mb",
        "--tier-spill-all",
        "yes",
    ];
    let cluster = start(with_databases().args(&tier), 0);
    fill(&cluster, &[1, 3]);
    operate(&cluster, &format!("database move 3 --to {}", cluster.id(0)));
    [1, 3]
        .into_iter()
        .for_each(|db| check_filled(&cluster, db, db));
}
