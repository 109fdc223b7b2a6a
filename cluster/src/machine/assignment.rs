//! Derives this node's replication role from the topology.

use super::Machine;
use crate::topology::{Address, ExternalPrimary, Role};

/// The replication role that the node must take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assignment {
    /// Serve as the primary once the lease is granted.
    Primary {
        epoch: u64,
        /// The server outside the group that this primary replicates from.
        external_primary: Option<ExternalPrimary>,
    },
    /// Replicate from the shard's primary.
    Replica { epoch: u64, primary: Address },
    /// No role yet: accept no writes and replicate from no node.
    Unassigned,
}

impl Machine {
    /// Returns the role that this node's view of the Raft log assigns to it.
    pub fn assignment(&self) -> Assignment {
        let topology = self.topology();
        let role = topology.role(self.local.id());
        let shard = role.and_then(Role::shard);
        let Some(shard) = shard.and_then(|shard| topology.shards().get(&shard)) else {
            return Assignment::Unassigned;
        };
        let epoch = shard.epoch;
        if shard.primary == self.local.id() {
            // A node that is joining a group would lose new writes in its first sync. A node without slots was removed
            // from its group, and has only a stale copy of the group's data.
            let is_joining = self.local.is_joining() || self.local.is_newly_admitted();
            let is_outside_group =
                self.identity().group.is_some() && (is_joining || shard.slots.is_empty());
            let awaits_counterpart = topology.standby().is_some()
                && shard.external_primary.is_none()
                && role
                    .and_then(Role::shard)
                    .is_some_and(|id| topology.holds_data(id));
            return match is_outside_group || awaits_counterpart {
                true => Assignment::Unassigned,
                false => Assignment::Primary {
                    epoch,
                    external_primary: shard.external_primary.clone(),
                },
            };
        }
        // The node may be the primary by an entry that it has not applied yet, or by a CLUSTER FAILOVER TAKEOVER that
        // it is about to repeat. Syncing from the listed primary could then discard its writes.
        let is_settled =
            self.is_current() && self.local_state.undone_takeover(&self.local).is_none();
        // FORCE cannot promote a learner without a quorum. A sole voter is about to give this node a vote, so wait for
        // that: operators take a link that is up to mean that the primary may fail.
        let raft = self.local.raft();
        let awaits_vote = !raft.is_voter() && raft.log().conf().voters.len() == 1;
        match topology
            .member(shard.primary)
            .filter(|_| is_settled && !awaits_vote)
        {
            Some(primary) => Assignment::Replica {
                epoch,
                primary: primary.address.clone(),
            },
            None => Assignment::Unassigned,
        }
    }
}
