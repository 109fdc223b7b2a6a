//! One node's cluster state machine: events in, ordered effects out.
//!
//! ```text
//!   Event ──▶ inbox ──▶ Machine ──▶ ready ──▶ Effect: Persist, then Send, Changed, Reply
//! ```
//!
//! No event is processed while a write to disk is in flight, so no message or reply depends on state that a crash could
//! lose.
//!
//! **States.** A node is alone, joining another cluster (`join`), or a member with a log. It may be superseded by a higher
//! generation, and then joins again.
//!
//! **Calls.** [`Machine::create`] or [`Machine::recover`] comes first, and then [`Machine::handle`] for each event. The
//! effects must be carried out in order, and each write must be answered with [`Event::Persisted`].
//!
//! **Structure.** Each component keeps its fields private, and receives the parts of the node that it uses as arguments.
//! `Machine` dispatches events in this file, and runs the steps that span components in five modules:
//!
//! | module | steps of `Machine` |
//! |---|---|
//! | `generation` | rejoining a higher generation, or after the loss of log entries |
//! | `ready` | the Raft `Ready` loop and log replacement |
//! | `requests` | routing proposals to the Raft leader, and their results back |
//! | `status` | read-only views |
//! | `transitions` | moving to another cluster |
//!
//! | module | component |
//! |---|---|
//! | `address` | this node's own address |
//! | `adoption` | taking over a Redis cluster from its `nodes.conf` files |
//! | `data_role` | this node's replication role |
//! | `departure` | leaving after CLUSTER FORGET or RESET |
//! | `event` | the inputs and outputs |
//! | `forced_failover` | CLUSTER FAILOVER FORCE and TAKEOVER |
//! | `inbox` | events deferred during a write |
//! | `join` | CLUSTER MEET, joining another cluster and merging two |
//! | `leader_contact` | time since the last contact with a Raft leader |
//! | `local` | this node's identity, Raft log and outbox |
//! | `membership` | admissions, removals and voter changes on the Raft leader |
//! | `no_ops` | confirming changes that are already in effect |
//! | `peers` | reachability, locations and versions of peers |
//! | `placement` | choosing the voters |
//! | `proposals` | queueing and retrying this node's proposals |
//! | `read_index` | whether the local topology is current |
//! | `store` | what the metadata store holds, and the write in flight |
//! | `takeover` | a takeover that another generation undid |
//! | `tick_rate` | slowing the Raft clock on a slow disk |
//! | `version_gate` | refusing entries that a member cannot decode |

mod address;
mod adoption;
mod data_role;
mod departure;
mod event;
mod forced_failover;
mod generation;
mod inbox;
mod join;
mod leader_contact;
mod local;
mod membership;
mod no_ops;
mod peers;
mod placement;
mod proposals;
mod read_index;
mod ready;
mod requests;
mod status;
mod store;
mod takeover;
mod tick_rate;
mod transitions;
mod version_gate;

use std::net::IpAddr;

use self::address::OwnAddress;
use self::adoption::Adoption;
pub use self::data_role::{DataRole, SyncSource};
use self::departure::{Departure, Reset};
pub use self::event::{Effect, Event};
use self::forced_failover::{ForceRequest, ForcedFailover};
use self::inbox::Inbox;
use self::join::{Joins, group};
use self::leader_contact::LeaderContact;
use self::local::LocalNode;
use self::membership::MembershipQueue;
use self::no_ops::NoOps;
use self::peers::Peers;
use self::proposals::{Proposals, Proposer};
use self::read_index::ReadIndexState;
pub use self::status::Voters;
use self::store::StoreState;
use self::tick_rate::TickRate;
use crate::frame::{Body, Frame};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::id_generator::IdGenerator;
use crate::planted::Bug;
use crate::provenance::Provenance;
pub use crate::raft::TICK_MS;
use crate::raft::state::State;
pub use crate::raft::state::{JoinRequest, Proposal, Request, RequestSeq};
use crate::raft::{COMPACT_ABOVE, InvalidMessage, RaftNode};
use crate::record::{self, Damaged, Generation, Identity, LocalState, Records};
use crate::topology::{Address, Admission, Kind, Layout, Topology};

/// The retry interval (200 ms), and the timeout of a client's request (5 s).
const RETRY_TICKS: u32 = 8;
const REQUEST_TIMEOUT_TICKS: u32 = 200;

/// Settings for a node that has no stored state.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    pub node: NodeId,
    pub kind: Kind,
    pub address: Address,
    /// The name of the replication group, or `None` in cluster mode.
    pub group: Option<String>,
    /// The numbers of shards and replicas to set up once enough nodes have joined, or `None` if CLUSTER commands set up
    /// the cluster.
    pub layout: Option<Layout>,
    /// Whether `cluster-seeds` is set. Such a node may be meant for an existing cluster, so it starts without slots.
    pub has_seeds: bool,
    /// RNG seed.
    pub seed: u64,
}

impl NodeOptions {
    /// Returns the identity of a node that has just created `cluster`.
    fn identity(&self, cluster: ClusterId, shard: ShardId) -> Identity {
        Identity {
            node: self.node,
            kind: self.kind,
            shard,
            cluster,
            generation: Generation {
                counter: 1,
                creator: self.node,
            },
            raft_id: 1,
            join_seq: 0,
            joining: None,
            sponsor: None,
            newer_generation: None,
            incarnation: 1,
            group: self.group.clone(),
        }
    }
}

/// One node's Raft and membership state machine.
#[derive(Debug)]
pub struct Machine {
    // Persisted state.
    local: LocalNode,
    local_state: LocalState,
    /// The number of entries above which the log is compacted.
    compact_above: usize,

    // Input and output.
    inbox: Inbox,
    store: StoreState,
    tick_rate: TickRate,
    ids: IdGenerator,

    // What this node knows outside the log.
    own_address: OwnAddress,
    holds_keys: bool,
    peers: Peers,
    contact: LeaderContact,
    read_index: ReadIndexState,

    // Operations in progress.
    proposals: Proposals,
    no_ops: NoOps,
    membership: MembershipQueue,
    joins: Joins,
    adoption: Option<Adoption>,
    forced_failover: ForcedFailover,
    departure: Departure,
}

impl Machine {
    /// Creates a new single-node cluster. Returns the state machine and its initial effects.
    pub fn create(options: NodeOptions) -> (Machine, Vec<Effect>) {
        let mut ids = IdGenerator::new(options.seed);
        let (cluster, new_shard) = (ClusterId::new(ids.id()), ShardId::new(ids.id()));
        let shard = options.group.as_deref().map_or(new_shard, group::shard);
        let identity = options.identity(cluster, shard);
        let admission = admission(&identity, &options.address);
        let mut topology = Topology::single_node(cluster, shard, admission);
        match identity.group {
            Some(_) => topology.assign_all_slots(identity.node),
            None => topology.set_layout(options.layout),
        }
        if !options.has_seeds || Bug::SurrenderedSlots.is_planted() {
            topology.apply_layout();
        }
        let state = State::new(topology);
        let log = RaftNode::initial_log(1, state);
        let raft = RaftNode::new(1, log).expect("the initial log is valid");
        let local = LocalNode::new(identity, raft);
        let mut machine = Machine::from_parts(local, options.address, ids, 2..2);
        let local = &mut machine.local;
        let mut writes = ready::base_writes(local.identity(), local.raft().log());
        writes.extend(machine.store.local_state_writes(machine.local_state));
        machine.store.write(writes, local);
        let effects = machine.local.take_effects();
        (machine, effects)
    }

    /// Restores the state machine from its stored records.
    pub fn recover(
        records: &Records,
        address: Address,
        seed: u64,
    ) -> Result<(Machine, Vec<Effect>), Damaged> {
        let (mut identity, log, entries) = record::read(records)?;
        identity.incarnation += 1;
        let raft = RaftNode::new(identity.raft_id, log).map_err(Damaged)?;
        let (local, ids) = (LocalNode::new(identity, raft), IdGenerator::new(seed));
        let mut machine = Machine::from_parts(local, address, ids, entries.clone());
        machine.local_state = record::read_local_state(records)?;
        machine.store = StoreState::new(entries, machine.local_state);
        machine.store.persist_identity(&mut machine.local);
        let effects = machine.local.take_effects();
        Ok((machine, effects))
    }

    fn from_parts(
        local: LocalNode,
        address: Address,
        ids: IdGenerator,
        entries: std::ops::Range<u64>,
    ) -> Machine {
        let local_state = LocalState {
            provenance: Provenance::Unsynced,
            takeover: None,
            retained: None,
        };
        let mut machine = Machine {
            local,
            local_state,
            compact_above: COMPACT_ABOVE,
            inbox: Inbox::default(),
            store: StoreState::new(entries, local_state),
            tick_rate: TickRate::default(),
            ids,
            own_address: OwnAddress::new(address),
            holds_keys: false,
            peers: Peers::default(),
            contact: LeaderContact::default(),
            read_index: ReadIndexState::default(),
            proposals: Proposals::default(),
            no_ops: NoOps::default(),
            membership: MembershipQueue::default(),
            joins: Joins::default(),
            adoption: None,
            forced_failover: ForcedFailover::default(),
            departure: Departure::default(),
        };
        machine.departure.record_own_role(&machine.local);
        machine
    }

    /// Changes the length at which the log is compacted, so that a short simulation sends snapshots too.
    pub fn compact_above(&mut self, entries: usize) {
        self.compact_above = entries;
    }

    pub fn identity(&self) -> &Identity {
        self.local.identity()
    }

    pub(crate) fn local(&self) -> &LocalNode {
        &self.local
    }

    /// Returns the topology as of the last applied entry.
    pub fn topology(&self) -> &Topology {
        self.local.topology()
    }

    /// Returns where this node's data comes from, as a restart would find it.
    pub fn provenance(&self) -> Provenance {
        self.store.durable_provenance()
    }

    /// Returns the number of frames dropped since startup.
    pub fn dropped_frames(&self) -> u64 {
        self.local.dropped_frames()
    }

    /// Processes an event and returns the effects to execute.
    pub fn handle(&mut self, event: Event) -> Vec<Effect> {
        match event {
            Event::Persisted { number } if self.store.awaits(number) => {
                self.tick_rate.record_write(self.inbox.ticks());
                self.on_persisted();
            }
            Event::Persisted { .. } => {}
            event if self.store.is_writing() => self.inbox.defer(event, &mut self.local),
            event => {
                self.dispatch(event);
                self.process_ready();
            }
        }
        // Process deferred events as a batch with a single write. With one write each, they could arrive faster than
        // they are drained.
        while let Some(event) = self.inbox.pop(&self.store) {
            self.dispatch(event);
            while let Some(event) = self.inbox.pop(&self.store) {
                self.dispatch(event);
            }
            self.process_ready();
        }
        self.local.take_effects()
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Tick => self.tick(),
            Event::Received { frame, source_ip } => self.receive(frame, source_ip),
            Event::Persisted { .. } => {}
            Event::Propose { client, proposal } => self.propose(Proposer::Client(client), proposal),
            Event::Meet {
                client,
                ip,
                bus_port,
            } => self.with_joins(|joins, cx| joins.meet(client, ip, bus_port, cx)),
            Event::Reset { client, is_hard } => self.reset(Reset { client, is_hard }),
            Event::Force {
                client,
                is_takeover,
                is_in_sync,
            } => self.force(ForceRequest {
                client,
                is_takeover,
                is_in_sync,
            }),
            Event::PrimaryDrained(primary) => {
                self.step_forced_failover(|failover, cx| failover.on_primary_drained(primary, cx))
            }
            Event::Retained(successor, revision) => {
                self.local_state.retain(successor, revision, &self.local)
            }
            Event::Reachability { node, verdict } => self.peers.set_verdict(node, verdict),
            Event::Allowance(allowance_ms) => self.peers.set_allowance_ms(allowance_ms),
            Event::KeepLeadership => self.membership.postpone_transfer(),
            Event::TransferLeadership(node) => self.local.transfer_leadership_to(node),
            Event::LinkUp { node, source_ip } => self.on_link_up(node, source_ip),
            Event::LinkLost { node } => self.on_link_lost(node),
            Event::ProcessExited { node } => {
                if let Some(member) = self.local.member(node) {
                    let raft_id = member.raft_id;
                    self.local.raft_mut().on_process_exited(raft_id);
                }
            }
            Event::AddressChanged(address) => self.own_address.configure(address),
            Event::ClientAddressChanged(address) => self.own_address.set_client_address(address),
            Event::Location { node, location } => self.peers.set_location(node, location),
            Event::Version { node, version } => self.peers.set_version(node, version),
            Event::AddressConfirmed => self.own_address.confirm(),
            Event::ReachedSelf { ip, bus_port } => {
                self.joins.on_reached_self(ip, bus_port, &mut self.local)
            }
            Event::ClaimAllSlots => self.claim_all_slots(),
            Event::HoldsKeys(holds_keys) => self.holds_keys = holds_keys,
            Event::Join {
                via,
                cluster,
                address,
                source_ip,
            } => {
                let sponsor = join::sponsor(via, &address, source_ip);
                self.with_joins(|joins, cx| joins.start(sponsor, cluster, cx));
            }
            Event::Synced(lineage) => self.local_state.provenance = Provenance::Synced(lineage),
        }
    }

    /// Sends a newly connected member a `Hello` with its observed source IP.
    fn on_link_up(&mut self, node: NodeId, source_ip: IpAddr) {
        if self.local.member(node).is_some() {
            let hello = self.hello_body(Some(source_ip), false);
            self.local.send(node, hello);
        }
    }

    fn on_link_lost(&mut self, node: NodeId) {
        self.own_address.remove_observed_ip(node);
        self.peers.remove_version(node);
        if let Some(member) = self.local.member(node) {
            let raft_id = member.raft_id;
            self.local.raft_mut().report_unreachable(raft_id);
        } else {
            self.peers.remove_location(node);
        }
    }

    fn with_joins<T>(&mut self, step: impl FnOnce(&mut Joins, &mut join::Context<'_>) -> T) -> T {
        let mut cx = join::Context {
            hello: self.hello_with(self.holds_keys),
            holds_keys: self.holds_keys,
            is_adopting: self.is_adopting(),
            is_current: self.is_current(),
            may_join: self.departure.may_join(),
            has_pending_changes: self.proposals.is_in_flight() || self.membership.has_admissions(),
            local: &mut self.local,
            store: &mut self.store,
            peers: &self.peers,
        };
        step(&mut self.joins, &mut cx)
    }

    fn tick(&mut self) {
        self.peers.tick();
        self.membership.tick();
        self.departure.tick_join_delay();
        if !self.local.is_superseded() {
            if self.tick_rate.tick() {
                self.local.raft_mut().tick(self.peers.allowance_ms());
            }
            self.local.raft_mut().campaign_if_sole_voter();
            self.advance_membership();
            self.membership.tick_announcements(&mut self.local);
            self.read_index.tick(&mut self.local);
            self.tick_address();
            self.repeat_takeover();
        }
        self.tick_proposals();
        self.no_ops.tick(&mut self.local, &mut self.read_index);
        self.with_joins(Joins::tick);
        // Each of these can start replacing the log, after which the rest must not run.
        if !self.store.is_writing()
            && let Some(adoption) = &mut self.adoption
            && adoption.tick(self.own_address.current(&self.local), &mut self.local)
        {
            self.create_adopted_cluster(None);
        }
        if !self.store.is_writing() && self.departure.tick_reset() {
            self.leave();
        }
        if !self.store.is_writing() {
            self.tick_membership_query();
        }
        if !self.store.is_writing() && self.departure.tick_step_down() {
            self.leave();
        }
        if !self.store.is_writing() {
            self.contact.tick_leaderless(self.local.raft());
            self.step_forced_failover(ForcedFailover::tick);
        }
        if !self.store.is_writing() {
            self.overtake_lost_counters();
        }
    }

    fn receive(&mut self, frame: Frame, source_ip: Option<IpAddr>) {
        let (from, cluster, generation) = (frame.from, frame.cluster, frame.generation);
        if from == self.local.id() {
            return self.local.drop_frame();
        }
        let is_same_cluster = cluster == self.identity().cluster;
        if is_same_cluster {
            self.compare_generations(&frame, source_ip);
        }
        let is_same_generation =
            generation == self.identity().generation || Bug::MixedGenerations.is_planted();
        let is_ours = is_same_cluster && is_same_generation && !self.local.is_superseded();
        match frame.body {
            Body::Hello(hello) => {
                self.own_address
                    .observe(from, hello.receiver_ip, &self.local);
                self.with_joins(|joins, cx| joins.on_hello(from, cluster, hello, source_ip, cx));
            }
            Body::Join {
                applicant,
                target_generation,
            } => self.on_join(applicant, target_generation, source_ip),
            Body::Accepted { raft_id, join_seq } => {
                self.on_accepted(from, cluster, generation, raft_id, join_seq)
            }
            Body::SlotsTaken { join_seq, slots } => self.on_slots_taken(join_seq, slots),
            Body::SlotsKept(_) => self.joins.on_slots_kept(from, &mut self.local),
            Body::Merge(message) => {
                self.with_joins(|joins, cx| joins.on_merge(from, cluster, is_ours, message, cx))
            }
            Body::JoinWithdrawn { join_seq } if !is_same_cluster => {
                self.on_join_withdrawn(from, join_seq)
            }
            Body::Removed { raft_id } if is_ours && raft_id == self.local.raft().id() => {
                self.leave()
            }
            Body::MembershipQuery { raft_id } if is_ours => {
                self.local.notify_if_removed(from, raft_id);
            }
            Body::Propose(request) if is_ours => self.on_proposal(request),
            Body::Raft(bytes) if is_ours => self.step(from, &bytes),
            Body::RejoinRejected { join_seq } if is_same_cluster => {
                // The generation that this node tried to join has removed it.
                if self.local.is_rejoining(generation, join_seq) {
                    self.leave();
                }
            }
            Body::Unsupported { seq, node } if is_ours => {
                self.proposals.on_unsupported(seq, node, &mut self.local)
            }
            Body::Rejoin => self.on_rejoin(from, cluster),
            Body::Adoption(config) => self.on_adopted_config(from, *config),
            Body::MembershipQuery { .. }
            | Body::Removed { .. }
            | Body::RejoinRejected { .. }
            | Body::Propose(_)
            | Body::Raft(_)
            | Body::Failover(_)
            | Body::Moved(_)
            | Body::Switchover { .. }
            | Body::SentinelPort(_)
            | Body::SentinelFailover
            | Body::Dataset { .. }
            | Body::Disband
            | Body::Unsupported { .. }
            | Body::Location(_)
            | Body::SettingsDigest(_)
            | Body::JoinWithdrawn { .. } => self.local.drop_frame(),
        }
    }

    fn step(&mut self, from: NodeId, bytes: &[u8]) {
        let Some(sender) = RaftNode::sender(bytes) else {
            return self.local.drop_frame();
        };
        if self.local.notify_if_removed(from, sender) {
            return;
        }
        match self.local.raft_mut().step(bytes) {
            Ok(()) => {
                self.contact.message_received();
                self.local.add_route(sender, from);
            }
            Err(InvalidMessage::Malformed(_)) => self.local.drop_frame(),
            Err(InvalidMessage::LostLog) => self.rejoin_with_lost_log(from),
        }
    }

    /// Wraps `body` in a frame with this node's ID, cluster and generation.
    pub fn frame(&self, body: Body) -> Frame {
        self.local.frame(body)
    }
}

fn admission(identity: &Identity, address: &Address) -> Admission {
    Admission {
        node: identity.node,
        join_seq: identity.join_seq,
        kind: identity.kind,
        address: address.clone(),
    }
}

#[cfg(test)]
mod tests;
