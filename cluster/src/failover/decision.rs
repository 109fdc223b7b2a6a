//! Automatic failover: the Raft leader fences a failed primary, then proposes a promotion. A primary is *fenced* once a
//! quorum confirms that its lease has expired and promises not to renew it.
//!
//! ```text
//!   failed ──▶ Fence{primary, epoch, round} to the voters ──▶ Fenced by a quorum ──▶ Promote{expected epoch, candidate}
//!     │          resent every 100 ms                           │
//!     └── reachable again: Unfence                             └── new round after 1.5 s, or 1 s after a proposal
//! ```
//!
//! A voter replies once it suspects the primary itself and its last grant (renewal) of the lease has expired. It then
//! promises not to renew the lease for a while. The promise covers only the given config epoch: if the same node is
//! primary at a higher epoch, no proposal for the old one can succeed. A stale leader is harmless, because its proposal
//! is not committed and promises expire.

use std::collections::{BTreeMap, BTreeSet};

use super::restart::has_synced;
use super::{DataState, Effect, Failover, Message, RETRY_MS, SeqNo, Stage, VOTER_LEASE_MS};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, test_disables};
use crate::topology::{AckMode, Change, Shard};
use crate::view::Verdict;

/// How long a voter keeps its promise, by its own clock.
const PROMISE_MS: u64 = 2000;
/// Duration of a fencing round on the leader's clock. Shorter than a promise even with clock drift.
const ROUND_MS: u64 = 1500;
/// How long a proposal may take before it counts as lost.
const PROPOSAL_MS: u64 = 1000;

/// Maximum age of a candidate's last report.
const FRESH_MS: u64 = 400;
/// For how many node timeouts a candidate may have been disconnected from a live primary
/// (`cluster-replica-validity-factor`).
const VALIDITY_FACTOR: u64 = 10;

/// The Raft leader's request to stop renewing a primary's lease.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct Fence {
    pub primary: NodeId,
    /// The shard epoch that the promotion will expect.
    pub epoch: u64,
    /// The leader's fencing round; increases monotonically.
    pub round: SeqNo,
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
}

/// The leader's side: a shard whose primary has failed.
#[derive(Debug)]
struct FailedShard {
    primary: NodeId,
    epoch: u64,
    round: SeqNo,
    started_at: u64,
    requested_at: u64,
    fenced: BTreeSet<NodeId>,
    /// Whether [`Stage::Fenced`] has been logged.
    is_logged: bool,
    /// The latest contact with the primary among the voters in `fenced`.
    last_seen_at: u64,
    proposed_at: Option<u64>,
}

impl FailedShard {
    fn fence(&self) -> Fence {
        Fence {
            primary: self.primary,
            epoch: self.epoch,
            round: self.round,
        }
    }
}

/// The failovers that this node is running as Raft leader.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    failovers: BTreeMap<ShardId, FailedShard>,
    /// Number of fencing rounds started.
    rounds: u64,
    /// When this node became responsible for failovers.
    leader_since: Option<u64>,
}

/// Voter side.
impl Failover {
    pub(super) fn on_fence(&mut self, sender: NodeId, fence: Fence, now: u64) {
        if !self.is_voter(self.myself) || !self.is_voter(sender) || fence.primary == self.myself {
            return;
        }
        let until = now + ROUND_MS;
        let requested = FenceEntry {
            sender,
            fence,
            until,
        };
        self.fences.requested.insert(fence.primary, requested);
    }

    pub(super) fn on_unfence(&mut self, sender: NodeId, fence: Fence) {
        for entries in [&mut self.fences.promises, &mut self.fences.requested] {
            entries.retain(|_, entry| (entry.sender, entry.fence) != (sender, fence));
        }
    }

    /// Acknowledges the requested fences whose conditions now hold.
    pub(super) fn check_fences(&mut self, now: u64) {
        self.fences.remove_expired(now);
        let requested: Vec<(NodeId, FenceEntry)> = {
            let requested = self.fences.requested.iter();
            let is_due = |primary| {
                self.is_unavailable(primary, now) && self.grants.has_expired(primary, now)
            };
            let requested = requested.map(|(&primary, &requested)| (primary, requested));
            requested.filter(|&(primary, _)| is_due(primary)).collect()
        };
        for (primary, requested) in requested {
            let FenceEntry { sender, fence, .. } = requested;
            self.fences.requested.remove(&primary);
            let until = now + PROMISE_MS;
            self.fences
                .promises
                .insert(primary, FenceEntry { until, ..requested });
            let fenced = Fenced {
                fence,
                silence_ms: now.saturating_sub(self.detector.reported_at(primary)),
            };
            match sender == self.myself {
                true => self.on_fenced(sender, fenced, now),
                false => self.send(sender, Message::Fenced(fenced)),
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
        let for_ms = self.settings.node_timeout_ms;
        match primary == self.myself {
            true => self.is_unable_to_claim(now, for_ms),
            false => self.detector.is_not_claiming(primary, now, for_ms),
        }
    }

    fn failover_reason(&self, primary: NodeId) -> &'static str {
        if self.detector.has_exited(primary) {
            "the primary's process has exited"
        } else if self.detector.verdict(primary) == Verdict::Failed {
            "the primary missed heartbeats"
        } else if self.has_lost_data(primary) {
            "the primary has lost data that a replica has"
        } else {
            "the primary is running but not serving"
        }
    }

    fn has_lost_data(&self, node: NodeId) -> bool {
        self.reported_data(node)
            .is_some_and(|data| !data.is_complete)
    }

    /// Returns the dataset state that a node last reported.
    pub(super) fn reported_data(&self, node: NodeId) -> Option<DataState> {
        match node == self.myself {
            true => self.advertised_data(),
            false => self.detector.report(node).and_then(|report| report.data),
        }
    }
}

/// Raft leader side.
impl Failover {
    pub(super) fn on_fenced(&mut self, sender: NodeId, fenced: Fenced, now: u64) {
        let Fenced { fence, silence_ms } = fenced;
        let mut failovers = self.decisions.failovers.values_mut();
        let failover = failovers
            .find(|failover| (failover.primary, failover.round) == (fence.primary, fence.round));
        if let Some(failover) = failover {
            failover.fenced.insert(sender);
            failover.last_seen_at = failover.last_seen_at.max(now.saturating_sub(silence_ms));
            self.needs_failover_check = true;
        }
    }

    /// Returns whether a failover of the shard is in progress.
    pub(super) fn is_failing_over(&self, shard: ShardId) -> bool {
        self.decisions.failovers.contains_key(&shard)
    }

    pub(super) fn has_active_failover(&self) -> bool {
        !self.decisions.failovers.is_empty()
    }

    /// Returns whether this node is the Raft leader and a quorum can form without one of the voters.
    fn runs_failovers(&self) -> bool {
        let log_view = self.log_view.as_ref();
        log_view.is_some_and(|log_view| {
            log_view.leader == Some(self.myself) && log_view.voter_sets.can_lose_one()
        })
    }

    pub(super) fn check_failovers(&mut self, now: u64) {
        let leader_since = self.decisions.leader_since.unwrap_or(now);
        self.decisions.leader_since = self.runs_failovers().then_some(leader_since);
        let due = match self.decisions.leader_since {
            Some(_) => self.failed_shards(now),
            None => BTreeMap::new(),
        };
        let is_same = |shard: &ShardId, failover: &FailedShard| {
            let same = |shard_state: &Shard| {
                (shard_state.primary, shard_state.epoch) == (failover.primary, failover.epoch)
            };
            due.get(shard).is_some_and(same)
        };
        let failovers = std::mem::take(&mut self.decisions.failovers);
        let (kept, finished): (BTreeMap<_, _>, BTreeMap<_, _>) = failovers
            .into_iter()
            .partition(|(shard, failover)| is_same(shard, failover));
        self.decisions.failovers = kept;
        for failover in finished.into_values() {
            self.release_fences(&failover);
        }
        for (shard, shard_state) in &due {
            self.advance_failover(*shard, shard_state, now);
        }
    }

    /// Returns the shards that need a failover and have a candidate.
    fn failed_shards(&self, now: u64) -> BTreeMap<ShardId, Shard> {
        let Some(log_view) = &self.log_view else {
            return BTreeMap::new();
        };
        let shards = log_view.topology.shards().iter();
        // A primary may have failed to request its lease only because there was no Raft leader, so allow it one node
        // timeout.
        let leader_since = self.decisions.leader_since.unwrap_or(now);
        let is_past_grace = now >= leader_since + self.settings.node_timeout_ms;
        let is_due = |&(&id, shard): &(&ShardId, &Shard)| {
            let has_failed = self.detector.verdict(shard.primary) == Verdict::Failed;
            let is_unavailable = has_failed
                || self.has_lost_data(shard.primary)
                || (is_past_grace && self.is_not_serving(shard.primary, now));
            is_unavailable
                && self.holds_data(id)
                && self.candidate(id, shard.primary, now).is_some()
        };
        let due = shards.filter(is_due);
        due.map(|(&id, shard)| (id, shard.clone())).collect()
    }

    fn advance_failover(&mut self, shard: ShardId, shard_state: &Shard, now: u64) {
        let is_expired = |failover: &FailedShard| match failover.proposed_at {
            Some(at) => now >= at + PROPOSAL_MS,
            None => now >= failover.started_at + ROUND_MS,
        };
        let failover = self.decisions.failovers.get(&shard);
        if failover.is_none_or(is_expired) {
            self.start_fencing_round(shard, shard_state, now);
        }
        self.send_fences(shard, now);
        let Some(failover) = self.decisions.failovers.get(&shard) else {
            return;
        };
        let is_fenced = self.log_view.as_ref().is_some_and(|log_view| {
            log_view
                .voter_sets
                .is_majority(|voter| failover.fenced.contains(&voter))
                || (test_disables(Rule::FencesNeedMajorities) && !failover.fenced.is_empty())
        });
        if failover.proposed_at.is_some() || !is_fenced {
            return;
        }
        let started_at = failover.started_at;
        let reason = self.failover_reason(shard_state.primary);
        if let Some(failover) = self.decisions.failovers.get_mut(&shard)
            && !std::mem::replace(&mut failover.is_logged, true)
        {
            self.log_step(Stage::Fenced, shard, shard_state.primary, reason);
        }
        let has_failed = self.detector.verdict(shard_state.primary) == Verdict::Failed;
        let last_seen_at = self
            .last_seen_at(shard, shard_state.primary)
            .min(started_at);
        let is_in_flight = has_failed && self.is_stream_in_flight(shard, last_seen_at, now);
        if !self.grants.is_settled(now) || is_in_flight {
            return;
        }
        if let Some(candidate) = self.candidate(shard, shard_state.primary, now) {
            let is_complete = self
                .reported_data(candidate)
                .is_some_and(|data| data.is_complete);
            assert!(
                shard_state.may_promote(candidate)
                    && (is_complete || test_disables(Rule::PrimariesHaveCompleteData)),
                "only a replica with a complete dataset of the shard is promoted"
            );
            let expected_epoch = shard_state.epoch;
            self.log_step(Stage::Proposed, shard, candidate, reason);
            self.effects.push(Effect::Propose(Change::Promote {
                shard,
                expected_epoch,
                candidate,
            }));
            if let Some(failover) = self.decisions.failovers.get_mut(&shard) {
                failover.proposed_at = Some(now);
            }
        }
    }

    /// Starts a fencing round.
    fn start_fencing_round(&mut self, shard: ShardId, shard_state: &Shard, now: u64) {
        self.decisions.rounds += 1;
        let round = SeqNo {
            incarnation: self.seq.incarnation,
            number: self.decisions.rounds,
        };
        let primary = shard_state.primary;
        let before = self.decisions.failovers.get(&shard);
        let is_logged = before.is_some_and(|before| before.is_logged);
        let failover = FailedShard {
            primary,
            epoch: shard_state.epoch,
            round,
            started_at: now,
            requested_at: 0,
            fenced: BTreeSet::new(),
            is_logged,
            last_seen_at: 0,
            proposed_at: None,
        };
        let fence = failover.fence();
        self.decisions.failovers.insert(shard, failover);
        self.on_fence(self.myself, fence, now);
        self.check_fences(now);
    }

    /// Sends the fence to the voters that have not acknowledged it.
    fn send_fences(&mut self, shard: ShardId, now: u64) {
        let Some(log_view) = &self.log_view else {
            return;
        };
        let Some(failover) = self.decisions.failovers.get_mut(&shard) else {
            return;
        };
        if now < failover.requested_at + RETRY_MS || failover.proposed_at.is_some() {
            return;
        }
        failover.requested_at = now;
        let (primary, fence) = (failover.primary, failover.fence());
        let is_pending = |voter: &NodeId| {
            ![self.myself, primary].contains(voter) && !failover.fenced.contains(voter)
        };
        let requested: Vec<NodeId> = log_view.voter_sets.all().filter(is_pending).collect();
        for voter in requested {
            self.send(voter, Message::Fence(fence));
        }
    }

    /// Releases the voters from their promises, unless a promotion has been proposed.
    fn release_fences(&mut self, failover: &FailedShard) {
        let (None, Some(log_view)) = (failover.proposed_at, &self.log_view) else {
            return;
        };
        let voters: Vec<NodeId> = log_view.voter_sets.all().collect();
        let fence = failover.fence();
        for voter in voters {
            match voter == self.myself {
                true => self.on_unfence(voter, fence),
                false => self.send(voter, Message::Unfence(fence)),
            }
        }
    }

    /// Returns whether a node has reported recently and is not suspected.
    pub(super) fn is_responsive(&self, node: NodeId, now: u64) -> bool {
        self.detector.is_fresh(node, now, FRESH_MS) && !self.detector.suspects_node(node)
    }

    /// Returns the latest contact with the primary by this node or by a voter that has fenced it.
    fn last_seen_at(&self, shard: ShardId, primary: NodeId) -> u64 {
        let failover = self.decisions.failovers.get(&shard);
        let last_seen_at = failover.map_or(0, |failover| failover.last_seen_at);
        last_seen_at.max(self.detector.reported_at(primary))
    }

    /// Returns the replica to promote, or `None` if the shard must wait.
    ///
    /// Prefers the highest position; health, `replica-priority` and the node ID break ties.
    pub(super) fn candidate(&self, id: ShardId, primary: NodeId, now: u64) -> Option<NodeId> {
        let last_seen_at = self.last_seen_at(id, primary);
        let (topology, shard) = (&self.log_view.as_ref()?.topology, self.shard(id)?);
        let validity = VALIDITY_FACTOR * self.settings.node_timeout_ms;
        let reports = || {
            topology
                .replicas(id)
                .map(|(node, _)| (node, self.fresh_report(node, now)))
        };
        // Accept even a stale replica if the primary is back without its data and every replica has reported.
        let is_last_resort = self
            .fresh_report(primary, now)
            .is_some_and(|data| !data.is_complete)
            && reports().all(|(_, data)| data.is_some());
        let eligible = reports().filter_map(|(node, data)| {
            let data = data?;
            let linked_at = match node == self.myself {
                true => self.linked_at,
                false => self.detector.linked_at(node),
            };
            // How long the primary stayed alive after this replica's link went down.
            let disconnected_ms = last_seen_at.saturating_sub(linked_at);
            let is_recent = has_synced(shard, node, data)
                && (disconnected_ms <= validity || shard.ack_mode == AckMode::Durable);
            let is_complete = data.is_complete || test_disables(Rule::PrimariesHaveCompleteData);
            let is_usable = is_complete && data.is_promotable() && shard.may_promote(node);
            (is_usable && (is_recent || is_last_resort)).then_some((node, data))
        });
        // With `ack-mode durable`, eligible replicas confirm every write, so they share one history. Their offsets are
        // comparable whichever primary they last replicated from, and the epoch is ignored.
        let rank = |data: &DataState| match shard.ack_mode {
            AckMode::Durable => (0, data.position.offset),
            AckMode::Async => (data.position.epoch, data.position.offset),
        };
        let (node, data) = eligible.min_by_key(|(node, data)| {
            let is_impaired = self.status_of(*node, now).impairment.is_some();
            (
                std::cmp::Reverse(rank(data)),
                is_impaired,
                data.priority,
                *node,
            )
        })?;
        // A restarted primary that has more data resumes as soon as it has compared offsets.
        let primary_is_ahead = shard.ack_mode == AckMode::Async
            && self.is_not_serving(primary, now)
            && self.fresh_report(primary, now).is_some_and(|theirs| {
                theirs.is_complete && theirs.position.offset > data.position.offset
            });
        (!primary_is_ahead).then_some(node)
    }

    /// The report of a node that is reachable and has loaded its files.
    pub(super) fn fresh_report(&self, node: NodeId, now: u64) -> Option<DataState> {
        let is_responsive = node == self.myself || self.is_responsive(node, now);
        self.reported_data(node).filter(|_| is_responsive)
    }
}

// A promise must outlast its round, and a round must outlast a grant.
const _: () = assert!(ROUND_MS * 11 < PROMISE_MS * 10 && VOTER_LEASE_MS < ROUND_MS);
