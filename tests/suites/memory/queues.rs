//! Lists and streams that are larger than memory.

use std::ops::Range;

use almandine_tests::cluster::Cluster;
use almandine_tests::process::ServerProcess;
use almandine_tests::resp::Value;

use super::{TIMEOUT, figure, ok, peak_resident, reply, scale, send, start};
use crate::fixture::{join, run, start_cluster, start_group, wait_until_healthy, with_role};

const JOB_BYTES: u64 = 1000;
const BATCH: u64 = 100;

fn job(number: u64) -> String {
    format!("j{number:09}").repeat(JOB_BYTES as usize / 10)
}

fn push(node: &ServerProcess, jobs: Range<u64>) {
    send(
        node,
        jobs.flat_map(|n| {
            [
                format!("RPUSH {{a}}list {}", job(n)),
                format!("XADD {{a}}stream {n}-1 job {}", job(n)),
            ]
        }),
    );
}

fn last(value: Value) -> Value {
    value
        .elements()
        .and_then(|mut elements| elements.pop())
        .expect("an array")
}

fn drain(node: &ServerProcess, jobs: Range<u64>) {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    for first in jobs.step_by(BATCH as usize) {
        let mut call = |line: String| client.line(&line).expect("a reply");
        let expected =
            Vec::from_iter((first..first + BATCH).map(|number| Value::bulk(job(number))));
        assert!(
            call(format!("LPOP {{a}}list {BATCH}")).elements().as_ref() == Some(&expected),
            "job {first}"
        );
        let entries = call(format!(
            "XREADGROUP GROUP workers one COUNT {BATCH} STREAMS {{a}}stream >"
        ));
        let entries = last(last(entries)).elements().expect("entries");
        assert!(
            entries.into_iter().map(last).map(last).eq(expected),
            "job {first}"
        );
        let ids = String::from_iter((first..first + BATCH).map(|number| format!(" {number}-1")));
        assert!(!call(format!("XACKDEL {{a}}stream workers IDS {BATCH}{ids}")).is_error());
    }
}

fn healthy_primary(group: &Cluster) -> usize {
    let mut last = String::new();
    // Gigabytes take longer to load than a subcommand may run.
    for _ in 0..20 {
        let status = run(group.port(0), "status --wait 20");
        if status.out.starts_with("healthy") {
            return with_role(group, "master")[0];
        }
        last = status.out + &status.err;
        // The test runner's timeout may come before the panic.
        eprintln!("{last}");
    }
    panic!("{}\nThe last status:\n{last}", group.logs())
}

#[test]
fn a_list_and_a_stream_keep_their_order_through_a_restart_a_resync_and_a_failover() {
    let bytes = scale("QUEUE_MIB", 100) << 20;
    let limit = scale("QUEUE_MAXMEMORY_MIB", 48) << 20;
    let jobs = (bytes / JOB_BYTES).next_multiple_of(2 * BATCH);
    let args = format!(
        "--maxmemory {limit} --tier-dir tier --tier-size {} --appendonly yes",
        8 * bytes
    );
    let mut group = start_group(2, &Vec::from_iter(args.split(' ')));
    join(&mut group, 0, &["--witness", "yes"]);
    wait_until_healthy(group.port(0), 3);
    let check = |group: &Cluster, step: &str| {
        let nodes = [0, 1].map(|node| group.node(node));
        let peak = nodes.map(|node| peak_resident(node) >> 20);
        let written = nodes
            .map(|node| figure(node, "tier_written_bytes") as f64 / (2 * jobs * JOB_BYTES) as f64);
        eprintln!(
            "{step}: peak resident MiB {peak:?}, bytes written per byte pushed {written:.2?}"
        );
        assert!(
            peak.iter().all(|mib| *mib < (limit >> 20) + 350)
                && written.iter().all(|ratio| *ratio <= 3.0)
        );
    };
    let primary = healthy_primary(&group);
    ok(
        group.node(primary),
        "XGROUP CREATE {a}stream workers 0 MKSTREAM",
    );
    push(group.node(primary), 0..jobs);
    ok(group.node(primary), "WAIT 1 0");
    check(&group, "filled");
    // The kill interrupts this rewrite, or an automatic one.
    reply(group.node(primary), "BGREWRITEAOF");
    group.kill(1 - primary);
    group.kill(primary);
    group.delete_dataset(1 - primary).expect("the files exist");
    (0..2).for_each(|node| group.restart(node).expect("the node starts"));
    let primary = healthy_primary(&group);
    drain(group.node(primary), 0..jobs / 2);
    ok(group.node(primary), "WAIT 1 0");
    run(group.port(primary), "verify").success();
    check(&group, "restarted, resynced and half drained");
    group.kill(primary);
    let successor = 1 - primary;
    group.node(successor).wait("the promotion", |_| {
        reply(group.node(successor), "DEL probe")
            .integer()
            .is_some()
    });
    group.restart(primary).expect("the node starts");
    drain(group.node(successor), jobs / 2..jobs);
    assert_eq!(figure(group.node(successor), "tier_keys"), 0);
    group.node(successor).wait("the release of the parts", |_| {
        figure(group.node(successor), "tier_parts") == 0
    });
    check(&group, "failed over and drained");
}

#[test]
fn a_hundred_queues_write_each_job_about_once_and_block_no_other_client() {
    let node = start("--maxmemory 32mb --tier-dir tier --tier-size 1gb");
    let push = |number: u64| format!("LPUSH queue{} {}", number % 100, job(number));
    send(&node, (0..100_000).map(push));
    send(
        &node,
        (0..50_000).flat_map(|number| [push(number), format!("BRPOP queue{} 0", number % 100)]),
    );
    assert!(figure(&node, "tier_written_bytes") < 150_000 * JOB_BYTES * 3 / 2);
    assert_eq!(ok(&node, "LINDEX queue7 600"), Value::bulk(job(89_907)));
    assert_eq!(figure(&node, "tier_blocking_reads"), 0);
}

#[test]
fn queues_in_the_tier_move_to_another_shard_while_they_grow() {
    let mut cluster = start_cluster(
        1,
        0,
        &[
            "--maxmemory",
            "48mb",
            "--tier-dir",
            "tier",
            "--tier-size",
            "1gb",
        ],
    );
    ok(
        cluster.node(0),
        "XGROUP CREATE {a}stream workers 0 MKSTREAM",
    );
    push(cluster.node(0), 0..40_000);
    let target = join(&mut cluster, 0, &[]);
    wait_until_healthy(cluster.port(0), 2);
    cluster.call_ok(0, "CLUSTER LAYOUT SET SHARDS 2 REPLICAS 0");
    let mut added = 0;
    cluster.node(0).wait("a write", |_| {
        let reply = reply(cluster.node(0), "RPUSH {a}list late");
        added += i64::from(!reply.is_error());
        reply.text().is_some_and(|text| text.starts_with("MOVED"))
    });
    let target = cluster.node(target);
    target.wait("the whole list", |_| {
        reply(target, "LLEN {a}list").integer() == Some(40_000 + added)
    });
    drain(target, 0..40_000);
}

#[test]
fn a_copy_of_a_queue_takes_the_space_that_it_needs_after_a_restart() {
    let node = start("--maxmemory 16mb --tier-dir tier --tier-size 1gb");
    ok(&node, "XGROUP CREATE {a}stream workers 0 MKSTREAM");
    push(&node, 0..30_000);
    for key in ["{a}list", "{a}stream"] {
        ok(&node, &format!("RENAME {key} {key}:original"));
        ok(&node, &format!("COPY {key}:original {key}"));
    }
    node.wait("the spill", |_| {
        figure(&node, "tier_used_bytes") > 100_000 * JOB_BYTES
    });
    drain(&node, 0..30_000);
}

#[test]
fn claims_and_trims_read_only_the_parts_that_they_must() {
    let node = start("--maxmemory 16mb --tier-dir tier --tier-size 1gb");
    ok(&node, "XGROUP CREATE s workers 0 MKSTREAM");
    let text = "x".repeat(100_000);
    for id in 1..=1000 {
        ok(&node, &format!("XADD s {id} job {text}"));
        ok(&node, "XREADGROUP GROUP workers one STREAMS s >");
    }
    let reads = figure(&node, "tier_reads");
    ok(&node, "XAUTOCLAIM s workers two 9999999 0");
    ok(&node, "XAUTOCLAIM s workers two 0 0 COUNT 10");
    assert_eq!(ok(&node, "XTRIM s MAXLEN 200 ACKED").integer(), Some(0));
    send(&node, (3..=1000).map(|id| format!("XACK s workers {id}")));
    assert_eq!(ok(&node, "XTRIM s MAXLEN 200 ACKED").integer(), Some(800));
    assert_eq!(ok(&node, "XTRIM s MAXLEN 10 DELREF").integer(), Some(190));
    assert!(figure(&node, "tier_reads") < reads + 40);
}
