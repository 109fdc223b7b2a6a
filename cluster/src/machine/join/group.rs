//! Join rules for replication groups, which are clusters with a single shard that owns all slots.
//!
//! A cluster node keeps its slots and keys when it joins. A group node becomes a replica and its data would be
//! replaced, so it joins only while it has no keys. [`crate::bootstrap`] prevents writes during the join.

use super::meet::JoinDirection;
use crate::frame::ClusterSummary;
use crate::id::{NodeId, ShardId};
use crate::id_generator::IdGenerator;

/// Derives the shard ID from the group name. It is the same on every node, so an admitted node becomes a replica.
pub(in crate::machine) fn shard(group: &str) -> ShardId {
    // FNV-1a.
    let seed = group.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    ShardId::new(IdGenerator::new(seed).id())
}

/// Decides which side joins the other. The cluster rules apply, except that a node with keys never joins.
pub(super) fn join_direction(
    us: (ClusterSummary, NodeId),
    them: (ClusterSummary, NodeId),
) -> JoinDirection {
    let (ours, theirs) = (us.0, them.0);
    match (ours.holds_data, theirs.holds_data) {
        (true, true) => JoinDirection::Neither,
        (true, false) if theirs.members > 1 => JoinDirection::Neither,
        (false, true) if ours.members > 1 => JoinDirection::Neither,
        _ => super::meet::join_direction(us, them),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(members: u32, holds_data: bool) -> ClusterSummary {
        ClusterSummary {
            members,
            holds_data,
            precedence: 0,
        }
    }

    #[test]
    fn both_sides_agree_that_node_with_keys_never_joins() {
        let (a, b) = (NodeId::new([1; 20]), NodeId::new([2; 20]));
        let all = [(1, false), (1, true), (3, false), (3, true)];
        for us in all.map(|(members, data)| summary(members, data)) {
            for them in all.map(|(members, data)| summary(members, data)) {
                let (ours, theirs) = (
                    join_direction((us, a), (them, b)),
                    join_direction((them, b), (us, a)),
                );
                let expected = match ours {
                    JoinDirection::WeJoin => JoinDirection::TheyJoin,
                    JoinDirection::TheyJoin => JoinDirection::WeJoin,
                    JoinDirection::Neither => JoinDirection::Neither,
                };
                assert_eq!(theirs, expected, "{us:?} {them:?}");
                assert!(
                    !(us.holds_data && ours == JoinDirection::WeJoin),
                    "{us:?} {them:?}"
                );
            }
        }
    }

    #[test]
    fn shard_id_depends_only_on_group_name() {
        assert_eq!(shard("mymaster"), shard("mymaster"));
        assert_ne!(shard("mymaster"), shard("mymaster2"));
    }
}
