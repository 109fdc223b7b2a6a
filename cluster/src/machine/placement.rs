//! Chooses the Raft voters among the reachable members.
//!
//! The quorum should first survive the loss of any region, then that of any zone, of any host, and of all replicas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::id::NodeId;
use crate::location::Location;
use crate::planted::Bug;
use crate::raft::state::Membership;
use crate::raft::{LARGE_VOTER_SET, SMALL_VOTER_SET};
use crate::topology::{Kind, Member, RaftId, Topology};

/// How long the votes wait before they follow a role change (2 s). A change of voters delays the first lease of a new
/// primary, and a switchover often precedes a restart or another switchover.
const ROLES_SETTLE_TICKS: u32 = 80;

/// The primaries that have data, and for how long the Raft leader has seen the same ones.
#[derive(Debug, Default)]
pub(super) struct Primaries {
    nodes: Vec<NodeId>,
    age: u32,
}

impl Primaries {
    pub(super) fn tick(&mut self) {
        self.age = self.age.saturating_add(1);
    }

    /// Returns whether they have settled.
    pub(super) fn observe(&mut self, topology: &Topology) -> bool {
        let with_data = (topology.shards().iter()).filter(|&(&id, _)| topology.holds_data(id));
        let nodes = with_data.map(|(_, shard)| shard.primary);
        if !nodes.clone().eq(self.nodes.iter().copied()) {
            (self.nodes, self.age) = (nodes.collect(), 0);
        }
        self.age >= ROLES_SETTLE_TICKS
    }
}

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
    pub(super) location: &'a Location,
    /// Whether it is the primary of a shard that has data.
    pub(super) is_primary: bool,
    pub(super) liveness: Liveness,
    pub(super) role: RaftRole,
}

impl Candidate<'_> {
    fn id(&self) -> RaftId {
        self.member.raft_id
    }

    fn region(&self) -> &str {
        &self.location.region
    }

    fn host(&self) -> Option<IpAddr> {
        self.member.address.ip
    }

    /// Whether it is a replica or a spare, without which all keys could still be served.
    fn is_secondary(&self) -> bool {
        !self.is_primary && self.member.kind == Kind::Data
    }
}

/// What one vote adds to the risks of a set of voters, the gravest first.
///
/// Each field is the increase of a total over the set. Replacing a vote with a cheaper one lowers those totals, so
/// replacements cannot cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// Whether its region, its zone and its host already have as many voters as the quorum can lose.
    overfills: [bool; 3],
    /// False if the primaries and witnesses need it for a quorum of their own.
    is_optional: bool,
    /// The other voters in its region, in its zone and on its host.
    neighbours: [usize; 3],
    is_secondary: bool,
}

/// All voters and learners, as the Raft leader sees them.
#[derive(Debug)]
pub(super) struct Placement<'a> {
    voters: Vec<Candidate<'a>>,
    learners: Vec<Candidate<'a>>,
    /// Whether the roles have been the same for long enough that the votes follow them.
    is_settled: bool,
    /// The number of voters that there should be.
    target: usize,
}

impl<'a> Placement<'a> {
    pub(super) fn new(members: impl Iterator<Item = Candidate<'a>>, is_settled: bool) -> Self {
        let (voters, learners) =
            members.partition(|it| matches!(it.role, RaftRole::Leader | RaftRole::Follower));
        let mut placement = Placement {
            voters,
            learners,
            is_settled,
            target: 0,
        };
        placement.target = placement.target_voters();
        placement
    }

    /// Returns the next change toward the best set of voters, and the member that it affects.
    pub(super) fn next_change(&self) -> Option<(RaftId, Membership)> {
        let promote = |id| (id, Membership::Promote(id));
        if self.voters.len() < self.target {
            return self.best_learner().map(promote);
        }
        let worst = self
            .followers()
            .max_by_key(|it| (it.liveness, self.rank(it)))?;
        let is_replaceable = worst.liveness == Liveness::Dead && self.best_learner().is_some();
        if self.voters.len() > self.target || is_replaceable {
            return Some((worst.id(), Membership::Demote(worst.id())));
        }
        // A live voter is demoted only after the promotion, so the fault tolerance never drops.
        match worst.liveness {
            Liveness::Reachable => self.better_placed_learner(self.followers()).map(promote),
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

    /// Returns the followers that should take over from the leader, which cannot give up its own vote, the best first.
    pub(super) fn better_leaders(&self) -> Vec<RaftId> {
        let Some(leader) = self.voters.iter().find(|it| it.role == RaftRole::Leader) else {
            return Vec::new();
        };
        let is_misplaced = self.voters.len() == self.target
            && (self.voters.iter()).all(|it| it.liveness == Liveness::Reachable)
            && self.better_placed_learner([leader].into_iter()).is_some()
            && self.better_placed_learner(self.followers()).is_none();
        let mut better = Vec::from_iter(
            (self.followers()).filter(|it| is_misplaced || it.liveness < leader.liveness),
        );
        better.sort_by_key(|it| (it.liveness, self.rank(it)));
        better.into_iter().map(Candidate::id).collect()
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
        let by_region = voters_for_domains(live.clone().map(Candidate::region));
        let by_zone = voters_for_domains(live.clone().map(|it| it.location));
        let by_host = voters_for_domains(live.clone().map(Candidate::host));
        let largest = by_region.or(by_zone).or(by_host).unwrap_or(LARGE_VOTER_SET);
        // Two primaries without a witness are a quorum only of three voters.
        let mut essential = live.filter(|it| !it.is_secondary());
        let (Some(one), Some(other), None) = (essential.next(), essential.next(), essential.next())
        else {
            return largest;
        };
        let both_may_vote = (by_region.is_none() || one.region() != other.region())
            && (by_zone.is_none() || one.location != other.location)
            && (by_host.is_none() || one.host() != other.host());
        match self.voters.len() {
            _ if !(one.is_primary && other.is_primary) => largest,
            SMALL_VOTER_SET if !self.is_settled => SMALL_VOTER_SET,
            LARGE_VOTER_SET.. if !self.is_settled => largest,
            _ if both_may_vote => SMALL_VOTER_SET,
            _ => largest,
        }
    }

    /// Returns the cost of a vote for `member`, beside all voters except `without`.
    fn cost(&self, member: &Candidate<'_>, without: RaftId) -> Cost {
        let others =
            (self.voters.iter()).filter(|it| it.id() != without && it.liveness.is_lasting());
        let count = |is_counted: &dyn Fn(&Candidate<'_>) -> bool| {
            others.clone().filter(|it| is_counted(it)).count()
        };
        let neighbours = match Bug::CrowdedVoters.is_planted() {
            true => [0; 3],
            false => [
                count(&|it| it.region() == member.region()),
                count(&|it| it.location == member.location),
                count(&|it| it.host() == member.host()),
            ],
        };
        let minority = self.target / 2;
        Cost {
            overfills: neighbours.map(|count| count >= minority),
            is_optional: member.is_secondary() || count(&|it| !it.is_secondary()) > minority,
            neighbours,
            is_secondary: member.is_secondary(),
        }
    }

    /// Returns a sort key; the lowest is the best voter. At equal cost, witnesses (which hold no data) and shards with
    /// few voters are preferred.
    fn rank(&self, candidate: &Candidate<'_>) -> (Cost, bool, usize, RaftId) {
        let (id, member) = (candidate.id(), candidate.member);
        let is_in_shard = |it: &&Candidate<'_>| it.member.shard == member.shard;
        let in_shard = self.voters.iter().filter(is_in_shard).count();
        (
            self.cost(candidate, id),
            member.kind == Kind::Data,
            in_shard,
            id,
        )
    }

    /// Returns a learner whose vote would cost less than that of one of `voters`.
    fn better_placed_learner<'b>(
        &self,
        voters: impl Iterator<Item = &'b Candidate<'b>>,
    ) -> Option<RaftId> {
        let costs = Vec::from_iter(voters.map(|it| (it.id(), self.cost(it, it.id()))));
        let improves = |learner: &&Candidate<'_>| {
            costs.iter().any(|&(voter, old)| {
                let new = self.cost(learner, voter);
                new.overfills < old.overfills || (self.is_settled && new < old)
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
