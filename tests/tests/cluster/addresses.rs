//! Nodes that restart with a new address, as containers do: peers find them and clients are redirected to them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_tests::cluster::{Cluster, Plan, Topology};
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Client, Value};

use crate::stage::{PATIENCE, replication, wait_for_links};

/// The promised time to recover without manual steps. Multiplied by `SLACK` for busy test hosts.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
const BUSY: u32 = 2;

/// Returns a node's IP address in the given incarnation. The harness always reaches it at 127.0.0.1.
fn ip(number: usize, life: u8) -> String {
    format!("127.0.{}.{}", life + 1, number + 1)
}

fn bound(number: usize, life: u8) -> Vec<String> {
    ["--bind", &ip(number, life), "127.0.0.1"]
        .map(str::to_owned)
        .to_vec()
}

/// Returns the address under which peers know a node.
fn place(cluster: &Cluster, number: usize, life: u8) -> String {
    let (port, bus) = (cluster.port(number), cluster.bus(number).port());
    format!("{}:{port}@{bus}", ip(number, life))
}

/// Starts primary 0 with in-sync replicas, all at the addresses of their first incarnation.
fn shard(replicas: usize) -> Cluster {
    let durable = ["--appendonly", "yes", "--ack-mode", "durable"];
    let mut cluster = Plan::new().args(&durable).start(0);
    for number in 0..=replicas {
        let bound = bound(number, 1);
        cluster.add(&bound.iter().map(String::as_str).collect::<Vec<_>>());
    }
    cluster.order(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    for number in 1..=replicas {
        let (port, bus) = (cluster.port(0), cluster.bus(0).port());
        cluster.order(number, &format!("CLUSTER MEET {} {port} {bus}", ip(0, 1)));
    }
    cluster.agreed_on("all know each other", |topology| {
        topology.nodes.len() == replicas + 1
    });
    for number in 1..=replicas {
        cluster.order(number, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
    }
    cluster.wait_until_ok();
    let is_in_sync = || replication(&cluster, 0, "insync_replicas") == replicas.to_string();
    assert!(wait_until(PATIENCE, is_in_sync), "{}", cluster.logs());
    are_at(&cluster, &vec![1; replicas + 1], Instant::now());
    cluster
}

/// Waits until every node reports the current address of every node.
#[track_caller]
fn are_at(cluster: &Cluster, lives: &[u8], since: Instant) -> Topology {
    let numbered = lives.iter().enumerate();
    let places = numbered.map(|(number, &life)| (cluster.id(number), place(cluster, number, life)));
    let places: Vec<(String, String)> = places.collect();
    let is_shown = |topology: &Topology| {
        places
            .iter()
            .all(|(id, place)| topology.nodes[id].address == *place)
    };
    let topology = cluster.agreed_on("nodes are where they are", is_shown);
    let took = since.elapsed();
    eprintln!("all are found after {took:?}");
    assert!(took < FOUND_WITHIN * BUSY, "{took:?}\n{}", cluster.logs());
    topology
}

#[track_caller]
fn restart_at(cluster: &mut Cluster, number: usize, life: u8, more: &[&str]) {
    let bound = bound(number, life);
    let args: Vec<&str> = bound
        .iter()
        .map(String::as_str)
        .chain(more.iter().copied())
        .collect();
    cluster.restart_with(number, &args).expect("it starts");
}

/// Returns the address in a node's MOVED reply.
fn sent_to(cluster: &Cluster, number: usize) -> String {
    let answer = cluster.call(number, "GET k").text().unwrap_or_default();
    answer.rsplit(' ').next().unwrap_or_default().to_owned()
}

#[test]
fn a_node_that_comes_back_elsewhere_is_found_there() {
    let mut cluster = shard(2);
    for number in [1, 0] {
        cluster.kill(number);
        let began = Instant::now();
        restart_at(&mut cluster, number, 2, &[]);
        let lives = if number == 1 { [1, 2, 1] } else { [2, 2, 1] };
        are_at(&cluster, &lives, began);
        cluster.wait_until_ok();
    }
    // Another node is primary by now.
    let leads = |number: &usize| replication(&cluster, *number, "role") == "master";
    let primary = (0..3).find(leads).expect("a primary");
    let replicas: Vec<usize> = (0..3).filter(|number| *number != primary).collect();
    wait_for_links(&cluster, &replicas);
    for replica in replicas {
        let ip = ip(primary, if primary == 2 { 1 } else { 2 });
        assert_eq!(
            sent_to(&cluster, replica),
            format!("{ip}:{}", cluster.port(primary))
        );
    }
}

/// Appends numbers to a list on node 0 until `stop` is set or a write fails. Returns the acknowledged numbers.
fn write(cluster: &Cluster, is_over: &AtomicBool) -> Vec<i64> {
    let mut acknowledged = Vec::new();
    let mut client = Client::connect(cluster.node(0).address()).expect("a connection");
    for number in 0.. {
        let answer = client.call(&["RPUSH", "list", &number.to_string()]);
        match answer {
            Ok(Value::Integer(_)) => acknowledged.push(number),
            _ => break,
        }
        if is_over.load(Ordering::SeqCst) {
            break;
        }
    }
    acknowledged
}

/// The only valid address that the nodes know is the one in `cluster-seeds`.
#[test]
fn all_come_back_elsewhere_at_once_and_lose_nothing() {
    let mut cluster = shard(2);
    for life in 2..4 {
        cluster.order(0, "DEL list");
        let is_over = AtomicBool::new(false);
        let acknowledged = thread::scope(|scope| {
            let writer = scope.spawn(|| write(&cluster, &is_over));
            let is_busy = || cluster.call(0, "LLEN list").integer() > Some(200);
            assert!(wait_until(PATIENCE, is_busy), "{}", cluster.logs());
            for number in 0..3 {
                cluster.signal(number, 9);
            }
            writer.join().expect("a writer")
        });
        is_over.store(true, Ordering::SeqCst);
        (0..3).for_each(|number| cluster.kill(number));
        let began = Instant::now();
        let seed = place(&cluster, 2, life);
        for number in 0..3 {
            restart_at(&mut cluster, number, life, &["--cluster-seeds", &seed]);
        }
        are_at(&cluster, &[life; 3], began);
        cluster.wait_until_ok();
        let primary = (0..3).find(|number| replication(&cluster, *number, "role") == "master");
        let list = cluster.order(primary.expect("a primary"), "LRANGE list 0 -1");
        let there: Vec<i64> = list
            .elements()
            .unwrap_or_default()
            .iter()
            .filter_map(|value| value.text()?.parse().ok())
            .collect();
        let lost = acknowledged.iter().find(|number| !there.contains(number));
        assert_eq!(lost, None, "of {}\n{}", acknowledged.len(), cluster.logs());
        if primary != Some(0) {
            wait_for_links(&cluster, &[0]);
            cluster.order(0, "CLUSTER FAILOVER");
        }
    }
}
