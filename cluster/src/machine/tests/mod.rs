//! State machine tests on an in-memory network. By default no frame is lost and writes complete immediately.
//!
//! A node is *current* once it has caught up with the Raft commit index since it started.

mod addresses;
mod adoption;
mod disks;
mod generations;
mod groups;
mod layouts;
mod proposals;
mod spares;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::Applied;
use crate::topology::Change;

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

#[derive(Default)]
struct Net {
    machines: BTreeMap<NodeId, Machine>,
    disks: BTreeMap<NodeId, Records>,
    replies: BTreeMap<u64, Result<Applied, Refusal>>,
    clients: u64,
    down: BTreeSet<NodeId>,
    /// Pairs of nodes that cannot reach each other, lower ID first.
    partitions: BTreeSet<(NodeId, NodeId)>,
    loss_percent: u64,
    /// Source IPs of nodes that are not at [`LOCALHOST`].
    source_ips: BTreeMap<NodeId, IpAddr>,
    /// The IP in the last `Hello` for each sender and receiver.
    announced_ips: BTreeMap<(NodeId, NodeId), Option<IpAddr>>,
    /// Whether all Raft messages are dropped.
    drops_raft: bool,
    rng: u64,
    /// Duration of a write; 0 completes it immediately.
    write_ticks: u32,
    /// Writes in flight: remaining ticks, node and write number.
    pending_writes: Vec<(u32, NodeId, u64)>,
}

fn node(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

fn port(number: u8) -> u16 {
    u16::from(number)
}

impl Net {
    fn with_nodes(count: u8) -> Net {
        let mut net = Net::default();
        for number in 1..=count {
            net.add_node(number, Kind::Data);
        }
        net
    }

    /// Creates a cluster of three voters and returns their numbers, the Raft leader first.
    fn three_voters() -> (Net, [u8; 3]) {
        let mut net = Net::with_nodes(3);
        net.meet(2, 1).unwrap();
        net.meet(3, 1).unwrap();
        net.tick(80);
        let leader = (1..=3).find(|&number| net.machine(number).is_leader());
        let leader = leader.expect("a leader is elected");
        (net, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
    }

    fn address(number: u8) -> Address {
        Address {
            ip: None,
            port: 1000 + port(number),
            bus_port: port(number),
            hostname: String::new(),
            tls_port: 0,
        }
    }

    fn add_node(&mut self, number: u8, kind: Kind) {
        self.add_node_in(None, number, kind);
    }

    fn add_node_in(&mut self, group: Option<&str>, number: u8, kind: Kind) {
        let options = NodeOptions {
            node: node(number),
            kind,
            address: Net::address(number),
            group: group.map(str::to_owned),
            layout: None,
            has_seeds: false,
            seed: u64::from(number),
        };
        let (machine, effects) = Machine::create(options);
        self.machines.insert(node(number), machine);
        self.run_effects(node(number), effects);
    }

    fn restart(&mut self, number: u8) {
        let records = &self.disks[&node(number)];
        let recovered = Machine::recover(records, Net::address(number), 99);
        let (machine, effects) = recovered.expect("the records are intact");
        self.machines.insert(node(number), machine);
        self.run_effects(node(number), effects);
    }

    fn run_effects(&mut self, id: NodeId, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Persist { number, writes, .. } => {
                    let disk = self.disks.entry(id).or_default();
                    for (key, value) in writes {
                        match value {
                            Some(value) => disk.insert(key, value),
                            None => disk.remove(&key),
                        };
                    }
                    match self.write_ticks {
                        0 => self.event(id, Event::Persisted { number }),
                        ticks => self.pending_writes.push((ticks, id, number)),
                    }
                }
                Effect::Send { to, frame, .. } => self.deliver(id, to, frame),
                Effect::Dial {
                    bus_port, frame, ..
                } => self.deliver(id, node(bus_port as u8), frame),
                Effect::Reply { client, outcome } => {
                    assert!(self.replies.insert(client, outcome).is_none());
                }
                Effect::Changed => {}
                Effect::Halt { reason } => panic!("{id}: {reason}"),
            }
        }
    }

    fn ip_of(&self, id: NodeId) -> IpAddr {
        self.source_ips.get(&id).copied().unwrap_or(LOCALHOST)
    }

    fn random_below(&mut self, bound: u64) -> u64 {
        self.rng = self
            .rng
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.rng >> 33) % bound
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, frame: Frame) {
        let bytes = frame.to_bytes();
        let frame = Frame::from_bytes(&bytes).expect("the frame round-trips");
        let pair = (from.min(to), from.max(to));
        let drops_raft = self.drops_raft && matches!(frame.body, Body::Raft(_));
        let is_lost = drops_raft
            || self.partitions.contains(&pair)
            || self.random_below(100) < self.loss_percent;
        if !self.down.contains(&to) && !is_lost {
            if let Body::Hello(hello) = &frame.body {
                self.announced_ips.insert((from, to), hello.address.ip);
            }
            let source_ip = Some(self.ip_of(from));
            self.event(to, Event::Received { frame, source_ip });
        }
    }

    fn event(&mut self, id: NodeId, event: Event) {
        let Some(machine) = self.machines.get_mut(&id) else {
            return;
        };
        let effects = machine.handle(event);
        self.run_effects(id, effects);
    }

    fn tick(&mut self, times: u32) {
        for _ in 0..times {
            let mut pending_writes = std::mem::take(&mut self.pending_writes);
            pending_writes.iter_mut().for_each(|(left, ..)| *left -= 1);
            let (done, busy): (Vec<_>, Vec<_>) = pending_writes
                .into_iter()
                .partition(|(left, ..)| *left == 0);
            self.pending_writes = busy;
            for (_, id, number) in done {
                self.event(id, Event::Persisted { number });
            }
            let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
            for id in nodes {
                if !self.down.contains(&id) {
                    self.event(id, Event::Tick);
                }
            }
        }
    }

    fn client(&mut self) -> u64 {
        self.clients += 1;
        self.clients
    }

    /// Submits a proposal and waits for its result.
    fn propose(&mut self, number: u8, proposal: Proposal) -> Result<Applied, Refusal> {
        let client = self.client();
        self.event(node(number), Event::Propose { client, proposal });
        self.outcome(client)
    }

    fn meet(&mut self, number: u8, other: u8) -> Result<Applied, Refusal> {
        let client = self.client();
        self.event(
            node(number),
            Event::Meet {
                client,
                ip: LOCALHOST,
                bus_port: port(other),
            },
        );
        self.outcome(client)
    }

    fn outcome(&mut self, client: u64) -> Result<Applied, Refusal> {
        for _ in 0..400 {
            if let Some(outcome) = self.replies.remove(&client) {
                return outcome;
            }
            self.tick(1);
        }
        panic!("no reply within ten seconds");
    }

    fn machine(&self, number: u8) -> &Machine {
        &self.machines[&node(number)]
    }

    #[track_caller]
    fn assert_converged(&self, numbers: impl IntoIterator<Item = u8>) {
        let topologies: Vec<&Topology> = numbers
            .into_iter()
            .map(|number| self.machine(number).topology())
            .collect();
        for topology in &topologies {
            assert_eq!(topology, &topologies[0]);
            assert_eq!(topology.check(), Ok(()));
        }
    }
}

fn add_slots(number: u8, range: std::ops::Range<u16>) -> Proposal {
    let slots: SlotSet = range.filter_map(|slot| slot.try_into().ok()).collect();
    Proposal::Change(Change::AddSlots {
        node: node(number),
        slots,
    })
}

#[test]
fn single_node_commits_and_recovers() {
    let mut net = Net::with_nodes(1);
    assert!(net.machine(1).is_leader());
    assert_eq!(net.propose(1, add_slots(1, 0..16384)), Ok(Applied::Done));
    let refused = net.propose(1, add_slots(1, 5..6));
    assert_eq!(refused, Err(Refusal::SlotBusy(5.try_into().unwrap())));
    net.restart(1);
    net.tick(1);
    assert!(net.machine(1).is_leader());
    let shards = net.machine(1).topology().shards();
    assert!(shards.values().all(|shard| shard.slots.len() == 16384));
}

#[test]
fn meet_keeps_slots_of_both_nodes() {
    let mut net = Net::with_nodes(2);
    net.propose(1, add_slots(1, 0..100)).unwrap();
    net.propose(2, add_slots(2, 100..200)).unwrap();
    assert_eq!(net.meet(1, 2), Ok(Applied::Done));
    net.tick(40);
    net.assert_converged([1, 2]);
    assert_eq!(
        net.machine(1).identity().cluster,
        net.machine(2).identity().cluster
    );
    assert_eq!(net.machine(1).voters().voters.len(), 2);
    let ip = |number| {
        net.machine(number)
            .topology()
            .member(node(number))
            .unwrap()
            .address
            .ip
    };
    assert_eq!(
        [ip(1), ip(2)],
        [Some(LOCALHOST); 2],
        "each node learns its IP from the other"
    );
    for (number, slot) in [(1, 50u16), (2, 150)] {
        let owner = net
            .machine(1)
            .topology()
            .shards()
            .owner(slot.try_into().unwrap());
        assert_eq!(owner.unwrap().1.primary, node(number));
    }
}

#[test]
fn node_whose_sponsor_is_gone_admits_another() {
    let mut net = Net::with_nodes(3);
    // Node 2 starts to join node 1, which never replies.
    let frame = net.machine(1).invitation(LOCALHOST);
    net.down.insert(node(1));
    net.deliver(node(1), node(2), frame);
    net.tick(1300);
    assert!(net.machine(2).identity().joining.is_some());
    assert_eq!(net.meet(3, 2), Ok(Applied::Done));
    net.tick(40);
    net.assert_converged([2, 3]);
}

#[test]
fn voter_count_stays_odd() {
    let mut net = Net::with_nodes(7);
    for number in 2..=7 {
        assert_eq!(net.meet(number, 1), Ok(Applied::Done), "{number}");
    }
    net.tick(80);
    net.assert_converged(1..=7);
    assert_eq!(net.machine(3).voters().voters.len(), 5);
    for gone in 5..=7 {
        assert_eq!(
            net.propose(1, Proposal::Forget(node(gone))),
            Ok(Applied::Done)
        );
        assert_eq!(
            net.propose(2, Proposal::Forget(node(gone))),
            Ok(Applied::Done)
        );
    }
    net.tick(80);
    net.assert_converged(1..=4);
    assert_eq!(net.machine(1).voters().voters.len(), 3);
    for gone in 5..=7 {
        let machine = net.machine(gone);
        assert_eq!(
            machine.topology().members().len(),
            1,
            "node {gone} learns of its removal"
        );
        assert!(machine.is_leader());
    }
    // A leader transfers leadership before it is removed.
    let leader = (1..=4).find(|&number| net.machine(number).is_leader());
    let leader = leader.expect("a leader is elected");
    let other = if leader == 1 { 2 } else { 1 };
    assert_eq!(
        net.propose(other, Proposal::Forget(node(leader))),
        Ok(Applied::Done)
    );
    net.tick(80);
    assert_eq!(net.machine(other).topology().members().len(), 3);
    assert_eq!(net.machine(leader).topology().members().len(), 1);
}

#[test]
fn overlapping_slots_prevent_merge() {
    let mut net = Net::with_nodes(4);
    net.propose(1, add_slots(1, 0..10)).unwrap();
    net.propose(3, add_slots(3, 9..20)).unwrap();
    net.meet(1, 2).unwrap();
    net.meet(3, 4).unwrap();
    let Err(refusal) = net.meet(1, 3) else {
        panic!("the clusters merged despite overlapping slots");
    };
    assert_eq!(refusal, Refusal::MergeConflict);
    net.assert_converged([1, 2]);
    net.assert_converged([3, 4]);
}

#[test]
fn survives_leader_failure_and_restart() {
    let mut net = Net::with_nodes(3);
    net.meet(2, 1).unwrap();
    net.meet(3, 1).unwrap();
    net.tick(60);
    assert_eq!(net.machine(1).voters().voters.len(), 3);
    let leader = (1..=3)
        .find(|&number| net.machine(number).is_leader())
        .unwrap();
    let other = leader % 3 + 1;
    net.down.insert(node(leader));
    assert_eq!(
        net.propose(other, add_slots(other, 0..10)),
        Ok(Applied::Done)
    );
    net.down.clear();
    net.restart(leader);
    net.tick(60);
    net.assert_converged(1..=3);
}

#[test]
fn reset_leaves_cluster() {
    let mut net = Net::with_nodes(3);
    net.meet(2, 1).unwrap();
    net.meet(3, 1).unwrap();
    net.propose(2, add_slots(2, 0..10)).unwrap();
    let client = net.client();
    net.event(
        node(2),
        Event::Reset {
            client,
            is_hard: false,
        },
    );
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    net.tick(20);
    assert_eq!(net.machine(2).topology().members().len(), 1);
    assert_eq!(net.machine(1).topology().members().len(), 2);
    net.assert_converged([1, 3]);
    let old = net.machine(2).identity().node;
    let client = net.client();
    net.event(
        node(2),
        Event::Reset {
            client,
            is_hard: true,
        },
    );
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    assert_ne!(net.machine(2).identity().node, old);
    assert_eq!(net.meet(3, 2), Ok(Applied::Done));
}

/// Tools send CLUSTER FORGET to every peer and reset the node before it learns of its removal.
#[test]
fn node_forgotten_during_reset_can_rejoin() {
    let mut net = Net::with_nodes(3);
    for number in 2..=3 {
        net.meet(number, 1).expect("MEET succeeds");
    }
    net.tick(100);
    for number in 1..=2 {
        net.partitions.insert((node(number), node(3)));
    }
    let client = net.client();
    let is_hard = false;
    net.event(node(3), Event::Reset { client, is_hard });
    net.propose(1, Proposal::Forget(node(3)))
        .expect("FORGET succeeds");
    net.partitions.clear();
    net.outcome(client).expect("RESET succeeds");
    assert_eq!(net.machine(3).topology().members().len(), 1);
    net.meet(3, 1).expect("the node can rejoin");
    net.assert_converged(1..=3);
}

/// Covers replicas that learn of their removal while running and after a restart.
#[test]
fn forgotten_replicas_do_not_own_their_keys() {
    let mut net = Net::with_nodes(4);
    for number in 2..=4 {
        net.meet(number, 1).expect("MEET succeeds");
    }
    for number in 2..=3 {
        let (node, primary) = (node(number), node(1));
        let proposal = Proposal::Change(Change::Replicate { node, primary });
        net.propose(number, proposal).expect("REPLICATE succeeds");
    }
    net.tick(100);
    net.down.insert(node(3));
    for number in [3, 2, 4] {
        net.propose(1, Proposal::Forget(node(number)))
            .expect("FORGET succeeds");
        net.tick(100);
    }
    net.down.clear();
    net.restart(3);
    net.tick(100);
    for (number, owns_keys) in [(1, true), (2, false), (3, false), (4, true)] {
        let alone = net.machine(number).topology();
        assert_eq!(alone.members().len(), 1, "{number}");
        assert_eq!(alone.owns_keys(node(number)), owns_keys, "{number}");
    }
    net.restart(2);
    assert!(!net.machine(2).topology().owns_keys(node(2)));
}

#[test]
fn witness_becomes_third_voter() {
    let mut net = Net::with_nodes(2);
    net.add_node(9, Kind::Witness);
    net.meet(2, 1).unwrap();
    net.meet(9, 1).unwrap();
    net.tick(60);
    assert!(net.machine(1).voters().voters.contains(&node(9)));
    assert_eq!(net.machine(1).voters().voters.len(), 3);
}

#[test]
fn single_node_is_current_immediately() {
    let mut net = Net::with_nodes(1);
    assert!(net.machine(1).is_current());
    net.restart(1);
    assert!(net.machine(1).is_current() && net.machine(1).is_leader());
}

#[test]
fn restarted_node_needs_quorum_to_be_current() {
    let mut net = Net::with_nodes(4);
    for number in 2..=4 {
        net.meet(number, 1).unwrap();
    }
    net.tick(80);
    assert!((1..=4).all(|number| net.machine(number).is_current()));
    let learner = net.machine(1).voters().learners[0];
    let all: Vec<NodeId> = (1..=4).map(node).collect();
    for number in 1..=4 {
        net.down = all.iter().copied().collect();
        net.restart(number);
        net.down.remove(&node(number));
        net.tick(120);
        let is_learner = node(number) == learner;
        assert!(!net.machine(number).is_current(), "{number} {is_learner}");
        net.down = [node(number)].into();
        let other = number % 4 + 1;
        net.propose(
            other,
            Proposal::Change(Change::BumpEpoch { node: node(other) }),
        )
        .unwrap();
        net.down.clear();
        net.tick(80);
        assert!(net.machine(number).is_current(), "{number} {is_learner}");
        net.assert_converged(1..=4);
    }
}

#[test]
fn dead_voter_is_replaced_by_reachable_learner() {
    let mut net = Net::with_nodes(4);
    for number in 2..=4 {
        net.meet(number, 1).unwrap();
    }
    net.tick(80);
    let voters = net.machine(1).voters();
    let gone = *voters
        .voters
        .iter()
        .rfind(|&&voter| Some(voter) != voters.leader)
        .unwrap();
    let spare = voters.learners[0];
    net.down.insert(gone);
    let set_silent = |net: &mut Net, is_silent| {
        for number in (1..=4).filter(|&number| node(number) != gone) {
            net.event(node(number), reachability(gone, is_silent));
        }
    };
    set_silent(&mut net, true);
    net.tick(150);
    // The voter is kept at first, because it may be restarting.
    let leader = (1..=4)
        .find(|&number| Some(node(number)) == voters.leader)
        .unwrap();
    assert!(net.machine(leader).voters().voters.contains(&gone));
    net.tick(400);
    let voters = net.machine(leader).voters();
    assert!(
        voters.voters.contains(&spare) && !voters.voters.contains(&gone),
        "{voters:?}"
    );
    assert_eq!(voters.voters.len(), 3);
    // An unreachable learner is not promoted, even if a voter is missing.
    net.propose(leader, Proposal::Forget(spare)).unwrap();
    net.tick(200);
    assert!(!net.machine(leader).voters().voters.contains(&gone));
    net.down.clear();
    set_silent(&mut net, false);
    net.tick(200);
    assert!(net.machine(leader).voters().voters.contains(&gone));
}

/// Returns the failure detector's report that a quorum has lost `node`, or reaches it again.
fn reachability(node: NodeId, is_silent: bool) -> Event {
    let verdict = if is_silent {
        crate::view::Verdict::Failed
    } else {
        crate::view::Verdict::Reachable
    };
    Event::Reachability { node, verdict }
}
