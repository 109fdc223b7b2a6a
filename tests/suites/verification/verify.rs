//! `almandine verify`, and the automatic comparison of key counts.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use almandine_cluster::slot::Slot;
use almandine_tests::cluster::Cluster;
use almandine_tests::differential;
use almandine_tests::process::{Directory, Server, ServerBuilder, TestNode, wait_until};
use almandine_tests::resp::{Client, Value, info_field};
use almandine_tests::seed;
use almandine_tests::verification::{churn, scale, verify};
use serde_json::json;

use crate::fixture::{
    TIMEOUT, exit_code, run, start_group, wait_for_status, wait_until_healthy, with_role,
};

const LOGGED: &str = "differs from its primary";

/// Starts a group that leaves mismatches to the operator, and returns it with its primary and one replica.
fn group(count: usize, args: &[&str]) -> (Cluster, usize, usize) {
    let mut group = start_group(count, &[&["--replica-auto-heal", "no"], args].concat());
    group.allow_warning(LOGGED);
    let (primary, replica) = (
        with_role(&group, "master")[0],
        with_role(&group, "slave")[0],
    );
    (group, primary, replica)
}

#[track_caller]
fn ok(client: &mut Client, line: &str) {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line:.60}: {reply:?}");
}

/// Runs writes on the primary, and waits until its replicas have them.
#[track_caller]
pub(crate) fn write(group: &Cluster, primary: usize, lines: &[&str]) {
    let mut client = group.client(primary);
    lines.iter().for_each(|line| ok(&mut client, line));
    ok(
        &mut client,
        &format!("WAIT {} 0", group.running().len() - 1),
    );
}

#[track_caller]
pub(crate) fn wait_for_mismatch(group: &Cluster, replica: usize, cause: &str) {
    let description = format!("replica_mismatch:{cause}");
    group.wait(&description, |it| {
        it.group_field(replica, "replica_mismatch") == cause
    });
}

#[track_caller]
fn wait_for_rewrite(group: &Cluster, node: usize) {
    group.wait("an AOF rewrite", |it| {
        let info = it.call(node, "INFO persistence").text();
        info.is_some_and(|info| info.contains("aof_rewrites:1"))
    });
}

/// Returns the number of keys in each quarantined snapshot.
pub(crate) fn quarantined_keys(group: &Cluster, node: usize) -> Vec<i64> {
    let files = fs::read_dir(group.dir(node).path("quarantine"))
        .into_iter()
        .flatten();
    let paths = files.map(|file| file.expect("a directory entry").path());
    let snapshots = paths.filter(|path| path.extension().is_some_and(|it| it == "rdb"));
    let count = |path| {
        let dir = Directory::new();
        fs::copy(path, dir.path("dump.rdb")).expect("a readable file");
        let size = TestNode::start_in(&dir, &[]).client().line("DBSIZE");
        size.expect("a reply").integer().expect("a number")
    };
    snapshots.map(count).collect()
}

/// A key, the writes that create it, and a write that changes it slightly. `@` is the key, and `*N` repeats a write
/// for each number `#` below N.
const CHANGES: &[(&str, &str, &str)] = &[
    ("string", "SET @ hello", "SETRANGE @ 1 a"),
    (
        "ttl",
        "SET @ v PXAT 4000000000000",
        "PEXPIREAT @ 4000000000001",
    ),
    ("type", "SADD @ v", "SET @ v"),
    ("hll", "PFADD @ a", "PFADD @ b"),
    ("list", "RPUSH @ a b", "LMOVE @ @ LEFT RIGHT"),
    ("hash", "HSET @ a 1 b 2", "HSET @ a 2 b 1"),
    (
        "field-ttl",
        "HSETEX @ PXAT 4000000000000 FIELDS 1 f v",
        "HPEXPIREAT @ 4000000000001 FIELDS 1 f",
    ),
    (
        "member-ttl",
        "SADD @ m",
        "SPEXPIREAT @ 4000000000000 MEMBERS 1 m",
    ),
    ("etag", "SETWITHETAG @ v", "SET @ v"),
    (
        "score-ttl",
        "ZADD @ 1 m",
        "ZPEXPIREAT @ 4000000000000 MEMBERS 1 m",
    ),
    ("zset", "ZADD @ 1 a", "ZADD @ 1.0000001 a"),
    (
        "pending",
        "XADD @ 1 f v;XGROUP CREATE @ g 0;XREADGROUP GROUP g c STREAMS @ >",
        "XCLAIM @ g c 0 1",
    ),
    ("array", "ARSET @ 5 a", "ARSET @ 5 b"),
    ("paths", "PHSET @ p FIELDS 1 f a", "PHSET @ p FIELDS 1 f b"),
    ("json", "JSON.SET @ $ [1]", "JSON.SET @ $[0] 2"),
    ("vectors", "VADD @ VALUES 2 1 2 a", "VSETATTR @ a {}"),
    ("bloom", "BF.ADD @ a", "BF.ADD @ b"),
    ("cuckoo", "CF.ADD @ a", "CF.ADD @ b"),
    ("terms", "FT.SUGADD @ a 1", "FT.SUGADD @ a 1 PAYLOAD p"),
    ("labels", "TS.CREATE @", "TS.ALTER @ LABELS a b"),
    ("large-series", "*12000 TS.ADD @ # #", "TS.DEL @ 9999 9999"),
    ("top", "TOPK.RESERVE @ 3", "TOPK.ADD @ a"),
    ("digest", "TDIGEST.CREATE @", "TDIGEST.ADD @ 1"),
    (
        "large-string",
        "SETRANGE @ 5000000 x",
        "SETRANGE @ 4999999 y",
    ),
    (
        "large-sketch",
        "CMS.INITBYDIM @ 300000 3",
        "CMS.INCRBY @ a 1",
    ),
    (
        "large-suggestions",
        "*12000 FT.SUGADD @ e# 1",
        "FT.SUGADD @ e9999 2",
    ),
    ("large-list", "*12000 RPUSH @ e#", "LSET @ -1 x"),
    ("large-set", "*12000 SADD @ e#", "SREM @ e7;SADD @ x"),
    ("large-hash", "*12000 HSET @ f# v", "HSET @ f7 w"),
    ("large-zset", "*12000 ZADD @ # e#", "ZADD @ 7.5 e7"),
    ("large-array", "*12000 ARSET @ # v", "ARSET @ 11999 w"),
    (
        "large-paths",
        "*12000 PHSET @ p# FIELDS 1 f v",
        "PHSET @ p9999 FIELDS 1 f w",
    ),
    (
        "large-json",
        "JSON.SET @ $ [];*12000 JSON.ARRAPPEND @ $ \"~\"",
        "JSON.SET @ $[-1] \"^\"",
    ),
    (
        "large-vectors",
        "*5000 VADD @ VALUES 2 1 # e# EF 4;VSETATTR @ e999 [1]",
        "VSETATTR @ e999 [2]",
    ),
    (
        "large-stream",
        "*12000 XADD @ 1-1# f v;XGROUP CREATE @ g 0;XREADGROUP GROUP g c STREAMS @ >",
        "XCLAIM @ g c 0 1-111999",
    ),
];

/// Expands the writes of a row of [`CHANGES`]. `~` and `^` are long strings that differ in their last byte.
fn expand(key: &str, writes: &str) -> Vec<String> {
    let long = "x".repeat(200);
    let writes = writes
        .replace('@', key)
        .replace('~', &format!("{long}a"))
        .replace('^', &format!("{long}b"));
    let repeat = |line: &str| match line.strip_prefix('*').and_then(|it| it.split_once(' ')) {
        Some((count, line)) => {
            let numbers = 0..count.parse::<u32>().expect("a count");
            numbers.map(|n| line.replace('#', &n.to_string())).collect()
        }
        None => vec![line.to_owned()],
    };
    writes.split(';').flat_map(repeat).collect()
}

#[test]
fn finds_a_small_change_in_every_type_whatever_the_encodings() {
    let (group, primary, replica) = group(2, &[]);
    let limits =
        "hash-max-listpack-entries 0 zset-max-listpack-entries 0 set-max-listpack-entries 0";
    group.call_ok(
        replica,
        &format!("CONFIG SET {limits} list-max-listpack-size 2"),
    );
    let mut client = group.client(primary);
    for (key, create, _) in CHANGES {
        for lines in expand(key, create).chunks(500) {
            let requests: Vec<Vec<&str>> = lines.iter().map(|it| it.split(' ').collect()).collect();
            let replies = client.pipeline(&requests).expect("replies");
            assert_eq!(replies.iter().find(|it| it.is_error()), None, "{key}");
        }
    }
    ok(&mut client, "WAIT 1 0");
    // This read changes the cached cardinality on the replica alone.
    group.call_ok(replica, "PFCOUNT hll");
    let (code, report) = verify(group.port(primary), &[]);
    assert_eq!(code, Some(0), "{report:#}");
    assert_eq!(report["comparisons"][0]["keys"], CHANGES.len());

    for (key, _, change) in CHANGES {
        let lines = expand(key, change);
        group.write_on_replica(
            replica,
            &lines.iter().map(String::as_str).collect::<Vec<_>>(),
        );
    }
    let (code, report) = verify(group.port(primary), &[]);
    let comparison = &report["comparisons"][0];
    let bound =
        |range: &serde_json::Value, end: usize| range[end].as_u64().expect("a slot") as usize;
    let ranges = comparison["slots"].as_array().expect("slot ranges").iter();
    let slots: BTreeSet<usize> = ranges.flat_map(|it| bound(it, 0)..=bound(it, 1)).collect();
    for (key, ..) in CHANGES {
        assert!(
            slots.contains(&Slot::of(key.as_bytes()).index()),
            "{key}: {report:#}"
        );
    }
    assert_eq!(
        (code, &comparison["differing_keys"]),
        (Some(1), &json!(CHANGES.len()))
    );
}

#[test]
fn names_missing_and_extra_keys_and_functions_until_they_are_corrected() {
    let (group, primary, replica) = group(3, &["--ack-mode", "durable"]);
    let port = group.port(primary);
    write(&group, primary, &["SELECT 3", "SET kept v", "SET lost v"]);
    group.write_on_replica(replica, &["SELECT 3", "RENAME lost added"]);
    let (code, report) = verify(port, &[]);
    let comparisons = report["comparisons"].as_array().expect("comparisons");
    let differing: Vec<_> = comparisons
        .iter()
        .filter(|it| it["differing_keys"] != 0)
        .collect();
    assert_eq!(
        (code, comparisons.len(), differing.len()),
        (Some(1), 2, 1),
        "{report:#}"
    );
    assert_eq!(differing[0]["replica"], group.host_port(replica));
    let samples = json!([
        {"db": 3, "key": "lost", "difference": "missing"},
        {"db": 3, "key": "added", "difference": "extra"},
    ]);
    assert_eq!(differing[0]["samples"], samples);
    let printed = run(port, "verify");
    let slot = Slot::of(b"lost").to_string();
    assert!(
        printed.out.contains("missing  db 3  lost") && printed.out.contains(&slot),
        "{printed:?}"
    );
    assert_eq!(exit_code(&printed), Some(1));

    // The key counts are equal, so the mismatch is only reported.
    wait_for_status(port, |status| {
        status["health"] == "degraded"
            && status["warnings"]
                .to_string()
                .contains("found data that differs")
    });
    assert_eq!(group.group_field(primary, "insync_replicas"), "2");
    write(&group, primary, &["SELECT 3", "MSET lost v added v"]);
    assert_eq!(verify(port, &[]).0, Some(0));
    wait_until_healthy(port, 3);

    group.call_ok(replica, "CONFIG SET replica-read-only no");
    let library = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    let loaded = group.client(replica).call(&["FUNCTION", "LOAD", library]);
    assert_eq!(loaded.expect("a reply"), Value::bulk("lib"));
    let printed = run(port, "verify");
    assert!(
        printed.out.contains("different function libraries"),
        "{printed:?}"
    );
    assert_eq!(exit_code(&printed), Some(1));
}

#[test]
fn a_replica_that_cannot_be_compared_is_reported() {
    let (mut group, primary, replica) = group(3, &[]);
    group.kill(replica);
    let (code, report) = verify(group.port(primary), &["--timeout", "1"]);
    assert_eq!((code, &report["result"]), (Some(3), &json!("incomplete")));
    assert_eq!(report["unverified"][0]["replica"], group.host_port(replica));
    assert_eq!(report["comparisons"].as_array().map(Vec::len), Some(1));
    let alone = TestNode::start();
    assert_eq!(verify(alone.address().port(), &[]).0, Some(3));
}

fn start_replica_of(port: u16) -> TestNode {
    let mut replica = TestNode::start_with(&["--replicaof", "127.0.0.1", &port.to_string()]);
    replica.allow_lost_links();
    assert!(wait_until(TIMEOUT, || {
        let info = replica
            .client()
            .line("INFO replication")
            .expect("a reply")
            .text();
        info_field(&info.unwrap_or_default(), "master_link_status") == Some("up")
    }));
    replica
}

#[test]
#[ignore = "needs Redis 7"]
fn a_redis_primary_is_never_sent_a_probe() {
    let redis = Server::redis();
    let builder = ServerBuilder::new(redis).args(["--repl-diskless-sync-delay", "0"]);
    let primary = builder.run().expect("a server");
    let replica = start_replica_of(primary.address().port());
    let (code, report) = verify(replica.address().port(), &[]);
    assert_eq!(code, Some(3), "{report:#}");
    assert!(
        report["unverified"]
            .to_string()
            .contains("not an Almandine node"),
        "{report:#}"
    );
}

#[test]
fn random_commands_leave_no_difference_in_a_standalone_chain() {
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let middle = start_replica_of(primary.address().port());
    let _last = start_replica_of(middle.address().port());
    let requests = differential::random_data_commands(seed());
    let (mut client, mut keys) = (primary.client(), 0);
    let mut requests = requests.take(40_000).peekable();
    while requests.peek().is_some() {
        let batch: Vec<_> = requests.by_ref().take(1000).collect();
        for requests in batch.chunks(50) {
            client.pipeline(requests).expect("replies");
        }
        let (code, report) = verify(primary.address().port(), &[]);
        assert_eq!(code, Some(0), "{report:#}");
        keys += report["comparisons"][1]["keys"]
            .as_u64()
            .expect("a second replica");
    }
    assert!(keys > 0);
}

#[test]
fn malformed_probes_close_only_their_link() {
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let numbers = |numbers: &[u64]| {
        numbers
            .iter()
            .flat_map(|it| it.to_le_bytes())
            .collect::<Vec<u8>>()
    };
    let max = u64::MAX;
    for payload in [
        vec![],
        numbers(&[9]),
        numbers(&[0, 0]),
        numbers(&[2, 0, max]),
        numbers(&[3, 0, max]),
    ] {
        let mut requests = b"PSYNC ? -1\r\n".to_vec();
        let mut link = std::net::TcpStream::connect(primary.address()).expect("a connection");
        link.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        almandine_tests::resp::encode_request(
            &[b"REPLCONF".as_slice(), b"PROBE", &payload],
            &mut requests,
        );
        std::io::Write::write_all(&mut link, &requests).expect("the requests are sent");
        std::io::copy(&mut link, &mut std::io::sink()).expect("the node closes the link");
    }
    assert!(wait_until(TIMEOUT, || primary
        .log()
        .matches("invalid verification message")
        .count()
        == 5));
    ok(&mut primary.client(), "PING");
}

#[test]
fn a_replica_with_other_key_counts_is_not_promoted_and_keeps_its_data() {
    for ack_mode in ["async", "durable"] {
        let args = [
            "--ack-mode",
            ack_mode,
            "--min-insync",
            "1",
            "--appendonly",
            "yes",
        ];
        let (mut group, primary, replica) = group(3, &args);
        let other = 3 - primary - replica;
        group.add_args(replica, &["--replica-priority", "1"]);
        write(&group, primary, &["MSET a 1 b 2 c 3"]);
        assert!(group.call(replica, "REPLCONF VERIFY RESYNC").is_error());
        group.write_on_replica(replica, &["MSET only-here v b changed"]);
        wait_for_mismatch(&group, replica, "key-counts");
        let reason = "database 0 has 4 keys here and 3 on the primary";
        assert!(
            group
                .group_field(replica, "replica_mismatch_reason")
                .contains(reason)
        );
        assert!(group.node(replica).log().contains(reason));
        wait_for_status(group.port(primary), |it| {
            it["nodes"].to_string().contains("\"differs\"")
        });
        let in_sync = if ack_mode == "durable" { "1" } else { "0" };
        group.wait("the in-sync set", |it| {
            it.group_field(primary, "insync_replicas") == in_sync
        });

        // Equal counts prove nothing about the values, and a restart does not end the mismatch either.
        write(&group, primary, &["SET only-here w"]);
        group.wait("the mismatch file", |it| {
            it.dir(replica).path("nodes.conf.mismatch").exists()
        });
        group.call_ok(replica, "BGREWRITEAOF");
        wait_for_rewrite(&group, replica);
        group.kill(replica);
        group.restart(replica).expect("the node restarts");
        group.wait("the link", |it| {
            it.group_field(replica, "master_link_status") == "up"
        });
        assert!(group.call(replica, "REPLICAOF NO ONE").is_error());
        group.kill(primary);
        group.wait("a failover", |it| !with_role(it, "master").is_empty());
        assert_eq!(with_role(&group, "master"), [other]);
        assert_eq!(group.group_field(replica, "replica_mismatch"), "key-counts");

        group.call(replica, "REPLCONF VERIFY RESYNC");
        group.restart(primary).expect("the node restarts");
        wait_until_healthy(group.port(other), 3);
        assert_eq!(quarantined_keys(&group, replica), [4]);
        group.wait("the file's removal", |it| {
            !it.dir(replica).path("nodes.conf.mismatch").exists()
        });
    }
}

#[test]
fn replicas_return_when_an_unreplicated_key_is_gone() {
    let (group, primary, replica) = group(3, &[]);
    let unreplicated = |command: &str| {
        let script = format!("redis.set_repl(redis.REPL_NONE); redis.call({command})");
        assert!(
            !group
                .client(primary)
                .call(&["EVAL", &script, "0"])
                .expect("a reply")
                .is_error()
        );
    };
    write(&group, primary, &["SET k v"]);
    unreplicated("'SET', 'local', '1'");
    wait_for_mismatch(&group, replica, "key-counts");
    unreplicated("'DEL', 'local'");
    group.wait("the mismatch to end", |it| {
        it.group_field(replica, "replica_mismatch") != "key-counts"
    });
}

#[test]
fn a_replica_that_resumes_without_its_keys_never_counts_as_in_sync() {
    let (mut group, primary, replica) = group(3, &["--ack-mode", "durable", "--appendonly", "no"]);
    write(&group, primary, &["MSET a 1 b 2 c 3"]);
    // The snapshot has the right offset and no keys. The replica is exempt while it is writable.
    for line in ["CONFIG SET replica-read-only no", "DEL a b c", "SAVE"] {
        group.call_ok(replica, line);
    }
    group.kill(replica);
    group.wait("its removal", |it| {
        it.group_field(primary, "insync_replicas") == "1"
    });
    write(&group, primary, &["SET d 4"]);
    let logged = group.node(primary).log().len();
    group.restart(replica).expect("the node restarts");
    wait_for_mismatch(&group, replica, "key-counts");
    assert!(
        group
            .node(replica)
            .log()
            .contains("accepted a Partial Resynchronization")
    );
    // It keeps replicating, and writes do not depend on it.
    write(&group, primary, &["SET e 5"]);
    assert_eq!(group.call(replica, "DBSIZE"), Value::Integer(2));
    assert_eq!(group.group_field(primary, "insync_replicas"), "1");
    let log = group.node(primary).log();
    assert!(
        !log[logged..].contains("Writes wait for acknowledgements"),
        "{log}"
    );
}

#[test]
fn a_full_resync_quarantines_a_replica_that_differs() {
    let args = [
        "--enable-debug-command",
        "yes",
        "--appendonly",
        "no",
        "--repl-backlog-size",
        "16384",
    ];
    let (mut group, primary, replica) = group(2, &args);
    write(&group, primary, &["MSET a 1 b 2 c 3"]);
    // Here the primary is the wrong one.
    group.call_ok(primary, "DEBUG REPLICATE SET d 4");
    wait_for_mismatch(&group, replica, "key-counts");
    group.wait("the mismatch file", |it| {
        it.dir(replica).path("nodes.conf.mismatch").exists()
    });
    group.call_ok(replica, "SAVE");
    group.kill(replica);
    let large = format!("SET a {}", "x".repeat(60_000));
    write(&group, primary, &[large.as_str(); 40]);
    group.restart(replica).expect("the node restarts");
    wait_for_mismatch(&group, replica, "healed");
    group.call_ok(replica, "REPLCONF VERIFY DISMISS");
    wait_until_healthy(group.port(primary), 2);
    assert_eq!(group.call(replica, "DBSIZE"), Value::Integer(3));
    assert_eq!(quarantined_keys(&group, replica), [4]);
}

#[test]
fn an_operator_can_promote_a_replica_that_differs() {
    let (mut group, primary, replica) = group(3, &["--ack-mode", "durable", "--appendonly", "yes"]);
    group.write_on_replica(replica, &["SET only-here v"]);
    wait_for_mismatch(&group, replica, "key-counts");
    group.call_ok(replica, "CONFIG SET replica-read-only no");
    wait_for_mismatch(&group, replica, "contents");
    group.wait("the promotion", |it| {
        it.call(replica, "REPLICAOF NO ONE");
        with_role(it, "master") == [replica]
    });
    group.call_ok(replica, "CONFIG SET replica-read-only yes");
    for node in [primary, 3 - primary - replica] {
        wait_for_mismatch(&group, node, "key-counts");
        group.call_ok(node, "REPLCONF VERIFY RESYNC");
    }
    wait_until_healthy(group.port(replica), 3);
    assert_eq!(group.call(primary, "GET only-here"), Value::bulk("v"));
    wait_for_rewrite(&group, replica);
    (0..3).for_each(|node| group.kill(node));
    (0..3).for_each(|node| group.restart(node).expect("the node starts"));
    wait_until_healthy(group.port(replica), 3);
    assert_eq!(group.call(replica, "GET only-here"), Value::bulk("v"));
}

#[test]
fn replicas_that_write_or_evict_locally_are_exempt() {
    let (group, primary, replica) = group(2, &["--ack-mode", "durable"]);
    group.call_ok(replica, "CONFIG SET replica-read-only no");
    group.call_ok(replica, "SET local v");
    let evicting = "replica-read-only yes replica-ignore-maxmemory no maxmemory 1gb";
    for setting in ["replica-read-only no", evicting] {
        group.call_ok(replica, &format!("CONFIG SET {setting}"));
        // A new link compares the key counts before it comes up, and before a write is acknowledged.
        group.call_ok(replica, "CLIENT KILL TYPE master");
        group.wait("a write", |it| !it.call(primary, "INCR shared").is_error());
        assert_eq!(group.group_field(replica, "replica_mismatch"), "");
    }
    group.call_ok(replica, "CONFIG SET maxmemory 0");
    wait_for_mismatch(&group, replica, "key-counts");
}

#[test]
fn no_mismatch_during_expiry_eviction_failovers_and_migrations() {
    let plan = churn::Plan {
        time: Duration::ZERO,
        seed: seed(),
        ack_mode: "durable".to_owned(),
    };
    eprintln!("{}", churn::run(&plan));
}

#[test]
fn finds_one_changed_byte_while_large_values_are_written() {
    let report = scale::run(scale::Plan {
        keys: 100_000,
        elements: 50_000,
        seed: seed(),
    });
    eprintln!("{report}");
    assert!(report.writes > 0);
}
