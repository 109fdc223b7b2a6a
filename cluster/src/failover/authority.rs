//! Decides whether a node that the topology names as primary may serve.

use std::collections::{BTreeMap, VecDeque};

use super::{Claim, Effect, Failover, LEASE_MS, Own, Stage, TwoNodePolicy};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, is_off};

/// Number of recent ping rounds for which grants are still accepted.
const ROUNDS: usize = 64;
/// Shorter ping interval during a new primary's first [`EAGER_MS`], while the previous primary releases its lease.
const EAGER_PING_MS: u64 = 20;
const EAGER_MS: u64 = 1000;
/// How long a primary waits for its replicas before it logs a warning.
const WARN_MS: u64 = 5000;

/// Whether a node may acknowledge writes and serve reads as a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// It may serve until this monotonic time. `u64::MAX` means that no quorum can demote it without its vote.
    Until(u64),
    No(Reason),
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
    pub fn is_given(self, now_ms: u64) -> bool {
        matches!(self, Authority::Until(until) if now_ms < until)
    }
}

/// State that exists while this node is the primary of a shard.
#[derive(Debug)]
pub(super) struct Leadership {
    shard: ShardId,
    began_at: u64,
    /// The last ping round before this node became primary.
    round_before: u64,
    /// Number and send time of the recent ping rounds that claimed the lease.
    rounds: VecDeque<(u64, u64)>,
    /// For each voter, the send time of the latest ping that it granted.
    granted: BTreeMap<NodeId, u64>,
    /// Whether it has been allowed to serve at some point.
    has_begun: bool,
    /// Whether its data was accepted as the best available, even if incomplete.
    is_accepted: bool,
    /// Whether it continues alone after losing the other of two voters.
    is_survivor: bool,
    /// End of the implicit lease that it gets when voters are added and it stops being part of every quorum.
    free_until: u64,
    /// The reason why it does not claim its lease, if any.
    obstacle: Option<Reason>,
    /// Whether it has logged that it waits for replicas.
    has_warned: bool,
}

impl Leadership {
    fn new(shard: ShardId, round_before: u64, now: u64) -> Leadership {
        Leadership {
            shard,
            began_at: now,
            round_before,
            rounds: VecDeque::new(),
            granted: BTreeMap::new(),
            has_begun: false,
            is_accepted: false,
            is_survivor: false,
            free_until: 0,
            obstacle: Some(Reason::Outdated),
            has_warned: false,
        }
    }
}

impl Failover {
    /// Updates the primary state. Returns whether the lease claim has changed.
    pub(super) fn look_at_leadership(&mut self, now: u64) -> bool {
        let led = self.led_by(self.myself);
        let before = self.leadership.as_ref().map(|leadership| leadership.shard);
        if led != before {
            self.leadership = led.map(|shard| Leadership::new(shard, self.beat.number, now));
        }
        let is_survivor = self.is_survivor();
        self.verify_restart(is_survivor, now);
        if self.has_taken_over() || self.has_best_remains(now) {
            self.accept_own_data();
        }
        let is_accepted = self.has_all_there_is();
        let obstacle = match (&self.log_view, self.own) {
            (Some(log_view), _) if !log_view.is_current && !is_survivor => Some(Reason::Outdated),
            (_, None) => Some(Reason::Recovering),
            _ if self.health.is_stepping_down() => Some(Reason::Impaired),
            (_, Some(own)) if !own.is_whole && !is_accepted && !is_off(Rule::LeadersAreWhole) => {
                Some(Reason::Incomplete)
            }
            (_, Some(own)) if own.is_whole && !self.restart.is_verified => Some(Reason::Unverified),
            _ => None,
        };
        let Some(leadership) = &mut self.leadership else {
            return before.is_some();
        };
        leadership.is_survivor = is_survivor;
        let was = std::mem::replace(&mut leadership.obstacle, obstacle);
        self.warn_of_waiting(now);
        led != before || was.is_some() != obstacle.is_some()
    }

    /// Returns whether every quorum includes this node, in which case it needs no lease.
    pub(super) fn is_free(&self) -> bool {
        let Some(log_view) = &self.log_view else {
            return false;
        };
        let voter_sets = &log_view.voter_sets;
        let votes =
            voter_sets.voters.contains(&self.myself) && voter_sets.coming.contains(&self.myself);
        votes && !voter_sets.can_lose_one()
    }

    /// Returns whether all other voters are suspected and the policy allows serving without them.
    fn is_left_alone(&self) -> bool {
        let Some(log_view) = &self.log_view else {
            return false;
        };
        let mut others = log_view.voter_sets.all().filter(|&v| v != self.myself);
        self.settings.two_node_policy == TwoNodePolicy::PrimarySurvives
            && others.all(|voter| self.detector.suspects_node(voter))
    }

    /// Returns whether this node may serve without confirming that its topology is current.
    fn is_survivor(&self) -> bool {
        let is_already = self
            .leadership
            .as_ref()
            .is_some_and(|leadership| leadership.is_survivor);
        let is_whole = self.own.is_some_and(|own| own.is_whole);
        self.is_free() && (is_already || (is_whole && self.is_left_alone()))
    }

    /// Whether every member of the shard has incomplete data, and this primary has the most. If a replica has more, for example a
    /// later snapshot, its promotion is proposed.
    fn has_best_remains(&mut self, now: u64) -> bool {
        let (Some(log_view), Some(leadership), Some(own)) =
            (&self.log_view, &self.leadership, self.own)
        else {
            return false;
        };
        // Right after a start the node may not know all members.
        if !log_view.is_current || own.is_whole || leadership.is_accepted {
            return false;
        }
        let (id, mut best) = (leadership.shard, None);
        for (node, _) in log_view.topology.replicas(id) {
            let Some(Some(
                theirs @ Own {
                    is_whole: false, ..
                },
            )) = self.detector.answered_after(node, leadership.round_before)
            else {
                return false;
            };
            if theirs.priority > 0 && self.shard(id).is_some_and(|shard| shard.may_succeed(node)) {
                best = best.max(Some((theirs.position, node)));
            }
        }
        match best {
            Some((position, node)) if position.offset > 0 && position > own.position => {
                self.yield_to(id, node, now);
                false
            }
            _ => true,
        }
    }

    /// Lets this primary serve the data that it has. Returns whether it was waiting for replicas with better data.
    pub(super) fn accept_own_data(&mut self) -> bool {
        let Some(leadership) = self.leadership.as_mut().filter(|it| !it.is_accepted) else {
            return false;
        };
        let was_waiting = matches!(
            leadership.obstacle,
            Some(Reason::Incomplete | Reason::Unverified)
        );
        leadership.is_accepted = true;
        self.restart.is_verified = true;
        self.repeat_acceptance();
        was_waiting
    }

    /// Accepts the data again if needed: a full resync that started before the promotion can flush it after it was
    /// accepted.
    pub(super) fn repeat_acceptance(&mut self) {
        if self.has_all_there_is() && self.own.is_some_and(|own| !own.is_whole) {
            self.effects.push(Effect::AcceptData);
        }
    }

    /// Whether this primary serves its data even if that is incomplete.
    pub(super) fn has_all_there_is(&self) -> bool {
        let leadership = self.leadership.as_ref();
        leadership.is_some_and(|leadership| leadership.is_accepted)
    }

    fn warn_of_waiting(&mut self, now: u64) {
        let is_due = |leadership: &&mut Leadership| {
            !leadership.has_warned && now >= leadership.began_at + WARN_MS
        };
        let Some(leadership) = self.leadership.as_mut().filter(is_due) else {
            return;
        };
        let reason = match leadership.obstacle {
            Some(Reason::Incomplete) => {
                "the primary restarted without its data, and a replica may have it"
            }
            Some(Reason::Unverified) => {
                "the primary restarted and must compare its offset with a replica"
            }
            _ => return,
        };
        leadership.has_warned = true;
        let shard = leadership.shard;
        self.tell(Stage::Waiting, shard, self.myself, reason);
    }

    /// Returns the dataset state to report to peers.
    pub(super) fn shown(&self) -> Option<Own> {
        self.own.map(|own| Own {
            is_whole: own.is_whole || self.has_all_there_is(),
            priority: match own.is_whole && own.priority > 0 && self.is_unverified_replica() {
                true => Own::UNVERIFIED,
                false => own.priority,
            },
            ..own
        })
    }

    /// Returns whether this node is a primary that needs nothing but a lease to serve.
    pub(super) fn is_fit_to_lead(&self) -> bool {
        let leadership = self.leadership.as_ref();
        leadership.is_some_and(|leadership| leadership.obstacle.is_none())
    }

    /// Returns the lease claim to include in pings.
    pub(super) fn claim(&self) -> Option<Claim> {
        let leadership = self.leadership.as_ref()?;
        let log_view = self.log_view.as_ref()?;
        leadership.obstacle.is_none().then(|| Claim {
            shard: leadership.shard,
            voters: log_view.voter_sets.coming.iter().copied().collect(),
            succession: self.own_succession(leadership.shard),
        })
    }

    /// Records the send time of a ping round that claims the lease.
    pub(super) fn note_round(&mut self, now: u64) {
        let number = self.beat.number;
        if let Some(leadership) = &mut self.leadership
            && leadership.obstacle.is_none()
        {
            leadership.rounds.push_back((number, now));
            let surplus = leadership.rounds.len().saturating_sub(ROUNDS);
            leadership.rounds.drain(..surplus);
        }
    }

    /// Records that a voter granted the claim in ping round `number`.
    pub(super) fn confirmed(&mut self, voter: NodeId, number: u64) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };
        let round = leadership
            .rounds
            .iter()
            .find(|&&(round, _)| round == number);
        if let Some(&(_, sent_at)) = round {
            let granted = leadership.granted.entry(voter).or_default();
            *granted = sent_at.max(*granted);
        }
    }

    /// Returns whether this node has been primary for `for_ms` and is unable to claim its lease.
    pub(super) fn is_idle(&self, now: u64, for_ms: u64) -> bool {
        let is_idle = |leadership: &Leadership| {
            leadership.obstacle.is_some() && now >= leadership.began_at + for_ms
        };
        self.leadership.as_ref().is_some_and(is_idle)
    }

    /// Returns the interval between ping rounds.
    pub(super) fn pace_ms(&self, now: u64) -> u64 {
        let is_eager = |leadership: &Leadership| {
            let is_young = now < leadership.began_at + EAGER_MS;
            is_young && leadership.obstacle.is_none() && !self.authority.is_given(now)
        };
        match self.leadership.as_ref().is_some_and(is_eager) {
            true => EAGER_PING_MS,
            false => super::PING_MS,
        }
    }

    fn find_authority(&self, now: u64) -> Authority {
        let (Some(leadership), Some(log_view)) = (&self.leadership, &self.log_view) else {
            return Authority::No(Reason::NotPrimary);
        };
        if let Some(reason) = leadership.obstacle {
            return Authority::No(reason);
        }
        if self.is_free() {
            // The entry is in this node's log, so the other voter may already have committed it.
            if log_view.may_be_deposed.contains(&self.myself) && !is_off(Rule::TailsDepose) {
                return Authority::No(Reason::Unconfirmed);
            }
            // A grant from the other voter proves that it has stopped serving. Without one, it must be down.
            let has_seen = |voter| voter == self.myself || leadership.granted.contains_key(&voter);
            let begins = log_view.voter_sets.all().all(has_seen) || self.is_left_alone();
            return match leadership.has_begun || begins {
                true => Authority::Until(u64::MAX),
                false => Authority::No(Reason::Unconfirmed),
            };
        }
        let reached = |voter: NodeId| leadership.granted.get(&voter).copied();
        let until = match is_off(Rule::LeasesNeedMajorities) {
            true => log_view.voter_sets.all().filter_map(reached).max(),
            false => log_view.voter_sets.reached(reached),
        };
        let until = match (until, is_off(Rule::LeasesEnd)) {
            (Some(_), true) => u64::MAX,
            (until, _) => until.map_or(0, |sent_at| sent_at + LEASE_MS),
        };
        // Do not start serving while a lease from a previous voter set may be valid.
        let is_settled = self.grants.is_settled(now) || self.authority.is_given(now);
        let until = until.max(leadership.free_until);
        match now < until && is_settled {
            true => Authority::Until(until),
            false => Authority::No(Reason::Unconfirmed),
        }
    }

    pub(super) fn look_at_authority(&mut self, now: u64) {
        let was_free = self.authority == Authority::Until(u64::MAX);
        if was_free
            && !self.is_free()
            && let Some(leadership) = &mut self.leadership
        {
            // The new voters have not granted this lease yet, but they have granted no competing one either.
            leadership.free_until = now + LEASE_MS;
        }
        let authority = self.find_authority(now);
        if let Some(leadership) = &mut self.leadership {
            leadership.has_begun |= authority.is_given(now);
        }
        if authority != self.authority {
            self.authority = authority;
            self.effects.push(Effect::Authority(authority));
        }
    }
}
