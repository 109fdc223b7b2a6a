//! Time series keep their rules and open buckets in files, on replicas, in the tier and through the tools.

use std::fs;
use std::ops::Range;

use almandine_tests::process::{Directory, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::scaling::Stage;
use almandine_tests::tier::figure;

use crate::operator::fixture::{TIMEOUT, digest, path, plan, port, run, start_node};
use crate::operator::import::{assert_output, call, imitate, import, repeat};

/// With this many, a scan meets sources and destinations in both orders.
const PAIRS: usize = 16;
/// The slot of `{b}`, which belongs to the first of two shards.
const SLOT: usize = 3300;

fn create(node: &ServerProcess) {
    repeat(node, PAIRS, |n| {
        format!(
            "TS.CREATE {{b}}raw{n} LABELS kind raw; TS.CREATE {{b}}sums{n} DUPLICATE_POLICY sum;
             TS.CREATERULE {{b}}raw{n} {{b}}sums{n} AGGREGATION sum 10"
        )
    });
}

/// Adds 1 to every source at each time.
fn write(node: &ServerProcess, times: Range<usize>) {
    repeat(node, PAIRS, |n| {
        let samples = times.clone().map(|time| format!(" {{b}}raw{n} {time} 1"));
        format!("TS.MADD{}", String::from_iter(samples))
    });
}

/// Returns the scalars of a reply, separated by spaces.
fn flat(reply: Value) -> String {
    match reply {
        Value::Array(items) => Vec::from_iter(items.into_iter().map(flat)).join(" "),
        Value::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_default(),
    }
}

/// Checks that every rule has counted each time below `end` once.
#[track_caller]
fn assert_sums(node: &ServerProcess, end: usize) {
    let bucket = |start: usize| format!("{start} {}", (end - start).min(10));
    let expected = Vec::from_iter((0..end).step_by(10).map(bucket)).join(" ");
    for n in 1..=PAIRS {
        let sums = call(node, &format!("TS.RANGE {{b}}sums{n} - + LATEST"));
        assert_eq!(flat(sums), expected, "pair {n}");
    }
    let sources = call(node, "TS.QUERYINDEX kind=raw").elements();
    assert_eq!(sources.map(|keys| keys.len()), Some(PAIRS));
}

fn golden(extension: &str) -> Vec<u8> {
    let dir = almandine_tests::DIR;
    fs::read(format!(
        "{dir}/data/golden/redis-stack-7.4/time-series.{extension}"
    ))
    .expect("the file exists")
}

#[test]
fn rules_from_redis_stack_finish_their_buckets_as_they_do_there() {
    let dir = Directory::new();
    fs::write(dir.path("dump.rdb"), golden("rdb")).expect("a writable directory");
    let (loaded, imported) = (TestNode::start_in(&dir, &[]), start_node(&[]));
    call(&loaded, "DEBUG RELOAD");
    assert_output(
        import(without_dump(&loaded), &imported, ""),
        0,
        &["Verified 16 keys"],
    );
    for node in [&loaded, &imported] {
        for line in String::from_utf8_lossy(&golden("txt")).lines() {
            let (request, reply) = line.split_once(" => ").expect("a request and its reply");
            assert_eq!(flat(call(node, request)), reply, "{request}");
        }
    }
}

fn without_dump(node: &ServerProcess) -> std::net::SocketAddr {
    imitate(node, |args| (args[0] == "DUMP").then_some(Value::NilBulk))
}

#[test]
fn rules_survive_restarts_and_replication_in_rounds_and_with_cold_values() {
    for args in [
        "--shards 4 --threads 4",
        "--tier-dir tier --tier-spill-all yes --io-uring no --aof-use-rdb-preamble no",
    ] {
        let args = Vec::from_iter(args.split(' ').chain(["--appendonly", "yes"]));
        let (mut node, mut replica) = (start_node(&args), start_node(&args));
        node.allow_torn_aof();
        node.allow_lost_links();
        replica.allow_lost_links();
        create(&node);
        write(&node, 0..15);
        call(&node, "BGREWRITEAOF");
        write(&node, 15..25);
        assert!(wait_until(TIMEOUT, || figure(
            &node,
            "aof_rewrite_in_progress"
        ) == 0));
        node.kill();
        node.restart(&[]);
        call(&replica, &format!("REPLICAOF 127.0.0.1 {}", port(&node)));
        for times in [25..35, 35..45] {
            write(&node, times.clone());
            assert_sums(&node, times.end);
            let expected = Some(digest(&node));
            assert!(wait_until(TIMEOUT, || replica
                .client()
                .line("DEBUG DIGEST")
                .ok()
                == expected));
            assert_sums(&replica, times.end);
        }
    }
}

#[test]
fn rules_run_once_while_their_slot_migrates() {
    let nodes = plan().proxies().start_shards(2, 0);
    create(nodes.node(0));
    write(nodes.node(0), 0..15);
    // These exceed the buffers, so that the source has copied only some keys when the migration is held.
    repeat(nodes.node(0), 200, |n| {
        format!("SETRANGE {{b}}filler{n} 100000 x")
    });
    let id = nodes.hold_migration(1, Stage::Snapshot, || nodes.import(1, SLOT..=SLOT));
    write(nodes.node(0), 15..35);
    nodes.release_migration(1);
    nodes.wait_for_success(&id);
    nodes.wait_until_healthy();
    write(nodes.node(1), 35..45);
    assert_sums(nodes.node(1), 45);
}

#[test]
fn backup_restore_and_import_carry_rules() {
    let [source, restored, imported] = [(); 3].map(|()| start_node(&[]));
    let dir = Directory::new();
    create(&source);
    write(&source, 0..1205);
    run(port(&source), &format!("backup {}", path(&dir, "b"))).success();
    // The second pass replaces keys that have rules.
    for _ in 0..2 {
        run(
            port(&restored),
            &format!("restore --replace {}", path(&dir, "b")),
        )
        .success();
        assert_output(
            import(source.address(), &imported, "--replace"),
            0,
            &["Verified 32 keys"],
        );
        for copy in [&restored, &imported] {
            write(copy, 1205..1215);
            assert_sums(copy, 1215);
        }
    }
    assert_output(
        import(source.address(), &imported, ""),
        1,
        &["a different value"],
    );
}

#[test]
fn import_reports_a_rule_between_slots() {
    let (source, nodes) = (start_node(&[]), plan().start_shards(2, 0));
    call(
        &source,
        "TS.ADD a 1 1; TS.CREATE b; TS.CREATERULE a b AGGREGATION sum 10",
    );
    assert_output(
        import(source.address(), nodes.node(0), ""),
        1,
        &["hash tag"],
    );
    assert_eq!(flat(nodes.call_ok(1, "TS.GET a")), "1 1");
}

#[test]
fn writes_wait_while_a_source_and_its_destination_are_on_different_nodes() {
    let nodes = plan().start_shards(2, 0);
    create(nodes.node(0));
    write(nodes.node(0), 0..5);
    nodes.call_ok(
        1,
        &format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", nodes.id(0)),
    );
    nodes.converged();
    nodes.call_ok(
        0,
        &format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", nodes.id(1)),
    );
    let migrate = |keys| {
        nodes.call_ok(
            0,
            &format!(
                "MIGRATE 127.0.0.1 {} {keys} 0 60000",
                nodes.node(1).address().port()
            ),
        )
    };
    let ask = |line| {
        let mut client = nodes.client(1);
        client.line("ASKING").expect("a reply");
        flat(client.line(line).expect("a reply"))
    };
    migrate("{b}sums1");
    assert!(flat(nodes.call(0, "TS.ADD {b}raw1 10 1")).starts_with("TRYAGAIN"));
    migrate("{b}raw2");
    assert!(ask("TS.ADD {b}raw2 10 1").starts_with("TRYAGAIN"));
    migrate("{b}sums2");
    assert_eq!(ask("TS.ADD {b}raw2 10 1"), "10");
    assert_eq!(ask("TS.GET {b}sums2"), "0 5");
}

#[test]
fn an_increment_from_redis_keeps_the_time_that_it_got() {
    let dir = Directory::new();
    fs::write(
        dir.path("appendonly.aof"),
        "*3\r\n$9\r\nTS.INCRBY\r\n$1\r\nk\r\n$1\r\n1\r\n",
    )
    .expect("a writable directory");
    let mut node = TestNode::start_in(&dir, &["--appendonly", "yes"]);
    let sample = call(&node, "TS.GET k");
    assert!(wait_until(TIMEOUT, || figure(&node, "aof_rewrites") > 0
        && figure(&node, "aof_rewrite_in_progress") == 0));
    node.kill();
    node.restart(&[]);
    assert_eq!(call(&node, "TS.GET k"), sample);
}
