//! What a node knows about its peers outside the Raft log.

use std::collections::{BTreeMap, BTreeSet};

use super::placement::{Candidate, Liveness, Placement};
use super::{LocalNode, TICK_MS};
use crate::id::NodeId;
use crate::location::Location;
use crate::planted::Bug;
use crate::topology::Topology;
use crate::version::ClusterVersion;
use crate::view::Verdict;

/// How long a voter must be unreachable before it is replaced (5 s).
const DEAD_VOTER_TICKS: u32 = 200;

/// Reachability, locations and versions of peers. None of it is persisted.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// For how many ticks the failure detector has reported each unreachable node.
    silent: BTreeMap<NodeId, u32>,
    /// Those of them that a quorum cannot reach either.
    failed: BTreeSet<NodeId>,
    /// What timeouts must add for the most distant peer.
    allowance_ms: u64,
    /// Announced regions and zones.
    locations: BTreeMap<NodeId, Location>,
    /// The highest version of log entries and bus messages that each connected peer supports.
    versions: BTreeMap<NodeId, ClusterVersion>,
}

impl Peers {
    pub(super) fn tick(&mut self) {
        for age in self.silent.values_mut() {
            *age = age.saturating_add(1);
        }
    }

    pub(super) fn set_verdict(&mut self, node: NodeId, verdict: Verdict) {
        match verdict {
            Verdict::Reachable => drop(self.silent.remove(&node)),
            Verdict::Suspected | Verdict::Failed => drop(self.silent.entry(node).or_insert(0)),
        }
        match verdict {
            Verdict::Failed => self.failed.insert(node),
            Verdict::Reachable | Verdict::Suspected => self.failed.remove(&node),
        };
    }

    pub(super) fn allowance_ms(&self) -> u64 {
        self.allowance_ms
    }

    pub(super) fn set_allowance_ms(&mut self, allowance_ms: u64) {
        self.allowance_ms = allowance_ms;
    }

    /// Returns for how many ticks `node` has been unreachable, or `None` if it is reachable.
    pub(super) fn silence(&self, node: NodeId) -> Option<u32> {
        self.silent.get(&node).copied()
    }

    pub(super) fn location(&self, node: NodeId) -> Option<&Location> {
        self.locations.get(&node)
    }

    pub(super) fn set_location(&mut self, node: NodeId, location: Location) {
        self.locations.insert(node, location);
    }

    pub(super) fn remove_location(&mut self, node: NodeId) {
        self.locations.remove(&node);
    }

    pub(super) fn version(&self, node: NodeId) -> Option<ClusterVersion> {
        self.versions.get(&node).copied()
    }

    pub(super) fn set_version(&mut self, node: NodeId, version: ClusterVersion) {
        self.versions.insert(node, version);
    }

    pub(super) fn remove_version(&mut self, node: NodeId) {
        self.versions.remove(&node);
    }

    /// Whether `node` is connected and does not support `version`.
    pub(super) fn is_older_than(&self, node: NodeId, version: ClusterVersion) -> bool {
        self.version(node).is_some_and(|theirs| theirs < version)
    }

    pub(super) fn has_locations(&self, local: &LocalNode) -> bool {
        let mut members = local.topology().members().keys();
        members.any(|&node| self.location(node).is_some_and(Location::is_specified))
    }

    pub(super) fn awaits_locations(&self, local: &LocalNode) -> bool {
        let mut members = local.topology().members().keys();
        members.any(|&node| self.awaits_location(node, local))
    }

    /// Whether `node` has yet to announce its location, as it does on each new link and then every two seconds.
    pub(super) fn awaits_location(&self, node: NodeId, local: &LocalNode) -> bool {
        // In a large cluster, only the voters have links to all members.
        let expects_link = self.silence(node).is_none()
            && (local.raft().is_voter() || !local.topology().is_large());
        let is_linked = self.version(node).is_some();
        (is_linked || expects_link) && self.location(node).is_none()
    }

    pub(super) fn placement<'a>(&'a self, local: &'a LocalNode, is_settled: bool) -> Placement<'a> {
        let topology = local.topology();
        let candidates = topology.members().iter().filter_map(|(&node, member)| {
            Some(Candidate {
                member,
                location: self.location(node).unwrap_or(Location::UNSPECIFIED),
                is_primary: topology.is_primary(node) && topology.holds_data(member.shard),
                liveness: match self.liveness(node, local) {
                    Liveness::Reachable if topology.is_draining(node) => Liveness::Draining,
                    Liveness::Reachable if topology.is_dispensable(node) => Liveness::Dispensable,
                    liveness => liveness,
                },
                role: local.raft_role(member)?,
            })
        });
        Placement::new(candidates, is_settled)
    }

    fn liveness(&self, node: NodeId, local: &LocalNode) -> Liveness {
        let Some(silence) = self.silence(node).filter(|_| node != local.id()) else {
            return Liveness::Reachable;
        };
        let is_address_reused = local
            .topology()
            .sharing_address(node)
            .any(|other| self.silence(other).is_none());
        // In a partial cut, a voter that only this leader has lost may be what gives a primary its quorum.
        let is_gone = self.failed.contains(&node) && silence >= dead_voter_ticks(local.topology());
        match (is_gone || is_address_reused) && !Bug::KeptDeadVoter.is_planted() {
            true => Liveness::Dead,
            false => Liveness::Suspected,
        }
    }
}

/// A node loses its vote before the planner replaces it. Otherwise its shard would look repaired while the next
/// failure could still cost the quorum.
fn dead_voter_ticks(topology: &Topology) -> u32 {
    let half_grace = topology.goal().map(|it| it.grace_ms / 2 / TICK_MS);
    let half_grace = half_grace.and_then(|ticks| u32::try_from(ticks).ok());
    half_grace.map_or(DEAD_VOTER_TICKS, |it| {
        it.clamp(DEAD_VOTER_TICKS / 10, DEAD_VOTER_TICKS)
    })
}
