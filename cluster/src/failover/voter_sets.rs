//! Voter sets and quorum calculations.

use std::collections::BTreeSet;

use crate::id::NodeId;

/// The Raft voters. During a membership change a quorum needs a majority of both sets; any majority of the new set
/// includes a member that knows of the change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VoterSets {
    /// The current voters.
    pub voters: BTreeSet<NodeId>,
    /// The voters once this node's entire log is committed. Equal to `voters` unless a change is in progress.
    pub pending: BTreeSet<NodeId>,
}

impl VoterSets {
    /// Creates voter sets with no change in progress.
    pub fn settled(voters: impl IntoIterator<Item = NodeId>) -> VoterSets {
        let voters: BTreeSet<NodeId> = voters.into_iter().collect();
        VoterSets {
            pending: voters.clone(),
            voters,
        }
    }

    fn sets(&self) -> [&BTreeSet<NodeId>; 2] {
        [&self.voters, &self.pending]
    }

    /// Returns whether the node is in either set.
    pub fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.pending.contains(&node)
    }

    /// Returns the union of both sets.
    pub(super) fn all(&self) -> impl Iterator<Item = NodeId> {
        self.voters.union(&self.pending).copied()
    }

    /// Returns whether a majority survives the loss of one voter, as is needed to commit without the primary.
    pub(super) fn can_lose_one(&self) -> bool {
        self.sets().iter().any(|set| set.len() >= 3)
    }

    /// Returns whether the predicate holds for a majority of both sets.
    pub(super) fn is_majority(&self, predicate: impl Fn(NodeId) -> bool) -> bool {
        self.sets().iter().all(|set| {
            let count = set.iter().filter(|&&node| predicate(node)).count();
            count > set.len() / 2
        })
    }

    /// How many of the reachable voters are not needed for a majority.
    pub(super) fn spare(&self, is_reachable: impl Fn(NodeId) -> bool) -> usize {
        let [voters, pending] = self.sets().map(|set| {
            let reachable = set.iter().filter(|&&node| is_reachable(node)).count();
            reachable.saturating_sub(set.len() / 2 + 1)
        });
        voters.min(pending)
    }

    /// Returns the latest timestamp that a majority of both sets has reached.
    pub(super) fn quorum_time(&self, timestamp: impl Fn(NodeId) -> Option<u64>) -> Option<u64> {
        let of_set = |set: &BTreeSet<NodeId>| {
            let mut timestamps: Vec<u64> = set.iter().filter_map(|&node| timestamp(node)).collect();
            timestamps.sort_unstable_by(|a, b| b.cmp(a));
            timestamps.get(set.len() / 2).copied()
        };
        let [voters, pending] = self.sets().map(of_set);
        Some(voters?.min(pending?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::new([number; 20])
    }

    fn voter_sets(voters: &[u8], pending: &[u8]) -> VoterSets {
        let set = |numbers: &[u8]| numbers.iter().map(|&number| node(number)).collect();
        VoterSets {
            voters: set(voters),
            pending: set(pending),
        }
    }

    #[test]
    fn a_majority_is_more_than_half_of_both_sets() {
        let majority = |voter_sets: &VoterSets, yes: &[u8]| {
            voter_sets.is_majority(|voter| yes.iter().any(|&number| node(number) == voter))
        };
        let three = voter_sets(&[1, 2, 3], &[1, 2, 3]);
        assert!(majority(&three, &[1, 3]) && !majority(&three, &[2]));
        let two = voter_sets(&[1, 2], &[1, 2]);
        assert!(majority(&two, &[1, 2]) && !majority(&two, &[1, 4]));
        let growing = voter_sets(&[1, 2, 3], &[1, 2, 3, 4]);
        assert!(!majority(&growing, &[1, 2]) && majority(&growing, &[1, 2, 4]));
        assert!(!majority(&growing, &[1, 4]));
        assert!(!majority(&voter_sets(&[], &[]), &[1]));
    }

    #[test]
    fn quorum_time_needs_majority_of_both_sets() {
        let timestamps = [None, Some(10), Some(30), Some(20), None];
        let quorum_time = |voter_sets: &VoterSets| {
            let index_of = |voter| (0..5).find(|&number| node(number) == voter);
            voter_sets
                .quorum_time(|voter| index_of(voter).and_then(|at| timestamps[usize::from(at)]))
        };
        assert_eq!(quorum_time(&voter_sets(&[1, 2, 3], &[1, 2, 3])), Some(20));
        assert_eq!(
            quorum_time(&voter_sets(&[1, 2, 3], &[1, 2, 3, 4])),
            Some(10)
        );
        assert_eq!(quorum_time(&voter_sets(&[2, 4], &[2, 4])), None);
        assert_eq!(quorum_time(&voter_sets(&[], &[])), None);
    }
}
