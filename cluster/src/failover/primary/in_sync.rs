//! The primary's management of the in-sync set: under `ack-mode durable`, the replicas that have every acknowledged
//! write and may be promoted. Also selects the replicas whose acknowledgements its replies wait for.
//!
//! ```text
//!   replica keeps up ──▶ AwaitReplicas with it ──▶ it catches up ──▶ SetInSync with it ──▶ committed: promotable
//!   replica lags for isr-timeout ──▶ SetInSync without it ──▶ committed ──▶ AwaitReplicas without it
//! ```
//!
//! The set in the log never shrinks below `min-insync`. Instead the primary reports the replicas that lag and refuses
//! writes, so those replicas keep every acknowledged write and stay eligible (Kafka's eligible leader replicas).
//!
//! Where every write is fsynced before its reply, two more rules keep a shard serving:
//!
//! - The last replica leaves the set only when a write waits for it. Until then it could still take over.
//! - The primary of a pair continues without its replica; see [`Solo`].
//!
//! A replica does not join while it reports an impairment or waits for its [`Readmission`], unless writes are refused
//! without it. One that keeps delaying replies leaves while other members can replace it; see [`Delays`].
//!
//! **No acknowledged write is lost:**
//!
//! - The primary waits for every replica that is promotable under the committed set or under one that it has proposed.
//! - A promoted replica stops acknowledging to the old primary, which blocks that primary's replies without relying on
//!   clocks.
//! - A new primary inherits the in-sync set, and waits for its members until their removal is committed.
//! - A restarted primary has forgotten its proposals. It waits for all replicas until its log is known to be current
//!   and a new proposal has been committed, which invalidates the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Primary;
use super::delays::Delays;
use super::lags::Lags;
use super::minimum::Minimum;
use super::mode::ModeChoice;
use super::predecessor::Predecessor;
use super::readmission::{Failure, Readmission};
use super::retention::Retention;
use super::solo::Solo;
use crate::failover::{Context, Effect, LocalView, Message, Stage};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Change, InSync, Role, Shard, Topology};

/// Maximum lag in bytes at which a replica may start to join the in-sync set, since writes then wait for it.
const JOIN_LAG_MAX: u64 = 1 << 20;
/// How long a proposal may take before it is made again.
const PROPOSAL_MS: u64 = 5000;

/// A sample of the replication offsets of a primary and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicationProgress {
    /// The primary's offset.
    pub offset: u64,
    /// The durably acknowledged offset of each connected replica.
    pub replicas: BTreeMap<NodeId, u64>,
    /// Replicas that are shutting down or have exited. They leave the in-sync set without waiting for `isr-timeout`.
    pub leaving: BTreeSet<NodeId>,
    /// Replicas whose key counts differ from the primary's. They leave at once too, and cannot join.
    pub differing: BTreeSet<NodeId>,
    /// The primary itself was slow, so linked replicas may take longer than `isr-timeout`.
    pub is_isr_timeout_extended: bool,
    /// A reply or a message waits for the replicas, or the data has a write that they have not confirmed.
    pub has_unconfirmed_writes: bool,
}

impl ReplicationProgress {
    /// Whether the replica must not be in the in-sync set, whatever its offset.
    fn excludes(&self, replica: NodeId) -> bool {
        self.leaving.contains(&replica) || self.differing.contains(&replica)
    }
}

/// Maintains the in-sync set while this node is a primary.
#[derive(Debug, Default)]
pub(super) struct InSyncTracker {
    mode: ModeChoice,
    pub(super) minimum: Minimum,
    state: Option<ShardSyncState>,
    /// Whether this node's log has been confirmed as current since startup.
    has_been_current: bool,
    /// The cluster in which this node was a primary with slots at the last check.
    cluster: Option<ClusterId>,
    retention: Option<Retention>,
    predecessor: Option<Predecessor>,
}

/// In-sync state of the shard for which this node is primary.
#[derive(Debug)]
struct ShardSyncState {
    shard: ShardId,
    /// The replicas that replies wait for. `None` forces the next [`Effect::AwaitReplicas`].
    awaited: Option<BTreeSet<NodeId>>,
    /// The committed in-sync set at the last check.
    in_sync: BTreeSet<NodeId>,
    /// The lagging members of the in-sync set, as last sent in [`Effect::Lagging`]. `applied_lagging` is the previous
    /// value, which has taken effect by now.
    lagging: BTreeSet<NodeId>,
    applied_lagging: BTreeSet<NodeId>,
    /// Number of in-sync replicas that do not lag.
    healthy: usize,
    lags: Lags,
    delays: Delays,
    solo: Solo,
    joining: Option<Joining>,
    proposed: Option<Proposed>,
    /// The shard revision for which a proposal from before the restart, or from the former primary, may be in flight.
    open_revision: Option<u64>,
    readmission: Readmission,
    /// The last replica whose attempt to join has failed. The next one in order gets the next turn.
    failed_last: Option<NodeId>,
}

/// A replica that replies already wait for, but that is not in the in-sync set yet.
#[derive(Debug, Clone, Copy)]
struct Joining {
    replica: NodeId,
    since: u64,
    /// The highest offset that may have been acknowledged without this replica, once known.
    target: Option<u64>,
}

/// The in-flight `SetInSync` proposals for one epoch and revision.
#[derive(Debug, Default)]
struct Proposed {
    expected_epoch: u64,
    expected_revision: u64,
    at: u64,
    /// The union of the proposed sets, since any of them may still be committed.
    replicas: BTreeSet<NodeId>,
    /// Whether async mode was proposed, which makes every replica promotable.
    is_async: bool,
}

impl Primary {
    /// Handles an operator's choice of `ack-mode`.
    pub(in crate::failover) fn request_mode(&mut self, mode: AckMode, local: &LocalView) {
        self.in_sync.mode.request(mode, local);
    }

    /// Makes the promise of [`Retention`] to the primary, if the shard needs it.
    pub(in crate::failover) fn promise_retention(
        &mut self,
        primary: NodeId,
        local: &mut LocalView,
    ) {
        if let Some(retention) = Retention::new(local.id(), local) {
            local.send(primary, Message::Retain(retention.revision));
            self.in_sync.retention = Some(retention);
        }
    }

    pub(in crate::failover) fn on_retention_promised(
        &mut self,
        from: NodeId,
        revision: u64,
        local: &mut LocalView,
    ) {
        if local.is_in_every_quorum() {
            local.emit(Effect::Retained(from, revision));
        }
        if let Some(retention) = Retention::new(from, local)
            && retention.revision == revision
        {
            self.in_sync.retention = Some(retention);
        }
    }

    pub(in crate::failover) fn retain_former_primary(&mut self, cx: &mut Context<'_>) {
        if let Some(retention) = &mut self.in_sync.retention {
            retention.propose(cx.now, cx.local, cx.detector);
        }
    }
}

impl InSyncTracker {
    /// Creates a tracker for a node that starts with `ack_mode` configured.
    pub(super) fn new(ack_mode: AckMode) -> InSyncTracker {
        InSyncTracker {
            mode: ModeChoice::new(ack_mode),
            ..InSyncTracker::default()
        }
    }

    /// Records whether this primary is offering its role to a replica, by a switchover or a step-down.
    pub(super) fn track_handover(&mut self, is_running: bool, local: &LocalView) {
        let (Some(state), Some((_, shard))) = (&mut self.state, local.member_shard()) else {
            return;
        };
        let may_continue_alone = local.is_in_every_quorum() && local.health().syncs_writes;
        (state.solo).track_handover(is_running && may_continue_alone, shard.revision);
    }

    pub(super) fn has_open_handover(&self) -> bool {
        (self.state.as_ref()).is_some_and(|state| state.solo.has_open_handover())
    }

    /// Returns the replicas that may lack acknowledged writes, although the in-sync set or a proposal has them.
    pub(super) fn left_behind(&self) -> BTreeSet<NodeId> {
        (self.state.as_ref()).map_or_default(|state| state.solo.left_behind().clone())
    }

    /// Call this only if this primary has not served.
    pub(super) fn reinstate_predecessor(&mut self, now: u64, local: &mut LocalView) {
        if let Some(node) = self.predecessor.and_then(|it| it.to_reinstate(local)) {
            self.admit(node, now, local);
        }
    }

    /// Proposes to add a replica without a sync. Call this only if this primary has incomplete data and has not served.
    pub(super) fn admit(&mut self, replica: NodeId, now: u64, local: &mut LocalView) {
        if let Some(state) = &mut self.state
            && !state.awaits_proposal(now)
            && let Some(shard) = local.shard(state.shard)
        {
            let replicas = shard.in_sync.iter().copied().chain([replica]).collect();
            local.propose(state.record_proposal(shard, shard.ack_mode, replicas, now));
            self.update(now, local);
        }
    }

    /// Whether this primary refuses writes because members of the in-sync set lag.
    pub(super) fn lacks_min_insync(&self) -> bool {
        (self.state.as_ref())
            .is_some_and(|state| !state.lagging.is_subset(state.solo.left_behind()))
    }

    /// Returns whether this primary has left its cluster without its slots since the last call. A node that is replaced
    /// and forgotten during a partition never sees its demotion: it becomes the primary of an empty shard with the same ID.
    fn detect_own_removal(&mut self, own: Option<&(ShardId, Arc<Topology>)>) -> bool {
        let with_slots = own.filter(|(id, topology)| topology.holds_data(*id));
        let cluster = with_slots.map(|(_, topology)| topology.cluster);
        let before = std::mem::replace(&mut self.cluster, cluster);
        let after = own.map(|(_, topology)| topology.cluster);
        cluster.is_none() && before.is_some() && after.is_some() && before != after
    }

    /// Makes replies wait for the committed in-sync set. Must run before other reactions to a log change.
    pub(super) fn update(&mut self, now: u64, local: &mut LocalView) {
        let own = local.own_shard();
        let id = own.as_ref().map(|(id, _)| *id);
        if self.detect_own_removal(own.as_ref())
            || id != self.state.as_ref().map(|state| state.shard)
        {
            if !Bug::LateAcknowledgement.is_planted() {
                local.emit(Effect::AbandonPendingWrites);
            }
            let before =
                std::mem::replace(&mut self.state, id.map(|id| ShardSyncState::new(id, now)));
            if before.is_some_and(|state| !state.lagging.is_empty()) {
                local.emit(Effect::Lagging(BTreeSet::new()));
            }
            if id.is_none() {
                local.emit(Effect::AwaitReplicas(BTreeSet::new()));
            }
        }
        let is_starting = !self.has_been_current && !Bug::ForgottenProposal.is_planted();
        self.has_been_current |= local.is_current();
        if is_starting && let Some(forgotten) = Retention::new(local.id(), local) {
            self.retention = Some(forgotten.passive());
        }
        let current = own
            .as_ref()
            .and_then(|(id, topology)| Some((topology, topology.shards().get(id)?)));
        let (Some((topology, shard)), Some(state)) = (current, &mut self.state) else {
            // A promotion in a replayed log says nothing about whether this node has served since.
            self.predecessor = Predecessor::of(local).filter(|_| self.has_been_current);
            self.mode.forget_downgrade();
            return;
        };
        let is_async = shard.ack_mode == AckMode::Async;
        if is_async {
            self.mode.forget_downgrade();
        }
        let is_promised = |retention: &Retention| retention.promoted(local).is_some();
        if is_starting || self.retention.as_ref().is_some_and(is_promised) {
            state.open_revision = Some(shard.revision);
        }
        state.drop_stale_proposals(shard);
        let in_sync = &shard.in_sync;
        state
            .joining
            .take_if(|joining| in_sync.contains(&joining.replica));
        let min_insync = self.minimum.nodes(local);
        let healthy = in_sync.difference(&state.applied_lagging).count();
        let before = std::mem::replace(&mut state.healthy, healthy);
        if before + 1 >= min_insync && healthy + 1 < min_insync && !is_async {
            // Pending writes can no longer reach `min-insync` nodes.
            local.emit(Effect::AbandonPendingWrites);
            state.awaited = None;
        }
        let before = std::mem::replace(&mut state.in_sync, in_sync.clone());
        // A change to async mode empties the set, and so does FORCE in a pair, which leaves one voter. Neither is a
        // failure of its members.
        let are_failures = !is_async && local.voters().count() > 1;
        for &replica in before.difference(in_sync).filter(|_| are_failures) {
            state.record_failure(replica, Failure::Removed, now, local);
        }
        self.update_awaited(topology, shard, local);
    }

    fn update_awaited(&mut self, topology: &Topology, shard: &Shard, local: &mut LocalView) {
        let mode = self.mode.wanted(shard, local);
        let Some(state) = &mut self.state else {
            return;
        };
        let replicas = topology.replicas(state.shard);
        let awaited = state.replicas_to_await(mode, replicas.map(|(replica, _)| replica));
        if state.awaited.as_ref() != Some(&awaited) {
            state.awaited = Some(awaited.clone());
            local.emit(Effect::AwaitReplicas(awaited));
        }
    }

    /// Proposes in-sync set changes from offsets sampled after the last [`Effect::AwaitReplicas`] took effect.
    ///
    /// A primary that has lost data or may be stale must not remove replicas: they may have data that it lacks, and
    /// they cannot sync from it. Call this only while the primary can claim its lease.
    pub(super) fn on_progress(&mut self, progress: &ReplicationProgress, cx: &mut Context<'_>) {
        self.mode.record_async_choice(cx);
        let Some((id, topology)) = cx.local.own_shard() else {
            return;
        };
        let (now, detector, shard) = (cx.now, cx.detector, &topology.shards()[&id]);
        let mode = self.mode.wanted(shard, cx.local);
        let min_insync = self.minimum.nodes(cx.local);
        let Some(state) = &mut self.state else {
            return;
        };
        let allowance_ms = detector.longest_allowance_ms();
        let expected = (state.lags).expected_offset(progress.offset, allowance_ms / 2, now);
        let members = topology.replicas(id).map(|(replica, _)| replica);
        let candidates = members.filter(|&replica| {
            shard.ack_mode == AckMode::Durable
                && !shard.in_sync.contains(&replica)
                && !detector.suspects_node(replica)
                && keeps_up(progress, replica, expected)
        });
        let timeout_ms = (cx.local.settings().isr_timeout_ms).saturating_add(allowance_ms);
        let has_left = |node: &NodeId| topology.role(*node) != Some(Role::Replica(id));
        state
            .joining
            .take_if(|it| has_left(&it.replica) || progress.excludes(it.replica));
        // The log refuses a set that names a removed replica, and writes wait for that replica until another set is committed.
        let is_refused =
            (state.proposed.iter()).any(|proposal| proposal.replicas.iter().any(has_left));
        state.lags.record(&state.in_sync, progress, detector, now);
        state.advance_joining(progress, candidates, min_insync, timeout_ms, cx);
        let mut replicas = state.desired_set(mode, progress, timeout_ms, now);
        let is_durable = mode == AckMode::Durable;
        let is_cut_off = cx.local.is_in_every_quorum() && !cx.reaches_quorum();
        let needs_replica = is_cut_off && state.solo.has_open_handover();
        let min_insync = min_insync.max(1 + usize::from(needs_replica));
        let may_be_only_copy = is_durable && min_insync == 1 && cx.local.health().syncs_writes;
        let is_alone = may_be_only_copy && is_cut_off;
        if is_alone && progress.has_unconfirmed_writes {
            let members = topology.replicas(id).map(|(replica, _)| replica);
            let keeps_pace =
                |it: &NodeId| replicas.contains(it) && progress.replicas.contains_key(it);
            state.leave_behind(members.filter(|it| !keeps_pace(it)));
        }
        replicas = &replicas - state.solo.left_behind();
        state.remove_slow(&mut replicas, progress, min_insync, cx);
        let left_behind = state.solo.left_behind();
        if may_be_only_copy && replicas.is_empty() && !progress.has_unconfirmed_writes {
            replicas = &(&shard.in_sync - &progress.differing) - left_behind;
        }
        let lagging = if is_durable && replicas.len() + 1 < min_insync {
            &shard.in_sync - &replicas
        } else {
            &shard.in_sync & left_behind
        };
        replicas.extend(lagging.difference(left_behind));
        let local = &mut *cx.local;
        state.report_lagging(lagging, local);
        let differs = mode != shard.ack_mode || replicas != shard.in_sync;
        let is_unsettled = is_durable && state.solo.needs_revision();
        let is_due = differs || is_refused || is_unsettled || state.must_await_all(mode);
        // A proposal that cannot be committed would only delay the one that is due when the quorum returns.
        let is_futile = is_alone || needs_replica || detector.is_stranded(local);
        if is_due && !state.awaits_proposal(now) && !is_futile {
            local.propose(state.record_proposal(shard, mode, replicas, now));
        }
        self.update_awaited(&topology, shard, local);
    }
}

impl ShardSyncState {
    fn new(shard: ShardId, now: u64) -> ShardSyncState {
        ShardSyncState {
            shard,
            awaited: None,
            in_sync: BTreeSet::new(),
            lagging: BTreeSet::new(),
            applied_lagging: BTreeSet::new(),
            healthy: 0,
            lags: Lags::new(now),
            delays: Delays::default(),
            solo: Solo::default(),
            joining: None,
            proposed: None,
            open_revision: None,
            readmission: Readmission::default(),
            failed_last: None,
        }
    }

    /// Returns whether a forgotten or obsolete proposal could make any replica promotable.
    fn must_await_all(&self, mode: AckMode) -> bool {
        let is_async = self.proposed.as_ref().is_some_and(|it| it.is_async);
        self.open_revision.is_some() || (is_async && mode == AckMode::Durable)
    }

    /// Returns the replicas that are, may already be, or are about to be in the in-sync set.
    fn replicas_to_await(
        &self,
        mode: AckMode,
        replicas: impl Iterator<Item = NodeId>,
    ) -> BTreeSet<NodeId> {
        let proposed = self.proposed.iter().flat_map(|proposal| &proposal.replicas);
        let joining = self.joining.iter().map(|joining| &joining.replica);
        let all = self.in_sync.iter().chain(proposed).chain(joining);
        let promotable = if self.must_await_all(mode) {
            BTreeSet::from_iter(replicas)
        } else {
            all.copied().collect()
        };
        &promotable - self.solo.left_behind()
    }

    /// Stops waiting for these replicas, until neither the set nor a proposal has them.
    fn leave_behind(&mut self, replicas: impl Iterator<Item = NodeId>) {
        self.solo.leave_behind(replicas);
        (self.joining).take_if(|it| self.solo.left_behind().contains(&it.replica));
    }

    fn report_lagging(&mut self, lagging: BTreeSet<NodeId>, local: &mut LocalView) {
        // `lagging` refuses new writes now; `applied_lagging` abandons pending ones a tick later. Otherwise a write
        // could start after the abandonment and wait forever for the lagging replica.
        self.applied_lagging = std::mem::replace(&mut self.lagging, lagging);
        if self.lagging != self.applied_lagging {
            local.emit(Effect::Lagging(self.lagging.clone()));
        }
    }

    /// Drops proposals that can no longer succeed because the shard's epoch or revision has changed.
    fn drop_stale_proposals(&mut self, shard: &Shard) {
        self.proposed.take_if(|proposal| {
            (proposal.expected_epoch, proposal.expected_revision) != (shard.epoch, shard.revision)
        });
        let is_async = shard.ack_mode == AckMode::Async;
        self.open_revision
            .take_if(|revision| is_async || *revision != shard.revision);
        if self.proposed.is_none() && self.open_revision.is_none() {
            self.solo.forget_removed(&shard.in_sync);
        }
    }

    fn awaits_proposal(&self, now: u64) -> bool {
        let proposed = self.proposed.as_ref();
        proposed.is_some_and(|proposal| now < proposal.at + PROPOSAL_MS)
    }

    /// Records a proposal of this mode and set, and returns its change.
    fn record_proposal(
        &mut self,
        shard: &Shard,
        ack_mode: AckMode,
        replicas: BTreeSet<NodeId>,
        now: u64,
    ) -> Change {
        let proposal = self.proposed.get_or_insert_with(|| Proposed {
            expected_epoch: shard.epoch,
            expected_revision: shard.revision,
            ..Proposed::default()
        });
        proposal.at = now;
        proposal.is_async |= ack_mode == AckMode::Async;
        proposal.replicas.extend(&replicas);
        Change::SetInSync(InSync {
            shard: self.shard,
            expected_epoch: shard.epoch,
            expected_revision: shard.revision,
            ack_mode,
            replicas,
        })
    }

    fn record_failure(
        &mut self,
        replica: NodeId,
        failure: Failure,
        now: u64,
        local: &mut LocalView,
    ) {
        self.readmission.record(replica, failure, now);
        if !self.readmission.is_due(replica, now) {
            let reason = match failure {
                Failure::Removed => "it has left the set repeatedly",
                Failure::JoinFailed => "it has not caught up while writes waited for it",
            };
            local.log_step(Stage::ReadmissionDelayed, self.shard, replica, reason);
        }
    }

    /// Lets one of the `candidates` at a time catch up.
    fn advance_joining(
        &mut self,
        progress: &ReplicationProgress,
        candidates: impl Iterator<Item = NodeId>,
        min_insync: usize,
        timeout_ms: u64,
        cx: &mut Context<'_>,
    ) {
        let (now, standings, local) = (cx.now, cx.standings, &mut *cx.local);
        let is_proposed = self.proposed.is_some();
        // While writes are refused, an attempt stalls no writer. Even an impaired replica may still confirm writes, for
        // example if only its snapshots fail.
        let is_needed = self.in_sync.difference(&self.lagging).count() + 1 < min_insync;
        let is_impaired = |replica| standings.peer_status(replica, now).impairment.is_some();
        let has_failed = |joining: &Joining| {
            now > joining.since + timeout_ms || (is_impaired(joining.replica) && !is_needed)
        };
        match &mut self.joining {
            Some(joining) if !is_proposed && has_failed(joining) => {
                let replica = joining.replica;
                (self.joining, self.failed_last) = (None, Some(replica));
                if !is_needed {
                    self.record_failure(replica, Failure::JoinFailed, now, local);
                }
            }
            Some(joining) => joining.target = joining.target.or(Some(progress.offset)),
            None if !is_proposed => {
                let is_due = |replica| self.readmission.is_due(replica, now);
                let next = candidates
                    .filter(|it| {
                        !self.solo.left_behind().contains(it) && !self.delays.excludes(*it)
                    })
                    .filter(|&it| is_needed || (!is_impaired(it) && is_due(it)))
                    .min_by_key(|&it| (is_impaired(it), Some(it) <= self.failed_last, it));
                self.joining = next.map(|replica| Joining {
                    replica,
                    since: now,
                    target: None,
                });
            }
            None => {}
        }
    }

    /// Removes the replicas that keep delaying replies from the desired set.
    fn remove_slow(
        &mut self,
        replicas: &mut BTreeSet<NodeId>,
        progress: &ReplicationProgress,
        min_insync: usize,
        cx: &mut Context<'_>,
    ) {
        self.delays.record(&*replicas & &self.in_sync, progress, cx);
        let review = self.delays.review(min_insync, cx);
        if let Some(replica) = review.removed {
            let reason = "it keeps delaying replies";
            (cx.local).log_step(Stage::SlowReplica, self.shard, replica, reason);
        }
        for replica in review.recalled {
            self.readmission.waive(replica, cx.now);
        }
        replicas.retain(|&it| !self.delays.excludes(it));
    }

    /// Returns the in-sync set that the current offsets call for.
    fn desired_set(
        &self,
        mode: AckMode,
        progress: &ReplicationProgress,
        timeout_ms: u64,
        now: u64,
    ) -> BTreeSet<NodeId> {
        if mode == AckMode::Async {
            return BTreeSet::new();
        }
        let mut replicas = self.lags.punctual(timeout_ms, now);
        let has_caught_up = |joining: &Joining| {
            let acked = progress.replicas.get(&joining.replica);
            acked.is_some_and(|&acked| joining.target.is_some_and(|target| acked >= target))
        };
        let joined = self.joining.filter(has_caught_up);
        replicas.extend(joined.map(|joining| joining.replica));
        replicas.retain(|replica| !progress.excludes(*replica));
        replicas
    }
}

/// Returns whether a replica is close enough to the `expected` offset for writes to wait for it.
fn keeps_up(progress: &ReplicationProgress, replica: NodeId, expected: u64) -> bool {
    let acked = progress.replicas.get(&replica);
    acked.is_some_and(|acked| acked.saturating_add(JOIN_LAG_MAX) >= expected)
        && !progress.excludes(replica)
}
