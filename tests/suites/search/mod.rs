//! Search indexes where they meet persistence, replication, the cluster, memory limits and the tools.
//!
//! Random queries must match a scan after writes, restarts, failovers and migrations. For `frameworks.rs`, set
//! `SEARCH_PROGRAMS` to an absolute path, and run `tests/data/search/install-frameworks "$SEARCH_PROGRAMS"`.
//! `.ci/nightly SEED search` runs the frameworks and clients of `data/search` on a node, a group and a cluster, with a
//! failover.
//!
//! `compare_search/run.py` compares generated schemas, documents, queries and pipelines with a Redis Stack 7.4 that you
//! start. Add each kind of difference to `storage/search/src/tests/recorded.txt`.

mod features;
mod frameworks;
mod graph_files;
#[path = "../../../storage/search/src/tests/model.rs"]
mod model;
mod writes;

use std::fs;

use almandine_tests::cluster::Cluster;
use almandine_tests::process::{Directory, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};
use almandine_tests::scaling::Router;
use almandine_tests::tier::figure;

use self::model::{CREATE, Model};
use crate::fixture::{
    TIMEOUT, path, plan, port, run, start_group, start_node, wait_until_healthy, with_role,
};

/// Returns the scalars of a reply, separated by spaces.
fn flat(reply: Value) -> String {
    match reply {
        Value::Array(items) => Vec::from_iter(items.into_iter().map(flat)).join(" "),
        Value::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_default(),
    }
}

/// Runs a command whose arguments may be in single quotes.
fn quoted(client: &mut Client, line: &str) -> String {
    let words = almandine_catalog::params::conf::split(line.as_bytes()).expect("balanced quotes");
    flat(client.call(&words).expect("a reply"))
}

/// Runs commands that are separated by semicolons, and returns the last reply.
fn ask(node: &ServerProcess, lines: &str) -> String {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    lines
        .split("; ")
        .fold(String::new(), |_, line| quoted(&mut client, line))
}

fn to(node: &ServerProcess) -> impl FnMut(&[Vec<String>]) -> Vec<Value> {
    |requests| node.client().pipeline(requests).expect("replies")
}

fn to_owners(nodes: &Cluster) -> impl FnMut(&[Vec<String>]) -> Vec<Value> {
    |requests| {
        Router::new(nodes)
            .pipeline(requests)
            .into_iter()
            .map(|it| it.expect("a reply"))
            .collect()
    }
}

fn fill(node: &ServerProcess, numbers: std::ops::Range<usize>) {
    let request = |n: usize| {
        format!("HSET d:{n} n {n} t word,w{n},{}", "filler,".repeat(20))
            .split(' ')
            .map(str::to_owned)
            .collect()
    };
    for batch in Vec::from_iter(numbers.map(request)).chunks(500) {
        assert!(!to(node)(batch).iter().any(Value::is_error));
    }
}

fn gauge(node: &ServerProcess, name: &str) -> usize {
    ask(node, "INFO search")
        .lines()
        .find_map(|it| it.strip_prefix(&format!("search_{name}:"))?.parse().ok())
        .expect("the field exists")
}

#[test]
fn queries_match_a_scan_after_restarts_in_rounds_and_with_cold_values() {
    let (mut model, mut in_rounds) = (Model::new(), 0);
    for args in [
        "--shards 4 --threads 4",
        "--tier-dir tier --tier-spill-all yes --io-uring no --aof-use-rdb-preamble no",
    ] {
        let mut node = start_node(&Vec::from_iter(
            args.split(' ').chain(["--appendonly", "yes"]),
        ));
        model.write(&mut to(&node));
        for event in [
            CREATE,
            "DEBUG RELOAD",
            "kill",
            "BGREWRITEAOF",
            "SWAPDB 0 1",
            "kill",
            "DEBUG LOADAOF",
        ] {
            assert!(wait_until(TIMEOUT, || figure(
                &node,
                "aof_rewrite_in_progress"
            ) == 0));
            if event == "kill" {
                node.allow_torn_aof();
                node.kill();
                node.restart(&[]);
            } else {
                assert!(
                    !node.client().line(event).expect("a reply").is_error(),
                    "{event}"
                );
            }
            // Short pipelines, because a round takes each only up to its first command with several keys.
            let (mut client, before) = (node.client(), figure(&node, "round_commands"));
            model.write(&mut |all| {
                all.chunks(5)
                    .flat_map(|it| client.pipeline(it).expect("replies"))
                    .collect()
            });
            in_rounds += figure(&node, "round_commands") - before;
            model.scan(&mut to(&node));
            model.check(&mut node.client());
        }
        assert!(in_rounds > 0);
    }
}

#[test]
fn queries_match_a_scan_on_every_member_through_failovers_and_full_resyncs() {
    let (mut model, mut nodes) = (Model::new(), start_group(3, &["--save", ""]));
    nodes.call_ok(with_role(&nodes, "master")[0], CREATE);
    for _ in 0..2 {
        let old = with_role(&nodes, "master")[0];
        model.write(&mut to(nodes.node(old)));
        model.scan(&mut to(nodes.node(old)));
        assert_eq!(ask(nodes.node(old), "SET last 1; WAIT 2 0"), "2");
        (0..3).for_each(|node| model.check(&mut nodes.client(node)));
        nodes.kill(old);
        nodes.wait("a failover", |it| !with_role(it, "master").is_empty());
        let new = with_role(&nodes, "master")[0];
        assert_eq!(gauge(nodes.node(new), "indexes_building"), 0);
        model.check(&mut nodes.client(new));
        nodes.restart(old).expect("a restart");
        wait_until_healthy(nodes.port(new), 3);
    }
}

#[test]
fn queries_match_a_scan_on_any_node_during_migrations_and_failovers() {
    let (mut model, mut nodes) = (
        Model::new(),
        plan()
            .args(&["--ack-mode", "durable", "--appendonly", "yes"])
            .start_shards(2, 1),
    );
    nodes.call_ok(0, CREATE);
    let added = nodes.join(&[]);
    for (target, slots) in [
        (1, 0..=2000 + model.rng.below(3000)),
        (added, 9000..=12000 + model.rng.below(3000)),
    ] {
        model.write(&mut to_owners(&nodes));
        model.scan(&mut to_owners(&nodes));
        let (mut clients, is_done) = (
            Vec::from_iter((0..5).map(|it| nodes.client(it))),
            std::sync::OnceLock::new(),
        );
        let end = std::time::Instant::now() + TIMEOUT;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while is_done.get().is_none() && std::time::Instant::now() < end {
                    clients.iter_mut().for_each(|it| model.check(it));
                }
            });
            nodes.migrate(target, slots);
            is_done.get_or_init(|| ());
        });
    }
    nodes.kill(0);
    model.check(&mut nodes.client(1));
    nodes.restart(0).expect("a restart");
    nodes.wait_until_healthy();
    nodes.call_ok(added, "FLUSHALL");
    model.scan(&mut to_owners(&nodes));
    model.check(&mut nodes.client(0));

    let page = ask(
        nodes.node(0),
        "FT.AGGREGATE i * LOAD 1 __key WITHCURSOR COUNT 1",
    );
    let rest = ask(
        nodes.node(1),
        &format!(
            "FT.CURSOR READ i {} COUNT 999",
            page.rsplit(' ').next().expect("a cursor")
        ),
    );
    assert_eq!(
        (1 + rest.matches("__key").count()).to_string(),
        ask(nodes.node(1), "FT.SEARCH i * LIMIT 0 0")
    );
    assert!(ask(nodes.node(1), "MULTI; FT.SEARCH i *; EXEC").contains("not allowed"));
    nodes.kill(added);
    assert!(ask(nodes.node(1), "FT.SEARCH i * TIMEOUT 300").starts_with("TRYAGAIN"));
}

#[test]
fn backup_restore_and_import_carry_definitions() {
    let (mut model, source, copy, dir) = (
        Model::new(),
        start_node(&[]),
        start_node(&[]),
        Directory::new(),
    );
    assert_eq!(
        ask(&source, &format!("{CREATE}; FT.ALIASADD alias i")),
        "OK"
    );
    model.write(&mut to(&source));
    model.scan(&mut to(&source));
    let nodes = plan().start_shards(2, 0);
    run(port(&source), &format!("backup {}", path(&dir, "b"))).success();
    run(nodes.port(0), &format!("restore {}", path(&dir, "b"))).success();
    model.check(&mut nodes.client(1));
    run(
        port(&copy),
        &format!(
            "import --from 127.0.0.1:{} --checkpoint {}",
            nodes.port(0),
            path(&dir, "c")
        ),
    )
    .success();
    model.check(&mut copy.client());
    assert_eq!(ask(nodes.node(1), "FT.DROPINDEX alias DD"), "OK");
    assert_eq!(ask(nodes.node(0), "FT._LIST"), "");
    assert_eq!(ask(nodes.node(0), &format!("{CREATE}; FT.SEARCH i *")), "0");
}

#[test]
fn snapshots_of_redis_stack_and_of_this_format_load_with_their_indexes() {
    for file in ["redis-stack-7.4/search.rdb", "search-7/dump.rdb"] {
        let dir = Directory::new();
        fs::copy(
            format!("{}/data/golden/{file}", almandine_tests::DIR),
            dir.path("dump.rdb"),
        )
        .expect("the file exists");
        let node = TestNode::start_in(&dir, &[]);
        assert_eq!(
            ask(
                &node,
                "FT.SEARCH al 'run @g:{a} @e:{X} @p:[2 49 99 km]' RETURN 1 n"
            ),
            "1 d:2 n 2.5"
        );
        let info = ask(&node, "FT.INFO j");
        for part in [
            "filter @n>0 default_language german",
            "HNSW data_type FLOAT64 dim 2 distance_metric COSINE M 16",
            "stopwords_list x",
        ] {
            assert!(info.contains(part), "{info}");
        }
        assert_eq!(ask(&node, "FT.SEARCH j @g:{y} NOCONTENT"), "1 j:1");
    }
}

#[test]
fn expired_keys_and_fields_leave_the_index_before_they_are_deleted() {
    let node = start_node(&[]);
    fill(&node, 0..3);
    assert_eq!(
        ask(
            &node,
            &format!("{CREATE}; DEBUG SET-ACTIVE-EXPIRE 0; FT.SEARCH i word LIMIT 0 0")
        ),
        "3"
    );
    assert_eq!(
        ask(
            &node,
            "PEXPIRE d:0 20; HPEXPIRE d:1 20 FIELDS 1 t; BLPOP none 0.05; FT.SEARCH i word NOCONTENT"
        ),
        "1 d:2"
    );
    assert_eq!(ask(&node, "DBSIZE"), "3");
}

#[test]
fn eviction_and_deletion_free_index_memory() {
    let node = start_node(&[
        "--maxmemory",
        "12mb",
        "--maxmemory-policy",
        "allkeys-random",
    ]);
    ask(&node, CREATE);
    fill(&node, 0..30_000);
    assert!(figure(&node, "evicted_keys") > 0 && gauge(&node, "index_bytes") > 1 << 20);
    assert_eq!(
        ask(&node, "CONFIG SET maxmemory 0; FT.SEARCH i word LIMIT 0 0"),
        ask(&node, "DBSIZE")
    );
    assert_eq!(
        ask(
            &node,
            "FT.CREATE other SCHEMA n NUMERIC; FT.DROPINDEX other DD; DBSIZE"
        ),
        "0"
    );
    assert!(wait_until(TIMEOUT, || gauge(&node, "index_bytes") < 20_000));
}

#[test]
fn a_long_query_yields_and_ends_at_its_limits_or_with_its_client() {
    let node = start_node(&[]);
    fill(&node, 0..20_000);
    assert_eq!(
        ask(
            &node,
            &format!("{CREATE}; FT.SEARCH i word LIMIT 0 0 TIMEOUT 0")
        ),
        "20000"
    );
    let slow = ["%%%absent%%%"; 4000].join("|");
    assert_eq!(
        ask(&node, &format!("FT.SEARCH i {slow} TIMEOUT 20")),
        "Timeout limit was reached"
    );
    assert_eq!(
        ask(&node, &format!("MULTI; FT.SEARCH i {slow}; EXEC")),
        "Timeout limit was reached"
    );
    let logged = format!(
        "CONFIG SET slowlog-log-slower-than 100000; SLOWLOG RESET; FT.SEARCH i {slow} TIMEOUT 500; SLOWLOG GET"
    );
    assert!(
        ask(&node, &logged).contains("FT.SEARCH i"),
        "every turn counts"
    );
    let mut client = node.client();
    client
        .send(&["FT.SEARCH", "i", &slow, "TIMEOUT", "0"])
        .expect("a request");
    assert!(wait_until(TIMEOUT, || gauge(&node, "running_queries") == 1));
    assert_eq!(
        ask(&node, "HSET d:0 t new; FT.SEARCH i new NOCONTENT"),
        "1 d:0"
    );
    assert!(!client.is_readable());
    drop(client);
    assert!(
        ask(
            &node,
            "CONFIG SET search-query-memory 1mb; FT.AGGREGATE i * LOAD *"
        )
        .starts_with("OOM")
    );
    assert!(wait_until(TIMEOUT, || gauge(&node, "running_queries")
        + gauge(&node, "query_bytes")
        == 0));
}

#[test]
fn cursors_evict_no_keys_and_close_with_their_index() {
    let node = start_node(&["--maxmemory-policy", "allkeys-lru"]);
    fill(&node, 0..5000);
    ask(&node, &format!("{CREATE}; FT.SEARCH i *"));
    ask(
        &node,
        &format!(
            "CONFIG SET maxmemory {}",
            figure(&node, "used_memory") + 4_000_000
        ),
    );
    (0..8).for_each(|_| {
        drop(ask(
            &node,
            "FT.AGGREGATE i * GROUPBY 1 @t WITHCURSOR COUNT 1; SET k v",
        ))
    });
    assert!(gauge(&node, "query_bytes") > 6_000_000);
    assert_eq!(ask(&node, "FT.DROPINDEX i; DBSIZE"), "5001");
    assert!(wait_until(TIMEOUT, || gauge(&node, "cursors") == 0));
}

#[test]
fn the_work_on_one_row_is_bounded() {
    let node = start_node(&[]);
    ask(
        &node,
        &format!(
            "{CREATE}; HSET d:1 t {} g {}",
            "x".repeat(100_000),
            "a,".repeat(100)
        ),
    );
    for steps in [
        format!("FILTER {}", ["strlen(@t)"; 99].join("+")),
        "APPLY split(@g) AS s GROUPBY 2 @s @s REDUCE FIRST_VALUE 3 @n BY @t".to_owned(),
    ] {
        assert!(
            ask(&node, &format!("FT.AGGREGATE i * {steps}")).contains("one row"),
            "{steps}"
        );
    }
}
