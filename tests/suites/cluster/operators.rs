//! Operator actions: graceful shutdown, manual failover, and how they are reported.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_probe::Deployment;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, Value};

use crate::cluster::fixture::{TIMEOUT, error, info, replication, shard, wait_for_links};

const SIGTERM: i32 = 15;
const WRITERS: usize = 4;
/// Total writes to wait for before and after an event.
const WRITES: u64 = 500;

/// State shared by all writers.
#[derive(Default)]
struct Load {
    acknowledged: AtomicU64,
    done: AtomicBool,
    /// Errors other than MOVED.
    errors: Mutex<Vec<String>>,
}

impl Load {
    fn errors(&self) -> Vec<String> {
        self.errors.lock().expect("no writer panics").clone()
    }
}

#[derive(Debug, Default)]
struct WriterResult {
    acknowledged: Vec<u64>,
    /// The longest time between two acknowledgements.
    gap: Duration,
}

/// Appends numbers to a list, following redirects, until stopped.
fn write(list: &str, mut target: SocketAddr, load: &Load) -> WriterResult {
    let mut result = WriterResult::default();
    let mut client = Client::connect(target).expect("a connection");
    let mut last = Instant::now();
    for number in 0.. {
        loop {
            if load.done.load(Ordering::SeqCst) {
                return result;
            }
            match client.call(&["RPUSH", list, &u64::to_string(&number)]) {
                Ok(Value::Integer(_)) => {
                    result.acknowledged.push(number);
                    result.gap = result.gap.max(last.elapsed());
                    last = Instant::now();
                    load.acknowledged.fetch_add(1, Ordering::SeqCst);
                    break;
                }
                Ok(Value::Error(text)) if text.starts_with(b"MOVED ") => {
                    let text = String::from_utf8_lossy(&text).into_owned();
                    let address = text.rsplit(' ').next().expect("a redirect target");
                    target = address.parse().expect("an address");
                    client = Client::connect(target).expect("a connection");
                }
                other => {
                    let mut errors = load.errors.lock().expect("no writer panics");
                    errors.push(format!("{list} at {target}: {other:?}"));
                    return result;
                }
            }
        }
    }
    result
}

#[track_caller]
fn wait_for_writes(load: &Load) {
    let wanted = load.acknowledged.load(Ordering::SeqCst) + WRITES;
    let reached = || load.acknowledged.load(Ordering::SeqCst) >= wanted;
    let done = wait_until(TIMEOUT, || reached() || !load.errors().is_empty());
    assert_eq!(load.errors(), [""; 0]);
    assert!(done, "writes have stalled");
}

/// Waits until exactly one node reports that it is primary, and returns it.
#[track_caller]
fn primary(cluster: &Cluster) -> usize {
    let mut found = Vec::new();
    let is_one = wait_until(TIMEOUT, || {
        found = cluster.running();
        found.retain(|number| replication(cluster, *number, "role") == "master");
        found.len() == 1
    });
    assert!(is_one, "primaries: {found:?}\n{}", cluster.logs());
    found[0]
}

#[test]
fn sigterm_switches_over_first() {
    let mut cluster = shard(2, &["--appendonly", "yes"]);
    let before: u64 = info(&cluster, 0, "cluster_current_epoch").parse().unwrap();
    let load = Load::default();
    let address = cluster.node(0).address();
    let lists: Vec<String> = (0..WRITERS).map(|n| format!("list:{n}")).collect();
    let results: Vec<WriterResult> = thread::scope(|scope| {
        let writers = lists
            .iter()
            .map(|list| scope.spawn(|| write(list, address, &load)));
        let writers: Vec<_> = writers.collect();
        wait_for_writes(&load);
        cluster.signal(0, SIGTERM);
        assert_eq!(cluster.wait_for_exit(0), Some(0));
        wait_for_writes(&load);
        load.done.store(true, Ordering::SeqCst);
        let results = writers.into_iter().map(|writer| writer.join());
        results.map(|results| results.expect("a writer")).collect()
    });
    assert_eq!(load.errors(), [""; 0], "{}", cluster.logs());
    let promoted = primary(&cluster);
    let mut client = cluster.client(promoted);
    for (list, result) in lists.iter().zip(&results) {
        eprintln!("{list}: longest gap between replies {:?}", result.gap);
        let found = client
            .call(&["LRANGE", list, "0", "-1"])
            .unwrap()
            .elements();
        let found = found.unwrap_or_default();
        let numbers = found
            .iter()
            .map(|value| value.text().unwrap().parse::<u64>().unwrap());
        assert_eq!(numbers.collect::<Vec<u64>>(), result.acknowledged, "{list}");
    }
    // Exactly one promotion was committed, and no node was marked as failed.
    let after: u64 = info(&cluster, promoted, "cluster_current_epoch")
        .parse()
        .unwrap();
    assert_eq!(after, before + 1);
    assert_eq!(
        replication(&cluster, promoted, "last_failover_cause"),
        "shutdown"
    );
    let log = cluster.logs();
    for stage in ["failed", "fenced"] {
        assert!(!log.contains(&format!("stage={stage} ")), "{log}");
    }
    cluster.restart(0).expect("the server starts");
    wait_for_links(&cluster, &[0]);
}

/// Asserts that every running node reports the given last failover.
#[track_caller]
fn assert_failover_reported(cluster: &Cluster, cause: &str, from: &str, to: usize) {
    // Read the epoch from the new primary, because the other nodes may lag.
    let epoch = info(cluster, to, "cluster_current_epoch");
    let to = cluster.id(to);
    for number in cluster.running() {
        let fields = ["cause", "from", "to", "epoch"].map(|name| format!("last_failover_{name}"));
        let mut reported = Vec::new();
        let is_reported = wait_until(TIMEOUT, || {
            reported = fields
                .iter()
                .map(|name| replication(cluster, number, name))
                .collect();
            reported == [cause, from, &to, &epoch]
        });
        let logs = || cluster.logs();
        assert!(
            is_reported,
            "{cause}: node {number} reports {reported:?}\n{}",
            logs()
        );
        let duration = replication(cluster, number, "last_failover_duration_ms");
        assert!(
            duration.parse::<u64>().is_ok_and(|ms| ms < 60_000),
            "{duration}"
        );
        let time = replication(cluster, number, "last_failover_time");
        assert!(
            time.parse::<u64>().is_ok_and(|time| time > 1_600_000_000),
            "{time}"
        );
        assert_eq!(
            replication(cluster, number, "master_failover_state"),
            "no-failover"
        );
        let voters = format!("{:?}", cluster.call_ok(number, "CLUSTER VOTERS"));
        for word in [cause, from, &to, "duration-ms", "suspected", "failed"] {
            let expected = format!("{:?}", Value::bulk(word));
            assert!(voters.contains(&expected), "{word} is not in {voters}");
        }
    }
}

#[track_caller]
fn wait_for_replicas(cluster: &Cluster) {
    let primary = primary(cluster);
    let mut replicas = cluster.running();
    replicas.retain(|number| *number != primary);
    wait_for_links(cluster, &replicas);
    cluster.wait_until_ok();
}

#[test]
fn the_last_failover_is_shown_with_its_cause() {
    let mut cluster = shard(2, &["--appendonly", "yes"]);
    for number in 0..3 {
        assert_eq!(replication(&cluster, number, "last_failover_cause"), "none");
        assert_eq!(replication(&cluster, number, "last_failover_to"), "");
    }
    let ids = [0, 1, 2].map(|number| cluster.id(number));
    for (line, cause, by) in [
        ("CLUSTER FAILOVER", "planned", 1),
        ("CLUSTER FAILOVER FORCE", "forced", 2),
        ("CLUSTER FAILOVER TAKEOVER", "takeover", 0),
    ] {
        let from = primary(&cluster);
        assert_eq!(
            cluster.call(by, line),
            Value::ok(),
            "{line}\n{}",
            cluster.logs()
        );
        assert_failover_reported(&cluster, cause, &ids[from], by);
        wait_for_replicas(&cluster);
    }
    assert!(cluster.try_call(0, "SHUTDOWN NOSAVE").is_err());
    cluster.wait_for_exit(0);
    let promoted = primary(&cluster);
    assert_failover_reported(&cluster, "shutdown", &ids[0], promoted);
    cluster.restart(0).expect("the server starts");
    wait_for_replicas(&cluster);
    cluster.kill(promoted);
    let next = primary(&cluster);
    assert_failover_reported(&cluster, "automatic", &ids[promoted], next);
    let log = cluster.logs();
    let stages = [
        "suspected",
        "failed",
        "fenced",
        "proposed",
        "promoted",
        "serving",
        "replicating",
    ];
    for stage in stages {
        assert!(
            log.contains(&format!("Failover stage={stage} ")),
            "{stage}\n{log}"
        );
    }
    for cause in ["planned", "forced", "takeover", "shutdown", "automatic"] {
        let line = format!("reason=\"{cause}\"");
        let reported = log
            .lines()
            .filter(|reported| reported.contains("stage=serving ") && reported.contains(&line));
        assert_eq!(reported.count(), 1, "{cause}\n{log}");
    }
}

#[test]
fn shutdown_now_skips_switchover() {
    let mut cluster = shard(2, &["--appendonly", "yes"]);
    let id = cluster.id(0);
    assert!(cluster.try_call(0, "SHUTDOWN NOW").is_err());
    cluster.wait_for_exit(0);
    let promoted = primary(&cluster);
    assert_failover_reported(&cluster, "automatic", &id, promoted);
}

#[test]
fn shutdown_without_replica_logs_warning() {
    let mut cluster = shard(0, &[]);
    cluster.allow_warning("the shard is left without a primary");
    cluster.signal(0, SIGTERM);
    assert_eq!(cluster.wait_for_exit(0), Some(0));
    let log = cluster.logs();
    assert!(log.contains("the shard has no replica"), "{log}");
}

#[test]
fn wait_needs_a_replica_that_may_be_promoted() {
    let mut cluster = shard(2, &["--ack-mode", "async"]);
    cluster.call_ok(1, "CONFIG SET cluster-replica-no-failover yes");
    cluster.wait("the flag, and three voters", |it| {
        let nodes = it.call(0, "CLUSTER NODES").text().unwrap_or_default();
        nodes.contains("nofailover") && it.raft_status(0).is_some_and(|raft| raft.voters == 3)
    });
    cluster.freeze(2);
    let mut client = cluster.client(0);
    assert_eq!(client.line("SET a 1").unwrap(), Value::ok());
    cluster.wait("the write", |_| {
        let offset = |number| replication(&cluster, number, "master_repl_offset");
        offset(1) == offset(0)
    });
    assert_eq!(client.line("WAIT 1 100").unwrap(), Value::Integer(0));
    cluster.thaw(2);
    assert_eq!(client.line("WAIT 2 0").unwrap(), Value::Integer(2));
}

#[test]
fn wait_counts_no_replica_while_the_primary_has_no_lease() {
    let mut cluster = shard(4, &["--ack-mode", "async"]);
    cluster.wait("five voters", |it| {
        it.raft_status(0).is_some_and(|raft| raft.voters == 5)
    });
    let mut client = cluster.client(0);
    assert_eq!(client.line("SET a 1").unwrap(), Value::ok());
    assert_eq!(client.line("WAIT 4 0").unwrap(), Value::Integer(4));
    (2..5).for_each(|number| cluster.freeze(number));
    let counts_none = || client.line("WAIT 1 10").unwrap() == Value::Integer(0);
    assert!(wait_until(TIMEOUT, counts_none), "{}", cluster.logs());
    (2..5).for_each(|number| cluster.thaw(number));
}

#[test]
fn pending_shutdown_can_be_aborted() {
    let mut cluster = shard(1, &[]);
    cluster.allow_warning("the shard is left without a primary");
    cluster.allow_warning("Shutdown manually aborted");
    let none = error("ERR No shutdown in progress.");
    assert_eq!(cluster.call(0, "SHUTDOWN ABORT"), none);
    cluster.freeze(1);
    cluster.call_ok(0, "SET a 1");
    let mut client = cluster.client(0);
    client.send(&["SHUTDOWN"]).unwrap();
    let is_waiting = || {
        cluster
            .logs()
            .contains("Waiting for replicas before shutting down")
    };
    assert!(wait_until(TIMEOUT, is_waiting), "{}", cluster.logs());
    assert_eq!(cluster.call_ok(0, "SHUTDOWN ABORT"), Value::ok());
    let failed = error("ERR Errors trying to SHUTDOWN. Check logs.");
    assert_eq!(client.receive().unwrap(), failed);
    assert_eq!(cluster.call_ok(0, "SET a 2"), Value::ok());
    cluster.thaw(1);
    // The aborted shutdown must not affect the next one.
    cluster.wait_until_ok();
    wait_for_links(&cluster, &[1]);
    cluster.signal(0, SIGTERM);
    assert_eq!(cluster.wait_for_exit(0), Some(0));
    assert_eq!(primary(&cluster), 1);
    assert_eq!(cluster.call(1, "GET a"), Value::bulk("2"));
}

#[test]
fn switchover_can_be_aborted() {
    let cluster = shard(1, &[]);
    let none = error("ERR No failover in progress.");
    for number in [0, 1] {
        assert_eq!(cluster.call(number, "CLUSTER FAILOVER ABORT"), none);
    }
    let mut requester = cluster.client(1);
    // A frozen primary cannot pause writes, so the switchover waits.
    cluster.node(0).freeze();
    requester.send(&["CLUSTER", "FAILOVER"]).unwrap();
    let waits = || replication(&cluster, 1, "master_failover_state") == "waiting-for-sync";
    assert!(wait_until(TIMEOUT, waits), "{}", cluster.logs());
    assert_eq!(cluster.call(1, "CLUSTER FAILOVER ABORT"), Value::ok());
    let aborted = error("ERR Failover manually aborted");
    assert_eq!(requester.receive().unwrap(), aborted);
    cluster.node(0).thaw();
    cluster.wait_until_ok();
    assert_eq!(primary(&cluster), 0);
    assert_eq!(cluster.call(0, "SET a 1"), Value::ok());
    wait_for_links(&cluster, &[1]);
    assert_eq!(cluster.call(1, "CLUSTER FAILOVER"), Value::ok());
    assert_eq!(primary(&cluster), 1);
}

#[test]
fn a_primary_that_has_lost_its_replica_gets_another() {
    let mut cluster = Plan::new().start(5);
    cluster.call_ok(0, "CLUSTER ADDSLOTSRANGE 0 8191");
    cluster.call_ok(3, "CLUSTER ADDSLOTSRANGE 8192 16383");
    for number in 1..5 {
        cluster.meet(number, 0);
    }
    cluster.wait_for_topology("five nodes", |topology| topology.nodes.len() == 5);
    for (replica, primary) in [(1, 0), (2, 0), (4, 3)] {
        let id = cluster.id(primary);
        cluster.call_ok(replica, &format!("CLUSTER REPLICATE {id}"));
    }
    wait_for_links(&cluster, &[1, 2, 4]);
    cluster.wait_until_ok();
    cluster.fill("key", 0..200);
    let (ids, orphan) = ([1, 2].map(|number| cluster.id(number)), cluster.id(3));
    cluster.kill(4);
    let mut moved = None;
    cluster.wait_for_topology("one of two replicas moves", |topology| {
        let replicates_orphan = |id: &String| topology.nodes[id].primary.as_ref() == Some(&orphan);
        let found: Vec<bool> = ids.iter().map(replicates_orphan).collect();
        moved = (0..2).find(|&at| found[at]).map(|at| at + 1);
        moved.is_some() && found.contains(&false)
    });
    let moved = moved.expect("a replica has migrated");
    wait_for_links(&cluster, &[1, 2]);
    cluster.kill(3);
    let is_primary = || replication(&cluster, moved, "role") == "master";
    assert!(wait_until(TIMEOUT, is_primary), "{}", cluster.logs());
    cluster.wait_until_ok();
    cluster.assert_filled("key", 0..200);
}
