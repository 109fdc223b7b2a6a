//! A node that executes commands on several threads (`--shards`) behaves like a node with one.

use std::collections::BTreeSet;
use std::thread;

use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, Value, info_field};

use crate::cluster::fixture::{TIMEOUT, error};

const THREE_COMMAND_THREADS: [&str; 4] = ["--shards", "3", "--threads", "3"];
const KEYS: usize = 600;

/// One node with all slots, and keys in many of them.
#[track_caller]
pub(crate) fn node_with_keys(args: &[&str]) -> Cluster {
    let cluster = Plan::new().args(&THREE_COMMAND_THREADS).args(args).start(1);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.wait_until_ok();
    cluster.fill("key", 0..KEYS);
    cluster
}

/// Returns a numeric INFO field, or 0 if it is absent.
#[track_caller]
pub(crate) fn info_number(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let info = cluster.call_ok(node, "INFO everything").text();
    let info = info.expect("a string reply");
    info_field(&info, name)
        .and_then(|value| value.parse().ok())
        .unwrap_or(0)
}

/// Waits until the node executes reads on several threads.
#[track_caller]
pub(crate) fn wait_for_rounds(cluster: &Cluster, node: usize) {
    let mut client = cluster.client(node);
    let reads: Vec<String> = (0..20).map(|n| format!("GET key:{n}")).collect();
    let before = info_number(cluster, node, "round_commands");
    cluster.wait("a round", |_| {
        reads.iter().for_each(|read| drop(call(&mut client, read)));
        info_number(cluster, node, "round_commands") > before
    });
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

#[track_caller]
fn pipeline(client: &mut Client, lines: &[String]) -> Vec<Value> {
    let requests: Vec<Vec<String>> = lines.iter().map(|line| words(line)).collect();
    client.pipeline(&requests).expect("replies")
}

#[track_caller]
fn call(client: &mut Client, line: &str) -> Value {
    client.line(line).expect("a reply")
}

fn key_names() -> BTreeSet<String> {
    (0..KEYS).map(|n| format!("key:{n}")).collect()
}

/// Returns all keys found by SCAN, with rounds between calls.
fn scan_all(cluster: &Cluster, client: &mut Client) -> BTreeSet<String> {
    let (mut cursor, mut found, mut calls) = ("0".to_owned(), BTreeSet::new(), 0);
    loop {
        let reply = call(client, &format!("SCAN {cursor} COUNT 50")).elements();
        let [next, keys] = <[Value; 2]>::try_from(reply.expect("an array")).expect("two");
        let keys = keys.elements().expect("an array").into_iter();
        found.extend(keys.filter_map(|key| key.text()));
        cursor = next.text().expect("a cursor");
        if cursor == "0" {
            return found;
        }
        calls += 1;
        if calls % 4 == 1 {
            wait_for_rounds(cluster, 0);
        }
    }
}

#[test]
fn keyspace_commands_cover_all_threads() {
    let cluster = node_with_keys(&[]);
    let mut client = cluster.client(0);
    let all = Value::Integer(KEYS as i64);
    wait_for_rounds(&cluster, 0);
    assert_eq!(call(&mut client, "DBSIZE"), all);
    wait_for_rounds(&cluster, 0);
    let keys = call(&mut client, "KEYS *").elements().expect("an array");
    let keys: BTreeSet<String> = keys.into_iter().filter_map(|key| key.text()).collect();
    assert_eq!(keys, key_names());
    assert_eq!(scan_all(&cluster, &mut client), key_names());
    wait_for_rounds(&cluster, 0);
    let mut seen = BTreeSet::new();
    for _ in 0..100 {
        seen.extend(call(&mut client, "RANDOMKEY").text());
    }
    assert!(seen.len() > 50 && seen.is_subset(&key_names()), "{seen:?}");
    wait_for_rounds(&cluster, 0);
    for n in 0..20 {
        let slot = call(&mut client, &format!("CLUSTER KEYSLOT key:{n}"));
        let slot = slot.integer().expect("a slot");
        let count = call(&mut client, &format!("CLUSTER COUNTKEYSINSLOT {slot}"));
        let keys = call(&mut client, &format!("CLUSTER GETKEYSINSLOT {slot} 1000"));
        let keys = keys.elements().expect("an array");
        assert_eq!(count, Value::Integer(keys.len() as i64));
        assert!(keys.contains(&Value::bulk(format!("key:{n}"))));
    }
    wait_for_rounds(&cluster, 0);
    let cross_slot = error("CROSSSLOT Keys in request don't hash to the same slot");
    assert_eq!(call(&mut client, "MGET key:1 key:2"), cross_slot);
    assert_eq!(call(&mut client, "FLUSHALL SYNC"), Value::ok());
    assert_eq!(call(&mut client, "DBSIZE"), Value::Integer(0));
    assert_eq!(call(&mut client, "GET key:1"), Value::NilBulk);
}

#[test]
fn every_call_is_counted_once() {
    let cluster = node_with_keys(&[]);
    wait_for_rounds(&cluster, 0);
    let mut client = cluster.client(0);
    let lines: Vec<String> = (0..KEYS).map(|n| format!("APPEND key:{n} x")).collect();
    pipeline(&mut client, &lines);
    let wrong: Vec<String> = (0..KEYS).map(|n| format!("LPUSH key:{n} x")).collect();
    assert!(pipeline(&mut client, &wrong).iter().all(Value::is_error));
    let info = call(&mut client, "INFO everything")
        .text()
        .expect("a string reply");
    for expected in [
        format!("cmdstat_append:calls={KEYS},"),
        format!("errorstat_WRONGTYPE:count={KEYS}\r"),
        format!("db0:keys={KEYS},"),
    ] {
        assert!(info.contains(&expected), "{expected}\n{info}");
    }
    assert!(info_number(&cluster, 0, "rdb_changes_since_last_save") >= 2 * KEYS as u64);
}

#[test]
fn hot_keys_of_all_threads_are_found() {
    const HOT: usize = 30;
    let cluster = node_with_keys(&[]);
    let mut client = cluster.client(0);
    let start = "HOTKEYS START METRICS 1 NET COUNT 64";
    assert_eq!(call(&mut client, start), Value::ok());
    wait_for_rounds(&cluster, 0);
    let lines: Vec<String> = (0..HOT).map(|n| format!("GET key:{n}")).collect();
    for _ in 0..1_000 {
        pipeline(&mut client, &lines);
    }
    assert_eq!(call(&mut client, "HOTKEYS STOP"), Value::ok());
    // The last element of the reply alternates keys and their costs.
    let mut reply = call(&mut client, "HOTKEYS GET");
    for _ in 0..2 {
        reply = reply
            .elements()
            .and_then(|mut all| all.pop())
            .expect("a non-empty array");
    }
    let hot = reply.elements().expect("keys");
    for n in 0..HOT {
        let key = Value::bulk(format!("key:{n}"));
        assert!(hot.contains(&key), "{key:?} in {hot:?}");
    }
}

/// Each client uses separate keys, so it can predict every reply.
#[test]
fn replies_stay_ordered_across_threads() {
    let cluster = node_with_keys(&["--appendonly", "yes"]);
    wait_for_rounds(&cluster, 0);
    thread::scope(|scope| {
        for number in 0..4 {
            let client = cluster.client(0);
            scope.spawn(move || count_in_pipelines(client, number));
        }
    });
    assert!(info_number(&cluster, 0, "round_batches") > 100);
}

fn count_in_pipelines(mut client: Client, number: usize) {
    let mut counts = [0_i64; 40];
    for round in 0..150 {
        let (mut lines, mut expected) = (Vec::new(), Vec::new());
        for step in 0..1 + round % 37 {
            let n = (round * 7 + step * 11) % counts.len();
            match (round + step) % 10 {
                0 => {
                    lines.push("PING".to_owned());
                    expected.push(Value::Simple(b"PONG".to_vec()));
                }
                1..5 => {
                    counts[n] += 1;
                    lines.push(format!("INCR count:{number}:{n}"));
                    expected.push(Value::Integer(counts[n]));
                }
                5 if round % 50 == 0 => {
                    counts[n] += 1;
                    let incr = format!("INCR count:{number}:{n}");
                    lines.extend(["MULTI".to_owned(), incr, "EXEC".to_owned()]);
                    let queued = Value::Simple(b"QUEUED".to_vec());
                    let done = Value::Array(vec![Value::Integer(counts[n])]);
                    expected.extend([Value::ok(), queued, done]);
                }
                _ => {
                    lines.push(format!("GET count:{number}:{n}"));
                    expected.push(match counts[n] {
                        0 => Value::NilBulk,
                        count => Value::bulk(count.to_string()),
                    });
                }
            }
        }
        assert_eq!(pipeline(&mut client, &lines), expected, "round {round}");
    }
}

#[test]
fn watched_keys_of_any_thread_abort_a_transaction() {
    let cluster = node_with_keys(&[]);
    let [mut watcher, mut other] = [cluster.client(0), cluster.client(0)];
    for n in 0..8 {
        wait_for_rounds(&cluster, 0);
        let key = format!("key:{n}");
        assert_eq!(call(&mut watcher, &format!("WATCH {key}")), Value::ok());
        assert_eq!(
            call(&mut watcher, &format!("WATCH key:{}", n + 100)),
            Value::ok()
        );
        call(&mut other, &format!("SET key:{} x", n + 200));
        let is_changed = n % 2 == 0;
        if is_changed {
            call(&mut other, &format!("SET {key} x"));
        }
        call(&mut watcher, "MULTI");
        call(&mut watcher, &format!("STRLEN {key}"));
        let outcome = call(&mut watcher, "EXEC");
        assert_eq!(outcome.is_null(), is_changed, "{n}: {outcome:?}");
    }
}

#[test]
fn blocked_clients_are_served_on_any_thread() {
    let cluster = node_with_keys(&[]);
    let [mut waiter, mut other] = [cluster.client(0), cluster.client(0)];
    for n in 0..6 {
        wait_for_rounds(&cluster, 0);
        waiter
            .send(&words(&format!("BLPOP list:{n} 0")))
            .expect("the request is sent");
        let is_blocked = wait_until(TIMEOUT, || info_number(&cluster, 0, "blocked_clients") == 1);
        assert!(is_blocked);
        wait_for_rounds(&cluster, 0);
        assert_eq!(
            call(&mut other, &format!("RPUSH list:{n} a b")),
            Value::Integer(2)
        );
        let popped = waiter.receive().expect("a reply");
        let list = Value::bulk(format!("list:{n}"));
        assert_eq!(popped, Value::Array(vec![list, Value::bulk("a")]));
    }
    let id = call(&mut waiter, "CLIENT ID").integer().expect("a number");
    waiter
        .send(&words("BLPOP none 0"))
        .expect("the request is sent");
    let is_blocked = wait_until(TIMEOUT, || info_number(&cluster, 0, "blocked_clients") == 1);
    assert!(is_blocked);
    let unblock = format!("CLIENT UNBLOCK {id} ERROR");
    assert_eq!(call(&mut other, &unblock), Value::Integer(1));
    let reply = waiter.receive().expect("a reply");
    assert!(reply.is_error(), "{reply:?}");
}

#[test]
fn notifications_and_monitor_cover_all_threads() {
    let cluster = node_with_keys(&[]);
    let [mut subscriber, mut client] = [cluster.client(0), cluster.client(0)];
    call(&mut subscriber, "SUBSCRIBE __keyevent@0__:set");
    wait_for_rounds(&cluster, 0);
    call(&mut client, "CONFIG SET notify-keyspace-events KEA");
    let lines: Vec<String> = (0..KEYS).map(|n| format!("SET key:{n} x")).collect();
    pipeline(&mut client, &lines);
    for n in 0..KEYS {
        let reply = subscriber.receive().expect("a message").elements();
        let reply = reply.expect("an array").pop();
        assert_eq!(reply, Some(Value::bulk(format!("key:{n}"))));
    }
    let nothing = ["CONFIG", "SET", "notify-keyspace-events", ""];
    assert_eq!(client.call(&nothing).expect("a reply"), Value::ok());
    let mut monitor = cluster.client(0);
    wait_for_rounds(&cluster, 0);
    call(&mut monitor, "MONITOR");
    pipeline(&mut client, &lines[..50]);
    let mut shown = 0;
    while shown < 50 {
        let line = monitor
            .receive()
            .expect("a line")
            .text()
            .expect("a string reply");
        shown += usize::from(line.contains("\"SET\""));
    }
}

#[test]
fn keys_of_all_threads_expire() {
    let cluster = node_with_keys(&["--appendonly", "yes"]);
    wait_for_rounds(&cluster, 0);
    let mut client = cluster.client(0);
    let lines: Vec<String> = (0..KEYS).map(|n| format!("PEXPIRE key:{n} 400")).collect();
    pipeline(&mut client, &lines);
    let mut left = Value::Null;
    let are_gone = wait_until(TIMEOUT, || {
        left = call(&mut client, "DBSIZE");
        left == Value::Integer(0)
    });
    assert!(are_gone, "{left:?}");
    assert_eq!(info_number(&cluster, 0, "expired_keys"), KEYS as u64);
}

#[test]
fn memory_is_limited_for_all_threads_together() {
    let cluster = node_with_keys(&[]);
    wait_for_rounds(&cluster, 0);
    let used = info_number(&cluster, 0, "used_memory");
    let limit = format!("CONFIG SET maxmemory {}", used + (4 << 20));
    cluster.call_ok(0, &limit);
    cluster.call_ok(0, "CONFIG SET maxmemory-policy allkeys-lru");
    let mut client = cluster.client(0);
    let value = "x".repeat(2000);
    for part in 0..20 {
        let lines: Vec<String> = (0..500)
            .map(|n| format!("SET large:{part}:{n} {value}"))
            .collect();
        let replies = pipeline(&mut client, &lines);
        assert!(replies.iter().all(|reply| *reply == Value::ok()));
    }
    assert!(info_number(&cluster, 0, "evicted_keys") > 1000);
}

#[test]
fn rounds_evict_and_the_aof_records_it() {
    let mut cluster = node_with_keys(&[
        "--appendonly",
        "yes",
        "--maxmemory-policy",
        "allkeys-lru",
        "--repl-backlog-size",
        "64kb",
    ]);
    let limit = info_number(&cluster, 0, "used_memory") + (4 << 20);
    cluster.call_ok(0, &format!("CONFIG SET maxmemory {limit}"));
    let (mut client, value) = (cluster.client(0), "x".repeat(500));
    let mut write = |parts: std::ops::Range<usize>| {
        for part in parts {
            let lines: Vec<String> = (0..8).map(|n| format!("SET {part}:{n} {value}")).collect();
            assert_eq!(pipeline(&mut client, &lines), vec![Value::ok(); 8]);
        }
    };
    write(0..1200);
    cluster.call_ok(0, "CONFIG RESETSTAT");
    write(1200..1700);
    assert!(info_number(&cluster, 0, "evicted_keys") > 2000);
    assert!(info_number(&cluster, 0, "round_commands") > 2000);
    cluster.call_ok(0, "CONFIG SET maxmemory 0");
    let digest = cluster.call_ok(0, "DEBUG DIGEST");
    cluster.restart(0).expect("the server starts");
    cluster.wait_until_ok();
    assert_eq!(cluster.call_ok(0, "DEBUG DIGEST"), digest);
}
