//! Chooses the Raft voters: reachable members, spread over availability zones and then over hosts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::raft::state::Membership;
use crate::switches::{Rule, test_disables};
use crate::topology::{Kind, Member, RaftId};

/// The usual numbers of voters. An even number survives no more failures than the odd one below it.
pub(crate) const SMALL_VOTER_SET: usize = 3;
const LARGE_VOTER_SET: usize = 5;

/// Whether the Raft leader reaches a member; the worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    Reachable,
    /// Reachable, but not needed for the numbers of shards and replicas set with CLUSTER LAYOUT, so an operator may
    /// stop it.
    Dispensable,
    /// Reachable, but about to be stopped.
    Draining,
    /// Unreachable for a short time; it may be restarting.
    Suspected,
    Dead,
}

impl Liveness {
    /// Whether the member is expected to be running in the future.
    fn is_lasting(self) -> bool {
        matches!(self, Liveness::Reachable | Liveness::Suspected)
    }
}

/// A member's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RaftRole {
    Leader,
    Follower,
    /// A learner that has every committed entry.
    Eligible,
    Lagging,
}

/// What placement knows about one member.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) member: &'a Member,
    /// Members without a zone share the empty one.
    pub(super) zone: &'a str,
    pub(super) liveness: Liveness,
    pub(super) role: RaftRole,
}

impl Candidate<'_> {
    fn id(&self) -> RaftId {
        self.member.raft_id
    }

    fn host(&self) -> Option<IpAddr> {
        self.member.address.ip
    }
}

/// All voters and learners, as the Raft leader sees them.
#[derive(Debug)]
pub(super) struct Placement<'a> {
    voters: Vec<Candidate<'a>>,
    learners: Vec<Candidate<'a>>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(members: impl Iterator<Item = Candidate<'a>>) -> Self {
        let (voters, learners) =
            members.partition(|it| matches!(it.role, RaftRole::Leader | RaftRole::Follower));
        Placement { voters, learners }
    }

    /// Returns the next change toward the best set of voters, and the member that it affects.
    pub(super) fn next_change(&self) -> Option<(RaftId, Membership)> {
        let promote = |id| (id, Membership::Promote(id));
        let target_voters = self.target_voters();
        if self.voters.len() < target_voters {
            return self.best_learner().map(promote);
        }
        let worst = self
            .followers()
            .max_by_key(|it| (it.liveness, self.rank(it)))?;
        let is_replaceable = worst.liveness == Liveness::Dead && self.best_learner().is_some();
        if self.voters.len() > target_voters || is_replaceable {
            return Some((worst.id(), Membership::Demote(worst.id())));
        }
        // A live voter is demoted only after the promotion, so the fault tolerance never drops.
        match worst.liveness {
            Liveness::Reachable => self.better_placed_learner().map(promote),
            Liveness::Dispensable | Liveness::Draining => self
                .best_learner_healthier_than(worst.liveness)
                .map(promote),
            Liveness::Suspected | Liveness::Dead => None,
        }
    }

    /// Returns the learner to promote next.
    pub(super) fn best_learner(&self) -> Option<RaftId> {
        self.best_learner_healthier_than(Liveness::Suspected)
    }

    fn best_learner_healthier_than(&self, limit: Liveness) -> Option<RaftId> {
        self.eligible(limit)
            .min_by_key(|it| (it.liveness, self.rank(it)))
            .map(Candidate::id)
    }

    /// Returns the followers that are less likely to be stopped than the leader, which cannot give up its own vote.
    pub(super) fn better_leaders(&self) -> impl Iterator<Item = RaftId> {
        let leader = self.voters.iter().find(|it| it.role == RaftRole::Leader);
        self.followers()
            .filter(move |it| leader.is_some_and(|leader| it.liveness < leader.liveness))
            .map(Candidate::id)
    }

    fn followers(&self) -> impl Iterator<Item = &Candidate<'a>> {
        self.voters
            .iter()
            .filter(|it| it.role == RaftRole::Follower)
    }

    /// Returns the learners that have caught up and whose liveness is better than `limit`.
    fn eligible(&self, limit: Liveness) -> impl Iterator<Item = &Candidate<'a>> {
        self.learners
            .iter()
            .filter(move |it| it.role == RaftRole::Eligible && it.liveness < limit)
    }

    /// Returns the target number of voters. Failures never reduce it below three, because different rules apply to two
    /// voters (`two-node-policy`).
    fn target_voters(&self) -> usize {
        let all = self.voters.iter().chain(&self.learners);
        let live = all.clone().filter(|it| it.liveness.is_lasting());
        if live.clone().count() < LARGE_VOTER_SET {
            return all.count().min(SMALL_VOTER_SET);
        }
        let by_zone = voters_for_domains(live.clone().map(|it| it.zone));
        by_zone
            .or_else(|| voters_for_domains(live.map(Candidate::host)))
            .unwrap_or(LARGE_VOTER_SET)
    }

    /// Counts the voters that share the zone and the host of `member`, excluding the voter `without`.
    fn colocated_voters(&self, member: &Candidate<'_>, without: RaftId) -> (usize, usize) {
        if test_disables(Rule::VotersAreSpread) {
            return (0, 0);
        }
        let other_voters = self
            .voters
            .iter()
            .filter(|it| it.id() != without && it.liveness.is_lasting());
        let in_zone = other_voters
            .clone()
            .filter(|it| it.zone == member.zone)
            .count();
        (
            in_zone,
            other_voters.filter(|it| it.host() == member.host()).count(),
        )
    }

    /// Returns a sort key; the lowest is the best voter. Among equally placed members, witnesses (which hold no data)
    /// and shards with few voters are preferred.
    fn rank(&self, candidate: &Candidate<'_>) -> ((usize, usize), bool, usize, RaftId) {
        let Member {
            raft_id,
            shard,
            kind,
            ..
        } = *candidate.member;
        let in_shard = self
            .voters
            .iter()
            .filter(|it| it.member.shard == shard)
            .count();
        (
            self.colocated_voters(candidate, raft_id),
            kind == Kind::Data,
            in_shard,
            raft_id,
        )
    }

    /// Returns a learner that would share its zone or host with fewer voters than the voter it replaces. Each such swap
    /// lowers the total, so swaps cannot cycle.
    fn better_placed_learner(&self) -> Option<RaftId> {
        let improves = |learner: &&Candidate<'_>| {
            self.followers().any(|voter| {
                self.colocated_voters(learner, voter.id())
                    < self.colocated_voters(voter, voter.id())
            })
        };
        self.eligible(Liveness::Dispensable)
            .filter(improves)
            .min_by_key(|it| self.rank(it))
            .map(Candidate::id)
    }
}

/// Returns the largest number of voters that can survive the loss of any one failure domain, or `None` with fewer than
/// three domains.
fn voters_for_domains<D: Ord>(domains: impl Iterator<Item = D>) -> Option<usize> {
    let mut sizes = BTreeMap::new();
    domains.for_each(|domain| *sizes.entry(domain).or_insert(0) += 1);
    let capacity: usize = sizes
        .values()
        .map(|&size: &usize| size.min(LARGE_VOTER_SET / 2))
        .sum();
    (sizes.len() >= SMALL_VOTER_SET).then_some(if capacity >= LARGE_VOTER_SET {
        LARGE_VOTER_SET
    } else {
        SMALL_VOTER_SET
    })
}
