//! The parts of a simulated node outside the cluster state machine: the failover state machine, its clock and the
//! dataset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use almandine_cluster::driver::{DataRole, DetectorDriver, DetectorInput, Driver, NodeView};
use almandine_cluster::duplicates::Duplicates;
use almandine_cluster::failover::{
    Authority, HealthSample, Impairment, LogView, Now, Reason, SwitchoverState,
};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::replication_ids::Id;
use almandine_cluster::topology::{AckMode, Attempt, Role, Shard, Topology};

use super::data::Data;
use super::transfer::{Export, Import};

/// Returns the wall clock at a simulated time.
pub(crate) fn unix_ms(true_ms: u64) -> u64 {
    1_700_000_000_000 + true_ms
}

/// A monotonic clock with an offset and drift.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) offset_ms: u64,
    /// Positive if the clock runs fast.
    pub(crate) drift_ppm: i64,
}

impl Clock {
    pub(crate) fn now(self, true_ms: u64) -> Now {
        let drift = true_ms as i64 * self.drift_ppm / 1_000_000;
        Now {
            ms: (self.offset_ms + true_ms).saturating_add_signed(drift),
            unix_ms: unix_ms(true_ms),
        }
    }
}

/// A node's failover and replication state.
#[derive(Debug)]
pub(crate) struct NodeRuntime {
    pub(crate) clock: Clock,
    /// Absent while it runs.
    pub(crate) driver: Option<Box<Driver>>,
    pub(crate) detector: DetectorDriver,
    myself: Option<NodeId>,
    /// The role that the data plane has.
    pub(crate) data_role: Option<DataRole>,
    pub(crate) awaits_seeds: bool,
    /// How many of the first hosts are the node's seeds, and when it next dials them.
    pub(crate) seeds: usize,
    pub(crate) dial_at: u64,
    /// The topology, voters and Raft leader, as last passed to the failover state machine.
    pub(crate) log_view: Option<LogView>,
    /// Whether the node may serve as a primary.
    pub(crate) authority: Authority,
    /// Whether the node has been allowed to serve since its promotion.
    pub(crate) has_served: bool,
    /// Present if the node belongs to a replication group.
    pub(crate) group: Option<Duplicates>,
    pub(crate) data: Data,
    /// When the node finishes loading its files.
    pub(crate) loading_until: u64,
    /// The end of a write pause, on the node's clock.
    pub(crate) paused_until: Option<u64>,
    pub(crate) lagging: BTreeSet<NodeId>,
    /// When the node last tried to connect to its primary.
    pub(crate) attached_at: u64,
    /// Since when the other voters can form a quorum without this node, in simulator time.
    pub(crate) needs_lease_since: Option<u64>,
    /// Earlier sets of voters, with the simulator time at which the node replaced each.
    pub(crate) former_voters: Vec<(u64, BTreeSet<NodeId>)>,
    /// When the node last served a client as primary.
    pub(crate) served_at: Option<u64>,
    pub(crate) inbox: VecDeque<DetectorInput>,
    /// Whether the effects of an event are being applied.
    pub(crate) is_busy: bool,
    /// An injected fault that keeps the running node from serving.
    pub(crate) impairment: Option<Impairment>,
    /// The slot migration of which this node is the source. `imports` has those of which it is the target.
    pub(crate) export: Option<Export>,
    pub(crate) imports: BTreeMap<Attempt, Import>,
}

impl NodeRuntime {
    pub(crate) fn new(clock: Clock, data: Data) -> NodeRuntime {
        NodeRuntime {
            clock,
            driver: Some(Box::default()),
            detector: DetectorDriver::default(),
            myself: None,
            data_role: None,
            awaits_seeds: false,
            seeds: 0,
            dial_at: 0,
            log_view: None,
            authority: Authority::Denied(Reason::NotPrimary),
            has_served: false,
            group: None,
            data,
            loading_until: 0,
            paused_until: None,
            lagging: BTreeSet::new(),
            attached_at: 0,
            needs_lease_since: None,
            former_voters: Vec::new(),
            served_at: None,
            inbox: VecDeque::new(),
            is_busy: false,
            impairment: None,
            export: None,
            imports: BTreeMap::new(),
        }
    }

    /// Resets volatile state after a restart.
    pub(crate) fn restart(&mut self, id: Id, loading_until: u64) {
        let seeds = self.seeds;
        *self = NodeRuntime {
            loading_until,
            group: self.group.as_ref().map(|_| Duplicates::default()),
            ..NodeRuntime::new(self.clock, self.data.restarted(id))
        };
        if seeds > 0 {
            self.configure_seeds(seeds);
        }
    }

    /// Applies a view of the Raft log to the rest of the node, at the moment that the failover state machine handles
    /// it.
    pub(crate) fn apply_log_view(&mut self, view: &NodeView, true_ms: u64) {
        let log_view = &view.log;
        let can_be_replaced = [&log_view.voter_sets.voters, &log_view.voter_sets.pending];
        let can_be_replaced = can_be_replaced.iter().all(|set| set.len() >= 3);
        let since = self.needs_lease_since.unwrap_or(true_ms);
        self.needs_lease_since = can_be_replaced.then_some(since);
        if let Some(old) = &self.log_view
            && old.voter_sets.voters != log_view.voter_sets.voters
        {
            self.former_voters
                .push((true_ms, old.voter_sets.voters.clone()));
        }
        let before = self.primary_shard();
        (self.myself, self.log_view) = (Some(view.myself), Some(log_view.clone()));
        if self.primary_shard().is_none() || self.primary_shard() != before {
            self.has_served = false;
            self.data.replicas.clear();
        }
    }

    pub(crate) fn topology(&self) -> Option<&Topology> {
        Some(&self.log_view.as_ref()?.topology)
    }

    pub(crate) fn role(&self) -> Option<Role> {
        self.topology()?.role(self.myself?)
    }

    pub(crate) fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.topology()?.shards().get(&id)
    }

    /// Returns the shard's epoch in this node's view.
    pub(crate) fn epoch(&self) -> u64 {
        let shard = self.role().and_then(Role::shard);
        shard.and_then(|id| self.shard(id)).map_or(0, |it| it.epoch)
    }

    /// Returns the shard that this node believes it is primary of.
    pub(crate) fn primary_shard(&self) -> Option<ShardId> {
        match self.role() {
            Some(Role::Primary(shard)) => Some(shard),
            _ => None,
        }
    }

    /// Returns whether the node has proposed its own promotion as part of a planned failover.
    pub(crate) fn is_planned_promotion_pending(&self) -> bool {
        let failover = self.detector.failover();
        failover.is_some_and(|it| it.switchover_state() == SwitchoverState::InProgress)
    }

    /// Returns the primary to replicate from, or `None` until the node has caught up with the Raft log.
    pub(crate) fn upstream_primary(&self) -> Option<NodeId> {
        let follows = matches!(self.data_role, Some(DataRole::Replica(_)));
        match self.role() {
            Some(Role::Replica(shard)) if follows => Some(self.shard(shard)?.primary),
            _ => None,
        }
    }

    /// Returns the shard that the node may currently serve as primary, if that shard has slots or may import some.
    pub(crate) fn served_shard(&self, true_ms: u64) -> Option<ShardId> {
        let must_not_serve =
            self.awaits_seeds || !self.data_role.as_ref().is_some_and(DataRole::is_primary);
        let is_authorized = self.authority.is_valid(self.clock.now(true_ms).ms)
            && self.data.is_complete()
            && !must_not_serve;
        let primary_shard = self.primary_shard().filter(|_| is_authorized)?;
        let has_slots = !self.shard(primary_shard)?.slots.is_empty();
        // A shard without slots can be the target of an atomic slot migration.
        (has_slots || self.topology()?.is_managed()).then_some(primary_shard)
    }

    /// Returns whether the node has a complete copy of its shard's dataset.
    pub(crate) fn is_complete(&self) -> bool {
        self.data.is_complete()
            && self
                .detector
                .data()
                .is_some_and(|data_state| data_state.is_complete)
    }

    /// Starts a new replication ID if the node has just become able to act as a primary.
    pub(crate) fn start_serving(&mut self, id: Id, true_ms: u64) {
        if !self.has_served && self.served_shard(true_ms).is_some() {
            self.has_served = true;
            self.data.switch_id(id);
        }
    }

    /// Returns whether clients may write to `shard`, which this node serves.
    pub(crate) fn accepts_writes(&self, shard: ShardId, min_insync: usize, true_ms: u64) -> bool {
        let now = self.clock.now(true_ms).ms;
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        let is_enough = self.shard(shard).is_some_and(|shard_state| {
            shard_state.ack_mode == AckMode::Async
                || shard_state.in_sync.difference(&self.lagging).count() + 1 >= min_insync
        });
        !is_paused && is_enough && self.impairment.is_none()
    }

    /// Returns whether the node's data port is unreachable.
    pub(crate) fn is_isolated(&self) -> bool {
        self.impairment == Some(Impairment::Isolated)
    }

    /// Returns the health report that the failover state machine gets on every tick.
    pub(crate) fn health_sample(&self, holds_keys: bool) -> HealthSample {
        HealthSample {
            holds_keys,
            impairment: self.impairment.filter(|_| !self.is_isolated()),
            has_replica_contact: !self.is_isolated(),
            writes: self.data.log.len() as u64,
            ..HealthSample::default()
        }
    }
}
