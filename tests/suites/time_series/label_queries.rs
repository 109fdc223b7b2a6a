//! Label queries of time series where they meet the keyspace, replication, ACLs and the cluster.

use std::sync::mpsc;

use almandine_storage::Rng;
use almandine_tests::process::{ServerProcess, wait_until};
use almandine_tests::resp::{Client, Value};
use almandine_tests::scaling::Router;
use almandine_tests::tier::figure;

use crate::fixture::{TIMEOUT, plan, port, start_node, wait_until_healthy};

const KEYS: usize = 20;
const WRITES: &[&str] = &[
    "TS.ADD $key 1 1 LABELS room $room",
    "TS.CREATE $key LABELS room $room room $room",
    "TS.INCRBY $key 1 TIMESTAMP 1 LABELS floor 1 room $room",
    "TS.ALTER $key LABELS room $room",
    "TS.ALTER $key LABELS",
    "DEL $key",
    "UNLINK $key",
    "SET $key text",
    "PEXPIREAT $key 1",
    "RENAME $key $other",
    "COPY $key $other REPLACE",
    "SUNIONSTORE $key members",
    "MOVE $key 1",
];

/// Returns the scalars of a reply, separated by spaces.
fn flat(reply: Value) -> String {
    match reply {
        Value::Array(items) => {
            Vec::from_iter(items.into_iter().map(flat).filter(|text| !text.is_empty())).join(" ")
        }
        Value::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_default(),
    }
}

/// Runs commands that are separated by semicolons, and returns the last reply.
fn run(client: &mut Client, lines: &str) -> String {
    client.timeout(TIMEOUT);
    lines.split("; ").fold(String::new(), |_, line| {
        flat(client.line(line).expect("a reply"))
    })
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

fn write_randomly(node: &ServerProcess, rng: &mut Rng) {
    let mut client = node.client();
    run(&mut client, "SADD members one");
    // Short pipelines, because a round takes each only up to its first command with several keys.
    for _ in 0..30 {
        let requests = [(); 5].map(|()| {
            let line = WRITES[rng.below(WRITES.len())]
                .replace("$key", &format!("k{:02}", rng.below(KEYS)))
                .replace("$other", &format!("k{:02}", rng.below(KEYS)))
                .replace("$room", ["hall", "attic"][rng.below(2)]);
            words(&line)
        });
        client.pipeline(&requests).expect("replies");
    }
}

/// Compares queries with what the commands for single keys report.
fn check_index(node: &ServerProcess, event: &str) {
    let mut client = node.client();
    for (db, room) in [(0, "hall"), (0, "attic"), (1, "hall"), (1, "attic")] {
        let listed = run(
            &mut client,
            &format!("SELECT {db}; TS.QUERYINDEX room={room}"),
        );
        let newest = run(&mut client, &format!("TS.MGET FILTER room={room}"));
        let mut keys = Vec::from_iter((0..KEYS).map(|number| format!("k{number:02}")));
        keys.retain(|key| run(&mut client, &format!("TS.INFO {key}")).contains(room));
        assert_eq!(listed, keys.join(" "), "after {event}");
        let expected = keys.iter().map(|key| {
            let sample = run(&mut client, &format!("TS.GET {key}"));
            format!("{key} {sample}").trim().to_owned()
        });
        assert_eq!(newest, Vec::from_iter(expected).join(" "), "after {event}");
    }
}

#[test]
fn the_index_matches_the_keys_after_writes_reloads_and_a_full_resync() {
    let mut rng = Rng::new(almandine_tests::seed());
    for args in [
        "--appendonly yes --shards 4 --threads 4",
        "--appendonly yes --tier-dir tier --tier-spill-all yes --io-uring no",
    ] {
        let mut node = start_node(&Vec::from_iter(args.split(' ')));
        // The replica stops first.
        node.allow_lost_links();
        for event in ["SWAPDB 0 1", "DEBUG RELOAD", "FLUSHDB", "DEBUG LOADAOF"] {
            write_randomly(&node, &mut rng);
            check_index(&node, "writes");
            assert_eq!(run(&mut node.client(), event), "OK");
            check_index(&node, event);
        }
        let replica = start_node(&[]);
        write_randomly(&replica, &mut rng);
        run(
            &mut replica.client(),
            &format!("REPLICAOF 127.0.0.1 {}", port(&node)),
        );
        for event in ["resync", "stream"] {
            write_randomly(&node, &mut rng);
            run(&mut node.client(), &format!("SET last {event}"));
            assert!(wait_until(TIMEOUT, || run(
                &mut replica.client(),
                "GET last"
            ) == event));
            check_index(&replica, event);
        }
    }
}

#[test]
fn expired_and_evicted_series_leave_the_index() {
    let node = start_node(&["--maxmemory-policy", "allkeys-random"]);
    let mut client = node.client();
    run(
        &mut client,
        "TS.CREATE a LABELS l v; TS.CREATE b LABELS l v; DEBUG SET-ACTIVE-EXPIRE 0; PEXPIRE a 1",
    );
    assert!(wait_until(TIMEOUT, || run(
        &mut client,
        "TS.MGET FILTER l=v"
    ) == "b"));
    // An entry that stayed in the index would match the new key of the same name.
    assert_eq!(run(&mut client, "SET a text; TS.QUERYINDEX l=v"), "b");
    run(&mut client, "CONFIG SET maxmemory 1");
    assert!(wait_until(TIMEOUT, || figure(&node, "evicted_keys") == 2));
    assert_eq!(
        run(
            &mut client,
            "CONFIG SET maxmemory 0; SET b text; TS.QUERYINDEX l=v"
        ),
        ""
    );
}

/// Creates 100 series, `s0` to `s99`, whose values add up to 4,950.
fn hundred_series() -> Vec<Vec<String>> {
    let add = |number| {
        words(&format!(
            "TS.ADD s{number} 7 {number} LABELS l v id {number}"
        ))
    };
    (0..100).map(add).collect()
}

fn check_permissions(client: &mut Client) {
    assert_eq!(
        run(
            client,
            "ACL SETUSER u on nopass +@all %R~s1 %W~s2; AUTH u any"
        ),
        "OK"
    );
    for query in ["TS.MGET", "TS.MRANGE - +", "TS.MREVRANGE - +"] {
        assert_eq!(run(client, &format!("{query} FILTER id=1")), "s1 7 1");
        assert!(run(client, &format!("{query} FILTER id=(1,2)")).contains("read permission"));
    }
    assert_eq!(run(client, "TS.QUERYLABELS VALUES id"), "1");
    assert_eq!(run(client, "TS.QUERYINDEX id=(1,2)"), "s1 s2");
}

#[test]
fn samples_and_labels_need_read_permission() {
    let node = start_node(&[]);
    node.client().pipeline(&hundred_series()).expect("replies");
    check_permissions(&mut node.client());
}

#[test]
fn a_short_query_cannot_multiply_its_reply() {
    let node = start_node(&[]);
    let mut client = node.client();
    for number in 0..300 {
        run(&mut client, &format!("TS.ADD s{number} 0 1 LABELS l v"));
    }
    let query = format!("TS.MGET SELECTED_LABELS {} FILTER l=v", "n".repeat(1 << 20));
    assert!(run(&mut client, &query).contains("work limit"));
    let query = "TS.ADD s0 99999999999 1; TS.MRANGE - + AGGREGATION sum 1 EMPTY FILTER l=v";
    assert!(run(&mut client, query).contains("work limit"));
}

#[test]
fn a_query_that_could_cause_a_failover_is_refused() {
    let node = start_node(&["--replication-group", "yes"]);
    wait_until_healthy(port(&node), 1);
    let mut client = node.client();
    let samples = String::from_iter((0..20_000).map(|time| format!(" s {time} 1")));
    run(
        &mut client,
        &format!("TS.CREATE s CHUNK_SIZE 128 LABELS l v; TS.MADD{samples}"),
    );
    let copies = Vec::from_iter((0..1500).map(|number| words(&format!("COPY s s{number}"))));
    client.pipeline(&copies).expect("replies");
    let kinds = ["max"; 16].join(",");
    for (range, is_refused) in [("- +", true), ("0 5", false)] {
        let reply = run(
            &mut client,
            &format!("TS.MRANGE {range} AGGREGATION {kinds} 20000 FILTER l=v"),
        );
        assert_eq!(reply.contains("work limit"), is_refused, "{range}");
    }
    let newest = format!("TS.MREVRANGE - + COUNT 1 AGGREGATION {kinds} 1 FILTER l=v");
    assert!(run(&mut client, &newest).starts_with("s 19999 1"));
}

#[test]
fn a_query_in_a_cluster_is_refused_above_the_limits_of_any_node() {
    const ALL: &str = "TS.MRANGE - + FILTER l=v";
    const LIMIT: &str = "client-output-buffer-limit";
    let nodes = plan().start_shards(2, 0);
    let samples = String::from_iter((0..4000).map(|time| format!(" s {time} 1")));
    let requests = ["TS.CREATE s LABELS l v", &format!("TS.MADD{samples}")].map(words);
    for reply in Router::new(&nodes).pipeline(&requests) {
        assert!(!reply.expect("a reply").is_error());
    }
    let owner = usize::from(run(&mut nodes.client(1), "DBSIZE") == "1");
    let set = |node: usize, settings: &[&str]| {
        let request = [&["CONFIG", "SET"], settings].concat();
        assert_eq!(nodes.client(node).call(&request).ok(), Some(Value::ok()));
    };
    let mut client = nodes.client(1 - owner);
    // Above the first, the samples cannot fit whatever they are. Above the second, they turn out not to.
    for limit in ["normal 20kb 0 0", "normal 50kb 0 0"] {
        set(1 - owner, &[LIMIT, limit]);
        assert!(run(&mut client, ALL).contains("reply limit"), "{limit}");
    }
    set(1 - owner, &[LIMIT, "normal 100kb 0 0"]);
    set(owner, &[LIMIT, "normal 20kb 0 0"]);
    assert!(run(&mut client, ALL).ends_with("3999 1"));
    set(owner, &["maxmemory", "100kb"]);
    assert!(run(&mut client, ALL).contains("reply limit"));
}

#[test]
fn a_query_in_a_cluster_covers_each_series_once_or_fails() {
    const SUM: &str = "TS.MRANGE - + FILTER l=v GROUPBY l REDUCE sum";
    let mut nodes = plan()
        .args(&["--search-timeout", "60000"])
        .start_shards(2, 0);
    for reply in Router::new(&nodes).pipeline(&hundred_series()) {
        assert_eq!(reply.expect("a reply"), Value::Integer(7));
    }
    let mut clients = [nodes.client(0), nodes.client(1)];
    let mut check_sums = || {
        for client in &mut clients {
            assert_eq!(run(client, SUM), "l=v 7 4950");
        }
    };
    std::thread::scope(|scope| {
        let (_migrating, end) = mpsc::channel::<()>();
        let check_sums = &mut check_sums;
        scope.spawn(move || {
            while end.try_recv() == Err(mpsc::TryRecvError::Empty) {
                check_sums();
            }
        });
        nodes.migrate(1, 0..=4000);
    });
    check_sums();
    check_permissions(&mut nodes.client(0));
    let [mut client, _] = clients;
    assert!(run(&mut client, "MULTI; TS.QUERYINDEX l=v; EXEC").contains("not allowed"));
    nodes.call_ok(0, "CONFIG SET search-timeout 300");
    nodes.kill(1);
    let reply = run(&mut client, SUM);
    assert!(
        reply.starts_with("TRYAGAIN") || reply.starts_with("CLUSTERDOWN"),
        "{reply}"
    );
}
