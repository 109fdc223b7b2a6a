//! Automatic failover: the Raft leader fences a failed primary, then proposes a promotion.
//!
//! ```text
//!   failed ──▶ Fence{primary, epoch, round} to the voters ──▶ Fenced by a quorum ──▶ Promote{expected epoch, candidate}
//!     │          resent every 100 ms                           │
//!     └── reachable again: Unfence                             └── new round after 1.5 s, or 1 s after a proposal
//! ```
//!
//! A voter replies once it suspects the primary itself and its last grant has expired. It then promises not to renew
//! the lease for a while. The promise covers only the given epoch: if the same node is primary at a higher epoch, no
//! proposal for the old one can succeed. A stale leader is harmless, because its proposal is not committed and promises
//! expire.

use std::collections::{BTreeMap, BTreeSet};

use super::restart::has_synced;
use super::{AGAIN_MS, Beat, Effect, Failover, GRANT_MS, Message, Own, Stage};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, is_off};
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
const VALIDITY: u64 = 10;

/// The Raft leader's request to stop renewing a primary's lease.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct Fence {
    pub primary: NodeId,
    /// The shard epoch that the promotion will expect.
    pub epoch: u64,
    /// The leader's fencing round; increases monotonically.
    pub round: Beat,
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
struct VoterState {
    by: NodeId,
    fence: Fence,
    until: u64,
}

/// The voter's fencing state, keyed by primary.
#[derive(Debug, Default)]
pub(super) struct Fences {
    asked: BTreeMap<NodeId, VoterState>,
    /// Primaries whose leases must not be renewed.
    promises: BTreeMap<NodeId, VoterState>,
}

impl Fences {
    /// Whether the lease of this primary, of a shard at this epoch, must not be extended.
    pub(super) fn holds(&self, primary: NodeId, epoch: u64, now: u64) -> bool {
        let promise = self.promises.get(&primary);
        promise.is_some_and(|promise| now < promise.until && epoch <= promise.fence.epoch)
    }

    fn forget_old(&mut self, now: u64) {
        self.asked.retain(|_, asked| now < asked.until);
        self.promises.retain(|_, promise| now < promise.until);
    }
}

/// The leader's side: a shard whose primary has failed.
#[derive(Debug)]
struct FailedShard {
    primary: NodeId,
    epoch: u64,
    round: Beat,
    begun_at: u64,
    asked_at: u64,
    fenced: BTreeSet<NodeId>,
    /// Whether [`Stage::Fenced`] has been logged.
    is_told: bool,
    /// The latest contact with the primary among the voters in `fenced`.
    heard_at: u64,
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
    cases: BTreeMap<ShardId, FailedShard>,
    /// Number of fencing rounds started.
    rounds: u64,
    /// When this node became responsible for failovers.
    leads_since: Option<u64>,
}

/// Voter side.
impl Failover {
    pub(super) fn fence(&mut self, by: NodeId, fence: Fence, now: u64) {
        if !self.is_voter(self.myself) || !self.is_voter(by) || fence.primary == self.myself {
            return;
        }
        let until = now + ROUND_MS;
        let asked = VoterState { by, fence, until };
        self.fences.asked.insert(fence.primary, asked);
    }

    pub(super) fn spare(&mut self, by: NodeId, fence: Fence) {
        for words in [&mut self.fences.promises, &mut self.fences.asked] {
            words.retain(|_, word| (word.by, word.fence) != (by, fence));
        }
    }

    /// Acknowledges the requested fences whose conditions now hold.
    pub(super) fn look_at_fences(&mut self, now: u64) {
        self.fences.forget_old(now);
        let asked: Vec<(NodeId, VoterState)> = {
            let asked = self.fences.asked.iter();
            let is_due = |primary| self.is_out(primary, now) && self.grants.is_over(primary, now);
            let asked = asked.map(|(&primary, &asked)| (primary, asked));
            asked.filter(|&(primary, _)| is_due(primary)).collect()
        };
        for (primary, asked) in asked {
            let VoterState { by, fence, .. } = asked;
            self.fences.asked.remove(&primary);
            let until = now + PROMISE_MS;
            self.fences
                .promises
                .insert(primary, VoterState { until, ..asked });
            let fenced = Fenced {
                fence,
                silence_ms: now.saturating_sub(self.detector.reported_at(primary)),
            };
            match by == self.myself {
                true => self.fenced(by, fenced, now),
                false => self.send(by, Message::Fenced(fenced)),
            }
        }
    }

    /// Returns the earliest time at which a requested fence can be acknowledged, so that the caller can schedule a
    /// tick.
    pub fn promises_at(&self) -> Option<u64> {
        let asked = self.fences.asked.keys();
        asked.filter_map(|&primary| self.grants.end(primary)).min()
    }

    /// Returns whether this node sees the primary as unreachable or unable to serve.
    fn is_out(&self, primary: NodeId, now: u64) -> bool {
        self.detector.suspects_node(primary)
            || self.has_lost_data(primary)
            || self.does_nothing(primary, now)
    }

    /// Returns whether a running primary has not claimed its lease for too long, for example while loading its files.
    fn does_nothing(&self, primary: NodeId, now: u64) -> bool {
        let for_ms = self.settings.node_timeout_ms;
        match primary == self.myself {
            true => self.is_idle(now, for_ms),
            false => self.detector.is_idle(primary, now, for_ms),
        }
    }

    fn why_out(&self, primary: NodeId) -> &'static str {
        if self.detector.has_ended(primary) {
            "its process has ended"
        } else if self.detector.verdict(primary) == Verdict::Failed {
            "it is silent"
        } else if self.has_lost_data(primary) {
            "it has lost data that others have"
        } else {
            "it does not act"
        }
    }

    fn has_lost_data(&self, node: NodeId) -> bool {
        self.reported(node).is_some_and(|own| !own.is_whole)
    }

    /// Returns the dataset state that a node last reported.
    pub(super) fn reported(&self, node: NodeId) -> Option<Own> {
        match node == self.myself {
            true => self.shown(),
            false => self.detector.report(node).and_then(|report| report.own),
        }
    }
}

/// Raft leader side.
impl Failover {
    pub(super) fn fenced(&mut self, by: NodeId, fenced: Fenced, now: u64) {
        let Fenced { fence, silence_ms } = fenced;
        let mut cases = self.decisions.cases.values_mut();
        let case = cases.find(|case| (case.primary, case.round) == (fence.primary, fence.round));
        if let Some(case) = case {
            case.fenced.insert(by);
            case.heard_at = case.heard_at.max(now.saturating_sub(silence_ms));
            self.are_cases_due = true;
        }
    }

    /// Returns whether a failover of the shard is in progress.
    pub(super) fn is_replacing(&self, shard: ShardId) -> bool {
        self.decisions.cases.contains_key(&shard)
    }

    pub(super) fn is_replacing_any(&self) -> bool {
        !self.decisions.cases.is_empty()
    }

    /// Returns whether this node is the Raft leader and a quorum can form without one of the voters.
    fn decides(&self) -> bool {
        let log_view = self.log_view.as_ref();
        log_view.is_some_and(|log_view| {
            log_view.leader == Some(self.myself) && log_view.voter_sets.can_lose_one()
        })
    }

    pub(super) fn look_at_cases(&mut self, now: u64) {
        let leads_since = self.decisions.leads_since.unwrap_or(now);
        self.decisions.leads_since = self.decides().then_some(leads_since);
        let due = match self.decisions.leads_since {
            Some(_) => self.due(now),
            None => BTreeMap::new(),
        };
        let is_same = |shard: &ShardId, case: &FailedShard| {
            let same = |led: &Shard| (led.primary, led.epoch) == (case.primary, case.epoch);
            due.get(shard).is_some_and(same)
        };
        let cases = std::mem::take(&mut self.decisions.cases);
        let (kept, over): (BTreeMap<_, _>, BTreeMap<_, _>) = cases
            .into_iter()
            .partition(|(shard, case)| is_same(shard, case));
        self.decisions.cases = kept;
        for case in over.into_values() {
            self.close(&case);
        }
        for (shard, led) in &due {
            self.look_at_case(*shard, led, now);
        }
    }

    /// Returns the shards that need a failover and have a candidate.
    fn due(&self, now: u64) -> BTreeMap<ShardId, Shard> {
        let Some(log_view) = &self.log_view else {
            return BTreeMap::new();
        };
        let shards = log_view.topology.shards().iter();
        // A primary may be idle only because there was no Raft leader, so allow it one node timeout.
        let leads_since = self.decisions.leads_since.unwrap_or(now);
        let is_known = now >= leads_since + self.settings.node_timeout_ms;
        let is_due = |&(&id, shard): &(&ShardId, &Shard)| {
            let has_failed = self.detector.verdict(shard.primary) == Verdict::Failed;
            let is_out = has_failed
                || self.has_lost_data(shard.primary)
                || (is_known && self.does_nothing(shard.primary, now));
            is_out && !shard.slots.is_empty() && self.candidate(id, shard.primary, now).is_some()
        };
        let due = shards.filter(is_due);
        due.map(|(&id, shard)| (id, shard.clone())).collect()
    }

    fn look_at_case(&mut self, shard: ShardId, led: &Shard, now: u64) {
        let is_over = |case: &FailedShard| match case.proposed_at {
            Some(at) => now >= at + PROPOSAL_MS,
            None => now >= case.begun_at + ROUND_MS,
        };
        let case = self.decisions.cases.get(&shard);
        if case.is_none_or(is_over) {
            self.open(shard, led, now);
        }
        self.ask_again(shard, now);
        let Some(case) = self.decisions.cases.get(&shard) else {
            return;
        };
        let is_fenced = self.log_view.as_ref().is_some_and(|log_view| {
            log_view
                .voter_sets
                .is_majority(|voter| case.fenced.contains(&voter))
                || (is_off(Rule::FencesNeedMajorities) && !case.fenced.is_empty())
        });
        if case.proposed_at.is_some() || !is_fenced {
            return;
        }
        let begun_at = case.begun_at;
        let reason = self.why_out(led.primary);
        if let Some(case) = self.decisions.cases.get_mut(&shard)
            && !std::mem::replace(&mut case.is_told, true)
        {
            self.tell(Stage::Fenced, shard, led.primary, reason);
        }
        let has_failed = self.detector.verdict(led.primary) == Verdict::Failed;
        let heard_at = self.heard_at(shard, led.primary).min(begun_at);
        let is_draining = has_failed && self.is_draining(shard, heard_at, now);
        if !self.grants.is_settled(now) || is_draining {
            return;
        }
        if let Some(candidate) = self.candidate(shard, led.primary, now) {
            let is_whole = self.reported(candidate).is_some_and(|own| own.is_whole);
            assert!(
                led.may_succeed(candidate) && (is_whole || is_off(Rule::LeadersAreWhole)),
                "only a replica with a complete dataset of the shard is promoted"
            );
            let expected_epoch = led.epoch;
            self.tell(Stage::Proposed, shard, candidate, reason);
            self.effects.push(Effect::Propose(Change::Promote {
                shard,
                expected_epoch,
                candidate,
            }));
            if let Some(case) = self.decisions.cases.get_mut(&shard) {
                case.proposed_at = Some(now);
            }
        }
    }

    /// Starts a fencing round.
    fn open(&mut self, shard: ShardId, led: &Shard, now: u64) {
        self.decisions.rounds += 1;
        let round = Beat {
            start: self.beat.start,
            number: self.decisions.rounds,
        };
        let primary = led.primary;
        let before = self.decisions.cases.get(&shard);
        let is_told = before.is_some_and(|before| before.is_told);
        let case = FailedShard {
            primary,
            epoch: led.epoch,
            round,
            begun_at: now,
            asked_at: 0,
            fenced: BTreeSet::new(),
            is_told,
            heard_at: 0,
            proposed_at: None,
        };
        let fence = case.fence();
        self.decisions.cases.insert(shard, case);
        self.fence(self.myself, fence, now);
        self.look_at_fences(now);
    }

    /// Sends the fence to the voters that have not acknowledged it.
    fn ask_again(&mut self, shard: ShardId, now: u64) {
        let Some(log_view) = &self.log_view else {
            return;
        };
        let Some(case) = self.decisions.cases.get_mut(&shard) else {
            return;
        };
        if now < case.asked_at + AGAIN_MS || case.proposed_at.is_some() {
            return;
        }
        case.asked_at = now;
        let (primary, fence) = (case.primary, case.fence());
        let is_asked = |voter: &NodeId| {
            ![self.myself, primary].contains(voter) && !case.fenced.contains(voter)
        };
        let asked: Vec<NodeId> = log_view.voter_sets.all().filter(is_asked).collect();
        for voter in asked {
            self.send(voter, Message::Fence(fence));
        }
    }

    /// Releases the voters from their promises, unless a promotion has been proposed.
    fn close(&mut self, case: &FailedShard) {
        let (None, Some(log_view)) = (case.proposed_at, &self.log_view) else {
            return;
        };
        let voters: Vec<NodeId> = log_view.voter_sets.all().collect();
        let fence = case.fence();
        for voter in voters {
            match voter == self.myself {
                true => self.spare(voter, fence),
                false => self.send(voter, Message::Spare(fence)),
            }
        }
    }

    /// Returns whether a node has reported recently and is not suspected.
    pub(super) fn is_there(&self, node: NodeId, now: u64) -> bool {
        self.detector.is_fresh(node, now, FRESH_MS) && !self.detector.suspects_node(node)
    }

    /// Returns the latest contact with the primary by this node or by a voter that has fenced it.
    fn heard_at(&self, shard: ShardId, primary: NodeId) -> u64 {
        let case = self.decisions.cases.get(&shard);
        let heard_at = case.map_or(0, |case| case.heard_at);
        heard_at.max(self.detector.reported_at(primary))
    }

    /// Returns the replica to promote, or `None` if the shard must wait.
    ///
    /// Prefers the highest position; health, `replica-priority` and the node ID break ties.
    pub(super) fn candidate(&self, id: ShardId, primary: NodeId, now: u64) -> Option<NodeId> {
        let heard_at = self.heard_at(id, primary);
        let (topology, shard) = (&self.log_view.as_ref()?.topology, self.shard(id)?);
        let validity = VALIDITY * self.settings.node_timeout_ms;
        let reports = || {
            topology
                .replicas(id)
                .map(|(node, _)| (node, self.fresh_report(node, now)))
        };
        // Waiting is pointless if the primary is back without its data and every replica has reported.
        let is_last_resort = self
            .fresh_report(primary, now)
            .is_some_and(|own| !own.is_whole)
            && reports().all(|(_, own)| own.is_some());
        let able = reports().filter_map(|(node, own)| {
            let own = own?;
            let linked_at = match node == self.myself {
                true => self.linked_at,
                false => self.detector.linked_at(node),
            };
            // How long the primary stayed alive after this replica's link went down.
            let went_without = heard_at.saturating_sub(linked_at);
            let is_recent = has_synced(shard, node, own)
                && (went_without <= validity || shard.ack_mode == AckMode::Durable);
            let is_whole = own.is_whole || is_off(Rule::LeadersAreWhole);
            let is_usable = is_whole && own.is_promotable() && shard.may_succeed(node);
            (is_usable && (is_recent || is_last_resort)).then_some((node, own))
        });
        // Each in-sync replica holds a prefix of the acknowledged writes, whichever primary it last replicated from.
        let rank = |own: &Own| match shard.ack_mode {
            AckMode::Durable => (0, own.position.offset),
            AckMode::Async => (own.position.term, own.position.offset),
        };
        let (node, own) = able.min_by_key(|(node, own)| {
            let is_impaired = self.status_of(*node, now).impairment.is_some();
            (
                std::cmp::Reverse(rank(own)),
                is_impaired,
                own.priority,
                *node,
            )
        })?;
        // A restarted primary that has more data resumes as soon as it has compared offsets.
        let is_outdone = shard.ack_mode == AckMode::Async
            && self.does_nothing(primary, now)
            && self.fresh_report(primary, now).is_some_and(|theirs| {
                theirs.is_whole && theirs.position.offset > own.position.offset
            });
        (!is_outdone).then_some(node)
    }

    /// The report of a node that is reachable and has loaded its files.
    pub(super) fn fresh_report(&self, node: NodeId, now: u64) -> Option<Own> {
        let is_there = node == self.myself || self.is_there(node, now);
        self.reported(node).filter(|_| is_there)
    }
}

// A promise must outlast its round, and a round must outlast a grant.
const _: () = assert!(ROUND_MS * 11 < PROMISE_MS * 10 && GRANT_MS < ROUND_MS);
