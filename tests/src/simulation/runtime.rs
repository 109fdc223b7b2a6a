//! The parts of a simulated node outside the cluster state machine: the failover state machine, its clock and the
//! dataset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use almandine_cluster::dataset::{Activity, Dataset, Lineage, Observation, Provenance};
use almandine_cluster::failover::{
    Authority, DataState, Event, Failover, HealthSample, Impairment, LogView, Now, Position,
    Reason, Settings,
};
use almandine_cluster::history::Id;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{AckMode, Attempt, Role, Shard, Topology};
use almandine_cluster::version::ClusterVersion;

use super::data::Data;
use super::group::GroupNode;
use super::transfer::{Export, Import};

/// Returns the wall clock at a simulated time.
pub(super) fn unix_ms(true_ms: u64) -> u64 {
    1_700_000_000_000 + true_ms
}

/// A monotonic clock with an offset and drift.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    pub(super) offset_ms: u64,
    /// Positive if the clock runs fast.
    pub(super) drift_ppm: i64,
}

impl Clock {
    pub(super) fn now(self, true_ms: u64) -> Now {
        let drift = true_ms as i64 * self.drift_ppm / 1_000_000;
        Now {
            ms: (self.offset_ms + true_ms).saturating_add_signed(drift),
            unix_ms: unix_ms(true_ms),
        }
    }
}

/// A node's failover and replication state.
#[derive(Debug)]
pub(super) struct NodeRuntime {
    pub(super) clock: Clock,
    pub(super) failover: Option<(NodeId, Failover)>,
    /// The topology, voters and Raft leader, as last passed to the failover state machine.
    pub(super) log_view: Option<LogView>,
    /// Whether the node may serve as a primary.
    pub(super) authority: Authority,
    /// Whether the node has been allowed to serve since its promotion.
    pub(super) has_served: bool,
    data_state: Option<DataState>,
    provenance_tracker: Dataset,
    /// The shard and primary that the node's data now comes from, until the cluster state machine is told to persist
    /// it.
    pub(super) lineage: Option<Lineage>,
    /// Present if the node belongs to a replication group.
    pub(super) group: Option<GroupNode>,
    pub(super) data: Data,
    /// When the node finishes loading its files.
    pub(super) loading_until: u64,
    /// The end of a write pause, on the node's clock.
    pub(super) paused_until: Option<u64>,
    pub(super) lagging: BTreeSet<NodeId>,
    pub(super) unreachable: BTreeSet<NodeId>,
    /// When the node last tried to connect to its primary.
    pub(super) attached_at: u64,
    /// Since when the other voters can form a quorum without this node, in simulator time.
    pub(super) needs_lease_since: Option<u64>,
    /// When the node last served a client as primary.
    pub(super) served_at: Option<u64>,
    pub(super) inbox: VecDeque<Event>,
    /// Whether the effects of an event are being applied.
    pub(super) is_busy: bool,
    /// An injected fault that keeps the running node from serving.
    pub(super) impairment: Option<Impairment>,
    /// The slot migration of which this node is the source. `imports` has those of which it is the target.
    pub(super) export: Option<Export>,
    pub(super) imports: BTreeMap<Attempt, Import>,
}

impl NodeRuntime {
    pub(super) fn new(clock: Clock, data: Data) -> NodeRuntime {
        NodeRuntime {
            clock,
            failover: None,
            log_view: None,
            authority: Authority::Denied(Reason::NotPrimary),
            has_served: false,
            data_state: None,
            provenance_tracker: Dataset::new(Provenance::Unsynced),
            lineage: None,
            group: None,
            data,
            loading_until: 0,
            paused_until: None,
            lagging: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            attached_at: 0,
            needs_lease_since: None,
            served_at: None,
            inbox: VecDeque::new(),
            is_busy: false,
            impairment: None,
            export: None,
            imports: BTreeMap::new(),
        }
    }

    /// Resets volatile state after a restart.
    pub(super) fn restart(&mut self, id: Id, loading_until: u64) {
        *self = NodeRuntime {
            loading_until,
            group: self.group.as_ref().map(|_| GroupNode::new()),
            ..NodeRuntime::new(self.clock, self.data.restarted(id))
        };
    }

    /// Queues the cluster state for the failover state machine, which is recreated if the node ID has changed.
    pub(super) fn queue_log_view(&mut self, machine: &Machine, settings: Settings, true_ms: u64) {
        let identity = machine.identity();
        let myself = identity.node;
        if self
            .failover
            .as_ref()
            .is_none_or(|(node, _)| *node != myself)
        {
            self.data_state = None;
            self.provenance_tracker = Dataset::new(machine.provenance());
            let now = self.clock.now(true_ms);
            let failover = Failover::new(myself, identity.incarnation, settings, now);
            self.failover = Some((myself, failover));
        }
        let before = self.log_view.as_ref().map(|before| &before.topology);
        let topology = before.filter(|before| ***before == *machine.topology());
        let topology = topology.cloned();
        let log_view = LogView {
            topology: topology.unwrap_or_else(|| Arc::new(machine.topology().clone())),
            voter_sets: machine.voter_sets(),
            leader: machine.leader(),
            is_current: machine.is_current(),
            pending_demotions: machine.pending_demotions(),
        };
        self.inbox.push_back(Event::LogChanged(log_view));
    }

    /// Applies a view of the Raft log to the rest of the node, at the moment that the failover state machine handles
    /// it.
    pub(super) fn apply_log_view(&mut self, log_view: &LogView, true_ms: u64) {
        let can_be_replaced = [&log_view.voter_sets.voters, &log_view.voter_sets.pending];
        let can_be_replaced = can_be_replaced.iter().all(|set| set.len() >= 3);
        let since = self.needs_lease_since.unwrap_or(true_ms);
        self.needs_lease_since = can_be_replaced.then_some(since);
        let before = self.primary_shard();
        self.log_view = Some(log_view.clone());
        if self.primary_shard().is_none() || self.primary_shard() != before {
            self.has_served = false;
            self.data.replicas.clear();
        }
    }

    pub(super) fn topology(&self) -> Option<&Topology> {
        Some(&self.log_view.as_ref()?.topology)
    }

    pub(super) fn role(&self) -> Option<Role> {
        let (node, _) = self.failover.as_ref()?;
        self.topology()?.role(*node)
    }

    pub(super) fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.topology()?.shards().get(&id)
    }

    /// Returns the shard's epoch in this node's view.
    pub(super) fn epoch(&self) -> u64 {
        let shard = self.role().and_then(Role::shard);
        shard.and_then(|id| self.shard(id)).map_or(0, |it| it.epoch)
    }

    /// Returns the shard that this node believes it is primary of.
    pub(super) fn primary_shard(&self) -> Option<ShardId> {
        match self.role() {
            Some(Role::Primary(shard)) => Some(shard),
            _ => None,
        }
    }

    /// Returns whether the node has proposed its own promotion as part of a planned failover.
    pub(super) fn is_planned_promotion_pending(&self) -> bool {
        let failover = self.failover.as_ref();
        failover.is_some_and(|(_, failover)| failover.handover_state() == "failover-in-progress")
    }

    /// Returns the primary to replicate from, or `None` until the node has caught up with the Raft log.
    pub(super) fn upstream_primary(&self) -> Option<NodeId> {
        let is_current = self.log_view.as_ref()?.is_current;
        match self.role() {
            Some(Role::Replica(shard)) if is_current => Some(self.shard(shard)?.primary),
            _ => None,
        }
    }

    /// Returns the shard that the node may currently serve as primary, if that shard has slots or may import some.
    pub(super) fn served_shard(&self, true_ms: u64) -> Option<ShardId> {
        let must_not_serve = self.group.as_ref().is_some_and(GroupNode::must_not_serve);
        let is_authorized = self.authority.is_valid(self.clock.now(true_ms).ms)
            && self.data.is_complete()
            && !must_not_serve;
        let primary_shard = self.primary_shard().filter(|_| is_authorized)?;
        let has_slots = !self.shard(primary_shard)?.slots.is_empty();
        // This cluster version adds atomic slot migration, in which a shard without slots can be the target.
        (has_slots || self.topology()?.version() >= ClusterVersion::MANAGED)
            .then_some(primary_shard)
    }

    /// Returns whether the node has a complete copy of its shard's dataset.
    pub(super) fn is_complete(&self) -> bool {
        self.data.is_complete()
            && self
                .data_state
                .is_some_and(|data_state| data_state.is_complete)
    }

    /// Starts a new replication ID if the node has just become able to act as a primary.
    pub(super) fn start_serving(&mut self, id: Id, true_ms: u64) {
        if !self.has_served && self.served_shard(true_ms).is_some() {
            self.has_served = true;
            self.data.switch_id(id);
        }
    }

    /// Returns whether clients may write to `shard`, which this node serves.
    pub(super) fn accepts_writes(&self, shard: ShardId, min_insync: usize, true_ms: u64) -> bool {
        let now = self.clock.now(true_ms).ms;
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        let is_enough = self.shard(shard).is_some_and(|shard_state| {
            shard_state.ack_mode == AckMode::Async
                || shard_state.in_sync.difference(&self.lagging).count() + 1 >= min_insync
        });
        !is_paused && is_enough && self.impairment.is_none()
    }

    /// Returns whether the node's data port is unreachable.
    pub(super) fn is_isolated(&self) -> bool {
        self.impairment == Some(Impairment::Isolated)
    }

    /// Returns the health report that the failover state machine gets on every tick.
    pub(super) fn health_sample(&self, holds_keys: bool) -> HealthSample {
        HealthSample {
            holds_keys,
            lacks_snapshot: false,
            impairment: self.impairment.filter(|_| !self.is_isolated()),
            has_replica_contact: !self.is_isolated(),
            writes: self.data.log.len() as u64,
        }
    }

    pub(super) fn position(&self) -> Position {
        Position {
            epoch: self
                .data_state
                .map_or(0, |data_state| data_state.position.epoch),
            offset: self.data.log.len() as u64,
        }
    }

    /// Reports the dataset's state to the failover state machine if it has changed.
    pub(super) fn refresh_data_state(&mut self, true_ms: u64) {
        let (Some((myself, _)), Some(log_view)) = (&self.failover, &self.log_view) else {
            return;
        };
        if true_ms < self.loading_until {
            return;
        }
        let observation = Observation {
            contents: self.data.contents,
            activity: match self.data.is_linked() {
                true => Activity::Replicating,
                false if self.has_served && self.served_shard(true_ms).is_some() => {
                    Activity::Serving
                }
                false => Activity::Idle,
            },
            history: &self.data.history,
            offset: self.data.log.len() as u64,
            priority: 100,
        };
        let (data_state, lineage) =
            self.provenance_tracker
                .observe(*myself, &log_view.topology, observation);
        self.lineage = lineage.or(self.lineage);
        if self.data_state != Some(data_state) {
            self.data_state = Some(data_state);
            self.inbox.push_back(Event::DataChanged(data_state));
        }
    }
}
