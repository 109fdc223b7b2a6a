//! Forms one replication group or cluster from new nodes, without losing keys or creating a second one. The *seeds* are
//! the nodes listed in `cluster-seeds`.
//!
//! - **First write.** A new group accepts writes only when all of its seeds are members: an absent seed may hold the
//!   data.
//! - **Joining a group** makes a node a replica. It joins only with writes paused, and only if it has no keys or the
//!   other side's history contains its own, as when both loaded the same backup.
//! - **Two groups** can form independently. The members of the one without unique data move to the other, one by one.
//! - **A cluster** with `cluster-primaries` has a *layout*: a size at which it assigns slots and replicas
//!   automatically. It forms around the first seed, so that it does not start as several multi-node clusters. A node
//!   with keys but no slots stays out, since the layout might make it a replica.
//! - **A layout of one node** is complete from the start, so only the first seed or a node with keys carries it out.
//! - **Slots that both sides claim** are released only by a joining node without keys, with writes paused.
//! - **A restored cluster** forms in the same way from nodes whose backups name their slots; see `restore.rs`.
//!
//! [`Bootstrap`] decides which *greetings* reach the Raft and membership state machine, [`Machine`]: `Hello` introduces
//! a node, `Dataset` adds its replication history, and `Disband` asks the members of a group to leave it.

mod restore;
mod seeds;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

pub use self::restore::BackupSlots;
use self::restore::Restore;
pub use self::seeds::Seeds;
use crate::frame::{Body, Frame, Hello};
use crate::id::{ClusterId, NodeId};
use crate::machine::{self, Machine};
use crate::planted::Bug;
use crate::provenance::Provenance;
use crate::refusal::Obstacle;
use crate::replication_ids::History;
use crate::slot::SlotSet;
use crate::topology::{Change, Homes};

/// Ticks for which an empty node collects greetings before it joins another empty node (200 ms).
const COLLECT_TICKS: u32 = 8;
/// Ticks for which a new cluster node listens for an existing cluster before it joins a new one (1 s).
const LISTEN_TICKS: u32 = 40;
/// Ticks for which a new seed that could serve alone listens for an existing deployment (3 s). Members dial their seeds
/// every 2 s.
const SINGLE_SEED_LISTEN_TICKS: u32 = 120;
/// Ticks after which two nodes with keys are reported as incompatible (1 s). Until then they compare histories.
const COMPARE_TICKS: u32 = 40;
/// Ticks for which a primary remembers the group that it has disbanded its own for (2 s).
const DESTINATION_TICKS: u32 = 80;
/// Limit on queued greetings, and on tracked incompatible peers.
const PEERS_MAX: usize = 1024;

/// The node's data, once its files are loaded.
#[derive(Debug, Clone)]
pub struct LocalData {
    pub holds_keys: bool,
    /// Whether the node is a replica whose replication link is up.
    pub is_linked: bool,
    /// The replication history and offset, if every write is recorded in the replication stream.
    pub position: Option<(History, u64)>,
}

/// A frame that bears on joining, and the address that it came from.
#[derive(Debug, Clone)]
pub struct Greeting {
    pub frame: Frame,
    pub source_ip: Option<IpAddr>,
}

/// An input of [`Bootstrap`].
#[derive(Debug, Clone)]
pub enum Event {
    /// [`machine::TICK_MS`] have passed.
    Tick,
    /// A `Hello`, `Dataset`, `Disband`, `SlotsTaken` or `SlotsKept` frame has arrived.
    Received(Box<Greeting>),
    /// [`Effect::PauseWrites`] is in force.
    WritesPaused,
}

/// An output of [`Bootstrap`]; effects are carried out in order.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Pass this event to the [`Machine`].
    Forward(machine::Event),
    /// Reply on the link to this node.
    Send { to: NodeId, body: Body },
    /// Reset this node, so that it can join another group.
    Leave,
    /// Start no more writes, and send [`Event::WritesPaused`] when none is running.
    PauseWrites,
    /// Apply [`Machine::assignment`], then end the pause.
    ResumeWrites,
    /// Log why this node cannot merge with a peer.
    ReportIncompatible(IncompatiblePeer),
    /// Log that this node and the peer at `ip` stay apart, because both sides have these slots.
    ReportSlotConflict { ip: Option<IpAddr>, slots: SlotSet },
}

/// A node that this one cannot merge with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompatiblePeer {
    pub ip: Option<IpAddr>,
    pub port: u16,
    pub obstacle: Obstacle,
}

/// The write pause around a decision to join.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Pause {
    #[default]
    None,
    Requested,
    /// In force for this many ticks.
    Collecting(u32),
    /// The [`Machine`] has received the greetings, but may queue them behind a disk write.
    Deciding,
}

/// Decides when a new node joins its peers and when it first serves.
#[derive(Debug, Default)]
pub struct Bootstrap {
    pub seeds: Seeds,
    /// Ticks since the files were loaded.
    age: u32,
    /// The cluster in which this node has stopped waiting for seeds.
    formed: Option<ClusterId>,
    pause: Pause,
    collected: Vec<Greeting>,
    /// The greeting for which this primary has disbanded its group, and the ticks until it is too old to use.
    destination: Option<(Greeting, u32)>,
    /// Incompatible peers, with the ticks until each is reported (`None` once it has been).
    incompatible_peers: BTreeMap<NodeId, (IncompatiblePeer, Option<u32>)>,
    /// The clusters with which a slot conflict has been reported.
    slot_conflicts: BTreeSet<ClusterId>,
    restore: Option<Restore>,
}

impl Bootstrap {
    /// Whether this node must not serve as a primary yet, because its group may exist elsewhere.
    pub fn awaits_seeds(&self, machine: &Machine, data: Option<&LocalData>) -> bool {
        let (identity, topology) = (machine.identity(), machine.topology());
        let has_peers = topology.members().len() > 1;
        let has_served = match machine.provenance() {
            // Replicas sync only from a primary that serves.
            Provenance::Synced(lineage) => lineage.cluster == identity.cluster,
            Provenance::Unsynced => false,
            Provenance::Unrecorded => has_peers || data.is_some_and(|data| data.holds_keys),
        };
        let was_promoted = has_peers && topology.current_epoch > 0;
        let is_formed = self.formed == Some(identity.cluster) || has_served || was_promoted;
        if identity.group.is_none() || is_formed {
            return false;
        }
        if Bug::IgnoredSeeds.is_planted() {
            return topology.members().len() <= self.seeds.count() / 2;
        }
        let is_listening = self.seeds.count() == 1 && self.age < SINGLE_SEED_LISTEN_TICKS;
        is_listening || self.seeds.missing(topology).next().is_some()
    }

    /// Replaces the seeds. A group that no longer waits does not start to wait for the new ones.
    pub fn reconfigure(&mut self, machine: &Machine, data: Option<&LocalData>, seeds: &[String]) {
        if let Some(data) = data {
            self.update_formed(machine, data);
        }
        self.seeds.configure(seeds);
    }

    fn update_formed(&mut self, machine: &Machine, data: &LocalData) {
        if !self.awaits_seeds(machine, Some(data)) {
            self.formed = Some(machine.identity().cluster);
        }
    }

    /// Whether this node may dial its seeds: some nodes must first know whether they have keys.
    pub fn may_dial_seeds(machine: &Machine, data: Option<&LocalData>) -> bool {
        match data {
            Some(data) => !(is_new_cluster(machine) && data.holds_keys),
            None => machine.identity().group.is_none() && !is_new_cluster(machine),
        }
    }

    /// Makes a new node claim the slots and the whole databases of the backup that it has loaded.
    pub fn start_restore(&mut self, machine: &Machine, slots: SlotSet, homes: Homes) {
        self.restore = machine
            .topology()
            .layout()
            .map(|layout| Restore::new(slots, homes, layout));
    }

    /// Returns the next change that a restore needs. Called on every tick.
    pub fn tick_restore(&mut self, machine: &Machine) -> Option<Change> {
        self.restore.take_if(|restore| restore.is_done(machine));
        self.restore.as_mut()?.tick(machine)
    }

    /// Whether a lone node may greet this seed. An empty node joins any node that has slots, so a restored node greets
    /// only the first seed; otherwise several clusters would form.
    pub fn may_greet(&self, machine: &Machine, seed: SocketAddr) -> bool {
        self.restore.is_none() || (!is_new_cluster(machine) && self.seeds.is_first(seed))
    }

    /// Whether this node has keys that keep it out of the cluster that is forming.
    pub fn has_stray_keys(machine: &Machine, data: &LocalData) -> bool {
        is_new_cluster(machine) && data.holds_keys && !is_whole_layout(machine)
    }

    /// Whether this node should start a cluster of one node now, instead of waiting to join one.
    fn should_claim_all_slots(&self, machine: &Machine, data: &LocalData) -> bool {
        is_whole_layout(machine)
            && self.restore.is_none()
            && (data.holds_keys
                || self.seeds.count() == 0
                || (self.age >= SINGLE_SEED_LISTEN_TICKS
                    && self.seeds.is_first_in(machine.topology())))
    }

    /// Takes an event and returns its effects. `data` is `None` while the node loads its files.
    pub fn handle(
        &mut self,
        machine: &Machine,
        data: Option<&LocalData>,
        event: Event,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        match (event, data) {
            (Event::Received(greeting), _) => self.receive(machine, data, *greeting, &mut effects),
            (Event::Tick, Some(data)) => self.tick(machine, data, &mut effects),
            (Event::WritesPaused, Some(data)) if self.pause == Pause::Requested => {
                self.pause = Pause::Collecting(0);
                self.decide(machine, data, &mut effects);
            }
            (Event::Tick | Event::WritesPaused, _) => {}
        }
        effects
    }

    fn tick(&mut self, machine: &Machine, data: &LocalData, effects: &mut Vec<Effect>) {
        self.age = self.age.saturating_add(1);
        self.update_formed(machine, data);
        effects.push(holds_keys_event(data));
        if self.should_claim_all_slots(machine, data) {
            effects.push(Effect::Forward(machine::Event::ClaimAllSlots));
        }
        self.follow_members(machine, effects);
        match &mut self.pause {
            Pause::Collecting(ticks) => {
                *ticks += 1;
                self.decide(machine, data, effects);
            }
            Pause::Deciding if !machine.is_persisting() => {
                self.pause = Pause::None;
                effects.push(Effect::ResumeWrites);
            }
            Pause::None | Pause::Requested | Pause::Deciding => {}
        }
        for (peer, due) in self.incompatible_peers.values_mut() {
            if *due == Some(0) {
                effects.push(Effect::ReportIncompatible(peer.clone()));
            }
            *due = due.and_then(|ticks| ticks.checked_sub(1));
        }
        let (identity, topology) = (machine.identity(), machine.topology());
        self.incompatible_peers.retain(|&node, (_, due)| {
            let has_merged = identity.joining.is_some() || topology.member(node).is_some();
            due.is_none() || !has_merged
        });
    }

    fn receive(
        &mut self,
        machine: &Machine,
        data: Option<&LocalData>,
        greeting: Greeting,
        effects: &mut Vec<Effect>,
    ) {
        let (frame, identity) = (&greeting.frame, machine.identity());
        let hello = match (&frame.body, data) {
            (Body::Hello(hello), _) => hello,
            (Body::Dataset { .. }, Some(data)) if can_join_without_loss(machine, data, frame) => {
                return match machine.is_unattached() || machine.has_join_expired() {
                    true => self.collect(greeting, effects),
                    false => self.disband(machine, data, &greeting, effects),
                };
            }
            (Body::SlotsTaken { join_seq, slots }, Some(data))
                if machine.local().awaits_admission(*join_seq) =>
            {
                if !data.holds_keys && machine.topology().members().len() == 1 {
                    return self.collect(greeting, effects);
                }
                effects.extend(self.report_slot_conflict(&greeting, slots));
                return effects.extend([holds_keys_event(data), forward(greeting)]);
            }
            (Body::SlotsKept(slots), _) => {
                effects.extend(self.report_slot_conflict(&greeting, slots));
                return effects.push(forward(greeting));
            }
            (Body::Disband, _) if frame.cluster == identity.cluster => {
                return effects.extend(
                    machine
                        .topology()
                        .is_primary(frame.from)
                        .then_some(Effect::Leave),
                );
            }
            _ => return,
        };
        let holds_keys = data.is_some_and(|data| data.holds_keys);
        let obstacle = machine
            .local()
            .join_obstacle(frame.cluster, hello, holds_keys);
        self.track_incompatible_peer(&greeting, hello, obstacle.clone());
        if frame.cluster == identity.cluster {
            return effects.push(forward(greeting));
        }
        if !Self::may_dial_seeds(machine, data)
            || !self.may_form_cluster(machine, hello, greeting.source_ip)
        {
            return;
        }
        let Some(data) = data.filter(|_| identity.group.is_some()) else {
            return effects.push(forward(greeting));
        };
        if let (Some(Obstacle::Keys), Some((history, offset))) = (&obstacle, &data.position) {
            let body = Body::Dataset {
                hello: machine.hello_with(holds_keys),
                history: history.encode(*offset),
            };
            let to = frame.from;
            effects.push(Effect::Send { to, body });
        }
        let is_empty = obstacle.is_none() && !holds_keys;
        if is_empty && machine.is_unattached() {
            return self.collect(greeting, effects);
        }
        if is_empty && machine.local().should_dissolve_for(frame.cluster, hello) {
            // Only a replica with a working link knows that its primary has no keys either.
            match data.is_linked {
                true => return effects.push(Effect::Leave),
                false => self.disband(machine, data, &greeting, effects),
            }
        }
        effects.extend([holds_keys_event(data), forward(greeting)]);
    }

    fn report_slot_conflict(&mut self, greeting: &Greeting, slots: &SlotSet) -> Option<Effect> {
        let is_new = self.slot_conflicts.len() < PEERS_MAX
            && self.slot_conflicts.insert(greeting.frame.cluster);
        is_new.then(|| Effect::ReportSlotConflict {
            ip: greeting.source_ip,
            slots: slots.clone(),
        })
    }

    /// Asks the other members to leave for the sender of `greeting`, if this node is the primary of a group that has never
    /// served.
    fn disband(
        &mut self,
        machine: &Machine,
        data: &LocalData,
        greeting: &Greeting,
        effects: &mut Vec<Effect>,
    ) {
        let (myself, topology) = (machine.identity().node, machine.topology());
        if topology.is_primary(myself) && self.awaits_seeds(machine, Some(data)) {
            let peers = topology.members().keys().filter(|&&node| node != myself);
            effects.extend(peers.map(|&to| Effect::Send {
                to,
                body: Body::Disband,
            }));
            self.destination = Some((greeting.clone(), DESTINATION_TICKS));
        }
    }

    /// Joins the other group as soon as the last member has left this one. If the primary waited for the next greeting,
    /// its former members could join it again first, any number of times.
    fn follow_members(&mut self, machine: &Machine, effects: &mut Vec<Effect>) {
        match self.destination.take() {
            Some((greeting, _)) if machine.is_unattached() => self.collect(greeting, effects),
            Some((greeting, ticks @ 1..)) => self.destination = Some((greeting, ticks - 1)),
            Some(_) | None => {}
        }
    }

    /// Whether a new cluster node may merge with the sender of `hello`.
    fn may_form_cluster(
        &self,
        machine: &Machine,
        hello: &Hello,
        source_ip: Option<IpAddr>,
    ) -> bool {
        let is_forming = match self.restore {
            // The node has yet to claim its slots.
            Some(_) if is_new_cluster(machine) => return false,
            Some(_) => machine.topology().members().len() == 1,
            None => is_new_cluster(machine) && !hello.summary.holds_data,
        };
        if !is_forming || hello.summary.members > 1 {
            return true;
        }
        // Any admission would carry out the layout, although its one node may be serving elsewhere.
        if is_whole_layout(machine) {
            return false;
        }
        let is_first = |ip: Option<IpAddr>, bus_port: u16| {
            ip.is_some_and(|ip| self.seeds.is_first(SocketAddr::new(ip, bus_port)))
        };
        let theirs = hello.address.bus_port;
        // A node without seeds is itself the seed of its peers.
        let involves_first = self.seeds.count() == 0
            || is_first(hello.receiver_ip, machine.address().bus_port)
            || is_first(source_ip, theirs)
            || is_first(hello.address.ip, theirs);
        involves_first && self.age >= LISTEN_TICKS
    }

    fn track_incompatible_peer(
        &mut self,
        greeting: &Greeting,
        hello: &Hello,
        obstacle: Option<Obstacle>,
    ) {
        let from = greeting.frame.from;
        let Some(obstacle) = obstacle else {
            self.incompatible_peers.remove(&from);
            return;
        };
        let due = if obstacle == Obstacle::Keys {
            COMPARE_TICKS
        } else {
            0
        };
        let peer = IncompatiblePeer {
            ip: hello.address.ip.or(greeting.source_ip),
            port: hello.address.port,
            obstacle,
        };
        let known = self
            .incompatible_peers
            .get(&from)
            .map(|(known, _)| &known.obstacle);
        if known != Some(&peer.obstacle) && self.incompatible_peers.len() < PEERS_MAX {
            self.incompatible_peers.insert(from, (peer, Some(due)));
        }
    }

    /// Holds a greeting that may make this node join, until writes are paused. Senders repeat the ones that are dropped.
    fn collect(&mut self, greeting: Greeting, effects: &mut Vec<Effect>) {
        if self.collected.len() < PEERS_MAX {
            self.collected.push(greeting);
        }
        match self.pause {
            Pause::None => {
                self.pause = Pause::Requested;
                effects.push(Effect::PauseWrites);
            }
            Pause::Deciding => self.pause = Pause::Collecting(0),
            Pause::Requested | Pause::Collecting(_) => {}
        }
    }

    /// Forwards the collected greetings, starting with those from nodes that have keys or peers.
    fn decide(&mut self, machine: &Machine, data: &LocalData, effects: &mut Vec<Effect>) {
        let is_established = |greeting: &Greeting| match &greeting.frame.body {
            Body::Hello(hello) => hello.summary.holds_data || hello.summary.members > 1,
            _ => true,
        };
        let is_collection_over = matches!(self.pause, Pause::Collecting(COLLECT_TICKS..));
        if !is_collection_over && !self.collected.iter().any(is_established) {
            return;
        }
        self.pause = Pause::Deciding;
        self.collected
            .sort_by_key(|greeting| !is_established(greeting));
        effects.push(holds_keys_event(data));
        for greeting in std::mem::take(&mut self.collected) {
            match &greeting.frame.body {
                // A write may have come in before the pause.
                Body::Dataset { hello, .. }
                    if can_join_without_loss(machine, data, &greeting.frame) =>
                {
                    effects.push(Effect::Forward(machine::Event::Join {
                        via: greeting.frame.from,
                        cluster: greeting.frame.cluster,
                        address: hello.address.clone(),
                        source_ip: greeting.source_ip,
                    }));
                }
                Body::Dataset { .. } => {}
                _ => effects.push(forward(greeting)),
            }
        }
    }
}

fn forward(Greeting { frame, source_ip }: Greeting) -> Effect {
    Effect::Forward(machine::Event::Received { frame, source_ip })
}

/// Returns the `HoldsKeys` event that precedes every forwarded greeting, so that the state machine never uses a stale
/// flag.
fn holds_keys_event(data: &LocalData) -> Effect {
    let holds_keys = data.holds_keys && !Bug::JoinWithKeys.is_planted();
    Effect::Forward(machine::Event::HoldsKeys(holds_keys))
}

/// Whether the node is alone and waits for enough peers to carry out `cluster-primaries`.
fn is_new_cluster(machine: &Machine) -> bool {
    let topology = machine.topology();
    topology.layout().is_some() && topology.members().len() == 1
}

/// Whether the node has no slots yet, and is by itself all that its layout calls for.
fn is_whole_layout(machine: &Machine) -> bool {
    let topology = machine.topology();
    is_new_cluster(machine)
        && topology.layout().is_some_and(|layout| layout.nodes() == 1)
        && topology.is_primary(machine.identity().node)
}

/// Whether this node can join the sender of a `Dataset` frame without losing a key. If both have the same data, a lone node joins a
/// group, and otherwise the side with the higher cluster ID joins.
fn can_join_without_loss(machine: &Machine, data: &LocalData, frame: &Frame) -> bool {
    let (Body::Dataset { hello, history }, Some((own, offset))) = (&frame.body, &data.position)
    else {
        return false;
    };
    let Ok((theirs, end)) = History::parse(history) else {
        return false;
    };
    let identity = machine.identity();
    let is_same_group = identity.group.is_some() && hello.group == identity.group;
    let has_peers = machine.topology().members().len() > 1;
    let ours = (*offset, has_peers, Reverse(identity.cluster));
    let yields = ours < (end, hello.summary.members > 1, Reverse(frame.cluster));
    is_same_group
        && frame.cluster != identity.cluster
        && own.common_offset(*offset, &theirs, end) == Some(*offset)
        && yields
}
