//! Automatic failover: the Raft leader fences a failed primary, then proposes a promotion. A primary is *fenced* once a
//! quorum confirms that its lease has expired and promises not to renew it.
//!
//! ```text
//!   failed ──▶ Fence{primary, epoch, attempt} to the voters ──▶ Fenced by a quorum ──▶ Promote{expected epoch, candidate}
//!     │          resent every 100 ms                           │
//!     └── reachable again: Unfence                             └── new attempt after 1.5 s, or 1 s after a proposal
//! ```
//!
//! A voter replies once it suspects the primary itself and its last grant (renewal) of the lease has expired. It then
//! promises not to renew the lease for a while. The promise covers only the given config epoch: if the same node is
//! primary at a higher epoch, no proposal for the old one can succeed. A stale leader is harmless, because its proposal
//! is not committed and promises expire.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::restart::is_recent;
use super::standing::Gap;
use super::{
    DataState, Failover, LocalView, Message, Position, RETRY_MS, SeqNo, Stage, VOTER_LEASE_MS,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};
use crate::view::{OVERDUE_PRIMARY, Verdict};

/// How long a voter keeps its promise, by its own clock.
const PROMISE_MS: u64 = 2000;
/// Duration of a fencing attempt on the leader's clock. Shorter than a promise even with clock drift.
const ATTEMPT_MS: u64 = 1500;
/// How long a proposal may take before it counts as lost.
const PROPOSAL_MS: u64 = 1000;
/// A node that runs sends its next heartbeat within this time, also in a large cluster.
const OVERDUE_MS: u64 = 300;

/// The Raft leader's request to stop renewing a primary's lease.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct Fence {
    pub primary: NodeId,
    /// The shard epoch that the promotion will expect.
    pub epoch: u64,
    /// The leader's fencing attempt; increases monotonically.
    pub attempt: SeqNo,
}

/// A voter's promise not to renew the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Fenced {
    pub fence: Fence,
    /// Time since the voter last received a report from the primary.
    pub silence_ms: u64,
}

/// A fence that is requested of, or promised by, this voter.
#[derive(Debug, Clone, Copy)]
struct FenceEntry {
    sender: NodeId,
    fence: Fence,
    until: u64,
}

/// The voter's fencing state, keyed by primary.
#[derive(Debug, Default)]
pub(super) struct Fences {
    requested: BTreeMap<NodeId, FenceEntry>,
    /// Primaries whose leases must not be renewed.
    promises: BTreeMap<NodeId, FenceEntry>,
}

impl Fences {
    /// Whether the lease of this primary, of a shard at this epoch, must not be extended.
    pub(super) fn is_fenced(&self, primary: NodeId, epoch: u64, now: u64) -> bool {
        let promise = self.promises.get(&primary);
        promise.is_some_and(|promise| now < promise.until && epoch <= promise.fence.epoch)
    }

    fn remove_expired(&mut self, now: u64) {
        self.requested.retain(|_, requested| now < requested.until);
        self.promises.retain(|_, promise| now < promise.until);
    }

    pub(super) fn on_fence(&mut self, sender: NodeId, fence: Fence, now: u64, local: &LocalView) {
        if !local.is_voter(local.id()) || !local.is_voter(sender) || fence.primary == local.id() {
            return;
        }
        let until = now + ATTEMPT_MS;
        let requested = FenceEntry {
            sender,
            fence,
            until,
        };
        self.requested.insert(fence.primary, requested);
    }

    pub(super) fn on_unfence(&mut self, sender: NodeId, fence: Fence) {
        for entries in [&mut self.promises, &mut self.requested] {
            entries.retain(|_, entry| (entry.sender, entry.fence) != (sender, fence));
        }
    }

    /// Releases the voters from their promises. Must not be called once a promotion has been proposed.
    fn release(&mut self, fence: Fence, local: &mut LocalView) {
        for voter in Vec::from_iter(local.voters()) {
            match voter == local.id() {
                true => self.on_unfence(voter, fence),
                false => local.send(voter, Message::Unfence(fence)),
            }
        }
    }
}

/// The leader's side: a shard whose primary has failed.
#[derive(Debug)]
struct FailedShard {
    fence: Fence,
    started_at: u64,
    requested_at: u64,
    fenced: BTreeSet<NodeId>,
    /// Whether [`Stage::Fenced`] has been logged.
    is_logged: bool,
    /// The latest contact with the primary among the voters in `fenced`.
    last_seen_at: u64,
    proposed_at: Option<u64>,
}

/// The failovers that this node is running as Raft leader.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    failovers: BTreeMap<ShardId, FailedShard>,
    /// Number of fencing attempts started.
    attempts: u64,
    /// When this node became responsible for failovers.
    leader_since: Option<u64>,
}

impl Decisions {
    /// Returns whether a failover of the shard is in progress.
    pub(super) fn is_failing_over(&self, shard: ShardId) -> bool {
        self.failovers.contains_key(&shard)
    }

    pub(super) fn has_active_failover(&self) -> bool {
        !self.failovers.is_empty()
    }

    /// Sends the fence to the voters that have not acknowledged it.
    fn send_fences(&mut self, shard: ShardId, now: u64, local: &mut LocalView) {
        let Some(failover) = self.failovers.get_mut(&shard) else {
            return;
        };
        if now < failover.requested_at + RETRY_MS || failover.proposed_at.is_some() {
            return;
        }
        failover.requested_at = now;
        let fence = failover.fence;
        let is_pending = |voter: &NodeId| {
            ![local.id(), fence.primary].contains(voter) && !failover.fenced.contains(voter)
        };
        let requested: Vec<NodeId> = local.voters().filter(is_pending).collect();
        for voter in requested {
            local.send(voter, Message::Fence(fence));
        }
    }
}

/// Voter side.
impl Failover {
    /// Acknowledges the requested fences whose conditions now hold.
    pub(super) fn check_fences(&mut self, now: u64) {
        self.fences.remove_expired(now);
        let mut due = self.fences.requested.clone();
        due.retain(|&primary, _| {
            self.is_unavailable(primary, now) && self.grants.has_expired(primary, now)
        });
        for (primary, requested) in due {
            let FenceEntry { sender, fence, .. } = requested;
            self.fences.requested.remove(&primary);
            let until = now + PROMISE_MS;
            self.fences
                .promises
                .insert(primary, FenceEntry { until, ..requested });
            assert!(
                self.grants.expires_at(primary).is_none_or(|at| at <= now)
                    || Bug::EarlyFence.is_planted(),
                "a voter confirms a fence only after its last grant has expired"
            );
            assert!(
                self.fences
                    .is_fenced(primary, fence.epoch, now + ATTEMPT_MS),
                "a voter refuses the lease for as long as the leader relies on its confirmation"
            );
            let fenced = Fenced {
                fence,
                silence_ms: now.saturating_sub(self.detector.reported_at(primary)),
            };
            match sender == self.local.id() {
                true => self.on_fenced(sender, fenced, now),
                false => self.local.send(sender, Message::Fenced(fenced)),
            }
        }
    }

    /// Returns the earliest time at which a requested fence can be acknowledged, so that the caller can schedule a
    /// tick.
    pub fn next_fence_at(&self) -> Option<u64> {
        let requested = self.fences.requested.keys();
        requested
            .filter_map(|&primary| self.grants.expires_at(primary))
            .min()
    }

    /// Returns whether this node sees the primary as unreachable or unable to serve.
    fn is_unavailable(&self, primary: NodeId, now: u64) -> bool {
        self.detector.suspects_node(primary)
            || self.has_lost_data(primary)
            || self.is_not_serving(primary, now)
    }

    /// Returns whether a running primary has not requested its lease for too long, for example while loading its files.
    fn is_not_serving(&self, primary: NodeId, now: u64) -> bool {
        let for_ms = self.local.settings().node_timeout_ms;
        match primary == self.local.id() {
            true => self.lease.is_unable_to_claim(now, for_ms),
            false => self.detector.is_not_claiming(primary, now, for_ms),
        }
    }

    fn failover_reason(&self, id: ShardId, shard: &Shard, now: u64) -> &'static str {
        let primary = shard.primary;
        let is_awaited = shard.ack_mode == AckMode::Async
            && self.fresh_report(primary, now).is_none()
            && !self.local.is_diskless(primary)
            && (self.candidate(id, primary, now))
                .is_some_and(|it| self.standing_of(it, now).gap.is_some());
        if is_awaited && self.is_overdue(primary, now) {
            OVERDUE_PRIMARY
        } else if self.detector.has_exited(primary) {
            "the primary's process has exited"
        } else if self.detector.verdict(primary) == Verdict::Failed {
            "the primary missed heartbeats"
        } else if self.has_lost_data(primary) {
            "the primary has lost data that a replica has"
        } else {
            "the primary is running but not serving"
        }
    }

    pub(super) fn has_lost_data(&self, node: NodeId) -> bool {
        self.reported_data(node)
            .is_some_and(|data| !data.is_complete)
    }

    /// Returns the dataset state that a node last reported.
    pub(super) fn reported_data(&self, node: NodeId) -> Option<DataState> {
        if node != self.local.id() {
            return self.detector.report(node).and_then(|report| report.data);
        }
        let mut data = self.lease.advertised_data(&self.local)?;
        // Writes that a stopping replica received after its final snapshot began would be lost with its promotion.
        if self.shutdown.is_requested() && self.local.primary_shard().is_none() && data.priority > 0
        {
            data.priority = DataState::UNVERIFIED;
        }
        Some(data)
    }
}

/// Raft leader side.
impl Failover {
    pub(super) fn on_fenced(&mut self, sender: NodeId, fenced: Fenced, now: u64) {
        let Fenced { fence, silence_ms } = fenced;
        let mut failovers = self.decisions.failovers.values_mut();
        let failover = failovers.find(|failover| {
            (failover.fence.primary, failover.fence.attempt) == (fence.primary, fence.attempt)
        });
        if let Some(failover) = failover {
            failover.fenced.insert(sender);
            failover.last_seen_at = failover.last_seen_at.max(now.saturating_sub(silence_ms));
            self.needs_failover_check = true;
        }
    }

    pub(super) fn check_failovers(&mut self, now: u64) {
        let leader_since = self.decisions.leader_since.unwrap_or(now);
        self.decisions.leader_since = self.local.runs_failovers().then_some(leader_since);
        let due = match self.decisions.leader_since {
            Some(_) => self.failed_shards(now),
            None => BTreeMap::new(),
        };
        for (id, failover) in std::mem::take(&mut self.decisions.failovers) {
            let Fence { primary, epoch, .. } = failover.fence;
            let is_same = |shard: &Shard| (shard.primary, shard.epoch) == (primary, epoch);
            if due.get(&id).is_some_and(is_same) {
                self.decisions.failovers.insert(id, failover);
            } else if failover.proposed_at.is_none() {
                self.fences.release(failover.fence, &mut self.local);
            }
        }
        for (shard, shard_state) in &due {
            self.advance_failover(*shard, shard_state, now);
        }
    }

    /// Returns the shards that need a failover and have a candidate.
    fn failed_shards(&self, now: u64) -> BTreeMap<ShardId, Shard> {
        let Some(log_view) = self.local.log() else {
            return BTreeMap::new();
        };
        let shards = log_view.topology.shards().iter();
        // A primary may have failed to request its lease only because there was no Raft leader, so allow it one node
        // timeout.
        let leader_since = self.decisions.leader_since.unwrap_or(now);
        let is_past_grace = now >= leader_since + self.local.settings().node_timeout_ms;
        let is_due = |&(&id, shard): &(&ShardId, &Shard)| {
            let has_failed = self.detector.verdict(shard.primary) == Verdict::Failed;
            let is_unavailable = has_failed
                || self.has_lost_data(shard.primary)
                || (is_past_grace && self.is_not_serving(shard.primary, now));
            is_unavailable
                && self.local.holds_data(id)
                && self.candidate(id, shard.primary, now).is_some()
        };
        let due = shards.filter(is_due);
        due.map(|(&id, shard)| (id, shard.clone())).collect()
    }

    fn advance_failover(&mut self, shard: ShardId, shard_state: &Shard, now: u64) {
        let primary = shard_state.primary;
        let is_expired = |failover: &FailedShard| match failover.proposed_at {
            Some(at) => now >= at + PROPOSAL_MS,
            None => now >= failover.started_at + ATTEMPT_MS,
        };
        let failover = self.decisions.failovers.get(&shard);
        if failover.is_none_or(is_expired) {
            self.start_fencing_attempt(shard, shard_state, now);
        }
        self.decisions.send_fences(shard, now, &mut self.local);
        let Some(failover) = self.decisions.failovers.get(&shard) else {
            return;
        };
        let is_fenced = self.local.log().is_some_and(|log_view| {
            log_view
                .voter_sets
                .is_majority(|voter| failover.fenced.contains(&voter))
                || (Bug::MinorityFence.is_planted() && !failover.fenced.is_empty())
        });
        if failover.proposed_at.is_some() || !is_fenced {
            return;
        }
        let (started_at, fence) = (failover.started_at, failover.fence);
        let reason = self.failover_reason(shard, shard_state, now);
        if let Some(failover) = self.decisions.failovers.get_mut(&shard)
            && !std::mem::replace(&mut failover.is_logged, true)
        {
            self.local.log_step(Stage::Fenced, shard, primary, reason);
        }
        let has_failed = self.detector.verdict(primary) == Verdict::Failed;
        let last_seen_at = self.last_seen_at(shard, primary).min(started_at);
        let is_in_flight = has_failed && self.is_stream_in_flight(shard, last_seen_at, now);
        if !self.grants.is_settled(now) || is_in_flight {
            return;
        }
        let Some(candidate) = self.candidate(shard, primary, now) else {
            return;
        };
        // The candidate may have failed together with the primary. Its promotion would stop an async shard, because no
        // other replica could sync with it and become eligible. Soon it reports again, or is no longer the candidate.
        if has_failed && !self.has_outlived_primary(candidate, last_seen_at) {
            return;
        }
        // After a partial cut, another voter can have heard from the primary much later than this leader.
        if self.waits_for_region(primary, candidate, last_seen_at, now) {
            return;
        }
        assert!(
            (fence.primary, fence.epoch) == (primary, shard_state.epoch)
                && now < started_at + ATTEMPT_MS,
            "a promotion relies on a fence of this primary and epoch whose promises still hold"
        );
        self.assert_may_succeed(shard_state, candidate, now);
        let epoch = shard_state.epoch;
        self.local.promote(shard, epoch, candidate, reason);
        if let Some(failover) = self.decisions.failovers.get_mut(&shard) {
            failover.proposed_at = Some(now);
        }
    }

    fn assert_may_succeed(&self, shard: &Shard, candidate: NodeId, now: u64) {
        let primary = shard.primary;
        let is_complete = self
            .reported_data(candidate)
            .is_some_and(|data| data.is_complete);
        assert!(
            match shard.ack_mode {
                AckMode::Durable => shard.in_sync.contains(&candidate),
                AckMode::Async => !shard.is_stale(candidate) || Bug::IgnoredStaleness.is_planted(),
            },
            "only an in-sync replica is promoted, or in async mode one that is not stale"
        );
        assert!(
            is_complete
                || (shard.ack_mode == AckMode::Async && self.fresh_report(primary, now).is_none())
                || Bug::IncompletePrimary.is_planted(),
            "incomplete data replaces only an absent primary, and never in durable mode"
        );
    }

    /// Returns whether the replica's reports show that it still ran after its primary, last seen at that time, had failed.
    fn has_outlived_primary(&self, replica: NodeId, last_seen_at: u64) -> bool {
        if replica == self.local.id() {
            return true;
        }
        // A replica reports the end of its link at once, so a failover after a kill need not wait.
        let is_unlinked = self
            .reported_data(replica)
            .is_some_and(|data| !data.is_linked);
        let was_just_linked = self.detector.linked_at(replica) + OVERDUE_MS >= last_seen_at;
        let has_reported_later = self.detector.reported_at(replica) >= last_seen_at + OVERDUE_MS;
        (is_unlinked && was_just_linked) || has_reported_later
    }

    /// Starts a fencing attempt.
    fn start_fencing_attempt(&mut self, shard: ShardId, shard_state: &Shard, now: u64) {
        self.decisions.attempts += 1;
        let fence = Fence {
            primary: shard_state.primary,
            epoch: shard_state.epoch,
            attempt: self.local.seq_no(self.decisions.attempts),
        };
        let before = self.decisions.failovers.get(&shard);
        let is_logged = before.is_some_and(|before| before.is_logged);
        let failover = FailedShard {
            fence,
            started_at: now,
            requested_at: 0,
            fenced: BTreeSet::new(),
            is_logged,
            last_seen_at: 0,
            proposed_at: None,
        };
        self.decisions.failovers.insert(shard, failover);
        self.fences
            .on_fence(self.local.id(), fence, now, &self.local);
        self.check_fences(now);
    }

    /// Returns the latest contact with the primary by this node or by a voter that has fenced it.
    pub(super) fn last_seen_at(&self, shard: ShardId, primary: NodeId) -> u64 {
        let failover = self.decisions.failovers.get(&shard);
        let last_seen_at = failover.map_or(0, |failover| failover.last_seen_at);
        last_seen_at.max(self.detector.reported_at(primary))
    }

    /// Returns the replica to promote, or `None` if the shard must wait.
    pub(super) fn candidate(&self, id: ShardId, primary: NodeId, now: u64) -> Option<NodeId> {
        let shard = self.local.shard(id)?;
        let reports = self.local.replicas(id).filter_map(|node| {
            let data = self.fresh_report(node, now)?;
            self.is_eligible(shard, node, data, now)
                .then_some((node, data))
        });
        let eligible = Vec::from_iter(reports);
        let rank = |&(node, data): &(NodeId, DataState)| {
            let is_impaired = self.status_of(node, now).impairment.is_some();
            let Position { epoch, offset } = data.position;
            let rank = match shard.ack_mode {
                // Every in-sync replica has all acknowledged writes, so fitness costs nothing. They share one history,
                // whichever primary they last replicated from.
                AckMode::Durable => (data.is_fit() && !is_impaired, 0, offset),
                AckMode::Async => (data.is_complete, epoch, offset),
            };
            let remoteness = self.local.remoteness(primary, node);
            (Reverse(rank), is_impaired, remoteness, data.priority, node)
        };
        let best = eligible.iter().copied().min_by_key(rank)?;
        let neighbours = (eligible.iter().copied())
            .filter(|&it| self.is_preferred_neighbour(shard, it, best.1, now));
        let (node, data) = if self.local.are_neighbours(primary, best.0) {
            best
        } else {
            neighbours.min_by_key(rank).unwrap_or(best)
        };
        if self.waits_for_region(primary, node, self.detector.reported_at(primary), now) {
            return None;
        }
        // A restarted primary that has more data resumes as soon as it has compared offsets.
        let primary_is_ahead = shard.ack_mode == AckMode::Async
            && self.is_not_serving(primary, now)
            && self.fresh_report(primary, now).is_some_and(|theirs| {
                theirs.is_complete && theirs.position.offset > data.position.offset
            });
        let must_wait = !Bug::IncompletePrimary.is_planted()
            && self.awaits_better_copy((id, shard), (node, data), &eligible, now);
        (!primary_is_ahead && !must_wait).then_some(node)
    }

    pub(super) fn is_eligible(
        &self,
        shard: &Shard,
        node: NodeId,
        data: DataState,
        now: u64,
    ) -> bool {
        let is_complete = data.is_complete || Bug::IncompletePrimary.is_planted();
        let has_data = match (is_complete, shard.ack_mode) {
            (true, _) => {
                is_recent(shard, node, data) || self.was_recently_current(shard, node, data)
            }
            (false, AckMode::Async) => {
                self.standing_of(node, now).gap == Some(Gap::LostTail) && !shard.is_stale(node)
            }
            (false, AckMode::Durable) => false,
        };
        has_data
            && data.is_promotable()
            && (shard.ack_mode == AckMode::Durable || !self.was_long_unlinked(node, shard.primary))
    }

    /// Returns whether this leader has seen the primary serve for longer than the validity limit since the replica's link
    /// went down. This covers a primary that could not commit a record of that.
    fn was_long_unlinked(&self, replica: NodeId, primary: NodeId) -> bool {
        let linked_at = match replica == self.local.id() {
            true => self.linked_at,
            false => self.detector.linked_at(replica),
        };
        let Some(claimed_at) = self.detector.claimed_at(primary) else {
            return false;
        };
        // If it served when this node last heard from it, assume that it did for as long as any voter heard from it.
        let was_serving = self.detector.reported_at(primary) <= claimed_at + VOTER_LEASE_MS;
        let served_at = match self.local.shard_of_primary(primary) {
            Some(shard) if was_serving => self.last_seen_at(shard, primary),
            _ => claimed_at,
        };
        served_at.saturating_sub(linked_at) > self.local.settings().replica_validity_ms()
    }

    /// The report of a node that is reachable and has loaded its files.
    pub(super) fn fresh_report(&self, node: NodeId, now: u64) -> Option<DataState> {
        let is_responsive = node == self.local.id() || self.detector.is_responsive(node, now);
        self.reported_data(node).filter(|_| is_responsive)
    }
}

// A promise must outlast its attempt. An attempt outlasts a grant too, except between regions, where a later attempt
// finds the grant expired.
const _: () = assert!(ATTEMPT_MS * 11 < PROMISE_MS * 10 && VOTER_LEASE_MS < ATTEMPT_MS);
