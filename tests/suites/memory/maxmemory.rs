//! `maxmemory` is enforced for all value sizes and workloads.

use std::io::Write;
use std::net::TcpStream;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_tests::process::{Server, ServerBuilder, ServerProcess, wait_until};
use almandine_tests::resp::{Client, Value, info_field};

/// Large enough that the tolerance covers the 3 MiB which 1 MiB values in flight can take during an AOF rewrite.
const LIMIT: u64 = 80 << 20;
/// Allowed overshoot in bytes.
const TOLERANCE: u64 = LIMIT / 20;
const TIMEOUT: Duration = Duration::from_secs(30);

fn start(args: &[&str]) -> ServerProcess {
    let limit = LIMIT.to_string();
    let node = ServerBuilder::new(Server::Almandine).args(["--maxmemory", &limit]);
    let node = node.args(["--maxmemory-policy", "allkeys-lru"]).args(args);
    node.run().unwrap_or_else(|error| panic!("{error}"))
}

fn ok(client: &mut Client, request: &[&str]) {
    let reply = client.call(request).expect("a reply");
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
}

/// Returns the bytes in use that count towards `maxmemory`.
fn used(client: &mut Client) -> u64 {
    let info = client.call(&["INFO", "memory"]).expect("a reply");
    let info = info.text().expect("a string reply");
    let field = |name| info_field(&info, name).and_then(|text| text.parse::<u64>().ok());
    let uncounted = field("mem_not_counted_for_evict").expect("a number");
    field("used_memory").expect("a number") - uncounted
}

/// Returns the peak memory use while `work` runs.
fn peak_during(node: &ServerProcess, work: impl FnOnce() + Send) -> u64 {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let (mut client, mut peak) = (node.client(), 0);
            while !stop.load(Ordering::Acquire) {
                peak = peak.max(used(&mut client));
            }
            peak
        });
        let outcome = scope.spawn(work).join();
        stop.store(true, Ordering::Release);
        let peak = watcher.join().expect("the watcher does not panic");
        outcome.map_or_else(|panic| resume_unwind(panic), |()| peak)
    })
}

/// Fills the memory with values of this length.
fn fill(node: &ServerProcess, length: usize) {
    let (mut client, value) = (node.client(), "x".repeat(length));
    let mut number = 0;
    while used(&mut client) < LIMIT - LIMIT / 50 {
        let keys = number..number + 500_000 / length;
        let sets = keys.map(|key| vec!["SET".to_owned(), format!("small{key}"), value.clone()]);
        client.pipeline(&sets.collect::<Vec<_>>()).expect("replies");
        number += 500_000 / length;
    }
}

/// Several clients write `count` values of `length` bytes each.
fn write(node: &ServerProcess, writers: usize, count: usize, length: usize) {
    thread::scope(|scope| {
        for writer in 0..writers {
            scope.spawn(move || {
                let (mut client, value) = (node.client(), "x".repeat(length));
                for number in 0..count {
                    let key = format!("large{writer}:{number}");
                    ok(&mut client, &["SET", &key, &value]);
                }
            });
        }
    });
}

#[test]
fn limit_holds_when_large_values_evict_small_ones() {
    for length in [3_000, 60_000, 1 << 20, 5 << 20] {
        let node = start(&[]);
        fill(&node, 100);
        let count = (LIMIT as usize / length).min(2000) / 4;
        let peak = peak_during(&node, || write(&node, 4, count.max(5), length));
        assert!(peak <= LIMIT + TOLERANCE, "{peak} with {length}");
        assert!(
            peak > LIMIT / 2,
            "{peak} with {length}: too much was evicted"
        );
    }
}

#[test]
fn limit_holds_during_aof_rewrite() {
    let node = start(&["--appendonly", "yes"]);
    fill(&node, 100);
    let peak = peak_during(&node, || {
        for length in [1000, 100_000, 1 << 20] {
            let mut client = node.client();
            // The previous rewrite may still be running.
            let has_started = wait_until(TIMEOUT, || {
                let reply = client.call(&["BGREWRITEAOF"]).expect("a reply");
                !matches!(reply, Value::Error(_))
            });
            assert!(has_started, "the AOF rewrite did not start");
            write(&node, 4, (LIMIT as usize / length).min(2000) / 4, length);
        }
    });
    assert!(peak <= LIMIT + TOLERANCE, "{peak}");
}

#[test]
fn freed_aof_buffer_does_not_lower_counted_memory() {
    const LENGTH: usize = 16 << 20;
    let node = start(&["--appendonly", "yes", "--appendfsync", "always"]);
    write(&node, 1, 1, LENGTH);
    thread::scope(|scope| {
        let writer = scope.spawn(|| (0..5).for_each(|_| write(&node, 1, 1, LENGTH)));
        let mut client = node.client();
        while !writer.is_finished() {
            let counted = used(&mut client);
            assert!(counted >= LENGTH as u64, "{counted}: less than the value");
        }
    });
}

#[test]
fn snapshot_completes_under_small_limit() {
    for length in [30_000, 200_000, 1 << 20] {
        let node = start(&["--rdbcompression", "no"]);
        let mut client = node.client();
        ok(&mut client, &["CONFIG", "SET", "maxmemory", "16mb"]);
        write(&node, 1, (8 << 20) / length, length);
        ok(&mut client, &["BGSAVE"]);
        let has_ended = wait_until(TIMEOUT, || {
            let info = client.call(&["INFO"]).expect("a reply").text();
            info_field(
                &info.expect("a string reply"),
                "rdb_changes_since_last_save",
            ) == Some("0")
        });
        assert!(has_ended, "values of {length} bytes");
    }
}

#[test]
fn lowering_limit_evicts_in_steps_without_writes() {
    let node = start(&[]);
    fill(&node, 1000);
    let (mut client, limit) = (node.client(), LIMIT / 4);
    // One write, so that no time passes between the two.
    client
        .send_raw(format!("CONFIG SET maxmemory {limit}\r\nINFO memory\r\n").as_bytes())
        .expect("the node reads");
    let [_, info] = [(); 2].map(|()| {
        client
            .receive()
            .expect("a reply")
            .text()
            .unwrap_or_default()
    });
    let during = info_field(&info, "used_memory").and_then(|it| it.parse().ok());
    assert!(
        during > Some(2 * limit),
        "a request waited for most of the eviction: {info}"
    );
    assert!(wait_until(TIMEOUT, || used(&mut client) <= limit + limit / 20));
}

#[test]
fn oom_rejects_writes_but_allows_reads_and_deletes() {
    let node = start(&["--maxmemory-policy", "volatile-lru"]);
    let mut client = node.client();
    let value = "x".repeat(1 << 20);
    let mut refused = None;
    for number in 0..100 {
        match client.call(&["SET", &format!("k{number}"), &value]) {
            Ok(Value::Error(text)) => {
                refused = Some(text);
                break;
            }
            reply => assert_eq!(reply.expect("a reply"), Value::ok()),
        }
    }
    let text = b"OOM command not allowed when used memory > 'maxmemory'.";
    assert_eq!(refused.as_deref(), Some(&text[..]));
    assert_eq!(
        client.call(&["STRLEN", "k1"]).expect("reads still work"),
        Value::Integer(1 << 20)
    );
    ok(&mut client, &["DEL", "k1", "k2", "k3"]);
    ok(&mut client, &["SET", "k1", "v"]);
}

fn number(client: &mut Client, name: &str) -> u64 {
    let info = client.call(&["INFO"]).expect("a reply").text();
    let number =
        info_field(&info.expect("a string reply"), name).and_then(|text| text.parse().ok());
    number.unwrap_or_else(|| panic!("INFO has no {name}"))
}

/// Stores 50 keys of 100 kB, and sets `maxmemory` to `headroom` bytes more than the node uses then.
fn fill_leaving(client: &mut Client, headroom: u64) {
    for key in 0..50 {
        ok(client, &["SETRANGE", &format!("key{key}"), "100000", "x"]);
    }
    let limit = used(client) + headroom;
    ok(client, &["CONFIG", "SET", "maxmemory", &limit.to_string()]);
}

/// Opens 20 connections that subscribe to `channel` and never read.
fn slow_subscribers(node: &ServerProcess) -> Vec<Client> {
    let connect = |_| {
        let mut client = node.client();
        ok(&mut client, &["SUBSCRIBE", "channel"]);
        client
    };
    (0..20).map(connect).collect()
}

#[test]
fn slow_subscribers_are_closed_before_any_key_is_evicted() {
    // With a pipeline the messages of one batch alone exceed the limit, before they reach their connections.
    for (length, pipeline) in [(100_000, 1), (1000, 500)] {
        let node = start(&["--maxmemory-clients", "3mb"]);
        let mut client = node.client();
        ok(&mut client, &["CLIENT", "NO-EVICT", "ON"]);
        let _subscribers = slow_subscribers(&node);
        fill_leaving(&mut client, 6 << 20);
        let message = "x".repeat(length);
        let mut requests = vec![vec!["PUBLISH", "channel", &message]; pipeline];
        requests.push(vec!["SETRANGE", "key0", "0", "y"]);
        let started = Instant::now();
        while number(&mut client, "evicted_clients") < 15 {
            assert!(
                started.elapsed() < TIMEOUT,
                "the subscribers were not evicted"
            );
            for _ in 0..5 {
                client.pipeline(&requests).expect("replies");
            }
        }
        assert_eq!(number(&mut client, "evicted_keys"), 0, "{length} bytes");
    }
}

#[test]
fn replies_arguments_and_transactions_count_toward_the_client_limit() {
    let value = "x".repeat(50_000);
    let replies = "HGET h f\r\n".repeat(2000);
    let argument = format!("*2\r\n$4\r\nECHO\r\n$20000000\r\n{}", value.repeat(200));
    let queue = format!("MULTI\r\n{}", format!("ECHO {value}\r\n").repeat(200));
    for threads in ["1", "3"] {
        let node = start(&["--maxmemory-clients", "3mb", "--command-threads", threads]);
        let mut client = node.client();
        ok(&mut client, &["HSET", "h", "f", &value]);
        for (count, bytes) in (1..).zip([&replies, &replies, &argument, &queue]) {
            let mut socket = TcpStream::connect(node.address()).expect("a connection");
            // The node may close the connection before it has read everything.
            let _ = socket.write_all(bytes.as_bytes());
            let is_evicted = || number(&mut client, "evicted_clients") == count;
            assert!(wait_until(TIMEOUT, is_evicted), "{threads}: case {count}");
        }
        assert_eq!(number(&mut client, "evicted_keys"), 0);
    }
}

#[test]
fn a_transaction_finishes_without_its_replies_above_the_client_limit() {
    let node = start(&["--maxmemory-clients", "3mb", "--threads", "2"]);
    almandine_tests::sys::limit_address_space(node.pid(), 3 << 30).expect("a lower limit");
    let mut client = node.client();
    ok(&mut client, &["HSET", "h", "f", &"x".repeat(1 << 20)]);
    let requests = format!("MULTI\r\n{}DEL h\r\nEXEC\r\n", "HGET h f\r\n".repeat(4000));
    let mut socket = TcpStream::connect(node.address()).expect("a connection");
    socket
        .write_all(requests.as_bytes())
        .expect("the requests are sent");
    assert!(wait_until(TIMEOUT, || number(
        &mut client,
        "evicted_clients"
    ) == 1));
    assert_eq!(
        client.call(&["DBSIZE"]).expect("a reply"),
        Value::Integer(0)
    );
}

#[test]
fn clients_that_do_not_read_share_the_client_limit() {
    let node = start(&["--maxmemory-clients", "20mb", "--threads", "1"]);
    let mut client = node.client();
    ok(&mut client, &["HSET", "h", "f", &"x".repeat(1 << 20)]);
    let sockets = [(); 40].map(|()| TcpStream::connect(node.address()).expect("a connection"));
    node.freeze();
    for mut socket in &sockets {
        socket
            .write_all(&b"HGET h f\r\n".repeat(100))
            .expect("the requests are sent");
    }
    node.thaw();
    assert!(wait_until(TIMEOUT, || number(
        &mut client,
        "evicted_clients"
    ) == 40));
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("a running node");
    let peak = status
        .split_whitespace()
        .skip_while(|it| *it != "VmHWM:")
        .nth(1);
    let peak_kib: u64 = peak.and_then(|it| it.parse().ok()).expect("a number");
    assert!(peak_kib < 300 << 10, "{peak_kib} KiB");
}

#[test]
fn buffers_of_clients_that_cannot_be_closed_count_toward_the_limit() {
    let node = start(&["--maxmemory-clients", "1mb"]);
    let (mut client, mut subscriber) = (node.client(), node.client());
    ok(&mut client, &["CLIENT", "NO-EVICT", "ON"]);
    ok(&mut subscriber, &["CLIENT", "NO-EVICT", "ON"]);
    ok(&mut subscriber, &["SUBSCRIBE", "channel"]);
    fill_leaving(&mut client, 3 << 20);
    let message = "x".repeat(100_000);
    for _ in 0..200 {
        ok(&mut client, &["PUBLISH", "channel", &message]);
    }
    let evicts = || number(&mut client, "evicted_keys") > 0;
    assert!(wait_until(TIMEOUT, evicts));
}

#[test]
fn a_stalled_replica_causes_no_eviction() {
    for appendonly in ["no", "yes"] {
        let node = start(&["--repl-backlog-size", "10kb", "--appendonly", appendonly]);
        let port = node.address().port().to_string();
        let replica = start(&["--replicaof", "127.0.0.1", &port]);
        let mut client = node.client();
        ok(&mut client, &["SET", "key0", "x"]);
        let replicas = client.call(&["WAIT", "1", "0"]).expect("a reply");
        assert_eq!(replicas, Value::Integer(1));
        fill_leaving(&mut client, 512 << 10);
        replica.freeze();
        let value = "x".repeat(1000);
        let requests = vec![vec!["SETRANGE", "key0", "0", &value]; 20];
        for _ in 0..600 {
            client.pipeline(&requests).expect("replies");
            assert_eq!(number(&mut client, "evicted_keys"), 0, "{appendonly}");
        }
        assert_eq!(number(&mut client, "connected_slaves"), 1);
    }
}

/// In a private mount namespace, a tmpfs stands in for the files of both versions of cgroups.
const CONTAINER: &str = r#"[ -n "$INSIDE" ] || INSIDE=1 exec unshare --mount "$0" "$@"
    set -e
    mount -t tmpfs limits /sys/fs/cgroup
    mkdir /sys/fs/cgroup/memory
    echo 500000000 | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes"#;

#[test]
#[ignore = "needs root"]
fn reports_a_limit_that_changes_at_run_time() {
    let node = crate::clients::open_files::start("resized", CONTAINER, &[]);
    let node = node.unwrap_or_else(|error| panic!("{error}"));
    let mut client = node.client();
    assert_eq!(number(&mut client, "cgroup_memory_limit"), 500_000_000);
    for file in ["memory.max", "memory/memory.limit_in_bytes"] {
        let path = format!("/proc/{}/root/sys/fs/cgroup/{file}", node.pid());
        std::fs::write(path, "700000000\n").expect("raise the limit");
    }
    let is_raised = || number(&mut client, "cgroup_memory_limit") == 700_000_000;
    assert!(wait_until(TIMEOUT, is_raised));
}

#[test]
#[ignore = "needs root"]
fn warns_unless_maxmemory_is_below_the_limit_of_its_container() {
    for (maxmemory, warns) in [("0", true), ("600mb", true), ("300mb", false)] {
        let node =
            crate::clients::open_files::start("container", CONTAINER, &["--maxmemory", maxmemory]);
        let log = node.unwrap_or_else(|error| panic!("{error}")).log();
        assert_eq!(
            log.contains("at its container's memory limit"),
            warns,
            "{log}"
        );
    }
}
