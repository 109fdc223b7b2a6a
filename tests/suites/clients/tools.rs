//! Third-party tools against a node: redis-cli, redis-benchmark, redis-py. Each test runs only if its tool is
//! installed.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use almandine_engine::commands::table;
use almandine_tests::process::{
    Directory, Output, Server, ServerBuilder, TestNode, Tool, wait_until,
};
use almandine_tests::resp::Value;

/// Returns redis-cli configured for `node`. It runs without a terminal.
fn cli(node: &TestNode) -> Tool {
    let port = node.address().port().to_string();
    Tool::named("redis-cli").args(["-p", &port])
}

fn run(tool: &Tool, args: &[&str]) -> Output {
    tool.clone().args(args).run(b"")
}

/// Runs redis-cli, asserts that it succeeds and returns its output.
#[track_caller]
fn output(cli: &Tool, args: &[&str]) -> String {
    run(cli, args).success()
}

/// Makes `count` strings `<prefix>:<n>`.
fn populate(node: &TestNode, prefix: &str, count: usize) {
    let count = count.to_string();
    let reply = node
        .client()
        .call(&["DEBUG", "POPULATE", &count, prefix, "10"]);
    assert_eq!(reply.expect("a reply"), Value::ok());
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_shows_replies_in_both_protocols() {
    let node = TestNode::start();
    let cli = cli(&node);
    assert_eq!(output(&cli, &["SET", "k", "a b"]), "OK\n");
    assert_eq!(output(&cli, &["--no-raw", "GET", "k"]), "\"a b\"\n");
    assert_eq!(output(&cli, &["--no-raw", "GET", "nokey"]), "(nil)\n");
    assert_eq!(
        output(&cli, &["--no-raw", "HSET", "h", "f", "1.5", "g", "x"]),
        "(integer) 2\n"
    );
    let hash = ["--no-raw", "HGETALL", "h"];
    assert_eq!(
        output(&cli, &hash),
        "1) \"f\"\n2) \"1.5\"\n3) \"g\"\n4) \"x\"\n"
    );
    let cli3 = cli.clone().args(["-3"]);
    assert_eq!(
        output(&cli3, &hash),
        "1# \"f\" => \"1.5\"\n2# \"g\" => \"x\"\n"
    );
    assert_eq!(
        output(&cli3, &["--no-raw", "ZADD", "z", "INCR", "1.5", "m"]),
        "(double) 1.5\n"
    );
    assert_eq!(
        output(&cli3, &["--json", "HGETALL", "h"]),
        "{\"f\":\"1.5\",\"g\":\"x\"}\n"
    );
    assert_eq!(
        output(&cli, &["--csv", "MGET", "k", "nokey"]),
        "\"a b\",NULL\n"
    );
    assert_eq!(output(&cli, &["-n", "3", "DBSIZE"]), "0\n");
    assert_eq!(output(&cli, &["-r", "3", "INCR", "n"]), "1\n2\n3\n");
    let from_input = cli
        .clone()
        .args(["-x", "SET", "binary"])
        .run(b"\x00\xff\r\n");
    assert_eq!(from_input.success(), "OK\n");
    assert_eq!(
        output(&cli, &["--no-raw", "GET", "binary"]),
        "\"\\x00\\xff\\r\\n\"\n"
    );
    let failed = run(&cli, &["-e", "nope"]);
    assert_eq!(
        failed.status.and_then(|status| status.code()),
        Some(1),
        "{failed:?}"
    );
    assert!(
        failed.err.contains("ERR unknown command 'nope'"),
        "{failed:?}"
    );
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_reads_commands_from_its_input() {
    let node = TestNode::start();
    let cli = cli(&node);
    let input = b"SELECT 2\nMULTI\nSET a 1\nINCR a\nEXEC\nDISCARD\nGET\n";
    let out = cli.args(["--no-raw"]).run(input).success();
    assert_eq!(
        out,
        "OK\nOK\nQUEUED\nQUEUED\n1) OK\n2) (integer) 2\n(error) ERR DISCARD without MULTI\n\
         (error) ERR wrong number of arguments for 'get' command\n"
    );
    let mut client = node.client();
    client.call(&["SELECT", "2"]).unwrap();
    assert_eq!(client.call(&["GET", "a"]).unwrap(), Value::bulk("2"));
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_logs_in() {
    let node = TestNode::start_with(&["--requirepass", "secret"]);
    let cli = cli(&node);
    let cli = cli.args(["--no-auth-warning"]);
    assert_eq!(
        output(&cli, &["PING"]),
        "NOAUTH Authentication required.\n\n"
    );
    for login in [
        &["-a", "secret"][..],
        &["--user", "default", "--pass", "secret"],
        &["-3", "-a", "secret"],
    ] {
        assert_eq!(
            output(&cli.clone().args(login), &["PING"]),
            "PONG\n",
            "{login:?}"
        );
    }
    let wrong = run(&cli, &["-a", "wrong", "PING"]);
    assert!(wrong.err.contains("AUTH failed: WRONGPASS "), "{wrong:?}");
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_pipes_ten_thousand_commands() {
    let node = TestNode::start();
    let cli = cli(&node);
    let mut input = Vec::new();
    for n in 0..5000 {
        input.extend_from_slice(format!("SET inline:{n} {n}\r\n").as_bytes());
        let key = format!("resp:{n}");
        let request = format!(
            "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n$3\r\na b\r\n",
            key.len()
        );
        input.extend_from_slice(request.as_bytes());
    }
    let out = cli.clone().args(["--pipe"]).run(&input).success();
    assert!(out.ends_with("errors: 0, replies: 10000\n"), "{out}");
    let mut client = node.client();
    assert_eq!(client.call(&["DBSIZE"]).unwrap(), Value::Integer(10_000));
    assert_eq!(
        client.call(&["GET", "inline:4999"]).unwrap(),
        Value::bulk("4999")
    );
    assert_eq!(
        client.call(&["GET", "resp:4999"]).unwrap(),
        Value::bulk("a b")
    );
    let failing = cli
        .args(["--pipe"])
        .run(b"SET a 1\r\nLPUSH a x\r\nSET b 1\r\n");
    assert_eq!(failing.status.and_then(|status| status.code()), Some(1));
    assert!(
        failing.out.ends_with("errors: 1, replies: 3\n"),
        "{failing:?}"
    );
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_scans_every_key_once() {
    let node = TestNode::start();
    let cli = cli(&node);
    populate(&node, "user", 1000);
    populate(&node, "other", 1000);
    let out = output(&cli, &["--scan", "--pattern", "user:*"]);
    let found: Vec<&str> = out.lines().collect();
    let expected: BTreeSet<String> = (0..1000).map(|n| format!("user:{n}")).collect();
    assert_eq!(found.len(), expected.len());
    assert!(found.iter().all(|key| expected.contains(*key)));
    assert_eq!(output(&cli, &["--scan"]).lines().count(), 2000);
    assert_eq!(
        output(&cli, &["--scan", "--quoted-pattern", "\"no\\x00ne\""]),
        ""
    );
}

/// A node with one key of each type.
fn node_with_keys() -> TestNode {
    let node = TestNode::start();
    let mut client = node.client();
    for line in [
        "SET text 123456789012345678901234567890",
        "RPUSH queue a b c d e",
        "SADD tags x y z",
        "HSET card f 1 g 2",
        "ZADD board 1 a 2 b 3 c 4 d",
    ] {
        assert!(
            client.line(line).is_ok_and(|reply| !reply.is_error()),
            "{line}"
        );
    }
    node
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_finds_big_keys() {
    let node = node_with_keys();
    let cli = cli(&node);
    let out = output(&cli, &["--bigkeys"]);
    for line in [
        "Sampled 5 keys in the keyspace!",
        "Biggest   list found '\"queue\"' has 5 items",
        "Biggest   hash found '\"card\"' has 2 fields",
        "Biggest string found '\"text\"' has 30 bytes",
        "Biggest    set found '\"tags\"' has 3 members",
        "Biggest   zset found '\"board\"' has 4 members",
    ] {
        assert!(out.contains(line), "{line}: {out}");
    }
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_finds_keys_that_take_much_memory() {
    let node = node_with_keys();
    let cli = cli(&node);
    let out = output(&cli, &["--memkeys"]);
    let mut client = node.client();
    for (kind, key) in [
        ("list", "queue"),
        ("hash", "card"),
        ("string", "text"),
        ("set", "tags"),
        ("zset", "board"),
    ] {
        let bytes = client.call(&["MEMORY", "USAGE", key]).unwrap().integer();
        let line = format!(
            "Biggest {kind:>6} found '\"{key}\"' has {} bytes",
            bytes.expect("a number")
        );
        assert!(out.contains(&line), "{line}: {out}");
    }
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_shows_statistics() {
    let node = node_with_keys();
    let cli = cli(&node);
    // Output to a pipe is block-buffered, so the last row may be incomplete.
    let run = cli
        .args(["--stat", "-i", "0.01"])
        .run_for(Duration::from_secs(3));
    let is_row = |line: &&str| line.starts_with(|c: char| c.is_ascii_digit());
    let mut rows: Vec<&str> = run.out.lines().filter(is_row).collect();
    rows.pop();
    assert!(run.out.contains("keys") && rows.len() > 20, "{run:?}");
    for row in rows {
        let words: Vec<&str> = row.split_whitespace().collect();
        // Keys, memory, clients, blocked, requests (and their growth), connections.
        assert_eq!((words[0], words[3]), ("5", "0"), "{row}");
        assert!(words[1].ends_with(['K', 'M', 'G', 'B']), "{row}");
        let numbers = [words[2], words[4], words[words.len() - 1]];
        assert!(
            numbers
                .iter()
                .all(|word| word.parse::<u64>().is_ok_and(|n| n > 0)),
            "{row}"
        );
    }
    assert_eq!(run.err, "");
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_measures_latency() {
    let node = TestNode::start();
    let cli = cli(&node);
    // Without a terminal it samples for a second and prints min, max, average and sample count.
    let out = output(&cli, &["--latency", "-i", "1"]);
    let numbers: Vec<f64> = out
        .split_whitespace()
        .map(|word| word.parse().expect("a number"))
        .collect();
    let [min, max, average, samples] = numbers[..] else {
        panic!("{out}");
    };
    assert!(min <= average && average <= max && samples > 10.0, "{out}");
}

/// HGETDEL is newer than this redis-cli and DELIFEQ is Valkey's, so their help must come from COMMAND DOCS.
#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_shows_help_from_command_docs() {
    let node = TestNode::start();
    let cli = cli(&node);
    for (name, synopsis) in [
        ("GET", "key"),
        ("HGETDEL", "key FIELDS numfields field [field ...]"),
        ("DELIFEQ", "key value"),
    ] {
        let out = cli.run(format!("HELP {name}\n").as_bytes()).success();
        let command = table::all().find(|command| command.name == name.to_ascii_lowercase());
        let command = command.expect("a known command");
        for text in [
            synopsis,
            command.summary,
            command.since,
            command.group.name(),
        ] {
            assert!(out.contains(text), "{name}: {text}: {out}");
        }
    }
}

/// The default tests that all versions of redis-benchmark have.
const BENCHMARKS: [&str; 20] = [
    "PING_INLINE",
    "PING_MBULK",
    "SET",
    "GET",
    "INCR",
    "LPUSH",
    "RPUSH",
    "LPOP",
    "RPOP",
    "SADD",
    "HSET",
    "SPOP",
    "ZADD",
    "ZPOPMIN",
    "LPUSH (needed to benchmark LRANGE)",
    "LRANGE_100 (first 100 elements)",
    "LRANGE_300 (first 300 elements)",
    "LRANGE_500 (first 500 elements)",
    "LRANGE_600 (first 600 elements)",
    "MSET (10 keys)",
];

/// Runs redis-benchmark and returns the requests per second of each test.
#[track_caller]
fn run_benchmark(node: &TestNode, args: &[&str]) -> Vec<(String, f64)> {
    let benchmark = Tool::named("redis-benchmark");
    let port = node.address().port().to_string();
    let run = run(&benchmark.args(["-p", &port, "-q"]), args);
    let has_error = |text: &str| {
        ["rror", "ERR", "Could not"]
            .iter()
            .any(|word| text.contains(word))
    };
    assert!(run.succeeded(), "{run:?}");
    assert!(!has_error(&run.out) && !has_error(&run.err), "{run:?}");
    // Progress lines are overwritten with `\r` until a test is done.
    let lines = run.out.split(['\r', '\n']);
    let done = lines.filter_map(|line| {
        let (name, rate) = line.split_once(": ")?;
        let rate = rate.split_once(" requests per second")?.0;
        Some((name.trim().to_owned(), rate.parse().ok()?))
    });
    done.collect()
}

#[test]
#[ignore = "needs redis-benchmark"]
fn redis_benchmark_runs_all_its_tests() {
    let node = TestNode::start();
    let rates = run_benchmark(&node, &["-n", "2000"]);
    for name in BENCHMARKS {
        let found = rates.iter().find(|(known, _)| known == name);
        let per_second = found.unwrap_or_else(|| panic!("{name}: {rates:?}")).1;
        assert!(per_second > 0.0, "{name}");
    }
    assert!(rates.len() >= BENCHMARKS.len());
}

#[test]
#[ignore = "needs redis-benchmark"]
fn redis_benchmark_pipelines_and_reconnects() {
    let node = TestNode::start();
    for args in [
        &[
            "-n",
            "20000",
            "-P",
            "16",
            "-r",
            "1000",
            "-t",
            "set,get,sadd,zadd",
        ][..],
        &["-n", "2000", "-k", "0", "-t", "set"],
        &["-n", "5000", "-c", "200", "-d", "4096", "-t", "set,get"],
        &["-n", "2000", "--threads", "2", "-t", "ping"],
        &["-n", "2000", "-3", "-t", "get"],
    ] {
        let rates = run_benchmark(&node, args);
        let is_named = |name: &str| {
            rates
                .iter()
                .any(|(known, _)| known.eq_ignore_ascii_case(name))
        };
        let tests = args[args.len() - 1]
            .split(',')
            .filter(|name| *name != "ping");
        tests.for_each(|name| assert!(is_named(name), "{args:?}: {rates:?}"));
        assert!(
            rates.iter().all(|(_, per_second)| *per_second > 0.0),
            "{rates:?}"
        );
    }
}

#[test]
#[ignore = "needs Python packages"]
fn redis_py_works() {
    let node = TestNode::start();
    let python = Tool::python_with("redis");
    let script = Path::new(almandine_tests::DIR).join("data/redis_py.py");
    let port = node.address().port().to_string();
    let run = python.args([script.as_os_str()]).args([&port]).run(b"");
    assert!(run.succeeded(), "{}\n{}", run.out, run.err);
    assert!(run.out.ends_with("all went well\n"), "{run:?}");
    eprint!("{}", run.out);
}

/// Returns the installed redis-cli, and the one that comes with the newest Redis.
fn cli_versions() -> [Tool; 2] {
    let newer = Tool::next_to(&Server::newest_redis(), "redis-cli");
    [Tool::named("redis-cli"), newer]
}

/// It requests an empty snapshot with `REPLCONF rdb-filter-only ""`, but not `rdb-only`.
#[test]
#[ignore = "needs Redis 8 and redis-cli"]
fn redis_cli_prints_the_replication_stream() {
    for cli in cli_versions() {
        let (mut node, dir) = (TestNode::start(), Directory::new());
        node.allow_lost_links();
        let (log, port) = (dir.path("output"), node.address().port().to_string());
        let _cli = cli.args(["-p", &port, "--replica"]).start_with_log(&log);
        let printed = || std::fs::read_to_string(&log).expect("the output");
        let (mut client, value) = (node.client(), "v".repeat(1000));
        let is_printed = wait_until(Duration::from_secs(60), || {
            // The output is buffered, so it takes more than one write.
            client.call(&["SET", "k", &value]).expect("a reply");
            printed().contains(r#""SET","k","vvv"#)
        });
        assert!(is_printed, "{}", printed());
    }
}

#[test]
#[ignore = "needs Redis 8 and redis-cli"]
fn redis_cli_saves_a_snapshot() {
    for cli in cli_versions() {
        let (node, dir) = (TestNode::start(), Directory::new());
        populate(&node, "key", 100);
        let cli = cli.args(["-p", &node.address().port().to_string()]);
        let saved = run(&cli, &["--rdb", &dir.path("dump.rdb").to_string_lossy()]);
        assert!(saved.succeeded(), "{saved:?}");
        let size = TestNode::start_in(&dir, &[]).client().line("DBSIZE");
        assert_eq!(size.expect("a reply"), Value::Integer(100));
    }
}

#[test]
#[ignore = "needs Redis 8 and redis-cli"]
fn redis_cli_saves_functions_without_keys() {
    const LIBRARY: &str = "#!lua name=lib\nredis.register_function('f', function() return 7 end)";
    let cli = Tool::named("redis-cli");
    for server in [Server::Almandine, Server::newest_redis()] {
        let builder = ServerBuilder::new(server).args(["--repl-diskless-sync-delay", "0"]);
        let (source, dir) = (builder.clone().run().expect("a server"), Directory::new());
        let cli = cli
            .clone()
            .args(["-p", &source.address().port().to_string()]);
        assert_eq!(output(&cli, &["SET", "k", "v"]), "OK\n");
        output(&cli, &["FUNCTION", "LOAD", LIBRARY]);
        let saved = run(
            &cli,
            &["--functions-rdb", &dir.path("dump.rdb").to_string_lossy()],
        );
        assert!(saved.succeeded(), "{saved:?}");
        let restored = builder.dir(&dir).run().expect("a server");
        for (line, expected) in [("FCALL f 0", 7), ("DBSIZE", 0)] {
            assert_eq!(
                restored.client().line(line).expect("a reply"),
                Value::Integer(expected)
            );
        }
    }
}
