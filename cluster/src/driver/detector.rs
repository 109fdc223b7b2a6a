//! Runs [`Failover`], and refreshes the state of the dataset before every decision that depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::dataset::{Dataset, LoadedSnapshot, Observation, Provenance};
use crate::failover::{
    DataState, Effect, Event, Failover, LogView, Message, Now, Position, SeqNo, Settings,
};
use crate::id::NodeId;
use crate::machine::Machine;
use crate::replication_ids::Id;
use crate::topology::{Shard, Topology};
use crate::view::Verdict;

/// What the failure detector knows of the [`Machine`].
#[derive(Debug, Clone)]
pub struct NodeView {
    pub myself: NodeId,
    incarnation: u64,
    provenance: Provenance,
    pub log: LogView,
}

impl NodeView {
    pub(super) fn of(machine: &Machine, topology: Arc<Topology>) -> Self {
        NodeView {
            myself: machine.identity().node,
            incarnation: machine.identity().incarnation,
            provenance: machine.provenance(),
            log: LogView {
                topology,
                voter_sets: machine.voter_sets(),
                leader: machine.leader(),
                is_current: machine.is_current(),
                pending_demotions: machine.local().pending_demotions(),
                pending_lease_limit_ms: machine.local().raft().pending_lease_limit_ms(),
            },
        }
    }

    pub fn own_shard(&self) -> Option<&Shard> {
        let topology = &self.log.topology;
        topology.shards().get(&topology.member(self.myself)?.shard)
    }
}

#[derive(Debug)]
pub enum DetectorInput {
    View(Box<NodeView>),
    Event(Event),
    /// The dataset has been loaded, or the link to the primary is up or down.
    DataChanged,
    /// A full resync is about to replace the dataset with one that has this replication ID.
    ReplacementBegins(Id),
    /// That resync has replaced the dataset and its files, or has failed.
    ReplacementEnded,
    /// [`Effect::PauseWrites`] is in force at this replication offset.
    WritesPaused(SeqNo, u64),
}

impl From<Event> for DetectorInput {
    fn from(event: Event) -> Self {
        DetectorInput::Event(event)
    }
}

/// The node's parameters and data.
pub trait DataSource {
    fn settings(&self) -> Settings;
    /// Calls `read`, unless the node is loading its files.
    fn observe(&self, view: &NodeView, read: &mut dyn FnMut(Observation<'_>));
}

#[derive(Debug, Default)]
pub struct DetectorDriver {
    /// Replaced when the node gets a new ID.
    member: Option<Box<Member>>,
    /// The peers whose verdict is not `Reachable`.
    silent: BTreeMap<NodeId, Verdict>,
}

#[derive(Debug)]
struct Member {
    view: NodeView,
    failover: Failover,
    dataset: Dataset,
    data: Option<DataState>,
    snapshot: LoadedSnapshot,
}

impl DetectorDriver {
    pub fn failover(&self) -> Option<&Failover> {
        Some(&self.member.as_ref()?.failover)
    }

    pub fn view(&self) -> Option<&NodeView> {
        Some(&self.member.as_ref()?.view)
    }

    pub fn data(&self) -> Option<DataState> {
        self.member.as_ref()?.data
    }

    pub fn has_foreign_data(&self) -> bool {
        (self.member.as_ref()).is_some_and(|it| it.dataset.is_foreign())
    }

    pub fn is_silent(&self, node: NodeId) -> bool {
        self.silent.contains_key(&node)
    }

    /// Inputs before the first view are ignored.
    pub fn handle(
        &mut self,
        now: Now,
        source: &dyn DataSource,
        input: DetectorInput,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        if let DetectorInput::View(view) = &input {
            let view = NodeView::clone(view);
            match &mut self.member {
                Some(member) if member.view.myself == view.myself => member.view = view,
                member => {
                    effects.push(Effect::AwaitReplicas(BTreeSet::new()));
                    *member = Some(Box::new(Member {
                        failover: Failover::new(
                            view.myself,
                            view.incarnation,
                            source.settings(),
                            now,
                        ),
                        dataset: Dataset::new(view.provenance),
                        data: None,
                        snapshot: LoadedSnapshot::default(),
                        view,
                    }));
                }
            }
        }
        let Some(member) = &mut self.member else {
            return effects;
        };
        if matches!(input, DetectorInput::ReplacementEnded) {
            member.dataset.end_replacement();
        }
        if !matches!(&input, DetectorInput::Event(event) if !member.depends_on_data(event)) {
            member.refresh(now, source, &mut effects);
        }
        let event = match input {
            DetectorInput::View(view) => Some(Event::LogChanged(view.log)),
            DetectorInput::Event(event) => Some(event),
            DetectorInput::DataChanged | DetectorInput::ReplacementEnded => None,
            DetectorInput::ReplacementBegins(replid) => {
                let (dataset, view) = (&mut member.dataset, &member.view);
                let lineage = dataset.begin_replacement(view.myself, &view.log.topology, replid);
                effects.extend(lineage.map(Effect::Synced));
                None
            }
            DetectorInput::WritesPaused(attempt, offset) => {
                let epoch = member.data.map_or(0, |it| it.position.epoch);
                let position = Position { epoch, offset };
                Some(Event::Paused { attempt, position })
            }
        };
        match event.map(|event| member.failover.handle(now, event)) {
            Some(more) if effects.is_empty() => effects = more,
            more => effects.extend(more.unwrap_or_default()),
        }
        if effects.iter().any(|it| matches!(it, Effect::Verdicts(_))) {
            let peers = member.failover.peers().into_iter();
            let verdicts = peers.map(|(node, peer)| (node, peer.verdict));
            let silent = verdicts.filter(|&(_, verdict)| verdict != Verdict::Reachable);
            let before = std::mem::replace(&mut self.silent, silent.collect());
            for &node in BTreeSet::from_iter(before.keys().chain(self.silent.keys())) {
                let verdict = self.silent.get(&node);
                if verdict != before.get(&node) {
                    let verdict = verdict.copied().unwrap_or(Verdict::Reachable);
                    effects.push(Effect::Reachability { node, verdict });
                }
            }
        }
        effects
    }
}

impl Member {
    fn depends_on_data(&self, event: &Event) -> bool {
        match event {
            Event::Received { from, message } => match message {
                // It may come from a restarted member of this shard, which compares its offset with the reply's.
                Message::Ping(ping) if ping.claim.is_none() => {
                    let shard = self.view.own_shard();
                    shard.is_some_and(|it| it.primary == *from || it.in_sync.contains(from))
                }
                _ => matches!(message, Message::Switchover(_)),
            },
            Event::Tick | Event::LastTickOfCycle | Event::Forced { .. } => true,
            Event::RequestSwitchover { .. } | Event::RequestSwitchoverOrForce { .. } => true,
            _ => false,
        }
    }

    fn refresh(&mut self, now: Now, source: &dyn DataSource, effects: &mut Vec<Effect>) {
        let NodeView { myself, log, .. } = &self.view;
        let (before, snapshot_before) = (self.data.take(), self.snapshot);
        source.observe(&self.view, &mut |observation| {
            self.snapshot = (self.dataset).loaded_snapshot(*myself, &log.topology, observation);
            let (data, lineage) = self.dataset.observe(*myself, &log.topology, observation);
            effects.extend(lineage.map(Effect::Synced));
            self.data = Some(data);
        });
        if self.snapshot != snapshot_before {
            let event = Event::SnapshotChanged(self.snapshot);
            effects.extend(self.failover.handle(now, event));
        }
        if self.data != before {
            let event = self.data.map_or(Event::Reloading, Event::DataChanged);
            effects.extend(self.failover.handle(now, event));
        }
    }
}
