//! Large requests, garbage and restarts cost a node with a tier neither keys nor replies.

use almandine_tests::process::{Directory, TestNode};
use almandine_tests::resp::Value;

use super::{figure, ok, reply, send, start};

fn filled(policy: &str, keys: usize, bytes: usize) -> TestNode {
    let node = start(&format!(
        "--maxmemory 64mb --maxmemory-policy {policy} --tier-dir tier --tier-size 3gb"
    ));
    let value = "v".repeat(bytes);
    send(&node, (0..keys).map(|key| format!("SET {key} {value}")));
    node
}

#[test]
fn a_write_that_cannot_fit_gets_a_reply() {
    let node = filled("noeviction", 100_000, 1024);
    let request = format!("SET model {}", "x".repeat(40_000_000));
    ok(&node, &request);
    let second = reply(&node, &request);
    assert!(second == Value::ok() || second.text().is_some_and(|text| text.starts_with("OOM")));
}

/// Small values never move, so each search of the tier is in vain. It must not start over while the write waits.
#[test]
fn a_large_write_beside_small_keys_waits_only_for_their_eviction() {
    let node = start(
        "--maxmemory 1gb --maxmemory-policy allkeys-lru --tier-dir tier --enable-debug-command yes",
    );
    ok(&node, "DEBUG POPULATE 500000 key 50");
    let limit = figure(&node, "used_memory") + 6_000_000;
    ok(&node, &format!("CONFIG SET maxmemory {limit}"));
    ok(&node, &format!("SET report {}", "x".repeat(12_000_000)));
    assert!(figure(&node, "evicted_keys") > 50_000);
}

#[test]
fn the_garbage_of_a_script_is_collected_and_costs_no_keys() {
    let node = filled("allkeys-lru", 12_000, 8192);
    ok(&node, "CONFIG SET busy-reply-threshold 600000");
    let script = "local t = {} for i = 1, 10000 do t[i] = redis.call('GET', i) .. i end return #t";
    let mut client = node.client();
    client.timeout(super::TIMEOUT);
    assert_eq!(
        client
            .call(&["EVAL_RO", script, "0"])
            .expect("a reply")
            .integer(),
        Some(10_000)
    );
    assert!(figure(&node, "used_memory_lua") < 2 << 20);
    ok(&node, "SET 1 x");
    assert_eq!(figure(&node, "evicted_keys"), 0);
}

#[test]
fn cold_keys_are_not_evicted_for_memory_that_they_do_not_hold() {
    let node = filled("allkeys-lru", 10_000, 8192);
    // Hashes with TTLs never move to the tier.
    let value = "v".repeat(100_000);
    send(
        &node,
        (0..1000).map(|key| format!("HSETEX hash{key} EX 9999 FIELDS 1 field {value}")),
    );
    assert!(figure(&node, "evicted_keys") > 300);
    assert_eq!(figure(&node, "tier_keys"), 10_000);
}

#[test]
fn the_default_size_counts_the_nodes_own_files_and_never_shrinks() {
    let dir = Directory::new();
    let capacity = || {
        figure(
            &TestNode::start_in(&dir, &["--maxmemory", "64mb", "--tier-dir", "tier"]),
            "tier_capacity_bytes",
        )
    };
    let first = capacity();
    // A sparse file stands for an AOF that has taken a third of the volume.
    std::fs::create_dir(dir.path("appendonlydir")).expect("a directory");
    let path = dir.path("appendonlydir/large");
    std::fs::File::create(&path)
        .and_then(|file| file.set_len(first * 3 / 2))
        .expect("a sparse file");
    let second = capacity();
    assert!(second > first * 5 / 4);
    std::fs::remove_file(path).expect("the file exists");
    assert_eq!(capacity(), second);
}

#[test]
fn an_exhaustion_ends_below_the_limit_once_values_can_move() {
    let node = start("--maxmemory 1gb --tier-dir tier --tier-size 1gb");
    let value = "v".repeat(100_000);
    // Hashes with TTLs never move to the tier.
    for key in 0..600 {
        ok(
            &node,
            &format!("HSETEX {key} EX 9999 FIELDS 1 field {value}"),
        );
    }
    ok(&node, "CONFIG SET maxmemory 32mb");
    node.wait("a full tier", |_| figure(&node, "tier_exhausted") == 1);
    // Less than a sixteenth is free, and no write exceeds the limit.
    let limit = figure(&node, "used_memory") * 33 / 32;
    ok(&node, &format!("CONFIG SET maxmemory {limit}"));
    for key in 0..100 {
        ok(&node, &format!("SET {key} {value}"));
    }
    node.wait("free space in the tier", |_| {
        figure(&node, "tier_exhausted") == 0
    });
}
