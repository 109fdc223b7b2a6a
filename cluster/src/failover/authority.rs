//! Decides whether a node that the topology names as primary may serve.
//!
//! A *grant* is one voter's time-limited permission to serve. Grants from a quorum make up the primary's lease, which
//! it *claims* (requests) in each ping.

use std::collections::{BTreeMap, VecDeque};

use super::{Claim, DataState, Effect, Failover, LEASE_MS, Stage, TwoNodePolicy};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, test_disables};

/// Number of recent ping rounds for which grants are still accepted.
const ROUNDS_MAX: usize = 64;
/// Shorter ping interval during a new primary's first [`EAGER_MS`], while the previous primary releases its lease.
const EAGER_PING_MS: u64 = 20;
const EAGER_MS: u64 = 1000;
/// How long a primary waits for its replicas before it logs a warning.
const WARN_MS: u64 = 5000;

/// Whether a node may acknowledge writes and serve reads as a primary. Its *lease* is the voters' time-limited
/// permission to do so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// It may serve until this monotonic time. `u64::MAX` means that no quorum can demote it without its vote.
    Until(u64),
    Denied(Reason),
}

/// Why a node may not serve as primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The topology does not name it as a primary.
    NotPrimary,
    /// Its topology may be stale, so it may have missed its demotion.
    Outdated,
    /// It is still loading its files.
    Recovering,
    /// It has lost data that another member of its shard may have.
    Incomplete,
    /// It has restarted, and a replica may have more data than its files.
    Unverified,
    /// It cannot serve, and has asked a replica to take over.
    Impaired,
    /// No quorum has renewed its lease.
    Unconfirmed,
}

impl Reason {
    /// Returns the explanation for the log.
    pub fn describe(self) -> &'static str {
        match self {
            Reason::NotPrimary => "it is not the primary of a shard",
            Reason::Outdated => "it is catching up with the Raft log",
            Reason::Recovering => "it is loading its dataset",
            Reason::Incomplete => "another node may have data that it has lost",
            Reason::Unverified => "it is comparing its data with that of its replicas",
            Reason::Impaired => "it is stepping down",
            Reason::Unconfirmed => "it is waiting for a quorum to grant one",
        }
    }
}

impl Authority {
    pub fn is_valid(self, now_ms: u64) -> bool {
        matches!(self, Authority::Until(until) if now_ms < until)
    }
}

/// State that exists while this node is the primary of a shard.
#[derive(Debug)]
pub(super) struct PrimaryState {
    shard: ShardId,
    started_at: u64,
    /// The last ping round before this node became primary.
    round_before: u64,
    /// Number and send time of the recent ping rounds that claimed the lease.
    rounds: VecDeque<(u64, u64)>,
    /// For each voter, the send time of the latest ping that it granted.
    granted: BTreeMap<NodeId, u64>,
    /// Whether it has been allowed to serve at some point.
    has_served: bool,
    /// Whether its data was accepted as the best available, even if incomplete.
    is_accepted: bool,
    /// Whether it continues alone after losing the other of two voters.
    serves_alone: bool,
    /// End of the implicit lease that it gets when voters are added and it stops being part of every quorum.
    implicit_lease_until: u64,
    /// The reason why it does not claim its lease, if any.
    blocked_by: Option<Reason>,
    /// Whether it has logged that it waits for replicas.
    has_warned: bool,
}

impl PrimaryState {
    fn new(shard: ShardId, round_before: u64, now: u64) -> PrimaryState {
        PrimaryState {
            shard,
            started_at: now,
            round_before,
            rounds: VecDeque::new(),
            granted: BTreeMap::new(),
            has_served: false,
            is_accepted: false,
            serves_alone: false,
            implicit_lease_until: 0,
            blocked_by: Some(Reason::Outdated),
            has_warned: false,
        }
    }
}

impl Failover {
    /// Updates the primary state. Returns whether the lease claim has changed.
    pub(super) fn update_primary_state(&mut self, now: u64) -> bool {
        let own_shard = self.shard_of_primary(self.myself);
        let before = self.primary_state.as_ref().map(|state| state.shard);
        if own_shard != before {
            self.primary_state =
                own_shard.map(|shard| PrimaryState::new(shard, self.seq.number, now));
        }
        let serves_alone = self.serves_alone();
        self.verify_restart(serves_alone, now);
        if self.has_taken_over()
            || self.awaits_data_of_empty_shard()
            || self.has_best_partial_data(now)
        {
            self.accept_own_data();
        }
        let is_accepted = self.is_data_accepted();
        let blocked_by = match (&self.log_view, self.data) {
            (Some(log_view), _) if !log_view.is_current && !serves_alone => Some(Reason::Outdated),
            (_, None) => Some(Reason::Recovering),
            _ if self.health.is_stepping_down() => Some(Reason::Impaired),
            (_, Some(data))
                if !data.is_complete
                    && !is_accepted
                    && !test_disables(Rule::PrimariesHaveCompleteData) =>
            {
                Some(Reason::Incomplete)
            }
            (_, Some(data)) if data.is_complete && !self.restart.is_verified => {
                Some(Reason::Unverified)
            }
            _ => None,
        };
        let Some(state) = &mut self.primary_state else {
            return before.is_some();
        };
        state.serves_alone = serves_alone;
        let previous = std::mem::replace(&mut state.blocked_by, blocked_by);
        self.warn_if_waiting(now);
        own_shard != before || previous.is_some() != blocked_by.is_some()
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

    /// Returns whether all other voters are suspected and the policy allows serving without them.
    fn may_serve_alone(&self) -> bool {
        let Some(log_view) = &self.log_view else {
            return false;
        };
        let mut other_voters = log_view.voter_sets.all().filter(|&v| v != self.myself);
        self.settings.two_node_policy == TwoNodePolicy::PrimarySurvives
            && other_voters.all(|voter| self.detector.suspects_node(voter))
    }

    /// Returns whether this node may serve without confirming that its topology is current.
    fn serves_alone(&self) -> bool {
        let served_alone = self
            .primary_state
            .as_ref()
            .is_some_and(|state| state.serves_alone);
        let is_complete = self.data.is_some_and(|data| data.is_complete);
        self.is_in_every_quorum() && (served_alone || (is_complete && self.may_serve_alone()))
    }

    /// Whether this restarted primary waits for the data of a shard that has no keys, because CLUSTER LAYOUT has not
    /// given it slots yet. Such a shard does not fail over, so the wait would not end.
    fn awaits_data_of_empty_shard(&self) -> bool {
        let (Some(view), Some(state), Some(data)) =
            (&self.log_view, &self.primary_state, self.data)
        else {
            return false;
        };
        !(data.is_complete && self.restart.is_verified)
            && view.is_current
            && view.topology.goal().is_some_and(|goal| !goal.is_paused)
            && !view.topology.may_have_keys(state.shard)
    }

    /// Whether every member of the shard has incomplete data, and this primary has the most. If a replica has more, for example a
    /// later snapshot, its promotion is proposed.
    fn has_best_partial_data(&mut self, now: u64) -> bool {
        let (Some(log_view), Some(state), Some(data)) =
            (&self.log_view, &self.primary_state, self.data)
        else {
            return false;
        };
        // Right after a start the node may not know all members.
        if !log_view.is_current || data.is_complete || state.is_accepted {
            return false;
        }
        let (id, mut best) = (state.shard, None);
        for (node, _) in log_view.topology.replicas(id) {
            let Some(Some(
                theirs @ DataState {
                    is_complete: false, ..
                },
            )) = self.detector.data_in_pong_after(node, state.round_before)
            else {
                return false;
            };
            if theirs.priority > 0 && self.shard(id).is_some_and(|shard| shard.may_promote(node)) {
                best = best.max(Some((theirs.position, node)));
            }
        }
        match best {
            Some((position, node)) if position.offset > 0 && position > data.position => {
                self.yield_to(id, node, now);
                false
            }
            _ => true,
        }
    }

    /// Lets this primary serve the data that it has. Returns whether it was waiting for replicas with better data.
    pub(super) fn accept_own_data(&mut self) -> bool {
        let Some(state) = self.primary_state.as_mut().filter(|it| !it.is_accepted) else {
            return false;
        };
        let was_awaiting_replicas = matches!(
            state.blocked_by,
            Some(Reason::Incomplete | Reason::Unverified)
        );
        state.is_accepted = true;
        self.restart.is_verified = true;
        self.repeat_acceptance();
        was_awaiting_replicas
    }

    /// Accepts the data again if needed: a full resync that started before the promotion can flush it after it was
    /// accepted.
    pub(super) fn repeat_acceptance(&mut self) {
        if self.is_data_accepted() && self.data.is_some_and(|data| !data.is_complete) {
            self.effects.push(Effect::AcceptData);
        }
    }

    /// Whether this primary serves its data even if that is incomplete.
    pub(super) fn is_data_accepted(&self) -> bool {
        let state = self.primary_state.as_ref();
        state.is_some_and(|state| state.is_accepted)
    }

    /// Logs once that this restarted primary still waits for its replicas to report their data.
    fn warn_if_waiting(&mut self, now: u64) {
        let is_due =
            |state: &&mut PrimaryState| !state.has_warned && now >= state.started_at + WARN_MS;
        let Some(state) = self.primary_state.as_mut().filter(is_due) else {
            return;
        };
        let reason = match state.blocked_by {
            Some(Reason::Incomplete) => {
                "the primary restarted without its data, and a replica may have it"
            }
            Some(Reason::Unverified) => {
                "the primary restarted and must compare its offset with a replica"
            }
            _ => return,
        };
        state.has_warned = true;
        let shard = state.shard;
        self.log_step(Stage::Waiting, shard, self.myself, reason);
    }

    /// Returns the dataset state to report to peers.
    pub(super) fn advertised_data(&self) -> Option<DataState> {
        self.data.map(|data| DataState {
            is_complete: data.is_complete || self.is_data_accepted(),
            priority: match data.is_complete && data.priority > 0 && self.is_unverified_replica() {
                true => DataState::UNVERIFIED,
                false => data.priority,
            },
            ..data
        })
    }

    /// Returns whether this node is a primary that needs nothing but a lease to serve.
    pub(super) fn can_claim_lease(&self) -> bool {
        let state = self.primary_state.as_ref();
        state.is_some_and(|state| state.blocked_by.is_none())
    }

    /// Returns the lease claim to include in pings.
    pub(super) fn claim(&self) -> Option<Claim> {
        let state = self.primary_state.as_ref()?;
        let log_view = self.log_view.as_ref()?;
        state.blocked_by.is_none().then(|| Claim {
            shard: state.shard,
            voters: log_view.voter_sets.pending.iter().copied().collect(),
            last_failover: self.own_promotion(state.shard),
        })
    }

    /// Records the send time of a ping round that claims the lease.
    pub(super) fn record_round(&mut self, now: u64) {
        let number = self.seq.number;
        if let Some(state) = &mut self.primary_state
            && state.blocked_by.is_none()
        {
            state.rounds.push_back((number, now));
            let surplus = state.rounds.len().saturating_sub(ROUNDS_MAX);
            state.rounds.drain(..surplus);
        }
    }

    /// Records that a voter granted the claim in ping round `number`.
    pub(super) fn record_grant(&mut self, voter: NodeId, number: u64) {
        let Some(state) = &mut self.primary_state else {
            return;
        };
        let round = state.rounds.iter().find(|&&(round, _)| round == number);
        if let Some(&(_, sent_at)) = round {
            let granted = state.granted.entry(voter).or_default();
            *granted = sent_at.max(*granted);
        }
    }

    /// Returns whether this node has been primary for `for_ms` and is unable to claim its lease.
    pub(super) fn is_unable_to_claim(&self, now: u64, for_ms: u64) -> bool {
        let is_unable_to_claim =
            |state: &PrimaryState| state.blocked_by.is_some() && now >= state.started_at + for_ms;
        self.primary_state.as_ref().is_some_and(is_unable_to_claim)
    }

    /// Whether leases are renewed half as often, and pings wait for their pongs.
    pub(super) fn spares_voters(&self) -> bool {
        let view = self.log_view.as_ref();
        view.is_some_and(|it| it.topology.is_very_large()) && self.detector.has_long_timeouts()
    }

    /// Returns the interval between ping rounds.
    pub(super) fn ping_interval_ms(&self, now: u64) -> u64 {
        if self.spares_voters() {
            // A replica that does not vote already pings less often.
            let is_frequent = self.is_voter(self.myself)
                || self
                    .primary_state
                    .as_ref()
                    .is_some_and(|it| self.holds_data(it.shard));
            return super::PING_MS * if is_frequent { 2 } else { 1 };
        }
        let is_eager = |state: &PrimaryState| {
            let is_new = now < state.started_at + EAGER_MS;
            is_new && state.blocked_by.is_none() && !self.authority.is_valid(now)
        };
        match self.primary_state.as_ref().is_some_and(is_eager) {
            true => EAGER_PING_MS,
            false => super::PING_MS,
        }
    }

    fn compute_authority(&self, now: u64) -> Authority {
        let (Some(state), Some(log_view)) = (&self.primary_state, &self.log_view) else {
            return Authority::Denied(Reason::NotPrimary);
        };
        if let Some(reason) = state.blocked_by {
            return Authority::Denied(reason);
        }
        if self.is_in_every_quorum() {
            // An entry that demotes this node is in its log, so the other voter may already have committed it.
            if log_view.pending_demotions.contains(&self.myself)
                && !test_disables(Rule::PendingDemotionStopsPrimary)
            {
                return Authority::Denied(Reason::Unconfirmed);
            }
            // A grant from the other voter proves that it has stopped serving. Without one, it must be down.
            let has_granted = |voter| voter == self.myself || state.granted.contains_key(&voter);
            let may_start = log_view.voter_sets.all().all(has_granted) || self.may_serve_alone();
            return match state.has_served || may_start {
                true => Authority::Until(u64::MAX),
                false => Authority::Denied(Reason::Unconfirmed),
            };
        }
        let granted_at = |voter: NodeId| state.granted.get(&voter).copied();
        let until = match test_disables(Rule::LeasesNeedMajorities) {
            true => log_view.voter_sets.all().filter_map(granted_at).max(),
            false => log_view.voter_sets.quorum_time(granted_at),
        };
        let until = match (until, test_disables(Rule::LeasesExpire)) {
            (Some(_), true) => u64::MAX,
            (until, _) => until.map_or(0, |sent_at| sent_at + LEASE_MS),
        };
        // Do not start serving while a lease from a previous voter set may be valid.
        let is_settled = self.grants.is_settled(now) || self.authority.is_valid(now);
        // A lease outlives a change of voters, as it does on a primary that has not heard of the change yet.
        let held_until = match self.authority {
            Authority::Until(until) if state.has_served && until != u64::MAX => until,
            _ => 0,
        };
        let until = until.max(held_until).max(state.implicit_lease_until);
        match now < until && is_settled {
            true => Authority::Until(until),
            false => Authority::Denied(Reason::Unconfirmed),
        }
    }

    pub(super) fn update_authority(&mut self, now: u64) {
        let was_in_every_quorum = self.authority == Authority::Until(u64::MAX);
        if was_in_every_quorum
            && !self.is_in_every_quorum()
            && let Some(state) = &mut self.primary_state
        {
            // The new voters have not granted this lease yet, but they have granted no competing one either.
            state.implicit_lease_until = now + LEASE_MS;
        }
        let authority = self.compute_authority(now);
        if let Some(state) = &mut self.primary_state {
            state.has_served |= authority.is_valid(now);
        }
        if authority != self.authority {
            self.authority = authority;
            self.effects.push(Effect::Authority(authority));
        }
    }
}
