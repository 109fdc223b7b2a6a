//! One node's part in the cluster: events in, ordered effects out.
//!
//! ```text
//!   Event ──▶ inbox.rs ▶ mod.rs ─┬─▶ meet.rs     who joins whom, and how
//!    (waits while the disk       ├─▶ address.rs  where this node is reached
//!                                ├─▶ adopt.rs    the cluster that Redis has left
//!     has something to keep)     ├─▶ ask.rs      what this node wants of the cluster, until it is done
//!                                ├─▶ confirm.rs  what it wants and has already
//!                                ├─▶ govern.rs   the leader: who takes part, who votes
//!                                ├─▶ placement.rs  which members should vote
//!                                ├─▶ merge.rs    two clusters of several nodes become one
//!                                ├─▶ group.rs    what is different in a replication group
//!                                ├─▶ leave.rs    out of the cluster, and alone again
//!                                ├─▶ force.rs    a failover without the primary
//!                                ├─▶ takeover.rs  takeovers that another generation would undo
//!                                ├─▶ lines.rs    other lines of history
//!                                ├─▶ freshness.rs  whether this node knows what was decided
//!                                ├─▶ pace.rs     how fast time passes for the log
//!                                └─▶ turns.rs    raft/, the log, turn by turn
//!                                      │
//!   Effect ◀── Persist, and when that is done: Send, Changed, Answer
//! ```
//!
//! While something is on its way to the disk no other event is looked at: nothing is said that rests on what may be lost.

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

/// Milliseconds that an [`Event::Tick`] stands for.
pub const TICK_MS: u64 = 25;
/// Ticks between two attempts (200 ms), and after which a client is told that it is in vain (5 s).
const AGAIN: u32 = 8;
const PATIENCE: u32 = 200;

/// What happens to a machine.
#[derive(Debug, Clone)]
pub enum Event {
    /// [`TICK_MS`] have passed.
    Tick,
    /// A frame of another node; `seen` = the address that it came from.
    Received { frame: Frame, seen: Option<IpAddr> },
    /// What [`Effect::Persist`] with this number has asked for is durable.
    Persisted { number: u64 },
    /// A client wants something changed; [`Effect::Answer`] follows.
    Propose { client: u64, order: Order },
    /// CLUSTER MEET; [`Effect::Answer`] follows.
    Meet {
        client: u64,
        ip: IpAddr,
        bus_port: u16,
    },
    /// CLUSTER RESET; [`Effect::Answer`] follows.
    Reset { client: u64, is_hard: bool },
    /// CLUSTER FAILOVER FORCE or TAKEOVER, said to this node; [`Effect::Answer`] follows. `is_in_sync` = it has every write
    /// that was acknowledged.
    Force {
        client: u64,
        is_takeover: bool,
        is_in_sync: bool,
    },
    /// The failure detector hears nothing of this node any more, or hears it again.
    Silent { node: NodeId, is_silent: bool },
    /// There is a link to this node, which comes from there.
    LinkUp { node: NodeId, seen: IpAddr },
    /// Nothing can be sent to this node at present.
    LinkLost { node: NodeId },
    /// The process that this node was is known to have ended: a leader need not be waited for.
    ProcessEnded { node: NodeId },
    /// The node is reached here from now on; without an IP, where others see it.
    Readdressed(Address),
    /// The node is reached at [`Machine::doubted_address`] all the same.
    FoundItself,
    /// Whether the node has keys: whoever has some stays when two meet.
    HoldsKeys(bool),
    /// Join the group of this node, whose history contains all local data.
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

/// What a machine wants done, in this order.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Make these durable, all or none, then say [`Event::Persisted`]. Never two at a time.
    Persist {
        number: u64,
        writes: Vec<Write>,
        /// A crash may as well leave only some of them.
        are_independent: bool,
    },
    /// To a node. The address is the one that the cluster knows; none = answer on the link that it has come over.
    Send {
        to: NodeId,
        address: Option<Address>,
        frame: Frame,
    },
    /// To an address of which no more is known.
    Dial {
        ip: IpAddr,
        bus_port: u16,
        frame: Frame,
    },
    /// [`Machine::topology`], [`Machine::identity`], [`Machine::is_current`] or who leads is another one.
    Changed,
    /// A client's request is done, or not.
    Answer {
        client: u64,
        outcome: Result<Applied, Refusal>,
    },
    /// The node must end at once, and not be started again with these records.
    Halt { reason: String },
}

/// Whom a fresh machine works for.
#[derive(Debug, Clone)]
pub struct Founder {
    pub node: NodeId,
    pub kind: Kind,
    pub address: Address,
    /// Of this replication group: whatever there is belongs to one shard. None = a cluster.
    pub group: Option<String>,
    /// What the cluster is to be when enough nodes have joined; none = CLUSTER commands say it.
    pub layout: Option<Layout>,
    /// Decides all its random choices.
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
    /// The last reported value of [`Machine::may_be_deposed`].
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
    /// A cluster of one that nobody has heard of; with what it wants done first.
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

    /// Goes on where the records end.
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

    /// What the cluster looks like from here.
    pub fn topology(&self) -> &Topology {
        &self.engine.state().topology
    }

    /// Where this node's data comes from.
    pub fn provenance(&self) -> Provenance {
        self.notes.provenance
    }

    /// Frames that could not be obeyed, since the start.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Takes an event; returns what is to be done now.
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
        // What has waited is looked at as a whole, and written down at once: one by one it could take longer than it takes others
        // to send more.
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
        // Each of these may end the log that the others are about.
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

    /// Whether the log has begun: between the word that a node is in and its first snapshot it has not.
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

    /// What this node says, within its cluster and generation.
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
