//! Cluster bus traffic from non-members is dropped and counted, and does not affect the node.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use almandine_cluster::version::{ClusterVersion, UPGRADE_STEP};
use almandine_storage::Rng;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::wait_until;
use almandine_tests::resp::{Value, info_field};

use crate::cluster::fixture::{TIMEOUT, info, pair};

const WRONG_SECRET: &str = "it uses a different cluster-secret";
/// Bytes of a greeting, the first message on a connection: magic, version, node, nonce.
const GREETING: usize = 4 + 1 + 20 + 32;
/// The position of the cluster version in a greeting.
const VERSION_AT: usize = 46;
/// Bytes of a frame header after the length: version, kind, cluster, counter, authentication tag.
const HEADER: usize = 1 + 1 + 20 + 8 + 32;

/// Returns a numeric field of INFO cluster, or 0 if it is absent.
fn counter(cluster: &Cluster, number: usize, name: &str) -> u64 {
    let info = cluster
        .call_ok(number, "INFO cluster")
        .text()
        .unwrap_or_default();
    info_field(&info, name).map_or(0, |value| value.parse().expect("a number"))
}

/// Waits until the drop counter for `reason` reaches `count`. Reasons include `tag` (failed authentication), `crowd`
/// (too many unauthenticated connections), `silence` (timeout) and `stranger` (unexpected node ID).
#[track_caller]
fn wait_for_drops(cluster: &Cluster, number: usize, reason: &str, count: u64) {
    let name = format!("cluster_bus_dropped_{reason}");
    let is_counted = wait_until(TIMEOUT, || counter(cluster, number, &name) >= count);
    let info = cluster.call_ok(number, "INFO cluster").text();
    assert!(is_counted, "{reason}: {info:?}\n{}", cluster.logs());
}

fn connect(bus: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(bus).expect("the bus accepts");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream.set_write_timeout(Some(TIMEOUT)).expect("a timeout");
    stream
}

/// Returns a greeting with a random node ID.
fn greeting(rng: &mut Rng) -> Vec<u8> {
    let mut greeting = b"ALMB\x01".to_vec();
    greeting.extend((0..52).map(|_| rng.below(256) as u8));
    greeting[25..][..8].copy_from_slice(b"process:");
    greeting[VERSION_AT - 5..VERSION_AT].copy_from_slice(b"vers:");
    greeting[VERSION_AT] = ClusterVersion::PREVIOUS.0;
    greeting
}

/// Sends `bytes` and reads until the node closes the connection.
#[track_caller]
fn send(bus: SocketAddr, bytes: &[u8]) {
    let mut stream = connect(bus);
    // The node may close before everything is sent, so errors are expected.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut received = Vec::new();
    let _ = stream.read_to_end(&mut received);
    assert!(
        received.len() <= GREETING + 4 + HEADER + 64,
        "sent {} bytes to an unauthenticated peer",
        received.len()
    );
}

#[track_caller]
fn assert_healthy(cluster: &Cluster, key: &str) {
    cluster.wait_until_ok();
    let topology = cluster.converged();
    assert_eq!(topology.nodes.len(), 2, "{topology:?}");
    assert_eq!(cluster.call_ok(0, &format!("SET {key} 1")), Value::ok());
    let copied = wait_until(TIMEOUT, || {
        let mut replica = cluster.client(1);
        let ready = replica.line("READONLY").is_ok();
        ready
            && replica
                .line(&format!("GET {key}"))
                .is_ok_and(|value| value == Value::bulk("1"))
    });
    assert!(copied, "the write was not replicated\n{}", cluster.logs());
}

#[test]
fn invalid_traffic_is_dropped_and_counted() {
    let mut cluster = pair(&[]);
    cluster.allow_warning(WRONG_SECRET);
    let bus = cluster.bus(0);
    let files = cluster.node(0).open_files();
    let seed = u64::from(std::process::id());
    eprintln!("seed {seed}");
    let mut rng = Rng::new(seed);
    send(
        bus,
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n--------------------------------",
    );
    send(
        bus,
        b"*1\r\n$4\r\nPING\r\n------------------------------------------------",
    );
    wait_for_drops(&cluster, 0, "greeting", 2);
    let mut future_version = greeting(&mut rng);
    future_version[4] = 9;
    send(bus, &future_version);
    wait_for_drops(&cluster, 0, "version", 1);
    cluster.allow_warning(UPGRADE_STEP);
    let mut outdated = greeting(&mut rng);
    outdated[VERSION_AT] -= 1;
    send(bus, &outdated);
    wait_for_drops(&cluster, 0, "outdated", 1);
    assert!(wait_until(TIMEOUT, || cluster
        .node(0)
        .log()
        .contains(UPGRADE_STEP)));
    // Frames that are too short, too long, and far too long.
    for length in [0u32, 10, 5 << 20, u32::MAX] {
        let mut bytes = greeting(&mut rng);
        bytes.extend(length.to_be_bytes());
        bytes.extend([1; 64]);
        send(bus, &bytes);
    }
    wait_for_drops(&cluster, 0, "length", 4);
    // Well-formed frames with an invalid authentication tag.
    for _ in 0..20 {
        let mut bytes = greeting(&mut rng);
        bytes.extend((HEADER as u32).to_be_bytes());
        bytes.extend([1, rng.below(3) as u8]);
        bytes.extend((0..HEADER - 2).map(|_| rng.below(256) as u8));
        send(bus, &bytes);
    }
    wait_for_drops(&cluster, 0, "tag", 20);
    // A truncated frame.
    let mut bytes = greeting(&mut rng);
    bytes.extend((HEADER as u32).to_be_bytes());
    bytes.extend([1, 1, 2, 3]);
    send(bus, &bytes);
    wait_for_drops(&cluster, 0, "truncated", 1);
    for _ in 0..200 {
        let bytes: Vec<u8> = (0..rng.below(300)).map(|_| rng.below(256) as u8).collect();
        send(bus, &bytes);
    }
    assert_healthy(&cluster, "after");
    let are_closed = wait_until(TIMEOUT, || cluster.node(0).open_files() <= files + 4);
    assert!(
        are_closed,
        "{} files, {files} before",
        cluster.node(0).open_files()
    );
}

/// Opens more idle connections than the limit on unauthenticated ones.
#[test]
fn idle_connections_do_not_block_members() {
    let _sockets = crate::reserve_sockets();
    let cluster = pair(&[]);
    let silent: Vec<TcpStream> = (0..300).map(|_| connect(cluster.bus(0))).collect();
    wait_for_drops(&cluster, 0, "crowd", 1);
    assert_healthy(&cluster, "beside");
    // An incomplete greeting times out.
    let mut half = connect(cluster.bus(1));
    half.write_all(b"ALMB").expect("the request is sent");
    wait_for_drops(&cluster, 1, "silence", 1);
    drop(silent);
    assert_healthy(&cluster, "after");
}

#[test]
fn wrong_secret_prevents_joining() {
    let mut cluster = Plan::new().start(0);
    cluster.allow_warning(WRONG_SECRET);
    for secret in ["red", "red", "blue", ""] {
        cluster.add(&["--cluster-secret", secret]);
    }
    cluster.meet(0, 1);
    // Each attempt fails only after a timeout, so the nodes wait at the same time.
    for attempts in [&[(2, 0), (3, 0), (0, 2)][..], &[(0, 3)]] {
        std::thread::scope(|scope| {
            for &(initiator, other) in attempts {
                let (port, bus_port) = (cluster.port(other), cluster.bus(other).port());
                let mut client = cluster.client(initiator);
                scope.spawn(move || {
                    let line = format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}");
                    let reply = client.line(&line).expect("the node replies");
                    assert!(reply.is_error(), "{initiator} meets {other}: {reply:?}");
                });
            }
        });
    }
    wait_for_drops(&cluster, 0, "tag", 2);
    for (number, known) in [(0, "2"), (1, "2"), (2, "1"), (3, "1")] {
        let found = info(&cluster, number, "cluster_known_nodes");
        assert_eq!(found, known, "node {number}\n{}", cluster.logs());
    }
}

#[test]
fn clusters_with_overlapping_slots_do_not_merge() {
    let cluster = Plan::new().start(4);
    cluster.call_ok(0, "CLUSTER ADDSLOTS 1");
    cluster.call_ok(2, "CLUSTER ADDSLOTS 1");
    cluster.meet(0, 1);
    cluster.meet(2, 3);
    let are_two_pairs = || (0..4).all(|n| info(&cluster, n, "cluster_known_nodes") == "2");
    assert!(wait_until(TIMEOUT, are_two_pairs), "{}", cluster.logs());
    let (port, bus_port) = (cluster.port(0), cluster.bus(0).port());
    let reply = cluster.call(2, &format!("CLUSTER MEET 127.0.0.1 {port} {bus_port}"));
    assert!(reply.is_error(), "{reply:?}\n{}", cluster.logs());
    assert!(are_two_pairs(), "{}", cluster.logs());
}

/// A proxy that records the bytes that one node sends to another.
struct Recorder {
    address: SocketAddr,
    target: Arc<OnceLock<SocketAddr>>,
    received: Arc<Mutex<Vec<u8>>>,
}

impl Recorder {
    /// Starts listening. `target` must be set before the first connection.
    fn new() -> Recorder {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let recorder = Recorder {
            address: listener.local_addr().expect("an address"),
            target: Arc::default(),
            received: Arc::default(),
        };
        let (target, received) = (recorder.target.clone(), recorder.received.clone());
        thread::spawn(move || {
            for inbound in listener.incoming().flatten() {
                let outbound =
                    connect(*target.get().expect("the target is set before CLUSTER MEET"));
                let mut to_inbound = inbound.try_clone().expect("a socket");
                let mut from_outbound = outbound.try_clone().expect("a socket");
                thread::spawn(move || std::io::copy(&mut from_outbound, &mut to_inbound));
                let received = received.clone();
                thread::spawn(move || forward(inbound, outbound, &received));
            }
        });
        recorder
    }
}

fn forward(mut inbound: TcpStream, mut outbound: TcpStream, record: &Mutex<Vec<u8>>) {
    let mut bytes = [0; 4096];
    while let Ok(count) = inbound.read(&mut bytes)
        && count > 0
    {
        record
            .lock()
            .expect("the lock is not poisoned")
            .extend(&bytes[..count]);
        if outbound.write_all(&bytes[..count]).is_err() {
            return;
        }
    }
}

#[test]
fn replayed_frames_are_rejected() {
    let recorder = Recorder::new();
    let bus_port = recorder.address.port();
    let mut cluster = Plan::new().start(1);
    cluster.allow_warning(WRONG_SECRET);
    cluster.add(&["--cluster-announce-bus-port", &bus_port.to_string()]);
    // No node connects before CLUSTER MEET.
    let _ = recorder.target.set(cluster.bus(1));
    let line = format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", cluster.port(1));
    cluster.call_ok(0, &line);
    cluster.wait_for_topology("two nodes", |topology| topology.nodes.len() == 2);
    let is_recorded = wait_until(TIMEOUT, || {
        recorder
            .received
            .lock()
            .expect("the lock is not poisoned")
            .len()
            > GREETING + 4 + HEADER
    });
    assert!(
        is_recorded,
        "nothing went through the recorder\n{}",
        cluster.logs()
    );
    let before = cluster.converged();
    let received = recorder
        .received
        .lock()
        .expect("the lock is not poisoned")
        .clone();
    let dropped = counter(&cluster, 1, "cluster_bus_dropped_tag");
    for _ in 0..3 {
        send(cluster.bus(1), &received);
    }
    wait_for_drops(&cluster, 1, "tag", dropped + 3);
    assert_eq!(cluster.converged(), before);
}

/// A node that has lost its metadata store restarts at its old address with a new ID.
#[test]
fn new_node_at_known_address_is_not_a_member() {
    let mut cluster = Plan::new().start(3);
    cluster.meet(1, 0);
    cluster.meet(2, 0);
    let before = cluster.wait_for_topology("three nodes", |topology| topology.nodes.len() == 3);
    let lost = cluster.id(2);
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.dir(2).path("nodes.db")).expect("a metadata store");
    cluster.restart(2).expect("the server starts");
    assert_ne!(cluster.id(2), lost);
    wait_for_drops(&cluster, 0, "stranger", 1);
    assert_eq!(info(&cluster, 2, "cluster_known_nodes"), "1");
    assert_eq!(info(&cluster, 0, "cluster_known_nodes"), "3");
    assert!(before.nodes.contains_key(&lost));
}
