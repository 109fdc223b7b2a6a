//! With `value-compression`, data that fits only when compressed stays whole through every long operation.

use almandine_storage::Rng;
use almandine_tests::process::{Directory, ServerProcess, TestNode, Tool};

use super::{figure, ok, send, start};
use crate::fixture::{digest, path, port, run, start_cluster, start_group, total_keys, with_role};

/// They take 31 MiB when they are plain.
const KEYS: usize = 30_000;
const LIMITED: &str = "--value-compression yes --maxmemory 16mb --enable-debug-command yes";

/// About 1,000 bytes of JSON without spaces.
fn record(number: usize) -> String {
    record_of_kind(1, number)
}

fn record_of_kind(kind: u64, number: usize) -> String {
    let (mut names, mut rng) = (Rng::new(kind), Rng::new(number as u64));
    let field = |_| {
        format!(
            r#""{:x}_{:x}":{}"#,
            names.bits(),
            names.bits(),
            rng.below(99)
        )
    };
    format!("{{{}}}", Vec::from_iter((0..25).map(field)).join(","))
}

fn fill(node: &ServerProcess) {
    let request = |number: usize| match number % 3 {
        0 => format!("SET {{key}}{number} {}", record(number)),
        1 => format!("HSET {{key}}{number} id {number} body {}", record(number)),
        _ => format!("JSON.SET {{key}}{number} $ {}", record(number)),
    };
    send(node, (0..KEYS).map(request));
}

fn filled(args: &str) -> TestNode {
    let node = start(format!("{LIMITED} {args}").trim_end());
    fill(&node);
    node
}

#[track_caller]
fn assert_fits(node: &ServerProcess) {
    assert_eq!(ok(node, "DBSIZE").integer(), Some(KEYS as i64));
    assert_eq!(figure(node, "evicted_keys"), 0);
    node.wait("the data to shrink", |_| {
        figure(node, "used_memory") < 17 << 20
    });
    assert!(figure(node, "used_memory_peak") < 26 << 20);
}

#[test]
fn a_node_compresses_before_it_refuses_or_evicts() {
    for policy in ["noeviction", "allkeys-lru"] {
        assert_fits(&filled(&format!("--maxmemory-policy {policy}")));
    }
}

#[test]
fn a_training_evicts_no_keys() {
    let node = filled("--maxmemory-policy allkeys-lru");
    node.wait("compression", |_| {
        figure(&node, "compressed_values") == KEYS as u64
    });
    // The new values fit even if they stay plain, but not together with a training.
    let limit = figure(&node, "used_memory") + 2_500_000;
    ok(&node, &format!("CONFIG SET maxmemory {limit}"));
    for number in 0..1500 {
        ok(
            &node,
            &format!("SET new{number} {}", record_of_kind(2, number)),
        );
    }
    node.wait("compression of the new values", |_| {
        figure(&node, "compressed_values") == KEYS as u64 + 1500
    });
    assert_eq!(figure(&node, "compression_dictionaries"), 2);
    assert_eq!(figure(&node, "evicted_keys"), 0);
}

#[test]
fn a_database_compresses_before_it_reaches_its_limit() {
    let node = start("--value-compression yes --database-maxmemory 0 14mb");
    fill(&node);
    assert_eq!(ok(&node, "DBSIZE").integer(), Some(KEYS as i64));
}

#[test]
fn a_database_stays_near_its_limit_while_the_dictionary_is_trained() {
    let node =
        start("--value-compression yes --database-maxmemory 0 4mb --maxmemory-policy allkeys-lru");
    send(
        &node,
        (0..3000).map(|it| format!("SET {it} {}", record(it))),
    );
    let large = "x".repeat(200_000);
    for key in 0..200 {
        ok(&node, &format!("SET large{key} {large}"));
    }
    assert!(figure(&node, "used_memory_peak") < 24 << 20);
}

#[test]
fn bitop_has_the_same_result_with_many_compressed_sources() {
    let results = ["no", "always"].map(|setting| {
        let node = start(&format!("--value-compression {setting}"));
        let mut rng = Rng::new(1);
        let mut request = |key| format!("SETBIT {} {} 1", key % 200, rng.below(4000));
        send(
            &node,
            Vec::from_iter((0..2000).map(&mut request)).into_iter(),
        );
        let keys = Vec::from_iter((0..200).map(|it: usize| it.to_string())).join(" ");
        ["AND", "OR", "XOR", "DIFF", "DIFF1", "ANDOR", "ONE"].map(|operation| {
            ok(&node, &format!("BITOP {operation} result {keys}"));
            ok(&node, "GET result")
        })
    });
    assert_eq!(results[0], results[1]);
}

#[test]
fn the_node_comes_to_rest_once_compression_has_ended_a_shortage() {
    let node = start("--enable-debug-command yes");
    ok(&node, "DEBUG POPULATE 300000 small 8");
    fill(&node);
    let limit = figure(&node, "used_memory") + 100_000;
    ok(
        &node,
        &format!("CONFIG SET maxmemory {limit} value-compression yes"),
    );
    // Only the sweep for idle values, which follows that for memory, compresses them all.
    node.wait("compression", |_| {
        figure(&node, "compressed_values") == KEYS as u64
    });
}

#[test]
fn idle_values_shrink_and_reading_them_all_leaves_them_compressed() {
    let node = start("--enable-debug-command yes");
    fill(&node);
    let usage = || ok(&node, "MEMORY USAGE {key}0").integer().expect("a size");
    let (plain, plain_usage, expected) = (figure(&node, "used_memory"), usage(), digest(&node));
    ok(&node, "CONFIG SET value-compression yes");
    node.wait("compression", |_| {
        figure(&node, "compressed_values") == KEYS as u64
    });
    assert!(figure(&node, "used_memory") < plain / 3 && usage() < plain_usage / 3);
    assert!(figure(&node, "compression_saved_bytes") > plain / 2);

    let read = |number: usize| match number % 3 {
        0 => format!("GET {{key}}{number}"),
        1 => format!("HGETALL {{key}}{number}"),
        _ => format!("JSON.GET {{key}}{number}"),
    };
    send(&node, (0..KEYS).map(read));
    assert_eq!(figure(&node, "compressed_values"), KEYS as u64);
    assert_eq!(digest(&node), expected);

    ok(&node, "FLUSHALL SYNC");
    node.wait("the release of the dictionaries", |_| {
        figure(&node, "compression_dictionaries") == 0
    });
}

#[test]
fn a_restart_compresses_a_snapshot_and_an_aof_while_it_loads() {
    for args in ["", "--appendonly yes --auto-aof-rewrite-percentage 0"] {
        let mut node = filled(args);
        let expected = digest(&node);
        if args.is_empty() {
            ok(&node, "SAVE");
        }
        node.restart(&[]);
        node.wait("the load", |_| figure(&node, "loading") == 0);
        assert_fits(&node);
        assert_eq!(digest(&node), expected);
    }
}

#[test]
fn a_full_resync_compresses_while_it_loads() {
    let mut primary = filled("");
    let mut replica = start(&format!(
        "{LIMITED} --replicaof 127.0.0.1 {}",
        port(&primary)
    ));
    primary.allow_lost_links();
    replica.allow_lost_links();
    replica.wait("compression on the replica", |_| {
        figure(&replica, "compressed_values") > 0
    });
    assert_eq!(digest(&replica), digest(&primary));
    assert_fits(&replica);
}

#[test]
fn a_replica_without_compression_is_unfit_if_the_plain_data_does_not_fit() {
    let args = format!("{LIMITED} --repl-backlog-size 1mb");
    let mut group = start_group(3, &Vec::from_iter(args.split(' ')));
    group.allow_warning("This node has a defect");
    let (primary, replicas) = (with_role(&group, "master")[0], with_role(&group, "slave"));
    group.call_ok(replicas[0], "CONFIG SET value-compression no");
    fill(group.node(primary));
    let is_unfit = |replica: usize| {
        let health = group.call_ok(replica, "INFO health").text();
        health.is_some_and(|it| it.contains("would evict keys or refuse writes"))
    };
    group.wait("only the plain replica to be unfit", |_| {
        is_unfit(replicas[0]) && !is_unfit(replicas[1])
    });
}

#[test]
fn check_estimates_the_saving_and_a_restore_fits() {
    let (source, dir) = (filled(""), Directory::new());
    ok(&source, "SAVE");
    let snapshot = source.dir().join("dump.rdb").display().to_string();
    let checked = Tool::almandine().args(["check", &snapshot]).run(b"");
    assert!(
        checked.out.contains("with value-compression"),
        "{checked:?}"
    );

    run(port(&source), &format!("backup {}", path(&dir, "backup"))).success();
    let target = start(LIMITED);
    run(port(&target), &format!("restore {}", path(&dir, "backup"))).success();
    assert_eq!(digest(&target), digest(&source));
    assert_eq!(figure(&target, "evicted_keys"), 0);
}

#[test]
fn a_migration_compresses_while_it_loads() {
    let args = format!("{LIMITED} --repl-backlog-size 1mb");
    let cluster = start_cluster(2, 0, &Vec::from_iter(args.split(' ')));
    let has_slot = |node: &usize| !cluster.call(*node, "GET {key}").is_error();
    let (source, target) = if has_slot(&0) { (0, 1) } else { (1, 0) };
    fill(cluster.node(source));
    let slot = cluster.call_ok(source, "CLUSTER KEYSLOT key");
    let slot = slot.integer().expect("a slot");
    cluster.call_ok(target, &format!("CLUSTER MIGRATION IMPORT {slot} {slot}"));
    cluster.wait("the migration", |_| has_slot(&target));
    cluster.wait("the source to delete its keys", |it| {
        total_keys(it) == KEYS as i64
    });
    assert_eq!(figure(cluster.node(target), "evicted_keys"), 0);
}

#[test]
fn the_tier_stores_values_compressed() {
    let node = start("--value-compression yes --maxmemory 4mb --tier-dir tier --tier-size 64mb");
    fill(&node);
    let (keys, bytes) = (figure(&node, "tier_keys"), figure(&node, "tier_used_bytes"));
    assert!(
        keys > 1000 && bytes < keys * 400,
        "{keys} keys in {bytes} bytes"
    );
    for number in (0..KEYS).step_by(300) {
        let value = ok(&node, &format!("GET {{key}}{number}"));
        assert_eq!(value.text(), Some(record(number)));
    }
    ok(&node, "FLUSHALL SYNC");
    node.wait("the release of the dictionaries", |_| {
        figure(&node, "compression_dictionaries") == 0
    });
}
