//! Time series keep their rules and open buckets in files, on replicas, in the tier and through the tools.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;

use almandine_tests::process::{Directory, ServerProcess, TestNode, wait_for, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::scaling::Stage;
use almandine_tests::tier::figure;

use crate::fixture::{TIMEOUT, digest, path, plan, port, run, start_group, start_node, with_role};
use crate::import::servers::{assert_output, call, imitate, import, repeat};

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

/// The file has DUMP payloads of Redis Stack in hex, each with its samples in order.
#[test]
fn samples_that_redis_stack_has_stored_out_of_order_are_sorted() {
    let node = start_node(&[]);
    for line in include_str!("../../data/unordered_series.txt").lines() {
        let (hex, samples) = line.split_once(" => ").expect("a payload and samples");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits");
        let payload = Vec::from_iter((0..hex.len()).step_by(2).map(byte));
        let reply = node
            .client()
            .call(&[&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"]);
        assert_eq!(flat(reply.expect("a reply")), "OK");
        assert_eq!(flat(call(&node, "TS.RANGE k - +")), samples);
    }
}

#[test]
fn import_finds_samples_that_are_out_of_order() {
    let (source, target) = (start_node(&[]), start_node(&[]));
    call(
        &source,
        "TS.CREATE a; TS.CREATE b; TS.CREATERULE a b AGGREGATION sum 1; TS.MADD b 1 7 b 2 7 b 3 7",
    );
    let unordered = imitate(&source, |args| {
        let times: &[i64] = match args {
            ["TS.RANGE", "b", .., "COUNT", _] => &[3, 1],
            ["TS.RANGE", "b", ..] => &[3, 1, 2],
            _ => return None,
        };
        let sample =
            |time: &i64| Value::Array(vec![Value::Integer(*time), Value::Bulk(b"7".into())]);
        Some(Value::Array(times.iter().map(sample).collect()))
    });
    assert_output(import(unordered, &target, ""), 0, &["Verified 2 keys"]);
    assert_eq!(flat(call(&target, "TS.RANGE b - +")), "1 7 2 7 3 7");
}

const INCREMENT: &str = "*3\r\n$9\r\nTS.INCRBY\r\n$1\r\nk\r\n$1\r\n1\r\n";

/// Acts as a Redis that `node` replicates from, and returns the link. The listener keeps the port from other tests.
fn act_as_redis(node: &ServerProcess) -> (TcpStream, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    call(node, &format!("REPLICAOF 127.0.0.1 {port}"));
    let (mut link, _) = listener.accept().expect("the node connects");
    for line in BufReader::new(&link).lines() {
        let reply = match line.expect("a request").as_str() {
            "PING" => "+PONG\r\n",
            "REPLCONF" => "-ERR Unrecognized REPLCONF option\r\n",
            "PSYNC" => break,
            _ => continue,
        };
        (&link).write_all(reply.as_bytes()).expect("an open link");
    }
    let rdb = golden("rdb");
    let header = format!("+FULLRESYNC {} 100\r\n${}\r\n", "a".repeat(40), rdb.len());
    link.write_all(&[header.as_bytes(), &rdb].concat())
        .expect("an open link");
    (link, listener)
}

/// Returns the samples of `k` once its newest value is `count`.
fn wait_for_increments(node: &ServerProcess, count: usize) -> String {
    let read = || node.client().line("TS.RANGE k - +").ok().map(flat);
    wait_for(TIMEOUT, || {
        read().filter(|samples| samples.ends_with(&format!(" {count}")))
    })
    .expect("the increments arrive")
}

#[test]
fn increments_keep_their_times_when_a_replica_of_redis_is_killed() {
    let mut node = start_node(&["--appendonly", "yes"]);
    node.allow_lost_links();
    let (mut link, _listener) = act_as_redis(&node);
    let transaction = format!("*1\r\n$5\r\nMULTI\r\n{INCREMENT}*1\r\n$4\r\nEXEC\r\n");
    let mut samples = String::new();
    for count in 1..=9 {
        link.write_all([INCREMENT, &transaction][count % 2].as_bytes())
            .expect("an open link");
        samples = wait_for_increments(&node, count);
        assert!(wait_until(TIMEOUT, || figure(
            &node,
            "aof_rewrite_in_progress"
        ) == 0));
        if count == 3 {
            call(&node, "BGREWRITEAOF");
        }
    }
    let is_written = |entry: fs::DirEntry| {
        fs::read(entry.path()).is_ok_and(|bytes| bytes.windows(6).any(|it| it == b"last\r\n"))
    };
    link.write_all(b"*2\r\n$3\r\nDEL\r\n$4\r\nlast\r\n")
        .expect("an open link");
    let files = || fs::read_dir(node.dir().join("appendonlydir")).expect("an AOF");
    assert!(wait_until(TIMEOUT, || files().flatten().any(is_written)));
    for _ in 0..2 {
        node.kill();
        node.restart(&[]);
        assert_eq!(wait_for_increments(&node, 9), samples);
        // As a primary, the node moves the times into its AOF.
        let exists = |suffix| {
            node.dir()
                .join(format!("appendonlydir.appendonly.aof.{suffix}"))
                .exists()
        };
        assert!(wait_until(TIMEOUT, || !exists("times") && !exists("times.old")));
    }
}

#[test]
fn a_group_agrees_on_the_times_of_increments_after_it_leaves_redis() {
    let nodes = start_group(2, &["--appendonly", "yes"]);
    let [primary, replica] = ["master", "slave"].map(|role| with_role(&nodes, role)[0]);
    let (mut link, _listener) = act_as_redis(nodes.node(primary));
    link.write_all(INCREMENT.as_bytes()).expect("an open link");
    wait_for_increments(nodes.node(replica), 1);
    // The replica applies the second increment later than its primary.
    let mut sleeper = TcpStream::connect(nodes.node(replica).address()).expect("a connection");
    sleeper.write_all(b"PING\r\n").expect("an open connection");
    BufReader::new(&sleeper).lines().next();
    sleeper
        .write_all(b"DEBUG SLEEP 0.1\r\n")
        .expect("an open connection");
    link.write_all(INCREMENT.as_bytes()).expect("an open link");
    let samples = wait_for_increments(nodes.node(primary), 2);
    wait_for_increments(nodes.node(replica), 2);
    nodes.call_ok(primary, "REPLICAOF NO ONE");
    assert!(wait_until(TIMEOUT, || wait_for_increments(
        nodes.node(replica),
        2
    ) == samples));
}

#[test]
fn a_reverse_range_has_the_buckets_of_a_forward_one() {
    let node = start_node(&[]);
    let mut rng = almandine_storage::Rng::new(almandine_tests::seed());
    call(&node, "TS.CREATE k DUPLICATE_POLICY last");
    for _ in 0..40 {
        let value = ["1", "2", "5", "-3", "nan"][rng.below(5)];
        call(&node, &format!("TS.ADD k {} {value}", 20 + rng.below(300)));
    }
    for _ in 0..1000 {
        let kind = ["first", "last", "count", "max", "first,last,sum"][rng.below(5)];
        let filter = ["", "FILTER_BY_VALUE 1 2"][rng.below(2)];
        let (from, length, bucket) = (rng.below(350), rng.below(80), 1 + rng.below(15));
        let empty = ["", "EMPTY"][rng.below(2)];
        let query = format!(
            "k {from} {} {filter} AGGREGATION {kind} {bucket} {empty}",
            from + length
        );
        let rows = |command: &str| {
            call(&node, &format!("{command} {query}"))
                .elements()
                .expect("rows")
        };
        let mut reversed = rows("TS.REVRANGE");
        reversed.reverse();
        assert_eq!(rows("TS.RANGE"), reversed, "{query}");
    }
}

#[test]
fn replies_follow_redis_8_where_redis_stack_differs() {
    let node = start_node(&[]);
    call(
        &node,
        "TS.ADD valve 5 1; TS.ADD valve 45 0; TS.ADD wind 10 nan LABELS kind wind",
    );
    for (request, reply) in [
        (
            "TS.RANGE valve 10 29 AGGREGATION last 10 EMPTY",
            "10 1 20 1",
        ),
        (
            "TS.RANGE valve 30 99 AGGREGATION count 10 EMPTY",
            "30 0 40 1",
        ),
        (
            "TS.RANGE valve 10 + FILTER_BY_VALUE 1 1 AGGREGATION count 10 EMPTY",
            "",
        ),
        ("TS.REVRANGE valve - + AGGREGATION last 50", "0 0"),
        (
            "TS.MRANGE - + FILTER kind=wind GROUPBY kind REDUCE count",
            "kind=wind  10 0",
        ),
    ] {
        assert_eq!(flat(call(&node, request)), reply, "{request}");
    }
    assert!(flat(call(&node, "TS.INFO valve")).contains("duplicatePolicy block"));
}

#[test]
fn automatic_rules_reach_a_replica_and_the_aof_without_the_policy() {
    let mut node = start_node(&["--appendonly", "yes"]);
    let mut replica = start_node(&[]);
    node.allow_lost_links();
    replica.allow_lost_links();
    call(&replica, &format!("REPLICAOF 127.0.0.1 {}", port(&node)));
    call(&node, "SET taken_MAX_1000 text; WAIT 1 0");
    let policy = [
        "CONFIG",
        "SET",
        "ts-compaction-policy",
        "max:1s:1h;sum:1s:0:500m",
    ];
    node.client().call(&policy).expect("a reply");
    call(
        &node,
        "TS.CREATE plain; TS.ADD taken 1 1; TS.INCRBY counter 1 TIMESTAMP 1;
         TS.ADD boiler 100 60 LABELS room hall; TS.ADD boiler 900 64; TS.ADD boiler 1600 61; WAIT 1 0",
    );
    let check = |node: &TestNode| {
        assert_eq!(flat(call(node, "DBSIZE")), "10");
        assert_eq!(flat(call(node, "TS.RANGE boiler_MAX_1000 - +")), "0 64");
        assert_eq!(
            flat(call(node, "TS.RANGE boiler_SUM_1000_500 - +")),
            "0 60 500 64"
        );
        let labelled = call(
            node,
            "TS.QUERYINDEX room=hall aggregation=MAX time_bucket=1000",
        );
        assert_eq!(flat(labelled), "boiler_MAX_1000");
        digest(node)
    };
    let expected = check(&node);
    assert_eq!(check(&replica), expected);
    node.restart(&[]);
    assert_eq!(check(&node), expected);
}

#[test]
fn automatic_rules_in_a_cluster_need_a_hash_tag() {
    let node = start_node(&[
        "--cluster-enabled",
        "yes",
        "--ts-compaction-policy",
        "max:1s:0",
    ]);
    call(&node, "CLUSTER ADDSLOTSRANGE 0 16383");
    let is_accepted = |line: &str| matches!(node.client().line(line), Ok(Value::Integer(_)));
    assert!(wait_until(TIMEOUT, || is_accepted("TS.ADD {b}raw 1 1")));
    let Ok(Value::Error(refusal)) = node.client().line("TS.ADD raw 1 1") else {
        panic!("a key without a hash tag should be refused");
    };
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(refusal.contains("needs a hash tag"), "{refusal}");
    assert_eq!(flat(call(&node, "DBSIZE")), "2");
}
