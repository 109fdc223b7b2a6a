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

use std::collections::{BTreeMap, BTreeSet};

use super::Leader;
use super::candidate::{awaits_final_report, has_outlived_primary};
use super::process_exit::is_stream_in_flight;
use crate::failover::voter::ATTEMPT_MS;
use crate::failover::waiting::is_overdue;
use crate::failover::{Context, Fence, Fenced, LocalView, Message, RETRY_MS, Stage, Voter};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};
use crate::view::{OVERDUE_PRIMARY, Verdict};

/// How long a proposal may take before it counts as lost.
const PROPOSAL_MS: u64 = 1000;

/// The leader's side: a shard whose primary has failed.
#[derive(Debug)]
pub(super) struct FailedShard {
    fence: Fence,
    started_at: u64,
    requested_at: u64,
    fenced: BTreeSet<NodeId>,
    /// When a quorum first fenced the primary, in this attempt or an earlier one.
    fenced_at: Option<u64>,
    /// The latest contact with the primary among the voters in `fenced`.
    last_seen_at: u64,
    proposed_at: Option<u64>,
}

impl FailedShard {
    /// Sends the fence to the voters that have not acknowledged it.
    fn send_fences(&mut self, now: u64, local: &mut LocalView) {
        if now < self.requested_at + RETRY_MS || self.proposed_at.is_some() {
            return;
        }
        self.requested_at = now;
        for voter in Vec::from_iter(local.voters()) {
            if ![local.id(), self.fence.primary].contains(&voter) && !self.fenced.contains(&voter) {
                local.send(voter, Message::Fence(self.fence));
            }
        }
    }
}

impl Leader {
    pub(in crate::failover) fn request_check(&mut self) {
        self.needs_check = true;
    }

    /// A heartbeat can bring the report that a running failover waits for.
    pub(in crate::failover) fn on_heartbeat(&mut self) {
        self.needs_check |= !self.failovers.is_empty();
    }

    pub(in crate::failover) fn on_fenced(&mut self, sender: NodeId, fenced: Fenced, now: u64) {
        let Fenced { fence, silence_ms } = fenced;
        let mut failovers = self.failovers.values_mut();
        let failover = failovers.find(|failover| {
            (failover.fence.primary, failover.fence.attempt) == (fence.primary, fence.attempt)
        });
        if let Some(failover) = failover {
            failover.fenced.insert(sender);
            failover.last_seen_at = failover.last_seen_at.max(now.saturating_sub(silence_ms));
            self.needs_check = true;
        }
    }

    /// Advances the failovers, if a check is due. This node's own voter gets its fences without a message.
    pub(in crate::failover) fn check_failovers(&mut self, voter: &mut Voter, cx: &mut Context<'_>) {
        if !self.needs_check {
            return;
        }
        self.needs_check = false;
        let leader_since = self.leader_since.unwrap_or(cx.now);
        self.leader_since = cx.local.runs_failovers().then_some(leader_since);
        let due = match self.leader_since {
            Some(_) => self.failed_shards(cx),
            None => BTreeMap::new(),
        };
        for (id, failover) in std::mem::take(&mut self.failovers) {
            let Fence { primary, epoch, .. } = failover.fence;
            let is_same = |shard: &Shard| (shard.primary, shard.epoch) == (primary, epoch);
            if due.get(&id).is_some_and(is_same) {
                self.failovers.insert(id, failover);
            } else if failover.proposed_at.is_none() {
                release(failover.fence, voter, cx.local);
            }
        }
        for (&id, shard) in &due {
            self.advance_failover(id, shard, voter, cx);
        }
    }

    /// Returns the shards that need a failover and have a candidate.
    fn failed_shards(&self, cx: &Context<'_>) -> BTreeMap<ShardId, Shard> {
        let Some(log_view) = cx.local.log() else {
            return BTreeMap::new();
        };
        let shards = log_view.topology.shards().iter();
        // A primary may have failed to request its lease only because there was no Raft leader, so allow it one node
        // timeout.
        let leader_since = self.leader_since.unwrap_or(cx.now);
        let is_past_grace = cx.now >= leader_since + cx.local.settings().node_timeout_ms;
        let is_due = |&(&id, shard): &(&ShardId, &Shard)| {
            let has_failed = cx.detector.verdict(shard.primary) == Verdict::Failed;
            let is_unavailable = has_failed
                || cx.has_lost_data(shard.primary)
                || (is_past_grace && cx.is_not_serving(shard.primary));
            is_unavailable
                && cx.local.holds_data(id)
                && self.candidate(id, shard.primary, cx).is_some()
        };
        let due = shards.filter(is_due);
        due.map(|(&id, shard)| (id, shard.clone())).collect()
    }

    fn advance_failover(
        &mut self,
        id: ShardId,
        shard: &Shard,
        voter: &mut Voter,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now;
        let primary = shard.primary;
        let is_expired = |failover: &FailedShard| match failover.proposed_at {
            Some(at) => now >= at + PROPOSAL_MS,
            None => now >= failover.started_at + ATTEMPT_MS,
        };
        if self.failovers.get(&id).is_none_or(is_expired) {
            self.start_fencing_attempt(id, shard, voter, cx);
        }
        let Some(failover) = self.failovers.get_mut(&id) else {
            return;
        };
        failover.send_fences(now, cx.local);
        let is_fenced = cx.local.log().is_some_and(|log_view| {
            log_view
                .voter_sets
                .is_majority(|it| failover.fenced.contains(&it))
                || (Bug::MinorityFence.is_planted() && !failover.fenced.is_empty())
        });
        if failover.proposed_at.is_some() || !is_fenced {
            return;
        }
        let (started_at, fence) = (failover.started_at, failover.fence);
        let was_logged = failover.fenced_at.is_some();
        let fenced_at = *failover.fenced_at.get_or_insert(now);
        let reason = self.failover_reason(id, shard, cx);
        if !was_logged {
            cx.local.log_step(Stage::Fenced, id, primary, reason);
        }
        let has_failed = cx.detector.verdict(primary) == Verdict::Failed;
        let last_seen_at = self.last_seen_at(id, primary, cx).min(started_at);
        let is_in_flight = has_failed && is_stream_in_flight(id, last_seen_at, cx);
        let lacks_report =
            shard.ack_mode == AckMode::Async && awaits_final_report(id, fenced_at, cx);
        if !cx.are_voters_settled || is_in_flight || lacks_report {
            return;
        }
        let Some(candidate) = self.candidate(id, primary, cx) else {
            return;
        };
        // The candidate may have failed together with the primary. Its promotion would stop an async shard, because no
        // other replica could sync with it and become eligible. Soon it reports again, or is no longer the candidate.
        if has_failed && !has_outlived_primary(candidate, last_seen_at, cx) {
            return;
        }
        // After a partial cut, another voter can have heard from the primary much later than this leader.
        if self.is_delayed(id, candidate, last_seen_at, cx) {
            return;
        }
        assert!(
            (fence.primary, fence.epoch) == (primary, shard.epoch) && now < started_at + ATTEMPT_MS,
            "a promotion relies on a fence of this primary and epoch whose promises still hold"
        );
        assert_may_succeed(shard, candidate, cx);
        cx.local.promote(id, shard.epoch, candidate, reason);
        if let Some(failover) = self.failovers.get_mut(&id) {
            failover.proposed_at = Some(now);
        }
    }

    fn start_fencing_attempt(
        &mut self,
        id: ShardId,
        shard: &Shard,
        voter: &mut Voter,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now;
        self.attempts += 1;
        let fence = Fence {
            primary: shard.primary,
            epoch: shard.epoch,
            attempt: cx.local.seq_no(self.attempts),
        };
        let before = self.failovers.get(&id);
        let fenced_at = before.and_then(|before| before.fenced_at);
        let failover = FailedShard {
            fence,
            started_at: now,
            requested_at: 0,
            fenced: BTreeSet::new(),
            fenced_at,
            last_seen_at: 0,
            proposed_at: None,
        };
        self.failovers.insert(id, failover);
        voter.on_fence(cx.local.id(), fence, cx);
        for fenced in voter.check_fences(cx) {
            self.on_fenced(cx.local.id(), fenced, now);
        }
    }

    fn failover_reason(&self, id: ShardId, shard: &Shard, cx: &Context<'_>) -> &'static str {
        let primary = shard.primary;
        let is_awaited = shard.ack_mode == AckMode::Async
            && cx.fresh_report(primary).is_none()
            && !cx.local.is_diskless(primary)
            && (self.candidate(id, primary, cx)).is_some_and(|it| cx.standing_of(it).gap.is_some());
        if is_awaited && is_overdue(primary, cx) {
            OVERDUE_PRIMARY
        } else if cx.detector.has_exited(primary) {
            "the primary's process has exited"
        } else if cx.detector.verdict(primary) == Verdict::Failed {
            "the primary missed heartbeats"
        } else if cx.has_lost_data(primary) {
            "the primary has lost data that a replica has"
        } else {
            "the primary is running but not serving"
        }
    }

    /// Returns the latest contact with the primary by this node or by a voter that has fenced it.
    pub(super) fn last_seen_at(&self, shard: ShardId, primary: NodeId, cx: &Context<'_>) -> u64 {
        let failover = self.failovers.get(&shard);
        let last_seen_at = failover.map_or(0, |failover| failover.last_seen_at);
        last_seen_at.max(cx.detector.reported_at(primary))
    }
}

fn assert_may_succeed(shard: &Shard, candidate: NodeId, cx: &Context<'_>) {
    let primary = shard.primary;
    let is_complete = cx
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
            || (cx.fresh_report(primary).is_none()
                && (shard.ack_mode == AckMode::Async || cx.local.is_diskless(primary)))
            || Bug::IncompletePrimary.is_planted(),
        "incomplete data replaces only an absent primary, and in durable mode only one without files"
    );
}

/// Releases the voters from their promises. Must not be called once a promotion has been proposed.
fn release(fence: Fence, own_voter: &mut Voter, local: &mut LocalView) {
    for voter in Vec::from_iter(local.voters()) {
        match voter == local.id() {
            true => own_voter.on_unfence(voter, fence),
            false => local.send(voter, Message::Unfence(fence)),
        }
    }
}
