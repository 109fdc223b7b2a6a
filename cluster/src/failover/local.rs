//! This node's view of itself and of the Raft log, and the outbox of its effects.

use std::sync::Arc;

use super::locations::Locations;
use super::{
    DataState, Effect, HealthSample, LEASE_MS, LogView, Message, SeqNo, Settings, ShardSize, Stage,
    Step,
};
use crate::id::{NodeId, ShardId};
use crate::topology::{AckMode, Change, Role, Shard, Topology};

/// The inputs that all parts of the state machine read. Until the first [`LogView`], no node has a role or a vote.
#[derive(Debug)]
pub(super) struct LocalView {
    myself: NodeId,
    settings: Settings,
    log_view: Option<LogView>,
    /// `None` until the node has loaded its data.
    data: Option<DataState>,
    /// Sequence number of the last ping cycle.
    seq: SeqNo,
    health: HealthSample,
    started_at: u64,
    ticked_at: u64,
    /// When the replication link was last up; initially the start time.
    linked_at: u64,
    /// When this node was last loading its files.
    loading_at: u64,
    pub(super) locations: Locations,
    effects: Vec<Effect>,
}

impl LocalView {
    pub(super) fn new(myself: NodeId, incarnation: u64, settings: Settings, now: u64) -> LocalView {
        LocalView {
            myself,
            settings,
            log_view: None,
            data: None,
            seq: SeqNo {
                incarnation,
                number: 0,
            },
            health: HealthSample::default(),
            started_at: now,
            ticked_at: now,
            linked_at: now,
            loading_at: now,
            locations: Locations::default(),
            effects: Vec::new(),
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.myself
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(super) fn set_settings(&mut self, settings: Settings) {
        self.settings = settings;
    }

    pub(super) fn log(&self) -> Option<&LogView> {
        self.log_view.as_ref()
    }

    pub(super) fn set_log(&mut self, log_view: LogView) {
        self.log_view = Some(log_view);
    }

    pub(super) fn data(&self) -> Option<DataState> {
        self.data
    }

    pub(super) fn set_data(&mut self, data: Option<DataState>) {
        self.data = data;
    }

    pub(super) fn health(&self) -> &HealthSample {
        &self.health
    }

    pub(super) fn set_health(&mut self, health: HealthSample) {
        self.health = health;
    }

    /// Returns the time since the previous tick.
    pub(super) fn tick(&mut self, now: u64) -> u64 {
        if self.is_linked() {
            self.linked_at = now;
        }
        if self.data.is_none() {
            self.loading_at = now;
        }
        now.saturating_sub(std::mem::replace(&mut self.ticked_at, now))
    }

    pub(super) fn started_at(&self) -> u64 {
        self.started_at
    }

    pub(super) fn ticked_at(&self) -> u64 {
        self.ticked_at
    }

    pub(super) fn linked_at(&self) -> u64 {
        self.linked_at
    }

    pub(super) fn loading_at(&self) -> u64 {
        self.loading_at
    }

    pub(super) fn seq(&self) -> SeqNo {
        self.seq
    }

    pub(super) fn start_cycle(&mut self) {
        self.seq.number += 1;
    }

    /// Returns `number` as a sequence number of this incarnation.
    pub(super) fn seq_no(&self, number: u64) -> SeqNo {
        SeqNo { number, ..self.seq }
    }

    pub(super) fn topology(&self) -> Option<&Arc<Topology>> {
        self.log().map(|view| &view.topology)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.log().into_iter().flat_map(|log| log.voter_sets.all())
    }

    pub(super) fn member_count(&self) -> Option<usize> {
        Some(self.topology()?.members().len())
    }

    pub(super) fn replicas(&self, shard: ShardId) -> impl Iterator<Item = NodeId> {
        let replicas = self.topology().map(|topology| topology.replicas(shard));
        replicas.into_iter().flatten().map(|(node, _)| node)
    }

    /// Returns this node's shard, if it is the primary.
    pub(super) fn primary_shard(&self) -> Option<ShardId> {
        self.shard_of_primary(self.myself)
    }

    /// Returns the shard of which `node` is the primary, if it holds data.
    pub(super) fn shard_with_data(&self, node: NodeId) -> Option<ShardId> {
        let shard = self.shard_of_primary(node)?;
        self.holds_data(shard).then_some(shard)
    }

    pub(super) fn is_current(&self) -> bool {
        self.log().is_some_and(|view| view.is_current)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.log().and_then(|view| view.leader) == Some(self.myself)
    }

    /// Whether this node is a replica whose replication link is up.
    pub(super) fn is_linked(&self) -> bool {
        self.data.is_some_and(|data| data.is_linked)
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    pub(super) fn propose(&mut self, change: Change) {
        self.emit(Effect::Propose(change));
    }

    /// Logs and proposes the promotion of `node`, provided that the shard is still at `epoch`.
    pub(super) fn promote(&mut self, shard: ShardId, epoch: u64, node: NodeId, why: &'static str) {
        self.log_step(Stage::Proposed, shard, node, why);
        self.propose(Change::Promote {
            shard,
            expected_epoch: epoch,
            candidate: node,
        });
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        self.effects.push(Effect::Send { to, message });
    }

    pub(super) fn log_step(
        &mut self,
        stage: Stage,
        shard: ShardId,
        node: NodeId,
        reason: &'static str,
    ) {
        let epoch = self.shard(shard).map(|state| state.epoch);
        self.effects.push(Effect::Step(Step {
            stage,
            shard,
            epoch: epoch.unwrap_or_default(),
            node,
            reason,
        }));
    }

    pub(super) fn role(&self, node: NodeId) -> Option<Role> {
        self.topology()?.role(node)
    }

    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        let log_view = self.log_view.as_ref();
        log_view.is_some_and(|log_view| log_view.voter_sets.contains(node))
    }

    pub(super) fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.topology()?.shards().get(&id)
    }

    /// Whether the shard counts as holding keys, judged from the topology; see [`Topology::holds_data`].
    pub(super) fn holds_data(&self, id: ShardId) -> bool {
        self.log().is_some_and(|view| view.topology.holds_data(id))
    }

    /// Returns the node's shard if the node is a primary.
    pub(super) fn shard_of_primary(&self, node: NodeId) -> Option<ShardId> {
        match self.role(node) {
            Some(Role::Primary(shard)) => Some(shard),
            _ => None,
        }
    }

    /// Returns this node's shard, whether it is the primary or a replica.
    pub(super) fn member_shard(&self) -> Option<(ShardId, &Shard)> {
        let id = self.role(self.myself)?.shard()?;
        Some((id, self.shard(id)?))
    }

    /// Returns this node's shard and that shard's primary.
    pub(super) fn shard_and_primary(&self) -> Option<(ShardId, NodeId)> {
        self.member_shard().map(|(id, shard)| (id, shard.primary))
    }

    /// Returns this node's shard and the topology, if this node is a primary.
    pub(super) fn own_shard(&self) -> Option<(ShardId, Arc<Topology>)> {
        let shard = self.primary_shard()?;
        Some((shard, self.topology()?.clone()))
    }

    /// Returns whether every quorum includes this node, in which case it needs no lease.
    pub(super) fn is_in_every_quorum(&self) -> bool {
        let Some(log_view) = &self.log_view else {
            return false;
        };
        let voter_sets = &log_view.voter_sets;
        let votes =
            voter_sets.voters.contains(&self.myself) && voter_sets.pending.contains(&self.myself);
        votes && !voter_sets.can_lose_one()
    }

    /// Returns whether this node is the Raft leader and a quorum can form without one of the voters.
    pub(super) fn runs_failovers(&self) -> bool {
        self.is_leader() && self.can_lose_voter()
    }

    pub(super) fn can_lose_voter(&self) -> bool {
        self.log().is_some_and(|log| log.voter_sets.can_lose_one())
    }

    /// Whether the log records that the member saves no files.
    pub(super) fn is_diskless(&self, node: NodeId) -> bool {
        let shard = self.role(node).and_then(Role::shard);
        let shard = shard.and_then(|id| self.shard(id));
        shard.is_some_and(|shard| shard.copies.diskless.contains(&node))
    }

    pub(super) fn is_durable(&self) -> bool {
        let shard = self.member_shard();
        shard.is_some_and(|(_, shard)| shard.ack_mode == AckMode::Durable)
    }

    /// How many nodes the shard of `primary` needs to accept writes, with this node's settings.
    pub(super) fn write_quorum(&self, primary: NodeId) -> usize {
        let shard = self.topology().zip(self.shard_of_primary(primary));
        self.settings
            .write_quorum(shard.map(|(it, id)| (&**it, id)))
    }

    /// The size that `leader/replacement.rs` maintains. CLUSTER LAYOUT overrides the parameters, and leaves that job to
    /// `crate::planner`.
    pub(super) fn shard_size(&self) -> ShardSize {
        match self.log().and_then(|view| view.topology.goal()) {
            Some(_) => ShardSize::Undeclared,
            None => self.settings.shard_size,
        }
    }

    /// Whether this node has no role yet and may be given one.
    pub(super) fn is_spare(&self) -> bool {
        matches!(self.shard_size(), ShardSize::Replicas(_))
            && self.data.is_some()
            && self.is_unassigned(self.myself)
    }

    pub(super) fn is_unassigned(&self, node: NodeId) -> bool {
        let is_empty = |shard: &Shard| shard.slots.is_empty() && shard.importing.is_empty();
        self.shard_of_primary(node).is_some_and(|id| {
            self.shard(id).is_some_and(is_empty)
                && !self.holds_data(id)
                && self.replicas(id).next().is_none()
        })
    }

    /// Returns the longest grant that this node may give.
    pub(super) fn lease_limit_ms(&self) -> u64 {
        let recorded = self.topology().and_then(|it| it.lease_limit_ms());
        recorded.unwrap_or(LEASE_MS)
    }
}
