//! Atomic slot migration: the data that reaches the target, and the keys that a node hides from clients because it does
//! not own their slot.
//!
//! A held migration is stalled by a proxy until the test releases it. The hash tags `{b}` (slot 3300) and `{f}` are in
//! the moving slots, `{c}` stays on the source, and `{a}` is on the target.

use std::collections::BTreeMap;

use almandine_tests::cluster::Cluster;
use almandine_tests::contents::{self, Content, Contents, LIBRARY};
use almandine_tests::process::Identity;
use almandine_tests::resp::{Value, info_field};
use almandine_tests::scaling::Stage;

use super::fixture::*;

/// The year 3021.
const FAR_FUTURE: i64 = 33_177_117_420_000;

/// Returns keys of every type and encoding, all in [`SLOT`].
fn samples() -> Contents {
    let newest = Identity {
        family: "redis".to_owned(),
        version: (8, 10),
        modules: Vec::new(),
    };
    let all = [
        contents::samples(),
        contents::filters_and_sketches(),
        contents::suggestion_dictionaries(),
        contents::json_documents(),
        contents::arrays(&newest),
        contents::vector_sets(&newest),
        contents::path_hashes(),
    ];
    let tagged = all.into_iter().flatten().map(|((_, name), mut state)| {
        // These types are written and read with one request per element.
        match &mut state.content {
            Content::Array(elements, _) => shorten(elements),
            Content::PathHash(paths) => shorten(paths),
            Content::VectorSet(_, elements) => shorten(elements),
            _ => {}
        }
        ((0, [b"{b}", &name[..]].concat()), state)
    });
    tagged.collect()
}

fn shorten<K: Ord, V>(elements: &mut BTreeMap<K, V>) {
    *elements = std::mem::take(elements).into_iter().take(20).collect();
}

/// Returns a node's keys, and the replies that show element TTLs and functions.
fn read(cluster: &Cluster, number: usize) -> (Contents, [Value; 5]) {
    let mut client = cluster.client(number);
    client.line("READONLY").expect("the node replies");
    let lines = [
        "HPEXPIRETIME {b}fields FIELDS 2 a b",
        "SPEXPIRETIME {b}members MEMBERS 2 a b",
        "ZPEXPIRETIME {b}scores MEMBERS 2 a b",
        "GETWITHETAG {b}tagged",
        "FUNCTION LIST WITHCODE",
    ];
    (
        contents::read_databases(&mut client, 1),
        lines.map(|it| client.line(it).expect("the node replies")),
    )
}

#[test]
fn all_types_ttls_and_functions_reach_the_target_its_replica_and_their_aofs() {
    let mut cluster = two_shards(1, &["--appendonly", "yes"]);
    contents::fill(&mut cluster.client(SOURCE), &samples());
    for line in [
        "HSET {b}fields a 1 b 2",
        "SADD {b}members a b",
        "SETIFGREATER {b}tagged v 7",
        "ZADD {b}scores 1 a 2 b",
        &format!("ZPEXPIREAT {{b}}scores {FAR_FUTURE} MEMBERS 1 a"),
        &format!("HPEXPIREAT {{b}}fields {FAR_FUTURE} FIELDS 1 a"),
        &format!("SPEXPIREAT {{b}}members {FAR_FUTURE} MEMBERS 1 a"),
    ] {
        cluster.call_ok(SOURCE, line);
    }
    cluster
        .client(SOURCE)
        .call(&["FUNCTION", "LOAD", LIBRARY])
        .expect("the node replies");
    let expected = read(&cluster, SOURCE);
    let assert_arrived = |cluster: &Cluster| {
        for number in [TARGET, TARGET_REPLICA] {
            let found = read(cluster, number);
            assert_eq!(
                contents::differences(&expected.0, &found.0),
                [""; 0],
                "node {number}"
            );
            assert_eq!(found.1, expected.1, "node {number}");
        }
    };
    cluster.migrate(TARGET, MOVING);
    assert_arrived(&cluster);
    assert_eq!(count(&cluster, TARGET, "FCALL one 1 b"), 1);

    cluster.allow_warning("The AOF ends with an incomplete command");
    (0..4).for_each(|number| cluster.kill(number));
    for number in 0..4 {
        cluster.restart(number).expect("the node restarts");
    }
    cluster.wait_until_healthy();
    assert_arrived(&cluster);
    assert_eq!(count(&cluster, SOURCE, "DBSIZE"), 0);
}

/// Asserts that every way to list or count a node's keys shows only `key`.
#[track_caller]
fn assert_only_key(cluster: &Cluster, number: usize, key: &str) {
    let keys = Value::Array(vec![Value::bulk(key)]);
    for (line, expected) in [
        ("DBSIZE", Value::Integer(1)),
        ("KEYS *", keys.clone()),
        (
            "SCAN 0 COUNT 1000000",
            Value::Array(vec![Value::bulk("0"), keys]),
        ),
        ("RANDOMKEY", Value::bulk(key)),
        ("CLUSTER COUNTKEYSINSLOT 3300", Value::Integer(0)),
        ("CLUSTER GETKEYSINSLOT 3300 10", Value::Array(Vec::new())),
    ] {
        assert_eq!(
            cluster.call(number, line),
            expected,
            "node {number}: {line}"
        );
    }
}

/// Returns a field of INFO.
fn info(cluster: &Cluster, number: usize, name: &str) -> String {
    let info = cluster
        .call_ok(number, "INFO")
        .text()
        .expect("INFO returns text");
    info_field(&info, name).unwrap_or_default().to_owned()
}

/// Garnet #350: GETKEYSINSLOT returned keys that had moved.
#[test]
fn only_the_owner_of_a_slot_lists_its_keys() {
    let cluster = two_shards(1, &[]);
    fill_slot(&cluster);
    cluster.call_ok(SOURCE, "SET c 1");
    cluster.call_ok(TARGET, "SET a 1");
    cluster.wait_until_replicas_match();
    let id = held_import(&cluster, Stage::Snapshot);
    cluster.wait("keys on the target's replica", |it| {
        info(it, TARGET_REPLICA, "slave_repl_offset")
            .parse()
            .is_ok_and(|offset: u64| offset > 100_000)
    });
    for number in [TARGET, TARGET_REPLICA] {
        assert_only_key(&cluster, number, "a");
        let replies = cluster.client(number).pipeline(&[
            vec!["READONLY"],
            vec!["ASKING"],
            vec!["GET", "{b}:1"],
        ]);
        assert_eq!(
            replies.expect("the node replies")[2],
            moved_to(&cluster, SOURCE)
        );
    }
    assert!(cluster.open_slots(SOURCE).is_empty() && cluster.open_slots(TARGET).is_empty());
    cluster.release_migration(TARGET);
    cluster.wait_for_success(&id);
    for number in [SOURCE, SOURCE_REPLICA] {
        assert_only_key(&cluster, number, "c");
        assert_eq!(
            cluster.call(number, "GET {b}:1"),
            moved_to(&cluster, TARGET)
        );
    }
}

/// Covers the case reported in Valkey #2749.
#[test]
fn key_counts_are_exact_after_slots_move_away_and_back() {
    let cluster = two_shards(1, &[]);
    cluster.fill("{b}", 0..1000);
    cluster.call_ok(SOURCE, "EXPIRE {b}:0 1000");
    for (owner, former, keys) in [(TARGET, SOURCE, 1000), (SOURCE, TARGET, 999)] {
        cluster.migrate(owner, MOVING);
        for number in [owner, owner + 2] {
            assert_eq!(
                ["DBSIZE", "CLUSTER COUNTKEYSINSLOT 3300"].map(|it| count(&cluster, number, it)),
                [keys; 2]
            );
            let keyspace = info(&cluster, number, "db0");
            assert!(
                keyspace.starts_with(&format!("keys={keys},expires=1,")),
                "{keyspace}"
            );
        }
        for number in [former, former + 2] {
            cluster.wait("an empty keyspace", |it| info(it, number, "db0").is_empty());
        }
        cluster.call_ok(owner, "DEL {b}:1");
    }
}

#[test]
fn expiry_on_the_source_decides_which_keys_arrive() {
    const KEYS: usize = 200;
    let cluster = two_shards(1, &[]);
    let dataset = fill_slot(&cluster);
    let for_all = |command: &str, args: &[&str]| {
        let keys: Vec<String> = (0..KEYS).map(|it| format!("{{f}}:{it}")).collect();
        let requests: Vec<_> = keys
            .iter()
            .map(|key| [&[command, key], args].concat())
            .collect();
        cluster
            .client(SOURCE)
            .pipeline(&requests)
            .expect("the node replies")
    };
    for_all("SET", &["1", "PX", "1000"]);
    cluster.call_ok(SOURCE, "SET {f}expired 1 PX 1200");
    let id = held_import(&cluster, Stage::Snapshot);
    // The target has some of these keys, and receives PERSIST only after their original TTL has passed.
    let persisted = for_all("PERSIST", &[])
        .iter()
        .filter(|it| **it == Value::Integer(1))
        .count();
    cluster.wait("a key to expire", |it| {
        count(it, SOURCE, "EXISTS {f}expired") == 0
    });
    cluster.call_ok(SOURCE, "SET {f}later 1 PX 500");
    cluster.release_migration(TARGET);
    cluster.wait_for_success(&id);
    for number in [TARGET, TARGET_REPLICA] {
        cluster.wait("exactly the keys without a TTL", |it| {
            count(it, number, "DBSIZE") == dataset.keys + persisted
        });
    }
}

#[test]
fn transactions_scripts_and_multi_key_commands_during_the_snapshot_arrive() {
    let cluster = two_shards(0, &[]);
    fill_slot(&cluster);
    let id = held_import(&cluster, Stage::Snapshot);
    let mut client = cluster.client(SOURCE);
    client
        .call(&["FUNCTION", "LOAD", LIBRARY])
        .expect("the node replies");
    // Each command combines keys that the snapshot has and has not reached.
    for first in (0..600).step_by(6) {
        let [a, b, c, d, e, f] = [0, 1, 2, 3, 4, 5].map(|it| format!("{{b}}:{}", first + it));
        let replies = client.pipeline(&[
            vec!["MULTI"],
            vec!["RENAME", &a, &b],
            vec!["COPY", &c, &a],
            vec!["EXEC"],
            vec!["BITOP", "XOR", &c, &d, &e],
            vec![
                "EVAL",
                "return redis.call('APPEND', KEYS[1], redis.call('TIME')[2])",
                "1",
                &f,
            ],
            vec!["SADD", "{b}set", &a, &b],
            vec!["SPOP", "{b}set"],
            vec!["XADD", "{b}stream", "*", "key", &a],
        ]);
        assert!(
            replies
                .as_ref()
                .is_ok_and(|it| !it.iter().any(Value::is_error)),
            "{replies:?}"
        );
    }
    let digest = cluster.call_ok(SOURCE, "DEBUG DIGEST");
    cluster.release_migration(TARGET);
    cluster.wait_for_success(&id);
    assert_eq!(cluster.call(TARGET, "DEBUG DIGEST"), digest);
    assert_eq!(count(&cluster, TARGET, "FCALL one 1 b"), 1);
}
