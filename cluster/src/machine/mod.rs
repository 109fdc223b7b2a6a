//! One node's cluster state machine: events in, ordered effects out.
//!
//! ```text
//!   Event ──▶ inbox ──▶ Machine ──▶ ready ──▶ Effect: Persist, then Send, Changed, Reply
//! ```
//!
//! No event is processed while a write is in flight, so no message or reply depends on state that a crash could lose.
//!
//! | module | contents |
//! |---|---|
//! | `address` | this node's own address |
//! | `adoption` | taking over a Redis cluster from its `nodes.conf` files |
//! | `assignment` | the role of the data plane |
//! | `departure` | leaving after CLUSTER FORGET or RESET |
//! | `forced_failover` | CLUSTER FAILOVER FORCE and TAKEOVER |
//! | `generation` | rejoining a higher generation |
//! | `group` | join rules for replication groups |
//! | `inbox` | events deferred during a write |
//! | `leader_contact` | time since the last contact with a Raft leader |
//! | `meet` | CLUSTER MEET and the join protocol |
//! | `membership` | admissions, removals and voter changes on the Raft leader |
//! | `merge` | merging two clusters of several nodes |
//! | `no_ops` | confirming changes that are already in effect |
//! | `peers` | reachability, zones and Raft IDs of peers |
//! | `placement` | choosing the voters |
//! | `proposals` | queueing and retrying this node's proposals |
//! | `read_index` | whether the local topology is current |
//! | `ready` | the Raft `Ready` loop and log replacement |
//! | `status` | read-only views of the Raft state |
//! | `store` | what the metadata store holds, and the write in flight |
//! | `takeover` | repeating a takeover that another generation undid |
//! | `tick_rate` | slowing the Raft clock on a slow disk |

mod address;
mod adopt;
mod ask;
mod assignment;
mod confirm;
mod force;
mod freshness;
mod govern;
mod group;
mod inbox;
mod leader_contact;
mod leave;
mod lines;
mod meet;
mod merge;
mod pace;
mod peers;
mod placement;
mod standing;
mod store;
mod takeover;
mod turns;

use std::collections::BTreeSet;
use std::net::IpAddr;

use self::address::OwnAddress;
use self::adopt::Adoption;
use self::ask::{Proposals, Proposer};
pub use self::assignment::Assignment;
use self::confirm::Confirming;
use self::force::{Forced, Forcing};
use self::freshness::Freshness;
use self::govern::MembershipQueue;
use self::inbox::Inbox;
use self::leader_contact::LeaderContact;
use self::leave::Departure;
use self::meet::{JoinAttempt, JoinDirection, Meeting};
use self::merge::MergeProgress;
use self::pace::TickRate;
use self::peers::Peers;
pub use self::standing::Voters;
use self::store::StoreState;
use self::turns::Pending;
use crate::dataset::{Lineage, Provenance};
use crate::frame::{Body, Frame, VERSION};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::id_generator::IdGenerator;
use crate::raft::state::State;
pub use crate::raft::state::{JoinRequest, Order, Request, Stamp};
use crate::raft::{Engine, InvalidMessage};
use crate::record::{self, Damaged, Generation, Identity, Notes, Records, Write};
use crate::refusal::Refusal;
use crate::switches::{Rule, is_off};
use crate::topology::{Address, Admission, Applied, Kind, Layout, Topology};

/// Duration of one [`Event::Tick`] in milliseconds.
pub const TICK_MS: u64 = 25;
/// The retry interval (200 ms), and the timeout of a client's request (5 s).
const AGAIN: u32 = 8;
const PATIENCE: u32 = 200;

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum Event {
    /// [`TICK_MS`] have passed.
    Tick,
    /// A frame has arrived from another node.
    Received { frame: Frame, seen: Option<IpAddr> },
    /// The [`Effect::Persist`] with this number is durable.
    Persisted { number: u64 },
    /// A client proposes a change; [`Effect::Reply`] follows.
    Propose { client: u64, order: Order },
    /// CLUSTER MEET; [`Effect::Reply`] follows.
    Meet {
        client: u64,
        ip: IpAddr,
        bus_port: u16,
    },
    /// CLUSTER RESET; [`Effect::Reply`] follows.
    Reset { client: u64, is_hard: bool },
    /// CLUSTER FAILOVER FORCE or TAKEOVER; [`Effect::Reply`] follows. `is_in_sync` is true if this node has every
    /// acknowledged write.
    Force {
        client: u64,
        is_takeover: bool,
        is_in_sync: bool,
    },
    /// The failure detector reports that `node` has become unreachable, or reachable again.
    Silent { node: NodeId, is_silent: bool },
    /// A cluster bus link to `node` is up.
    LinkUp { node: NodeId, seen: IpAddr },
    /// The last cluster bus link to `node` has closed.
    LinkLost { node: NodeId },
    /// The process of `node` is known to have exited. If it was the Raft leader, an election need not wait for the
    /// timeout.
    ProcessEnded { node: NodeId },
    /// This node's configured address has changed. Without an IP, the one that peers observe is used.
    Readdressed(Address),
    /// This node has reached itself at [`Machine::unconfirmed_address`].
    FoundItself,
    /// Whether this node has keys, which affects the join direction of a MEET.
    HoldsKeys(bool),
    /// Join the group of `via`, whose history contains all local data.
    Join {
        via: NodeId,
        cluster: ClusterId,
        address: Address,
        seen: Option<IpAddr>,
    },
    /// The `availability-zone` of a node, possibly of this one.
    Zone { node: NodeId, zone: String },
    /// Persist where the node's data comes from.
    Synced(Lineage),
}

/// An output of the state machine. The caller must execute effects in order.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Write these records atomically and durably, then deliver [`Event::Persisted`]. At most one write is in flight.
    Persist {
        number: u64,
        writes: Vec<Write>,
        /// If true, atomicity is not required: a crash may keep only some of the writes.
        are_independent: bool,
    },
    /// Send a frame to a node. If `address` is `None`, use the link that the node opened.
    Send {
        to: NodeId,
        address: Option<Address>,
        frame: Frame,
    },
    /// Send a frame to an address whose node ID is unknown.
    Dial {
        ip: IpAddr,
        bus_port: u16,
        frame: Frame,
    },
    /// [`Machine::topology`], [`Machine::identity`], [`Machine::is_current`] or the Raft leader has changed.
    Changed,
    /// Return the result of a request to its client.
    Answer {
        client: u64,
        outcome: Result<Applied, Refusal>,
    },
    /// The node must exit immediately and must not be restarted with these records.
    Halt { reason: String },
}

/// Settings for a node that has no stored state.
#[derive(Debug, Clone)]
pub struct Founder {
    pub node: NodeId,
    pub kind: Kind,
    pub address: Address,
    /// The name of the replication group, or `None` in cluster mode.
    pub group: Option<String>,
    /// The layout to apply once enough nodes have joined, or `None` if CLUSTER commands set up the cluster.
    pub layout: Option<Layout>,
    /// RNG seed.
    pub seed: u64,
}

/// One node's Raft and membership state machine. Each component keeps its fields private to its module.
#[derive(Debug)]
pub struct Machine {
    // Persisted state.
    identity: Identity,
    notes: Notes,
    engine: Engine,

    // Input and output.
    inbox: Inbox,
    store: StoreState,
    pace: TickRate,
    ids: IdGenerator,
    effects: Vec<Effect>,
    /// Number of dropped frames.
    dropped: u64,

    // What this node knows outside the log.
    own_address: OwnAddress,
    holds_keys: bool,
    peers: Peers,
    contact: LeaderContact,
    freshness: Freshness,
    /// The last reported value of [`Machine::pending_demotions`].
    deposable: BTreeSet<NodeId>,

    // Operations in progress.
    asks: Proposals,
    confirming: Vec<Confirming>,
    membership: MembershipQueue,
    meetings: Vec<Meeting>,
    join_attempt: JoinAttempt,
    merge: MergeProgress,
    adoption: Option<Adoption>,
    forcing: Option<Forcing>,
    departure: Departure,
}

impl Machine {
    /// Creates a new single-node cluster. Returns the state machine and its initial effects.
    pub fn found(founder: Founder) -> (Machine, Vec<Effect>) {
        let mut ids = IdGenerator::new(founder.seed);
        let (cluster, own) = (ClusterId::new(ids.id()), ShardId::new(ids.id()));
        let shard = founder.group.as_deref().map_or(own, group::shard);
        let identity = Identity {
            node: founder.node,
            kind: founder.kind,
            shard,
            cluster,
            generation: Generation {
                counter: 1,
                maker: founder.node,
            },
            raft_id: 1,
            join: 0,
            joining: None,
            sponsor: None,
            superior: None,
            start: 1,
            group: founder.group,
        };
        let admission = admission(&identity, &founder.address);
        let mut topology = Topology::alone(cluster, shard, admission);
        match identity.group {
            Some(_) => topology.own_everything(identity.node),
            None => topology.plan(founder.layout),
        }
        let state = State::new(topology);
        let log = Engine::first_log(1, state);
        let engine = Engine::new(1, log).expect("the first log is in order");
        let mut machine = Machine::with(identity, engine, founder.address, ids, 2..2);
        machine.persist_first();
        let effects = machine.take_effects();
        (machine, effects)
    }

    /// Restores the state machine from its stored records.
    pub fn recover(
        records: &Records,
        address: Address,
        seed: u64,
    ) -> Result<(Machine, Vec<Effect>), Damaged> {
        let (mut identity, log, held) = record::read(records)?;
        identity.start += 1;
        let engine = Engine::new(identity.raft_id, log).map_err(Damaged)?;
        let changed = record::of_identity(&identity);
        let mut machine = Machine::with(
            identity,
            engine,
            address,
            IdGenerator::new(seed),
            held.clone(),
        );
        machine.notes = record::read_notes(records)?;
        machine.store = StoreState::new(held, machine.notes);
        machine.persist(vec![changed], Pending::Nothing);
        let effects = machine.take_effects();
        Ok((machine, effects))
    }

    fn with(
        identity: Identity,
        engine: Engine,
        address: Address,
        ids: IdGenerator,
        held: std::ops::Range<u64>,
    ) -> Machine {
        let notes = Notes {
            provenance: Provenance::Unsynced,
            takeover: None,
        };
        let mut machine = Machine {
            identity,
            notes,
            engine,
            inbox: Inbox::default(),
            store: StoreState::new(held, notes),
            pace: TickRate::default(),
            ids,
            effects: Vec::new(),
            dropped: 0,
            own_address: OwnAddress::new(address),
            holds_keys: false,
            peers: Peers::default(),
            contact: LeaderContact::default(),
            freshness: Freshness::default(),
            deposable: BTreeSet::new(),
            asks: Proposals::default(),
            confirming: Vec::new(),
            membership: MembershipQueue::default(),
            meetings: Vec::new(),
            join_attempt: JoinAttempt::default(),
            merge: MergeProgress::default(),
            adoption: None,
            forcing: None,
            departure: Departure::default(),
        };
        machine.note_place();
        machine
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the topology as of the last applied entry.
    pub fn topology(&self) -> &Topology {
        &self.engine.state().topology
    }

    /// Returns where this node's data comes from.
    pub fn provenance(&self) -> Provenance {
        self.notes.provenance
    }

    /// Returns the number of frames dropped since startup.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Processes an event and returns the effects to execute.
    pub fn handle(&mut self, event: Event) -> Vec<Effect> {
        match event {
            Event::Persisted { number } if self.store.awaits(number) => {
                self.pace.wrote(self.inbox.ticks());
                self.persisted();
            }
            Event::Persisted { .. } => {}
            event if self.store.is_writing() => self.defer(event),
            event => {
                self.obey(event);
                self.pump();
            }
        }
        // Process deferred events as a batch with a single write. With one write each, they could arrive faster than
        // they are drained.
        while let Some(event) = self.next_event() {
            self.obey(event);
            while let Some(event) = self.next_event() {
                self.obey(event);
            }
            self.pump();
        }
        self.take_effects()
    }

    fn obey(&mut self, event: Event) {
        match event {
            Event::Tick => self.tick(),
            Event::Received { frame, seen } => self.receive(frame, seen),
            Event::Persisted { .. } => {}
            Event::Propose { client, order } => self.ask(Proposer::Client(client), order),
            Event::Meet {
                client,
                ip,
                bus_port,
            } => self.meet(client, ip, bus_port),
            Event::Reset { client, is_hard } => self.reset(client, is_hard),
            Event::Force {
                client,
                is_takeover,
                is_in_sync,
            } => self.force(Forced {
                client,
                is_takeover,
                is_in_sync,
            }),
            Event::Silent { node, is_silent } => self.peers.set_silent(node, is_silent),
            Event::LinkUp { node, seen } => self.greet(node, seen),
            Event::LinkLost { node } => {
                self.forget_seen(node);
                if let Some(member) = self.topology().member(node) {
                    let raft_id = member.raft_id;
                    self.engine.is_unreachable(raft_id);
                } else {
                    self.peers.remove_zone(node);
                }
            }
            Event::ProcessEnded { node } => {
                if let Some(member) = self.topology().member(node) {
                    let raft_id = member.raft_id;
                    self.engine.has_ended(raft_id);
                }
            }
            Event::Readdressed(address) => self.readdress(address),
            Event::Zone { node, zone } => self.peers.set_zone(node, zone),
            Event::FoundItself => self.found_itself(),
            Event::HoldsKeys(holds_keys) => self.holds_keys = holds_keys,
            Event::Join {
                via,
                cluster,
                address,
                seen,
            } => self.begin_joining(via, cluster, &address, seen),
            Event::Synced(lineage) => self.notes.provenance = Provenance::Synced(lineage),
        }
    }

    fn tick(&mut self) {
        self.peers.tick();
        if !self.is_superseded() {
            if self.pace.tick() {
                self.engine.tick();
            }
            self.engine.lead_if_alone();
            self.govern();
            self.welcome_again();
            self.tick_freshness();
            self.tick_address();
            self.repeat_takeover();
        }
        self.tick_asks();
        self.tick_confirming();
        self.tick_meetings();
        // Each of these can start replacing the log, after which the rest must not run.
        let ends = [
            Self::tick_adoption,
            Self::tick_reset,
            Self::tick_lost,
            Self::tick_farewell,
            Self::tick_force,
        ];
        for tick in ends {
            if !self.store.is_writing() {
                tick(self);
            }
        }
    }

    /// Whether the node has applied any of its log. False between admission and the first snapshot.
    fn knows_the_log(&self) -> bool {
        self.engine.log().applied() > 0
    }

    fn receive(&mut self, frame: Frame, seen: Option<IpAddr>) {
        if frame.from == self.identity.node {
            self.dropped += 1;
            return;
        }
        let is_kin = frame.cluster == self.identity.cluster;
        if is_kin {
            self.compare_lines(frame.from, frame.generation, &frame.body);
        }
        let is_own_line =
            frame.generation == self.identity.generation || is_off(Rule::LinesAreApart);
        let is_ours = is_kin && is_own_line && !self.is_superseded();
        match frame.body {
            Body::Hello(hello) => self.hello(frame.from, frame.cluster, hello, seen),
            Body::Join { applicant, line } => self.join(applicant, line, seen),
            Body::Accepted { raft_id, join } => {
                let generation = frame.generation;
                self.accepted(frame.from, frame.cluster, generation, raft_id, join);
            }
            Body::Merge(message) => self.receive_merge(frame.from, frame.cluster, is_ours, message),
            Body::Elsewhere { join } if !is_kin => self.let_go(frame.from, join),
            Body::Removed { raft_id } if is_ours && raft_id == self.engine.id() => self.leave(),
            Body::Lost { raft_id } if is_ours => {
                self.look_for(frame.from, raft_id);
            }
            Body::Ask(request) if is_ours => self.take(request),
            Body::Raft(bytes) if is_ours => self.step(frame.from, &bytes),
            Body::Dismissed { join } if frame.cluster == self.identity.cluster => {
                self.dismissed(frame.generation, join);
            }
            Body::Call => self.called(frame.from, frame.cluster),
            Body::Legacy(legacy) => self.hear_legacy(frame.from, *legacy),
            Body::Lost { .. }
            | Body::Removed { .. }
            | Body::Dismissed { .. }
            | Body::Ask(_)
            | Body::Raft(_)
            | Body::Failover(_)
            | Body::Moved(_)
            | Body::Succeed { .. }
            | Body::SentinelPort(_)
            | Body::Switch
            | Body::Dataset { .. }
            | Body::Disband
            | Body::Zone(_)
            | Body::Elsewhere { .. }
            | Body::Publish(_) => {
                self.dropped += 1;
            }
        }
    }

    fn step(&mut self, from: NodeId, bytes: &[u8]) {
        let Some(sender) = Engine::sender(bytes) else {
            self.dropped += 1;
            return;
        };
        if self.look_for(from, sender) {
            return;
        }
        match self.engine.step(bytes) {
            Ok(()) => {
                self.contact.message_received();
                self.peers.add_route(sender, from);
            }
            Err(InvalidMessage::Malformed(_)) => self.dropped += 1,
            Err(InvalidMessage::LostLog) => {
                let reason = "this node has lost what it had confirmed to the cluster".to_owned();
                self.effects.push(Effect::Halt { reason });
            }
        }
    }

    fn answer(&mut self, client: u64, outcome: Result<Applied, Refusal>) {
        self.effects.push(Effect::Answer { client, outcome });
    }

    /// Wraps `body` in a frame with this node's ID, cluster and generation.
    pub fn frame(&self, body: Body) -> Frame {
        Frame {
            version: VERSION,
            cluster: self.identity.cluster,
            generation: self.identity.generation,
            from: self.identity.node,
            body,
        }
    }

    fn send(&mut self, to: NodeId, body: Body) {
        let member = self.topology().member(to);
        let address = member.map(|member| member.address.clone());
        self.send_to(to, address, body);
    }

    fn send_to(&mut self, to: NodeId, address: Option<Address>, body: Body) {
        let frame = self.frame(body);
        self.effects.push(Effect::Send { to, address, frame });
    }

    fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }
}

fn admission(identity: &Identity, address: &Address) -> Admission {
    Admission {
        node: identity.node,
        join: identity.join,
        kind: identity.kind,
        address: address.clone(),
    }
}

#[cfg(test)]
mod tests;
