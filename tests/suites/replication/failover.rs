//! FAILOVER either switches roles without losing an acknowledged write, or leaves the roles unchanged.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use almandine_tests::contents::{fill, samples};
use almandine_tests::process::{Server, ServerBuilder, ServerProcess, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

use crate::replication::fixture::{
    TIMEOUT, assert_same, field, full_and_partial_syncs, info_number, replicate_from,
    replicate_through_proxy, wait_for_link,
};

const WRITERS: usize = 4;
/// Acknowledged writes before the switchover starts.
const WRITES_BEFORE: u64 = 400;

/// Appends 0, 1, 2, ... to `key` until it gets READONLY. Returns the numbers of acknowledged and of sent writes.
fn write(address: SocketAddr, key: String, acknowledged: Arc<AtomicU64>) -> (usize, usize) {
    let mut client = Client::connect(address).expect("a connection");
    client.timeout(TIMEOUT);
    for number in 0.. {
        let pushed = client.call(&["RPUSH", &key, &number.to_string()]);
        match pushed.expect("a reply") {
            Value::Integer(length) => assert_eq!(length, number as i64 + 1),
            refused => {
                let text = refused.text().unwrap_or_default();
                assert!(text.starts_with("READONLY "), "{refused:?}");
                return (number, number + 1);
            }
        }
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    unreachable!("the range is unbounded")
}

struct Writers {
    threads: Vec<(String, JoinHandle<(usize, usize)>)>,
    acknowledged: Arc<AtomicU64>,
}

impl Writers {
    /// Starts the writers. `name` is the prefix of their keys.
    fn start(address: SocketAddr, name: &str) -> Writers {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let threads = (0..WRITERS).map(|writer| {
            let (key, count) = (format!("{name}:{writer}"), acknowledged.clone());
            let list = key.clone();
            (key, thread::spawn(move || write(address, list, count)))
        });
        Writers {
            threads: threads.collect(),
            acknowledged,
        }
    }

    #[track_caller]
    fn wait_for_writes(&self, writes: u64) {
        let reached = wait_until(TIMEOUT, || {
            self.acknowledged.load(Ordering::Relaxed) >= writes
        });
        assert!(reached, "writes have stalled");
    }

    /// Joins the writers and asserts that `primary` has every acknowledged write, in order and exactly once.
    fn join_and_verify(self, primary: &ServerProcess) {
        let mut client = primary.client();
        for (key, thread) in self.threads {
            let (acknowledged, sent) = thread.join().expect("a writer stops only at READONLY");
            let list = client.call(&["LRANGE", &key, "0", "-1"]).expect("a list");
            let list = list.elements().expect("a list").to_vec();
            for (number, element) in list.iter().enumerate() {
                assert_eq!(element.text(), Some(number.to_string()), "{key}");
            }
            assert!(
                (acknowledged..=sent).contains(&list.len()),
                "{key}: {} writes, {acknowledged} acknowledged, {sent} sent",
                list.len()
            );
        }
    }
}

fn state(server: &ServerProcess) -> String {
    field(&mut server.client(), "master_failover_state")
}

fn role(server: &ServerProcess) -> String {
    field(&mut server.client(), "role")
}

#[track_caller]
fn call(server: &ServerProcess, line: &str) -> String {
    let reply = server.client().line(line).expect("a reply");
    reply.text().unwrap_or_else(|| format!("{reply:?}"))
}

/// Waits until `primary` lists `replica` as online.
#[track_caller]
fn wait_for_replica(primary: &ServerProcess, replica: &ServerProcess) {
    wait_for_link(replica);
    let port = format!("port={},state=online", replica.address().port());
    let is_online = wait_until(TIMEOUT, || {
        let info = call(primary, "INFO replication");
        info.contains(&port)
    });
    assert!(is_online, "{}", call(primary, "INFO replication"));
}

fn start(peer: Server) -> ServerProcess {
    let start = ServerBuilder::new(peer).args(["--repl-diskless-sync-delay", "0"]);
    start.run().unwrap_or_else(|error| panic!("{error}"))
}

/// Switches over from `old` to `new` under write load.
#[track_caller]
fn hand_over(old: &ServerProcess, new: &ServerProcess, command: &str, name: &str) {
    let writers = Writers::start(old.address(), name);
    writers.wait_for_writes(WRITES_BEFORE);
    let mut client = old.client();
    assert_eq!(
        client.line(command).expect("OK").text().as_deref(),
        Some("OK")
    );
    let is_done = wait_until(TIMEOUT, || {
        role(new) == "master" && state(old) == "no-failover" && role(old) == "slave"
    });
    assert!(
        is_done,
        "{name}: {} {} {}\nlog of the old primary:\n{}",
        role(new),
        role(old),
        state(old),
        old.log()
    );
    wait_for_replica(new, old);
    writers.join_and_verify(new);
    call(new, "SET next term");
    assert_same(new, old);
    assert_eq!(
        full_and_partial_syncs(new).0,
        0,
        "{name}: unexpected full resync"
    );
}

#[test]
fn switchover_and_back_loses_no_write() {
    let [mut one, mut other] = [TestNode::start(), TestNode::start()];
    one.allow_lost_links();
    other.allow_lost_links();
    fill(&mut one.client(), &samples());
    replicate_from(&other, one.address());
    wait_for_replica(&one, &other);
    let full = full_and_partial_syncs(&one).0;
    assert_eq!(full, 1);
    hand_over(&one, &other, "FAILOVER", "first");
    // `hand_over` cannot be reused here: it expects no full resync, and the first node has already served one.
    let port = one.address().port();
    let command = format!("FAILOVER TO 127.0.0.1 {port} TIMEOUT 60000");
    let writers = Writers::start(other.address(), "second");
    writers.wait_for_writes(WRITES_BEFORE);
    assert_eq!(call(&other, &command), "OK");
    let is_back = wait_until(TIMEOUT, || {
        role(&one) == "master" && role(&other) == "slave"
    });
    assert!(is_back);
    wait_for_replica(&one, &other);
    writers.join_and_verify(&one);
    assert_same(&one, &other);
    assert_eq!(
        full_and_partial_syncs(&one).0,
        full,
        "unexpected full resync"
    );
    let parameter = other.client().line("CONFIG GET replicaof");
    let parameter = parameter.expect("a pair");
    let value = parameter.elements().expect("a pair")[1].text();
    assert_eq!(value, Some(format!("127.0.0.1 {port}")));
}

/// The other replicas stay attached to the old primary and adopt the new replication ID.
#[test]
fn other_replicas_need_no_full_resync() {
    let [mut one, mut two, mut three] = [TestNode::start(), TestNode::start(), TestNode::start()];
    for node in [&mut one, &mut two, &mut three] {
        node.allow_lost_links();
    }
    for node in [&two, &three] {
        replicate_from(node, one.address());
        wait_for_replica(&one, node);
    }
    let command = format!("FAILOVER TO 127.0.0.1 {}", two.address().port());
    hand_over(&one, &two, &command, "led");
    let id = |node: &ServerProcess| field(&mut node.client(), "master_replid");
    let has_learned = wait_until(TIMEOUT, || id(&three) == id(&two));
    assert!(
        has_learned,
        "the sub-replica did not get the new replication ID"
    );
    call(&two, "SET all hear");
    assert_same(&two, &three);
    assert_eq!(full_and_partial_syncs(&one).0, 2, "unexpected full resync");
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn switchover_to_peers_and_back() {
    for peer in Server::peers() {
        let mut ours = TestNode::start();
        ours.allow_lost_links();
        let theirs = start(peer);
        eprintln!("{}", theirs.identity());
        replicate_from(&theirs, ours.address());
        wait_for_replica(&ours, &theirs);
        hand_over(&ours, &theirs, "FAILOVER TIMEOUT 60000", "ours");
        let writers = Writers::start(theirs.address(), "theirs");
        writers.wait_for_writes(WRITES_BEFORE);
        let command = format!("FAILOVER TO 127.0.0.1 {}", ours.address().port());
        assert_eq!(call(&theirs, &command), "OK");
        let is_back = wait_until(TIMEOUT, || {
            role(&ours) == "master" && role(&theirs) == "slave"
        });
        assert!(is_back, "{}", theirs.log());
        wait_for_replica(&ours, &theirs);
        writers.join_and_verify(&ours);
        assert_same(&ours, &theirs);
        assert_eq!(
            full_and_partial_syncs(&ours).0,
            1,
            "only the initial full resync"
        );
    }
}

#[test]
fn pending_failover_pauses_writes() {
    let [mut primary, mut replica] = [TestNode::start(), TestNode::start()];
    let proxy = replicate_through_proxy(&mut primary, &mut replica);
    wait_for_replica(&primary, &replica);
    let port = replica.address().port();
    assert_eq!(
        call(&primary, "FAILOVER TO 127.0.0.1 1"),
        "ERR FAILOVER target HOST and PORT is not a replica."
    );
    assert_eq!(
        call(&primary, "FAILOVER FORCE TIMEOUT 5"),
        "ERR FAILOVER with force option requires both a timeout and target HOST and IP."
    );
    // Stall the link without closing it.
    proxy.pause();
    call(&primary, "SET k before");
    assert_eq!(call(&primary, "FAILOVER"), "OK");
    assert_eq!(state(&primary), "waiting-for-sync");
    assert_eq!(
        call(&primary, "FAILOVER"),
        "ERR FAILOVER already in progress."
    );
    assert_eq!(
        call(&primary, "REPLICAOF NO ONE"),
        "ERR REPLICAOF not allowed while failing over."
    );
    assert_eq!(call(&primary, "GET k"), "before", "reads still work");
    let mut writer = primary.client();
    writer.timeout(TIMEOUT);
    writer
        .send(&["SET", "k", "after"])
        .expect("the write to the socket succeeds");
    assert_eq!(call(&primary, "CLIENT UNPAUSE"), "OK");
    let waits = wait_until(TIMEOUT, || {
        info_number(&mut primary.client(), "blocked_clients") == 1
    });
    assert!(waits);
    assert_eq!(call(&primary, "GET k"), "before");
    assert_eq!(call(&primary, "FAILOVER ABORT"), "OK");
    assert_eq!(writer.receive().expect("OK").text().as_deref(), Some("OK"));
    assert_eq!(state(&primary), "no-failover");
    // This time the switchover ends by its timeout.
    let command = format!("FAILOVER TO 127.0.0.1 {port} TIMEOUT 50");
    assert_eq!(call(&primary, &command), "OK");
    writer.call(&["SET", "k", "later"]).expect("OK");
    assert_eq!(role(&primary), "master");
    proxy.resume();
    assert_same(&primary, &replica);
}

#[test]
fn forced_failover_promotes_lagging_replica() {
    let [mut primary, mut replica] = [TestNode::start(), TestNode::start()];
    let proxy = replicate_through_proxy(&mut primary, &mut replica);
    wait_for_replica(&primary, &replica);
    call(&primary, "SET k v");
    assert_same(&primary, &replica);
    proxy.pause();
    call(&primary, "SET lost 1");
    let port = replica.address().port();
    let command = format!("FAILOVER TO 127.0.0.1 {port} FORCE TIMEOUT 100");
    assert_eq!(call(&primary, &command), "OK");
    let is_done = wait_until(TIMEOUT, || {
        role(&replica) == "master" && state(&primary) == "no-failover"
    });
    assert!(is_done, "{}", primary.log());
    proxy.resume();
    call(&replica, "SET next term");
    assert_same(&replica, &primary);
    assert_eq!(call(&primary, "EXISTS lost"), "Integer(0)");
    assert_eq!(
        full_and_partial_syncs(&replica),
        (1, 0),
        "the diverged primary needs a full resync"
    );
}

/// The target's port is closed, so the node keeps reconnecting until FAILOVER ABORT.
#[test]
fn a_failover_in_progress_can_be_aborted() {
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let replica = TestNode::start();
    replicate_from(&replica, primary.address());
    wait_for_replica(&primary, &replica);
    let port = replica.address().port();
    drop(replica);
    let is_gone = wait_until(TIMEOUT, || {
        info_number(&mut primary.client(), "connected_slaves") == 0
    });
    assert!(is_gone);
    // A fake replica that announces the closed port.
    let mut fake_replica = primary.client();
    fake_replica
        .line(&format!("REPLCONF listening-port {port} capa eof"))
        .expect("OK");
    fake_replica
        .send(&["PSYNC", "?", "-1"])
        .expect("the write to the socket succeeds");
    let id = field(&mut primary.client(), "master_replid");
    let command = format!("FAILOVER TO 127.0.0.1 {port} FORCE TIMEOUT 1");
    let is_known = wait_until(TIMEOUT, || {
        call(&primary, &command) == "ERR FAILOVER target replica is not online."
    });
    assert!(is_known);
    fake_replica
        .send(&["REPLCONF", "ACK", "0"])
        .expect("the write to the socket succeeds");
    let is_accepted = wait_until(TIMEOUT, || call(&primary, &command) == "OK");
    assert!(is_accepted);
    let is_in_progress = wait_until(TIMEOUT, || state(&primary) == "failover-in-progress");
    assert!(is_in_progress);
    assert_eq!(role(&primary), "slave");
    assert_eq!(call(&primary, "FAILOVER ABORT"), "OK");
    assert_eq!(role(&primary), "master");
    assert_eq!(call(&primary, "SET k v"), "OK");
    assert_ne!(field(&mut primary.client(), "master_replid"), id);
}

#[test]
fn every_promotion_has_a_new_replication_id() {
    let mut node = TestNode::start();
    node.allow_lost_links();
    let closed_port = almandine_probe::free_port().expect("a free port");
    let mut ids = std::collections::BTreeSet::new();
    for _ in 0..10 {
        assert!(ids.insert(field(&mut node.client(), "master_replid")));
        call(&node, &format!("REPLICAOF 127.0.0.1 {closed_port}"));
        call(&node, "REPLICAOF NO ONE");
    }
}
