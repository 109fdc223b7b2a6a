//! Decides whether a node that the topology names as primary may serve.
//!
//! A *grant* is one voter's time-limited permission to serve. Grants from a quorum make up the primary's lease, which
//! it *claims* (requests) in each ping.

use std::collections::{BTreeMap, VecDeque};

use super::Primary;
use super::restart::Restart;
use super::step_down::Health;
use crate::failover::{
    Claim, Context, DataState, Detector, Effect, LEASE_MAX_MS, LEASE_MS, LocalView, PING_MS,
    Position, Priority, Stage,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::Role;

/// Number of recent ping cycles for which grants are still accepted.
const CYCLES_MAX: usize = 64;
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
struct PrimaryState {
    shard: ShardId,
    started_at: u64,
    /// The last ping cycle before this node became primary.
    cycle_before: u64,
    /// Number and send time of the recent ping cycles that claimed the lease.
    cycles: VecDeque<(u64, u64)>,
    /// The send time of the last of them, or 0.
    claimed_at: u64,
    /// For each voter, when its grants end on this node's clock.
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
    fn new(shard: ShardId, cx: &Context<'_>) -> PrimaryState {
        PrimaryState {
            shard,
            started_at: cx.now,
            cycle_before: cx.local.seq().number,
            cycles: VecDeque::new(),
            claimed_at: 0,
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

/// A primary's wait for the reports of its replicas, which may have data that it has lost.
#[derive(Debug, Clone, Copy)]
pub(super) struct DataWait {
    pub(super) shard: ShardId,
    pub(super) since: u64,
    /// Only replies to ping cycles after this one count.
    pub(super) after_cycle: u64,
    pub(super) own: Position,
}

/// This node's authority to serve, and the state from which it is derived.
#[derive(Debug)]
pub(super) struct Lease {
    state: Option<PrimaryState>,
    authority: Authority,
    restart: Restart,
}

impl Lease {
    pub(super) fn new(incarnation: u64) -> Lease {
        Lease {
            state: None,
            authority: Authority::Denied(Reason::NotPrimary),
            restart: Restart::new(incarnation),
        }
    }

    pub(super) fn authority(&self) -> Authority {
        self.authority
    }

    pub(super) fn is_valid(&self, now: u64) -> bool {
        self.authority.is_valid(now)
    }

    /// Updates the primary state. Returns whether the lease claim has changed.
    pub(super) fn update_role(&mut self, health: &Health, cx: &mut Context<'_>) -> bool {
        let own_shard = cx.local.primary_shard();
        let before = self.state.as_ref().map(|state| state.shard);
        if own_shard != before {
            self.state = own_shard.map(|shard| PrimaryState::new(shard, cx));
        }
        let serves_alone = self.serves_alone(cx.local, cx.detector);
        if let Some((shard, replica)) = self.restart.verify(serves_alone, cx) {
            self.yield_to(shard, replica, cx);
        }
        let local = &mut *cx.local;
        if cx.history.has_taken_over() || self.awaits_data_of_empty_shard(local) {
            self.accept_own_data(local);
        }
        let mut blocked_by = self.obstacle(serves_alone, health, local);
        if blocked_by.is_none() && self.restart.has_open_offer(local) {
            self.restart.withdraw_offer(cx.now, local);
            blocked_by = Some(Reason::Unverified);
        }
        let Some(state) = &mut self.state else {
            return before.is_some();
        };
        state.serves_alone = serves_alone;
        let previous = std::mem::replace(&mut state.blocked_by, blocked_by);
        if blocked_by.is_some() {
            // A ping without a claim releases the grants, so the voters may give them to a successor before they end.
            state.granted.clear();
            state.cycles.clear();
        }
        self.warn_if_waiting(cx.now, local);
        own_shard != before || previous.is_some() != blocked_by.is_some()
    }

    /// Returns why the log, the data or the health of this node keeps it from claiming a lease.
    fn obstacle(&self, serves_alone: bool, health: &Health, local: &LocalView) -> Option<Reason> {
        let is_accepted = self.is_data_accepted() || Bug::IncompletePrimary.is_planted();
        match (local.log(), local.data()) {
            (Some(log_view), _) if !log_view.is_current && !serves_alone => Some(Reason::Outdated),
            (_, None) => Some(Reason::Recovering),
            _ if health.is_stepping_down() => Some(Reason::Impaired),
            (_, Some(data)) if !data.is_complete && !is_accepted => Some(Reason::Incomplete),
            (_, Some(data)) if data.is_complete && !self.restart.is_verified => {
                Some(Reason::Unverified)
            }
            _ => None,
        }
    }

    /// Returns whether this node may serve without confirming that its topology is current.
    fn serves_alone(&self, local: &LocalView, detector: &Detector) -> bool {
        let served_alone = self.state.as_ref().is_some_and(|state| state.serves_alone);
        let is_complete = local.data().is_some_and(|data| data.is_complete);
        local.is_in_every_quorum()
            && (served_alone || (is_complete && detector.may_serve_alone(local)))
    }

    /// Whether this restarted primary waits for the data of a shard that has no keys, because CLUSTER LAYOUT has not
    /// given it slots yet. Such a shard does not fail over, so the wait would not end.
    fn awaits_data_of_empty_shard(&self, local: &LocalView) -> bool {
        let (Some(view), Some(state), Some(data)) = (local.log(), &self.state, local.data()) else {
            return false;
        };
        !(data.is_complete && self.restart.is_verified)
            && view.is_current
            && view.topology.goal().is_some_and(|goal| !goal.is_paused)
            && !view.topology.may_have_keys(state.shard)
    }

    /// Returns the wait of a primary whose data is incomplete and has not been accepted.
    pub(super) fn wait_for_data(&self, local: &LocalView) -> Option<DataWait> {
        let state = self.state.as_ref().filter(|state| !state.is_accepted)?;
        let data = local.data().filter(|data| !data.is_complete)?;
        // Right after a start the node may not know all members.
        local.is_current().then_some(DataWait {
            shard: state.shard,
            since: state.started_at,
            after_cycle: state.cycle_before,
            own: data.position,
        })
    }

    /// Proposes the promotion of a replica that has more data, unless this primary serves.
    pub(super) fn yield_to(&mut self, shard: ShardId, replica: NodeId, cx: &mut Context<'_>) {
        let (now, local) = (cx.now, &*cx.local);
        assert!(
            local.primary_shard() == Some(shard)
                && local.role(replica) == Some(Role::Replica(shard)),
            "without a fence, only a shard's primary promotes one of its replicas"
        );
        if cx.detector.is_responsive(replica, now) && !self.authority.is_valid(now) {
            self.restart.yield_to(shard, replica, cx);
        }
    }

    /// Whether this primary has served since its promotion or its restart.
    pub(super) fn has_served(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.has_served)
    }

    /// Lets this primary serve the data that it has. Returns whether it was waiting for replicas with better data.
    pub(super) fn accept_own_data(&mut self, local: &mut LocalView) -> bool {
        let Some(state) = self.state.as_mut().filter(|it| !it.is_accepted) else {
            return false;
        };
        let was_awaiting_replicas = matches!(
            state.blocked_by,
            Some(Reason::Incomplete | Reason::Unverified)
        );
        state.is_accepted = true;
        self.restart.is_verified = true;
        self.repeat_acceptance(local);
        was_awaiting_replicas
    }

    /// Accepts the data again if needed: a full resync that started before the promotion can flush it after it was
    /// accepted.
    pub(super) fn repeat_acceptance(&self, local: &mut LocalView) {
        if self.is_data_accepted() && local.data().is_some_and(|data| !data.is_complete) {
            local.emit(Effect::AcceptData);
        }
    }

    /// Whether this primary serves its data even if that is incomplete.
    pub(super) fn is_data_accepted(&self) -> bool {
        let state = self.state.as_ref();
        state.is_some_and(|state| state.is_accepted)
    }

    /// Logs once that this restarted primary still waits for its replicas to report their data.
    fn warn_if_waiting(&mut self, now: u64, local: &mut LocalView) {
        let is_due =
            |state: &&mut PrimaryState| !state.has_warned && now >= state.started_at + WARN_MS;
        let Some(state) = self.state.as_mut().filter(is_due) else {
            return;
        };
        let reason = match state.blocked_by {
            Some(Reason::Incomplete) => {
                "the primary restarted without its latest writes, and a replica may have them"
            }
            Some(Reason::Unverified) => {
                "the primary restarted and must compare its offset with a replica"
            }
            _ => return,
        };
        state.has_warned = true;
        local.log_step(Stage::Waiting, state.shard, local.id(), reason);
    }

    /// Returns the dataset state to report to peers.
    pub(super) fn advertised_data(&self, local: &LocalView) -> Option<DataState> {
        // A restarted replica must not be promoted before it has compared offsets.
        let is_unverified = !self.restart.is_verified && self.state.is_none() && local.is_durable();
        local.data().map(|data| DataState {
            is_complete: data.is_complete || self.is_data_accepted(),
            priority: match data.is_complete && data.priority != Priority::Never && is_unverified {
                true => Priority::Unverified,
                false => data.priority,
            },
            ..data
        })
    }

    /// Returns whether this node is a primary that needs nothing but a lease to serve.
    pub(super) fn can_claim(&self) -> bool {
        let state = self.state.as_ref();
        state.is_some_and(|state| state.blocked_by.is_none())
    }

    /// Whether this primary has incomplete data, and has not served since its promotion or its restart.
    pub(super) fn lacks_data_to_start(&self) -> bool {
        let state = self.state.as_ref();
        state.is_some_and(|state| state.blocked_by == Some(Reason::Incomplete) && !state.has_served)
    }

    /// Returns when this primary last claimed its lease, or 0 if it has not.
    pub(super) fn claimed_at(&self) -> u64 {
        self.state.as_ref().map_or(0, |state| state.claimed_at)
    }

    /// If this node is a primary that cannot claim its lease, returns when it became the primary.
    pub(super) fn blocked_primary_since(&self) -> Option<u64> {
        let state = self.state.as_ref()?;
        state.blocked_by.map(|_| state.started_at)
    }

    fn compute_authority(&self, cx: &Context<'_>) -> Authority {
        let (now, local, detector) = (cx.now, &*cx.local, cx.detector);
        let (Some(state), Some(log_view)) = (&self.state, local.log()) else {
            return Authority::Denied(Reason::NotPrimary);
        };
        if let Some(reason) = state.blocked_by {
            return Authority::Denied(reason);
        }
        if local.is_in_every_quorum() {
            // An entry that demotes this node is in its log, so the other voter may already have committed it.
            if log_view.pending_demotions.contains(&local.id())
                && !Bug::IgnoredDemotion.is_planted()
            {
                return Authority::Denied(Reason::Unconfirmed);
            }
            // A grant from the other voter proves that it has stopped serving. Without one, it must be down.
            let has_granted = |it| it == local.id() || state.granted.contains_key(&it);
            let may_start =
                log_view.voter_sets.all().all(has_granted) || detector.may_serve_alone(local);
            return match state.has_served || may_start {
                true => Authority::Until(u64::MAX),
                false => Authority::Denied(Reason::Unconfirmed),
            };
        }
        let granted_until = |it: NodeId| state.granted.get(&it).copied();
        let until = match Bug::MinorityLease.is_planted() {
            true => log_view.voter_sets.all().filter_map(granted_until).max(),
            false => log_view.voter_sets.quorum_time(granted_until),
        };
        let until = match (until, Bug::EndlessLease.is_planted()) {
            (Some(_), true) => u64::MAX,
            (until, _) => until.unwrap_or(0),
        };
        // Do not start serving while a lease from a previous voter set may be valid.
        let is_settled = cx.are_voters_settled || self.authority.is_valid(now);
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

    pub(super) fn update(&mut self, cx: &mut Context<'_>) {
        let was_in_every_quorum = self.authority == Authority::Until(u64::MAX);
        if was_in_every_quorum
            && !cx.local.is_in_every_quorum()
            && let Some(state) = &mut self.state
        {
            // The new voters have not granted this lease yet, but they have granted no competing one either.
            state.implicit_lease_until = cx.now + LEASE_MS;
        }
        let authority = self.compute_authority(cx);
        if let Authority::Until(until) = authority {
            self.assert_may_serve(until, cx.now, cx.local);
        }
        if let Some(state) = &mut self.state {
            state.has_served |= authority.is_valid(cx.now);
        }
        if authority != self.authority {
            self.authority = authority;
            cx.local.emit(Effect::Authority(authority));
        }
    }

    fn assert_may_serve(&self, until: u64, now: u64, local: &LocalView) {
        assert_eq!(
            self.state.as_ref().map(|state| state.shard),
            local.primary_shard(),
            "only the primary that the log names holds a lease"
        );
        assert!(
            until <= now + LEASE_MAX_MS
                || local.is_in_every_quorum()
                || Bug::EndlessLease.is_planted(),
            "a primary that others can replace holds its lease for a bounded time"
        );
        assert!(
            local.data().is_some_and(|data| data.is_complete)
                || self.is_data_accepted()
                || Bug::IncompletePrimary.is_planted(),
            "a primary serves incomplete data only once no better copy is expected"
        );
    }
}

impl Primary {
    /// Handles the promotion of a switchover that had timed out. An async pair's former primary may have written since.
    pub(in crate::failover) fn on_late_promotion(&mut self, local: &LocalView) {
        if local.is_in_every_quorum() && !local.is_durable() {
            self.lease.restart.verify_again(local);
        }
    }

    /// Records the start of a ping cycle, and returns the claim that its pings carry.
    pub(in crate::failover) fn start_cycle(&mut self, cx: &Context<'_>) -> Option<Claim> {
        let state = self.lease.state.as_mut();
        let state = state.filter(|it| it.blocked_by.is_none())?;
        state.claimed_at = cx.now;
        state.cycles.push_back((cx.local.seq().number, cx.now));
        let surplus = state.cycles.len().saturating_sub(CYCLES_MAX);
        state.cycles.drain(..surplus);
        let last_failover = cx.history.latest(state.shard);
        Some(Claim {
            shard: state.shard,
            voters: cx.local.log()?.voter_sets.pending.iter().copied().collect(),
            last_failover: last_failover.filter(|record| record.to == cx.local.id()),
        })
    }

    /// Records that a voter granted the claim in ping cycle `number`, for `length_ms`.
    pub(in crate::failover) fn record_grant(&mut self, voter: NodeId, number: u64, length_ms: u64) {
        let Some(state) = &mut self.lease.state else {
            return;
        };
        let cycle = state.cycles.iter().find(|&&(cycle, _)| cycle == number);
        if let Some(&(_, sent_at)) = cycle {
            let granted = state.granted.entry(voter).or_default();
            *granted = (sent_at + length_ms).max(*granted);
        }
    }

    /// Returns the interval between ping cycles.
    pub(in crate::failover) fn ping_interval(&self, cx: &Context<'_>) -> u64 {
        let (now, local) = (cx.now, &*cx.local);
        if cx.detector.spares_voters(local) {
            // A replica that does not vote already pings less often.
            let shard = self.lease.state.as_ref().map(|state| state.shard);
            let is_frequent =
                local.is_voter(local.id()) || shard.is_some_and(|shard| local.holds_data(shard));
            return PING_MS * if is_frequent { 2 } else { 1 };
        }
        let is_eager = |state: &PrimaryState| {
            let is_new = now < state.started_at + EAGER_MS;
            is_new && state.blocked_by.is_none() && !self.lease.authority.is_valid(now)
        };
        match self.lease.state.as_ref().is_some_and(is_eager) {
            true => EAGER_PING_MS,
            false => PING_MS,
        }
    }
}
