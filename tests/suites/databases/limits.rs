//! The policy, the limit and the counters of single databases.

use almandine_tests::process::{Directory, TestNode, wait_until};
use almandine_tests::resp::info_field;
use serde_json::Value as Json;

use super::{direct, endpoint, operate, row, start, with_databases};
use crate::endpoint::connection::Connection;
use crate::fixture::TIMEOUT;
use crate::fixture::{assert_refused, path, run};
use crate::standby::fixture::{Site, plan};

const MIB: u64 = 1 << 20;

fn open(node: &TestNode, db: usize) -> Connection {
    Connection::open(node.address()).after(&[&format!("SELECT {db}")])
}

/// Writes values of 10 kB, and returns how many were refused.
pub(super) fn write(client: &mut Connection, prefix: &str, count: usize) -> usize {
    let lines = (0..count).map(|key| format!("SETRANGE {prefix}{key} 9999 x"));
    let lines = Vec::from_iter(lines);
    let replies = lines.chunks(100).flat_map(|it| client.pipeline(it));
    replies.filter(|reply| reply.is_error()).count()
}

fn usage(client: &mut Connection, db: usize, name: &str) -> u64 {
    let info = client.call("INFO databases");
    let line = info_field(&info, &format!("database_{db}")).unwrap_or_default();
    let mut fields = line.split(',').filter_map(|it| it.split_once('='));
    fields
        .find(|it| it.0 == name)
        .map_or(0, |it| it.1.parse().unwrap())
}

fn used_memory(client: &mut Connection) -> u64 {
    let info = client.call("INFO memory");
    info_field(&info, "used_memory").unwrap().parse().unwrap()
}

#[track_caller]
fn assert_near(found: u64, expected: u64) {
    assert!(
        found.abs_diff(expected) <= expected / 10,
        "{found} for {expected}"
    );
}

#[test]
fn a_protected_database_loses_nothing_and_its_writes_evict_from_the_others() {
    for (common, own) in [
        ("allkeys-lru", "1 noeviction"),
        ("allkeys-random", "1 noeviction 3 allkeys-lfu"),
        ("noeviction", "2 allkeys-lfu 3 allkeys-random"),
    ] {
        let node = TestNode::start_with(&["--maxmemory", "16mb", "--maxmemory-policy", common]);
        let mut queue = open(&node, 1);
        queue.check(
            &format!("CONFIG SET database-maxmemory-policy '{own}'"),
            "OK",
        );
        assert_eq!(write(&mut queue, "old", 200), 0);
        for db in [2, 3] {
            assert_eq!(write(&mut open(&node, db), "page", 1000), 0);
        }
        assert_eq!(write(&mut queue, "new", 400), 0);
        queue.check("DBSIZE", "600");
        let evicted = [1, 2, 3].map(|db| usage(&mut queue, db, "evicted_keys") > 0);
        assert_eq!(evicted, [false, true, true], "{own}");
        assert!(write(&mut queue, "more", 1500) > 0);
        queue.check("EXISTS old0 old199 new0", "3");
    }
}

#[test]
fn each_database_tracks_the_accesses_that_its_policy_needs() {
    let node = TestNode::start_with(&["--database-maxmemory-policy", "2", "allkeys-lfu"]);
    let [mut plain, mut lfu] = [1, 2].map(|db| open(&node, db).after(&["SET key v"]));
    plain.check_contains("OBJECT FREQ key", "not selected");
    lfu.check("OBJECT FREQ key", "5");
    plain.check("SWAPDB 1 2", "OK");
    lfu.check_contains("OBJECT IDLETIME key", "idle time not tracked");
}

#[test]
fn a_database_at_its_limit_evicts_its_own_keys_or_refuses_to_grow() {
    let node = TestNode::start();
    let port = node.address().port();
    run(port, "database set 1 --maxmemory 2mb").success();
    run(
        port,
        "database set 2 --maxmemory 4mb --maxmemory-policy allkeys-lru",
    )
    .success();
    let [mut other, mut queue, mut cache] = [0, 1, 2].map(|db| open(&node, db));
    assert_eq!(write(&mut cache, "page", 1000), 0);
    assert_near(usage(&mut cache, 2, "used_memory"), 4 * MIB);

    let job = format!("RPUSH jobs {}", "x".repeat(1000));
    let replies = queue.pipeline(&vec![job.clone(); 3000]);
    let accepted = replies.iter().filter(|it| !it.is_error()).count();
    assert_near(accepted as u64 * 1000, 2 * MIB);
    queue.check_contains(&job, "'maxmemory' of database 1");
    queue.check_contains(
        "EVAL 'return redis.call(\"SET\", \"k\", 1)' 0",
        "of database 1",
    );
    cache.check_contains("INFO memory", "maxmemory_policy:allkeys-lru");
    other.send_together(&["MULTI", "SELECT 1", "SET k 1", "DISCARD"]);
    let replies = [(); 4].map(|()| other.receive());
    assert!(replies[2].starts_with("-OOM"), "{replies:?}");
    assert_eq!(write(&mut other, "key", 500), 0);
    queue.check("LTRIM jobs 0 1000", "OK");
    queue.check(&job, "1002");

    run(port, "database set 2 --maxmemory 1mb").success();
    assert!(wait_until(TIMEOUT, || usage(&mut cache, 2, "used_memory") <= MIB));
    assert_near(usage(&mut cache, 2, "used_memory"), MIB);
    other.check("DBSIZE", "500");
    assert_refused(port, "database set 16 --maxmemory 1mb", "no database 16");
}

#[test]
fn a_limit_counts_the_values_in_the_tier() {
    let node = TestNode::start_with(&[
        "--maxmemory",
        "16mb",
        "--tier-dir",
        "tier",
        "--tier-size",
        "64mb",
        "--tier-spill-all",
        "yes",
    ]);
    let setting = "database set 1 --maxmemory 1mb --maxmemory-policy allkeys-lru";
    run(node.address().port(), setting).success();
    let mut cache = open(&node, 1);
    let fields = String::from_iter((0..600).map(|field| format!(" f{field} {field}")));
    for key in 0..400 {
        cache.check(&format!("HSET key{key}{fields}"), "600");
    }
    let kept: u64 = cache.call("DBSIZE").parse().unwrap();
    let each: u64 = cache.call("MEMORY USAGE key399").parse().unwrap();
    assert!(kept * each > MIB / 2, "{kept} keys of {each} bytes");
    assert_near(usage(&mut cache, 1, "used_memory"), MIB);
}

#[test]
fn the_size_of_a_few_huge_keys_is_within_a_tenth_of_their_memory() {
    let node = TestNode::start_with(&["--database-maxmemory", "1 1gb"]);
    let value = "string.rep('x', 20 + i * 7919 % 4000) .. i";
    for call in [
        format!("'HSET', 'hash', i, {value}"),
        format!("'SADD', 'set', {value}"),
        format!("'ZADD', 'zset', i, {value}"),
        format!("'RPUSH', 'list', {value}"),
        format!("'XADD', 'stream', '*', 'field', {value}"),
    ] {
        for db in [1, 2] {
            let mut client = open(&node, db).after(&["FLUSHALL SYNC"]);
            let before = used_memory(&mut client);
            client.check(
                &format!("EVAL \"for i = 1, 4000 do redis.call({call}) end\" 0"),
                "nil",
            );
            client.check("SCRIPT FLUSH SYNC", "OK");
            let grown = used_memory(&mut client) - before;
            let is_near = |found: u64| found.abs_diff(grown) <= grown / 10;
            let agrees = wait_until(TIMEOUT, || is_near(usage(&mut client, db, "used_memory")));
            assert!(
                agrees,
                "{call}: {} for {grown}",
                usage(&mut client, db, "used_memory")
            );
        }
    }
}

#[test]
fn a_standalone_server_keeps_the_settings_after_a_kill_and_in_a_backup() {
    let (mut node, dir) = (TestNode::start(), Directory::new());
    let port = node.address().port();
    let setting = "database set 3 --maxmemory-policy allkeys-lfu --maxmemory 5mb";
    run(port, &format!("{setting} --dry-run")).success();
    open(&node, 3).check("CONFIG GET database-maxmemory", "[database-maxmemory, ]");
    run(port, setting).success();
    node.kill();
    node.restart(&[]);
    let mut client = open(&node, 3).after(&["SET key v", "GET key", "GET other", "GET other"]);
    let rows: Json = serde_json::from_str(&run(port, "database list --json").success()).unwrap();
    let fields = ["number", "maxmemory", "hits", "misses"].map(|name| rows[0][name].as_u64());
    assert_eq!(fields, [3, 5 * MIB, 1, 2].map(Some));
    assert_eq!(rows[0]["maxmemory_policy"], "allkeys-lfu");

    run(port, &format!("backup {}", path(&dir, "backup"))).success();
    run(
        port,
        "database set 3 --maxmemory-policy default --maxmemory 0",
    )
    .success();
    client.check("CONFIG GET database-maxmemory", "[database-maxmemory, ]");
    node.allow_warning("A stored setting overrides the configuration");
    node.restart(&["--database-maxmemory", "3 1mb"]);
    let mut client = open(&node, 3);
    client.check("CONFIG GET database-maxmemory", "[database-maxmemory, ]");
    run(
        port,
        &format!("restore {} --flush --yes --settings", path(&dir, "backup")),
    )
    .success();
    assert_eq!(usage(&mut client, 3, "maxmemory"), 5 * MIB);
}

#[test]
fn the_settings_outlast_a_failover_and_a_switch_of_sites() {
    let (active, standby) = (Site::group(plan(), 2), Site::group(plan(), 1));
    standby.follow(&active.address(0).to_string());
    standby.wait_for_sync();
    operate(&active, "database set 1 --maxmemory 1mb");
    assert_refused(
        standby.port(0),
        "database set 1 --maxmemory 2mb",
        "active site",
    );
    operate(&active, "failover");
    let primary = active.having("role", "master")[0];
    assert!(write(&mut direct(&active, primary, 1), "key", 150) > 0);
    standby.wait_for_sync();
    standby.wait("the setting", |_| {
        usage(&mut direct(&standby, 0, 1), 1, "maxmemory") == MIB
    });
    operate(&standby, "standby switch");
    direct(&standby, 0, 1).check_contains("SET more 1", "OOM");
}

#[test]
fn simultaneous_settings_for_different_databases_all_take_effect() {
    let group = Site::group(plan(), 3);
    std::thread::scope(|scope| {
        for db in 0..6 {
            let port = group.port(db % 3);
            scope
                .spawn(move || run(port, &format!("database set {db} --maxmemory 1000")).success());
        }
    });
    let all = "[database-maxmemory, 0 1000 1 1000 2 1000 3 1000 4 1000 5 1000]";
    group.wait_on_all("the settings", |node| {
        direct(&group, node, 0).call("CONFIG GET database-maxmemory") == all
    });
}

#[test]
fn a_limit_follows_a_whole_database_and_is_divided_for_a_sharded_one() {
    let cluster = start(with_databases(), 0);
    operate(&cluster, "database set 3 --maxmemory 1mb");
    operate(
        &cluster,
        "database set 1 --maxmemory 4mb --maxmemory-policy allkeys-random",
    );
    assert_eq!(write(&mut endpoint(&cluster, 1), "page", 800), 0);
    assert_eq!(usage(&mut direct(&cluster, 0, 1), 1, "maxmemory"), 2 * MIB);
    assert_near(row(&cluster, 1)["bytes"].as_u64().unwrap(), 4 * MIB);
    assert!(row(&cluster, 1)["evicted_keys"].as_u64() > Some(300));

    let mut queue = endpoint(&cluster, 3);
    assert!(write(&mut queue, "job", 150) > 0);
    operate(&cluster, &format!("database move 3 --to {}", cluster.id(0)));
    cluster.wait("the limit", |_| {
        queue.call("SET more 1").starts_with("-OOM")
    });
    assert_near(row(&cluster, 3)["bytes"].as_u64().unwrap(), MIB);
}

#[test]
fn scale_in_places_whole_databases_by_bytes_and_refuses_what_does_not_fit() {
    let limit = ["--maxmemory", "28mb", "--maxmemory-policy", "allkeys-lru"];
    let plan = with_databases().args(&["--repl-backlog-size", "1mb"]);
    let cluster = Site::cluster(plan.args(&limit), 3, 0, 0);
    let fill = |db: usize, node: usize, keys: usize| {
        operate(
            &cluster,
            &format!("database whole {db} --wait --on {}", cluster.id(node)),
        );
        assert_eq!(write(&mut endpoint(&cluster, db), "key", keys), 0);
    };
    fill(1, 0, 1500);
    fill(2, 1, 1500);
    fill(3, 2, 1500);
    let drain = format!("drain {} --shards 2", cluster.id(2));
    for line in [format!("{drain} --dry-run"), drain.clone()] {
        assert_refused(cluster.port(0), &line, "database 3 has about 14");
    }
    assert!(cluster.layout("SHOW").contains("state:none"));

    endpoint(&cluster, 2).check("FLUSHDB SYNC", "OK");
    let plan = operate(&cluster, &drain);
    let named = format!("from {} to {}", cluster.address(2), cluster.address(1));
    assert!(
        plan.contains("Move database 3") && plan.contains(&named),
        "{plan}"
    );
    assert!(!plan.contains("Evict"), "{plan}");
    for db in [1, 3] {
        endpoint(&cluster, db).check("DBSIZE", "1500");
    }
}

#[test]
fn a_migration_evicts_nothing_for_a_whole_database() {
    let limit = ["--maxmemory", "30mb", "--maxmemory-policy", "allkeys-lru"];
    let mut cluster = start(with_databases().args(&limit), 0);
    cluster.allow_warning("migration");
    operate(
        &cluster,
        &format!("database whole 2 --on {}", cluster.id(0)),
    );
    assert_eq!(write(&mut endpoint(&cluster, 2), "key", 1500), 0);
    assert_eq!(write(&mut endpoint(&cluster, 3), "key", 1400), 0);
    let home = &row(&cluster, 3)["slot"];
    cluster.order(
        1,
        &format!(
            "CLUSTER MIGRATESLOTS SLOTSRANGE {home} {home} NODE {}",
            cluster.id(0)
        ),
    );
    let mut source = direct(&cluster, 1, 0);
    cluster.wait("the failure", |_| {
        source.call("CLUSTER GETSLOTMIGRATIONS").contains("failed")
    });
    endpoint(&cluster, 2).check("DBSIZE", "1500");
}

#[test]
fn a_small_database_takes_little_memory_on_a_cluster_node() {
    let cluster = Site::cluster(
        plan().args(&["--cluster-databases", "21", "--appendonly", "no"]),
        1,
        0,
        0,
    );
    operate(&cluster, "database sharded 20 --wait");
    let lines = Vec::from_iter((0..300).map(|key| format!("SET key:{key} value")));
    let mut client = direct(&cluster, 0, 0);
    client.pipeline(&lines);
    let before = used_memory(&mut client);
    for db in 1..=20 {
        client.check(&format!("SELECT {db}"), "OK");
        client.pipeline(&lines);
    }
    let each = (used_memory(&mut client) - before) / 20;
    assert!(each < 100 << 10, "{each} bytes");
}
