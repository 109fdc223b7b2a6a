//! Cold values on disk: what reads them, and what happens when the tier is full, damaged or slow.

use std::fs;
use std::os::unix::fs::FileExt;

use almandine_tests::process::{
    Directory, FaultInjector, Server, ServerBuilder, ServerProcess, TestNode, wait_until,
};
use almandine_tests::resp::Value;
use almandine_tests::tier::{self, Plan, figure};

use crate::fixture::{TIMEOUT, run, start_group, wait_until_healthy, with_role};

const ALL_COLD: &[&str] = &[
    "--tier-dir",
    "tier",
    "--tier-spill-all",
    "yes",
    "--io-uring",
    "no",
];
const SMALL: &[&str] = &[
    "--tier-dir",
    "tier",
    "--tier-size",
    "64mb",
    "--maxmemory",
    "16mb",
];
const FILE: &str = "tier/almandine.tier";

/// Pipelines commands that are separated by semicolons, and returns the last reply.
fn call(node: &ServerProcess, lines: &str) -> Value {
    let requests = Vec::from_iter(lines.split(';').map(|it| Vec::from_iter(it.split(' '))));
    node.client()
        .pipeline(&requests)
        .expect("replies")
        .pop()
        .expect("a reply")
}

fn is_error(reply: &Value, code: &str) -> bool {
    reply.is_error() && reply.text().is_some_and(|it| it.starts_with(code))
}

fn damage(node: &ServerProcess) {
    let file = fs::File::options()
        .write(true)
        .open(node.dir().join(FILE))
        .expect("the file exists");
    let length = file.metadata().expect("a length").len() as usize;
    file.write_all_at(&vec![7; length], 0)
        .and_then(|()| almandine_platform::fs::sync_all(&file))
        .expect("the file is writable");
}

fn inject(node: &ServerProcess, fault: &str) -> FaultInjector {
    FaultInjector::attach(
        node,
        &[
            "-P",
            &node.dir().join(FILE).to_string_lossy(),
            "-e",
            &format!("inject={fault}"),
        ],
    )
}

/// Writes 100 kB to each of `count` keys. Returns how many writes were accepted.
fn fill(node: &ServerProcess, count: usize) -> usize {
    let (mut client, value) = (node.client(), "v".repeat(100_000));
    let replies = (0..count).map(|key| {
        client
            .call(&["SET", &key.to_string(), &value])
            .expect("a reply")
    });
    replies
        .inspect(|it| assert!(*it == Value::ok() || is_error(it, "OOM"), "{it:?}"))
        .filter(|it| !it.is_error())
        .count()
}

#[test]
fn only_commands_that_need_a_value_read_it_and_only_undeclared_keys_block() {
    let node = TestNode::start_with(ALL_COLD);
    // The harness's first PING may have received -LOADING.
    call(&node, "CONFIG RESETSTAT");
    let reads = || ["tier_reads", "tier_blocking_reads"].map(|it| figure(&node, it));
    call(
        &node,
        "MSET a 1 b 2;EXISTS a;EXPIRE a 900;TTL a;TYPE a;SCAN 0 TYPE string;DBSIZE;DEL b;SET a 3",
    );
    assert_eq!(reads(), [0, 0]);
    assert_eq!(call(&node, "GET a"), Value::bulk("3"));
    assert_eq!(reads(), [1, 0]);
    assert_eq!(figure(&node, "total_error_replies"), 0);
    call(
        &node,
        "MULTI;INCR a;EXEC;EVAL redis.call('INCR',KEYS[1]) 1 a",
    );
    assert_eq!(reads(), [3, 0]);
    assert_eq!(
        call(&node, "EVAL return(redis.call('GET','a')) 0"),
        Value::bulk("5")
    );
    assert_eq!(reads(), [4, 1]);
}

#[test]
#[ignore = "needs strace"]
fn a_hung_read_delays_only_its_client_which_then_sees_later_writes() {
    let node = TestNode::start_with(ALL_COLD);
    call(&node, "SET k old");
    let fault = inject(&node, "pread64:delay_enter=600s");
    let mut client = node.client();
    client.send(&["GET", "k"]).expect("a request");
    assert!(wait_until(TIMEOUT, || figure(&node, "tier_buffer_bytes") > 0));
    assert_eq!(call(&node, "SET k new"), Value::ok());
    drop(fault);
    assert_eq!(client.receive().ok(), Some(Value::bulk("new")));
}

#[test]
fn concurrent_writers_are_not_refused_while_the_tier_has_room() {
    let node = TestNode::start_with(SMALL);
    let write = |writer: usize| {
        let (mut client, value) = (node.client(), "v".repeat(4000));
        for turn in 0..4000 {
            assert_eq!(
                client
                    .call(&["SET", &format!("{writer}:{}", turn % 900), &value])
                    .ok(),
                Some(Value::ok())
            );
        }
    };
    std::thread::scope(|scope| (0..8).for_each(|writer| drop(scope.spawn(move || write(writer)))));
}

#[test]
fn loading_the_aof_reads_cold_values_together() {
    let mut node = TestNode::start_with(&[SMALL, &["--appendonly", "yes"]].concat());
    fill(&node, 400);
    let keys = || (0..400).map(|key| key.to_string());
    call(
        &node,
        &Vec::from_iter(keys().map(|key| format!("SETRANGE {key} 0 x"))).join(";"),
    );
    node.restart(&[]);
    assert!(wait_until(TIMEOUT, || call(&node, "DBSIZE").integer() == Some(400)));
    assert!(figure(&node, "tier_blocking_reads") < figure(&node, "tier_reads") / 2);
    assert!(keys().all(|key| call(&node, &format!("GETRANGE {key} 0 1")) == Value::bulk("xv")));
}

#[test]
fn replies_that_fill_memory_evict_no_cold_keys() {
    let node = TestNode::start_with(&[SMALL, &["--maxmemory-policy", "allkeys-lru"]].concat());
    fill(&node, 380);
    let mut slow = node.client();
    (0..380).for_each(|key| slow.send(&["GET", &key.to_string()]).expect("a request"));
    assert!(wait_until(TIMEOUT, || figure(
        &node,
        "current_eviction_exceeded_time"
    ) > 1000
        || figure(&node, "evicted_keys") > 0));
    assert_eq!(call(&node, "SET k v;DBSIZE").integer(), Some(381));
}

#[test]
fn a_full_tier_refuses_writes_or_evicts() {
    let mut node = TestNode::start_with(SMALL);
    node.allow_warning("The tier is full");
    let accepted = fill(&node, 800);
    assert!((450..700).contains(&accepted), "{accepted}");
    assert_eq!(call(&node, "DBSIZE").integer(), Some(accepted as i64));
    assert!(
        run(node.address().port(), "status")
            .out
            .contains("tier is nearly full")
    );
    call(&node, "CONFIG SET maxmemory-policy allkeys-lru");
    assert_eq!(fill(&node, 2000), 2000);
    assert!((400..700).contains(&call(&node, "DBSIZE").integer().unwrap()));
    assert!(fs::metadata(node.dir().join(FILE)).unwrap().len() <= 64 << 20);
}

#[test]
fn a_damaged_value_is_not_served_and_a_snapshot_keeps_the_old_file() {
    let mut node = TestNode::start_with(ALL_COLD);
    node.allow_warning("unreadable");
    assert_eq!(call(&node, "SET k v;SAVE"), Value::ok());
    damage(&node);
    for line in [
        "GET k",
        "DUMP k",
        "APPEND k x",
        "RENAME k other",
        "COPY k other",
    ] {
        assert!(is_error(&call(&node, line), "IOERR"), "{line}");
    }
    assert!(
        run(node.address().port(), "status")
            .out
            .contains("unreadable")
    );
    assert!(call(&node, "SAVE").is_error());
    node.restart(&[]);
    assert_eq!(call(&node, "GET k"), Value::bulk("v"));
}

fn check_replacement_after<T>(break_tier: impl FnOnce(&ServerProcess) -> T) {
    let mut nodes = start_group(
        3,
        &[ALL_COLD, &["--cluster-stall-timeout", "2000"]].concat(),
    );
    nodes.allow_warning("unreadable");
    nodes.allow_warning("This primary cannot serve");
    let old = with_role(&nodes, "master")[0];
    call(nodes.node(old), "SET k v;WAIT 2 0");
    let fault = break_tier(nodes.node(old));
    let mut reader = nodes.client(old);
    reader.send(&["GET", "k"]).expect("a request");
    nodes.wait("a promotion", |it| {
        with_role(it, "master").iter().any(|it| *it != old)
    });
    drop(fault);
    nodes.wait("the value", |it| {
        (0..3).all(|node| it.try_call(node, "GET k") == Ok(Value::bulk("v")))
    });
    wait_until_healthy(nodes.port(old), 3);
}

#[test]
fn a_primary_with_a_damaged_tier_is_replaced_and_heals() {
    check_replacement_after(damage);
}

#[test]
#[ignore = "needs strace"]
fn a_primary_with_a_hung_tier_is_replaced_and_heals() {
    check_replacement_after(|node| inject(node, "pread64:delay_enter=600s"));
}

#[test]
fn a_replica_that_cannot_apply_a_write_to_a_damaged_value_resyncs() {
    let mut nodes = start_group(3, ALL_COLD);
    nodes.allow_warning("unreadable");
    let [primary, replica] = ["master", "slave"].map(|role| nodes.node(with_role(&nodes, role)[0]));
    call(primary, "SET k a;WAIT 2 0");
    assert_eq!(call(replica, "GET k"), Value::bulk("a"));
    damage(replica);
    call(primary, "MULTI;INCR n;APPEND k b;EXEC");
    nodes.wait("a resync", |_| call(replica, "GET k") == Value::bulk("ab"));
    assert_eq!(call(replica, "GET n"), Value::bulk("1"));
}

#[test]
fn verify_reads_a_large_cold_value_once_for_all_its_parts() {
    let nodes = start_group(2, ALL_COLD);
    let primary = nodes.node(with_role(&nodes, "master")[0]);
    call(primary, "SETRANGE k 20000000 v;WAIT 1 0");
    nodes.wait("cold values", |it| {
        (0..2).all(|node| figure(it.node(node), "tier_keys") == 1)
    });
    run(primary.address().port(), "verify").success();
    let reads = [0, 1].map(|node| figure(nodes.node(node), "tier_reads"));
    assert!(reads.iter().all(|it| *it < 6), "{reads:?}");
}

#[test]
fn a_replica_keeps_the_keys_in_memory_that_are_read_on_its_primary() {
    let (mut primary, mut replica) = (TestNode::start_with(SMALL), TestNode::start_with(SMALL));
    primary.allow_lost_links();
    replica.allow_lost_links();
    call(
        &replica,
        &format!("REPLICAOF 127.0.0.1 {}", primary.address().port()),
    );
    fill(&primary, 400);
    assert!(wait_until(TIMEOUT, || call(&replica, "DBSIZE").integer() == Some(400)));
    let hot = Vec::from_iter((0..20).map(|key| format!("STRLEN {key}"))).join(";");
    assert!(wait_until(TIMEOUT, || {
        call(&primary, &hot);
        let before = figure(&replica, "tier_reads");
        call(&replica, &format!("CLIENT NO-TOUCH ON;{hot}"));
        figure(&replica, "tier_reads") == before
    }));
}

#[test]
fn garnets_log_directory_is_locked_and_keeps_its_files() {
    let dir = Directory::new();
    fs::write(dir.path("hlog.0"), "data").unwrap();
    let builder = ServerBuilder::new(Server::Almandine)
        .args([
            "--logger-level",
            "Information",
            "--storage-tier",
            "--logdir",
        ])
        .args([dir.path("")]);
    let mut node = builder.clone().run().unwrap();
    node.restart(&[]);
    assert!(
        builder
            .run()
            .is_err_and(|it| it.to_string().contains("another node"))
    );
    assert_eq!(fs::read(dir.path("hlog.0")).unwrap(), b"data");
}

#[test]
fn every_long_operation_works_on_more_data_than_memory() {
    let plan = Plan {
        data_mib: 192,
        maxmemory_mib: 24,
        resident_mib: 250,
        seed: almandine_tests::seed(),
    };
    tier::run(&plan, &|line| eprintln!("{line}"));
}
