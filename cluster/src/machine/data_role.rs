//! Derives this node's replication role from the topology.

use super::LocalNode;
use crate::topology::{ExternalPrimary, Role};

/// The node's replication role, as opposed to its Raft role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataRole {
    Primary {
        epoch: u64,
    },
    /// The primary of a shard, replicating from an external server.
    ExternalReplica(SyncSource),
    Replica(SyncSource),
    /// No role yet: accept no writes and replicate from no node.
    Unassigned,
}

impl DataRole {
    pub fn is_primary(&self) -> bool {
        matches!(
            self,
            DataRole::Primary { .. } | DataRole::ExternalReplica(_)
        )
    }

    pub(crate) fn differs_only_in_epoch(&self, other: &DataRole) -> bool {
        match (self, other) {
            (DataRole::Primary { .. }, DataRole::Primary { .. }) => true,
            (DataRole::Replica(old), DataRole::Replica(new))
            | (DataRole::ExternalReplica(old), DataRole::ExternalReplica(new)) => {
                (&old.host, old.port) == (&new.host, new.port)
            }
            _ => false,
        }
    }
}

/// The server to replicate from, and the shard's epoch when it was assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncSource {
    pub host: String,
    pub port: u16,
    pub epoch: u64,
}

/// Returns the role that this node's view of the Raft log assigns to it. `may_sync` is false while that view may list
/// the wrong primary.
pub(super) fn assigned(local: &LocalNode, may_sync: bool, replicates_over_tls: bool) -> DataRole {
    let topology = local.topology();
    let id = topology.role(local.id()).and_then(Role::shard);
    let Some((id, shard)) = id.and_then(|id| Some((id, topology.shards().get(&id)?))) else {
        return DataRole::Unassigned;
    };
    let epoch = shard.epoch;
    if shard.primary == local.id() {
        // A node that is joining a group would lose new writes in its first sync. A node without slots was removed
        // from its group, and has only a stale copy of the group's data.
        let is_joining = local.is_joining() || local.is_newly_admitted();
        let is_outside_group =
            local.identity().group.is_some() && (is_joining || shard.slots.is_empty());
        return match shard.external_primary.clone() {
            _ if is_outside_group => DataRole::Unassigned,
            Some(ExternalPrimary { host, port }) => {
                DataRole::ExternalReplica(SyncSource { host, port, epoch })
            }
            // The shard of a standby site waits for its counterpart.
            None if topology.standby().is_some() && topology.holds_data(id) => DataRole::Unassigned,
            None => DataRole::Primary { epoch },
        };
    }
    // FORCE cannot promote a learner without a quorum. A sole voter is about to give this node a vote, so wait for
    // that: operators take a link that is up to mean that the primary may fail.
    let raft = local.raft();
    let awaits_vote = !raft.is_voter() && raft.log().conf().voters.len() == 1;
    if may_sync
        && !awaits_vote
        && let Some(primary) = topology.member(shard.primary)
        && let Some(ip) = primary.address.ip
    {
        let (host, port) = (
            ip.to_string(),
            primary.address.port_for(replicates_over_tls),
        );
        return DataRole::Replica(SyncSource { host, port, epoch });
    }
    DataRole::Unassigned
}
