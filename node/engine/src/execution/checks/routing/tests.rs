use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use almandine_acl::Login;
use almandine_catalog::params::Params;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Applied, Change, EmptyShardPolicy, Topology};
use almandine_cluster::view::State;
use almandine_journal::replication::LinkState;
use almandine_protocol::{Batch, Limits, Parser};
use almandine_resources::moment::Moment;

use crate::clients::AfterDelivery;
use crate::clients::session::Session;
use crate::clients::testing::client;
use crate::cluster::change::ClusterChange;
use crate::cluster::testing::{cluster_view, cluster_view_of, name, node, topology};
use crate::commands::table;
use crate::execution::{Engine, Requests, Stop};
use crate::node::Node;
use crate::node::effects::{ClusterRequest, Effect};

/// Keys in slots 12182 and 5061, which belong to the third and the first shard.
const REMOTE_KEY: &str = "foo";
const LOCAL_KEY: &str = "bar";
const NOW_MS: i64 = 1_000_000_000_000;

/// An `Engine`, the keyspace of one cluster node's command thread, with three clients.
struct Fixture {
    engine: Engine,
    sessions: Vec<Session>,
    stops: Vec<Stop>,
}

impl Fixture {
    /// Creates node `myself` of a cluster in which nodes 1 to 3 are primaries and node 4 replicates node 1.
    fn new(myself: u8) -> Fixture {
        let node =
            Node::new(Params::default(), table::index(), 1).in_cluster(cluster_view(myself), true);
        let cluster = node.cluster.as_ref().expect("a cluster");
        cluster.set_lease(u64::MAX);
        Fixture::with_node(node)
    }

    fn with_node(node: Node) -> Fixture {
        node.journal.enable();
        let node = Arc::new(node);
        let engine = Engine::new(node.clone(), Rc::new(RefCell::default()), 1);
        let sessions = (1..=3)
            .map(|id| Session::new(client(id), Login::internal()))
            .collect();
        let fixture = Fixture {
            engine,
            sessions,
            stops: Vec::new(),
        };
        for session in &fixture.sessions {
            node.clients.add(session.client.clone());
        }
        fixture
    }

    fn publish(&mut self, topology: Topology) {
        self.publish_as(topology, State::Ok);
    }

    fn publish_as(&mut self, topology: Topology, state: State) {
        let cluster = self.engine.core.node.cluster.as_ref().expect("a cluster");
        let myself = cluster.cluster_view().myself;
        let number = (1..=4).find(|number| node(*number) == myself);
        let cluster_view = cluster_view_of(number.expect("one of the four nodes"), topology, state);
        cluster.publish(cluster_view);
    }

    /// Runs a batch for a client and returns the immediate replies.
    fn run_as(&mut self, client: usize, lines: &[&str]) -> String {
        let buffer = (lines.join("\r\n") + "\r\n").into_bytes();
        let mut batch = Batch::default();
        let parsed = Parser::default().parse(&buffer, &Limits::default(), &mut batch);
        parsed.expect("inline requests");
        let requests = Requests {
            buffer: &buffer,
            batch: &batch,
        };
        let (session, mut out) = (&mut self.sessions[client], Vec::new());
        self.engine.prefetch(requests, 0, session);
        self.engine.start_batch(Moment::with_unix_ms(NOW_MS));
        let progress = self
            .engine
            .run(Instant::now(), requests, 0, session, &mut out);
        self.stops.push(progress.stop);
        String::from_utf8_lossy(&out).into_owned()
    }

    fn run(&mut self, line: &str) -> String {
        self.run_as(0, &[line])
    }

    #[track_caller]
    fn expect(&mut self, transcript: &[(&str, &str)]) {
        for (line, reply) in transcript {
            assert_eq!(self.run(line), format!("{reply}\r\n"), "{line}");
        }
    }

    /// Takes the pending deliveries as client ID, output and next action.
    fn deliveries(&mut self) -> Vec<(u64, String, AfterDelivery)> {
        let deliveries = self.engine.core.take_deliveries().into_iter();
        deliveries
            .map(|delivery| {
                let text = String::from_utf8_lossy(&delivery.bytes).into_owned();
                (delivery.client.id, text, delivery.next)
            })
            .collect()
    }

    /// Takes the buffered writes as space-separated words.
    fn writes(&mut self) -> String {
        let writes = self
            .engine
            .core
            .keyspace
            .changes
            .writes
            .as_mut()
            .expect("a journal");
        let text = String::from_utf8_lossy(writes.bytes()).into_owned();
        writes.clear();
        let words = text.lines().filter(|line| !line.starts_with(['*', '$']));
        words.collect::<Vec<_>>().join(" ")
    }
}

fn topology_with(changes: &[Change]) -> Topology {
    let mut topology = topology();
    for change in changes {
        topology.apply(change).expect("a valid change");
    }
    topology
}

fn slot(key: &str) -> super::Slot {
    super::Slot::of(key.as_bytes())
}

fn assign_slot(key: &str, to: u8) -> Change {
    Change::AssignSlots {
        by: node(1),
        slots: SlotSet::from_iter([slot(key)]),
        to: node(to),
        emptied: EmptyShardPolicy::Keep,
    }
}

#[test]
fn requests_go_to_the_shard_of_their_keys() {
    let mut fixture = Fixture::new(1);
    fixture.expect(&[
        ("SET bar v", "+OK"),
        ("GET foo", "-MOVED 12182 127.0.0.3:7000"),
        ("SET {foo}1 v", "-MOVED 12182 127.0.0.3:7000"),
        ("PING", "+PONG"),
        (
            "MGET bar foo",
            "-CROSSSLOT Keys in request don't hash to the same slot",
        ),
        ("MGET bar {bar}1", "*2\r\n$1\r\nv\r\n$-1"),
        ("SSUBSCRIBE foo", "-MOVED 12182 127.0.0.3:7000"),
        ("SPUBLISH foo m", "-MOVED 12182 127.0.0.3:7000"),
        ("SPUBLISH bar m", ":0"),
        ("PUBLISH foo m", ":0"),
        ("WATCH foo", "-MOVED 12182 127.0.0.3:7000"),
        ("DBSIZE", ":1"),
        ("GET", "-ERR wrong number of arguments for 'get' command"),
    ]);
    let row = fixture
        .engine
        .core
        .stats
        .commands
        .row(table::index().find(b"get").expect("GET"));
    assert_eq!(row.rejected, 2);
}

#[test]
fn unassigned_slot_is_not_served() {
    let mut fixture = Fixture::new(1);
    let slots = SlotSet::from_iter([slot(REMOTE_KEY)]);
    fixture.publish(topology_with(&[Change::DelSlots { slots }]));
    fixture.expect(&[("GET foo", "-CLUSTERDOWN Hash slot not served")]);
    fixture.publish_as(topology(), State::Fail);
    fixture.expect(&[
        ("GET bar", "-CLUSTERDOWN The cluster is down"),
        ("SPUBLISH bar m", ":0"),
    ]);
}

#[test]
fn redirect_aborts_transaction() {
    let mut fixture = Fixture::new(1);
    fixture.expect(&[
        ("MULTI", "+OK"),
        ("SET foo v", "-MOVED 12182 127.0.0.3:7000"),
        ("SET bar v", "+QUEUED"),
        (
            "EXEC",
            "-EXECABORT Transaction discarded because of previous errors.",
        ),
        ("MULTI", "+OK"),
        ("SET bar v", "+QUEUED"),
        ("GET bar", "+QUEUED"),
        ("EXEC", "*2\r\n+OK\r\n$1\r\nv"),
    ]);
}

/// If the slot moves after the commands were queued, EXEC is redirected and the transaction is discarded.
#[test]
fn exec_is_routed_by_queued_keys() {
    let mut fixture = Fixture::new(1);
    fixture.expect(&[("MULTI", "+OK"), ("SET bar v", "+QUEUED")]);
    fixture.publish(topology_with(&[assign_slot(LOCAL_KEY, 2)]));
    fixture.expect(&[
        ("EXEC", "-MOVED 5061 127.0.0.2:7000"),
        ("EXEC", "-ERR EXEC without MULTI"),
        ("MULTI", "+OK"),
        ("SET {a}0 v", "-MOVED 15495 127.0.0.3:7000"),
        ("DISCARD", "+OK"),
    ]);
}

#[test]
fn migrating_slot_uses_ask_redirects() {
    let mut fixture = Fixture::new(1);
    fixture.run("SET bar v");
    fixture.publish(topology_with(&[Change::MarkMigrating {
        node: node(1),
        slot: slot(LOCAL_KEY),
        to: node(2),
    }]));
    let try_again = "-TRYAGAIN Multiple keys request during rehashing of slot";
    fixture.expect(&[
        ("GET bar", "$1\r\nv"),
        ("GET {bar}1", "-ASK 5061 127.0.0.2:7000"),
        ("MGET bar {bar}1", try_again),
        ("MULTI", "+OK"),
        ("GET {bar}1", "-ASK 5061 127.0.0.2:7000"),
        ("DISCARD", "+OK"),
    ]);
    fixture.publish(topology_with(&[Change::MarkImporting {
        node: node(1),
        slot: slot(REMOTE_KEY),
        from: node(3),
    }]));
    fixture.expect(&[
        ("GET foo", "-MOVED 12182 127.0.0.3:7000"),
        ("ASKING", "+OK"),
        ("SET foo v", "+OK"),
        ("GET foo", "-MOVED 12182 127.0.0.3:7000"),
        ("ASKING", "+OK"),
        ("PING", "+PONG"),
        ("GET foo", "-MOVED 12182 127.0.0.3:7000"),
        ("ASKING", "+OK"),
        ("MGET foo {foo}1", try_again),
        ("ASKING", "+OK"),
        ("MULTI", "+OK"),
        ("GET foo", "+QUEUED"),
        ("GET foo", "+QUEUED"),
        ("EXEC", "*2\r\n$1\r\nv\r\n$1\r\nv"),
        ("GET foo", "-MOVED 12182 127.0.0.3:7000"),
        (
            "RESTORE-ASKING foo 0 x",
            "-BUSYKEY Target key name already exists.",
        ),
    ]);
}

#[test]
fn replica_serves_reads_after_readonly() {
    let mut fixture = Fixture::new(4);
    let replication = &fixture.engine.core.node.replication;
    replication.become_replica("127.0.0.1", 7000, 0);
    replication.set_link_state(replication.role_epoch(), LinkState::Connected, 0);
    fixture.expect(&[
        ("GET bar", "-MOVED 5061 127.0.0.1:7000"),
        ("READONLY", "+OK"),
        ("GET bar", "$-1"),
        ("SET bar v", "-MOVED 5061 127.0.0.1:7000"),
        ("GET foo", "-MOVED 12182 127.0.0.3:7000"),
        ("MULTI", "+OK"),
        ("GET bar", "+QUEUED"),
        ("EXEC", "*1\r\n$-1"),
        ("READWRITE", "+OK"),
        ("GET bar", "-MOVED 5061 127.0.0.1:7000"),
        (
            "SSUBSCRIBE bar",
            "*3\r\n$10\r\nssubscribe\r\n$3\r\nbar\r\n:1",
        ),
    ]);
}

#[test]
fn lost_slot_keeps_its_keys_and_drops_waiters_and_subscribers() {
    let mut fixture = Fixture::new(1);
    fixture.run("SET bar v");
    fixture.run("SET {bar}1 v");
    // Slot 3300.
    fixture.run("SET {b} v");
    fixture.run("SSUBSCRIBE bar");
    assert_eq!(fixture.run_as(1, &["BLPOP {bar}2 0"]), "");
    assert_eq!(fixture.run_as(2, &["BLPOP {b}2 0"]), "");
    fixture.writes();
    fixture.publish(topology_with(&[assign_slot(LOCAL_KEY, 2)]));
    fixture.engine.start_batch(Moment::with_unix_ms(NOW_MS));
    assert_eq!(fixture.writes(), "");
    let deliveries = fixture.deliveries();
    let expected = [
        (
            2,
            "-MOVED 5061 127.0.0.2:7000\r\n".to_owned(),
            AfterDelivery::Resume,
        ),
        (
            1,
            "*3\r\n$12\r\nsunsubscribe\r\n$3\r\nbar\r\n:0\r\n".to_owned(),
            AfterDelivery::Nothing,
        ),
    ];
    assert_eq!(deliveries, expected);
    // The client has left subscriber mode.
    fixture.expect(&[("DBSIZE", ":3"), ("GET {b}", "$1\r\nv")]);
    assert_eq!(fixture.engine.core.registries.blocked.count(), 1);
}

#[test]
fn keeps_keys_of_unassigned_and_importing_slots() {
    let mut fixture = Fixture::new(1);
    fixture.run("SET bar v");
    let slots = SlotSet::from_iter([slot(LOCAL_KEY)]);
    let unassign = Change::DelSlots { slots };
    fixture.publish(topology_with(std::slice::from_ref(&unassign)));
    fixture.expect(&[("DBSIZE", ":1")]);
    let importing = Change::MarkImporting {
        node: node(1),
        slot: slot(LOCAL_KEY),
        from: node(2),
    };
    fixture.publish(topology_with(&[assign_slot(LOCAL_KEY, 2), importing]));
    fixture.expect(&[("DBSIZE", ":1")]);
}

/// The submitted cluster requests, newest last.
type PendingRequests = Arc<Mutex<Vec<ClusterRequest>>>;

/// Creates a fixture that captures cluster requests.
fn with_requests() -> (Fixture, PendingRequests) {
    let (fixture, requests) = (Fixture::new(1), PendingRequests::default());
    let captured = requests.clone();
    fixture
        .engine
        .core
        .node
        .effects
        .install(move |effect| match effect {
            Effect::ChangeCluster(request) => {
                captured
                    .lock()
                    .expect("mutex is not poisoned")
                    .push(request);
                true
            }
            _ => false,
        });
    (fixture, requests)
}

/// Takes the most recent request.
fn next_request(requests: &PendingRequests) -> ClusterRequest {
    let request = requests.lock().expect("mutex is not poisoned").pop();
    request.expect("a request")
}

fn finish_request(fixture: &mut Fixture, ticket: u64, outcome: Result<Applied, Refusal>) {
    fixture.engine.start_batch(Moment::with_unix_ms(NOW_MS));
    fixture.engine.finish_cluster_request(ticket, outcome);
}

#[test]
fn replies_once_change_is_committed() {
    let (mut fixture, requests) = with_requests();
    let reply = fixture.run_as(0, &["PING", "CLUSTER BUMPEPOCH", "PING"]);
    assert_eq!(
        (reply.as_str(), fixture.stops.pop()),
        ("+PONG\r\n", Some(Stop::Blocked))
    );
    let request = next_request(&requests);
    assert!(matches!(&request.change, ClusterChange::Proposals(proposals) if proposals.len() == 1));
    assert_eq!(fixture.deliveries(), []);
    // Other nodes have raised the epoch in the meantime.
    finish_request(&mut fixture, request.ticket, Ok(Applied::Bumped(9)));
    let expected = (1, "+BUMPED 9\r\n".to_owned(), AfterDelivery::Resume);
    assert_eq!(fixture.deliveries(), [expected]);
    finish_request(&mut fixture, request.ticket, Ok(Applied::Done));
    assert_eq!(fixture.deliveries(), []);
}

#[test]
fn rejected_change_returns_error() {
    let (mut fixture, requests) = with_requests();
    assert_eq!(fixture.run("CLUSTER DELSLOTS 1"), "");
    // A submitted change cannot be cancelled.
    assert_eq!(fixture.run_as(1, &["CLIENT UNBLOCK 1"]), ":0\r\n");
    let request = next_request(&requests);
    let refusal = Refusal::SlotUnassigned(1.try_into().expect("a slot"));
    finish_request(&mut fixture, request.ticket, Err(refusal));
    let expected = (
        1,
        "-ERR Slot 1 is already unassigned\r\n".to_owned(),
        AfterDelivery::Resume,
    );
    assert_eq!(fixture.deliveries(), [expected]);
}

#[test]
fn exec_replies_after_all_cluster_requests() {
    let (mut fixture, requests) = with_requests();
    for line in [
        "MULTI",
        "CLUSTER DELSLOTS 1",
        "CLUSTER ADDSLOTS 1",
        "CLUSTER ADDSLOTS 1",
        "SET bar v",
        "CLUSTER MEET 127.0.0.1 7000",
        "CLUSTER BUMPEPOCH",
        "CLUSTER RESET",
    ] {
        fixture.run(line);
    }
    assert_eq!(fixture.run("EXEC"), "");
    let first = next_request(&requests);
    assert!(matches!(&first.change, ClusterChange::Proposals(proposals) if proposals.len() == 2));
    finish_request(&mut fixture, first.ticket, Ok(Applied::Done));
    let second = next_request(&requests);
    assert!(matches!(second.change, ClusterChange::Meet { .. }));
    finish_request(&mut fixture, second.ticket, Ok(Applied::Done));
    let third = next_request(&requests);
    assert_eq!(fixture.deliveries(), []);
    finish_request(&mut fixture, third.ticket, Ok(Applied::Bumped(4)));
    let expected = "*7\r\n+OK\r\n+OK\r\n-ERR Slot 1 is already busy\r\n+OK\r\n+OK\r\n+BUMPED 4\r\n\
                    -ERR CLUSTER RESET is not allowed in transactions\r\n";
    let expected = (1, expected.to_owned(), AfterDelivery::Resume);
    assert_eq!(fixture.deliveries(), [expected]);
    assert_eq!(fixture.run("GET bar"), "$1\r\nv\r\n");
}

#[test]
fn changes_continue_after_client_disconnects() {
    let (mut fixture, requests) = with_requests();
    for line in ["MULTI", "CLUSTER MEET 127.0.0.1 7000", "CLUSTER SAVECONFIG"] {
        fixture.run(line);
    }
    fixture.run("EXEC");
    let first = next_request(&requests);
    fixture.engine.core.remove_client(1);
    finish_request(&mut fixture, first.ticket, Ok(Applied::Done));
    let second = next_request(&requests);
    assert!(matches!(second.change, ClusterChange::Save));
    finish_request(&mut fixture, second.ticket, Ok(Applied::Done));
    assert_eq!(fixture.deliveries(), []);
}

/// A rejected or no-op change must not leave a draft (an uncommitted copy of the topology) that hides later topology
/// changes.
#[test]
fn empty_draft_is_discarded() {
    let mut fixture = Fixture::new(1);
    let mut reduced = topology();
    reduced
        .remove_member(node(4))
        .expect("the node can be removed");
    fixture.publish(reduced);
    let line = format!("CLUSTER FORGET {}", name(4));
    fixture.expect(&[
        (&line, "+OK"),
        ("CLUSTER ADDSLOTS 1", "-ERR Slot 1 is already busy"),
        ("MULTI", "+OK"),
        ("CLUSTER ADDSLOTS 1", "+QUEUED"),
        ("EXEC", "*1\r\n-ERR Slot 1 is already busy"),
    ]);
    let nodes = fixture.run("CLUSTER NODES");
    assert_eq!(nodes.matches("127.0.0.").count(), 3, "{nodes}");
    fixture.publish(topology());
    let nodes = fixture.run("CLUSTER NODES");
    assert_eq!(nodes.matches("127.0.0.").count(), 4, "{nodes}");
    let slots = SlotSet::from_iter([super::Slot::try_from(1).expect("a slot")]);
    fixture.publish(topology_with(&[Change::DelSlots { slots }]));
    let reply = fixture.run("CLUSTER ADDSLOTS 1");
    // The change passes validation, and fails only because this fixture has no Raft log to submit it to.
    assert!(
        reply.starts_with("-ERR The cluster cannot be changed"),
        "{reply}"
    );
}

#[test]
fn uncommitted_change_is_invisible_to_later_commands() {
    let (mut fixture, requests) = with_requests();
    assert_eq!(fixture.run("CLUSTER DELSLOTS 1"), "");
    next_request(&requests);
    // The change is still pending, so the next command sees the committed topology.
    let reply = fixture.run_as(1, &["CLUSTER ADDSLOTS 1"]);
    assert_eq!(reply, "-ERR Slot 1 is already busy\r\n");
    assert_eq!(
        fixture.run_as(1, &["CLUSTER MYID"]),
        format!("$40\r\n{}\r\n", name(1))
    );
}

#[test]
fn group_member_accepts_no_writes_without_role() {
    // The topology lists node 1 as a primary and node 4 as a replica, but neither has applied its role.
    for myself in [1, 4] {
        let params = Params {
            replication_group: "g".into(),
            ..Params::default()
        };
        let mut fixture = Fixture::with_node(
            Node::new(params, table::index(), 1).in_group(cluster_view(myself), true),
        );
        assert_ne!(fixture.run_as(0, &["SET a 1"]), "+OK\r\n");
        assert_eq!(fixture.engine.core.keyspace.key_count(), 0);
    }
}
