//! Cluster changes that commands can request.

use std::net::IpAddr;

use almandine_acl::{AclSnapshot, Definitions};
use almandine_catalog::CommandError;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Change, EmptyShardPolicy, SettingKey, Topology};

#[derive(Debug, Clone)]
pub enum ClusterChange {
    /// Applied in order, stopping at the first rejection. Earlier proposals are not rolled back.
    Proposals(Vec<machine::Proposal>),
    /// CLUSTER SETSLOT NODE on a node that cannot know whether the slot's keys have moved. It changes nothing.
    ConfirmOwner(ExpectedOwner),
    /// CLUSTER MEET.
    Meet { ip: IpAddr, bus_port: u16 },
    /// CLUSTER MEET with a hostname, which is resolved off the command thread.
    MeetHost {
        host: String,
        /// The client port.
        port: u16,
        bus_port: u16,
    },
    /// CLUSTER RESET.
    Reset {
        /// Whether the node gets a new ID.
        is_hard: bool,
        /// Whether to flush the keys afterwards. A replica that leaves its shard does not own them.
        flush_keys: bool,
    },
    /// CLUSTER FAILOVER.
    Failover(Force),
    /// CLUSTER FAILOVER ABORT.
    AbortFailover,
    /// CLUSTER SAVECONFIG. Committed state is already on disk, so this only rewrites the human-readable copy.
    Save,
}

impl ClusterChange {
    /// Returns the cluster-wide settings that this change writes.
    pub(crate) fn setting_keys(&self) -> Vec<SettingKey> {
        let ClusterChange::Proposals(proposals) = self else {
            return Vec::new();
        };
        let updates = proposals.iter().filter_map(|proposal| match proposal {
            machine::Proposal::Change(Change::Settings(update)) => Some(update),
            _ => None,
        });
        updates
            .flat_map(|update| update.entries.keys().cloned())
            .collect()
    }
}

/// The part of a command that changes only this node, and must not happen unless the cluster-wide part is committed.
#[derive(Debug)]
pub(crate) enum LocalStep {
    /// CONFIG SET with a password.
    Assign(Vec<Assigned>),
    /// ACL LOAD.
    LoadUsers(Box<LoadedUsers>),
}

/// A parameter and its new value.
#[derive(Debug)]
pub(crate) struct Assigned {
    pub(crate) name: &'static str,
    pub(crate) value: Vec<u8>,
}

/// The contents of the ACL file.
#[derive(Debug)]
pub(crate) struct LoadedUsers {
    pub(crate) acl: AclSnapshot,
    pub(crate) fingerprint: Option<String>,
    /// What later edits are compared with. A standalone node needs no such record.
    pub(crate) definitions: Option<Definitions>,
}

/// The arguments of CLUSTER SETSLOT NODE, run on the node `by`.
#[derive(Debug, Clone, Copy)]
pub struct ExpectedOwner {
    pub by: NodeId,
    pub slot: Slot,
    pub to: NodeId,
}

impl ExpectedOwner {
    /// Returns a proposal without effect. Once it has succeeded, the local topology has all earlier changes.
    pub fn barrier(self) -> machine::Proposal {
        machine::Proposal::Change(Change::AssignSlots {
            by: self.by,
            slots: SlotSet::default(),
            to: self.to,
            emptied: EmptyShardPolicy::Keep,
        })
    }

    /// Succeeds if `to` owns the slot or is importing it. Tools send the command to all primaries, in any order.
    pub(crate) fn check(self, topology: &Topology) -> Result<(), CommandError> {
        let ExpectedOwner { slot, to, .. } = self;
        let mut shards = topology.shards().values();
        let target = shards.find(|it| it.primary == to);
        if target.is_some_and(|it| it.slots.contains(slot) || it.importing.contains_key(&slot)) {
            return Ok(());
        }
        Err(CommandError::text(format!(
            "ERR Can't assign hashslot {slot} on a node that is neither its owner nor the new one. Send the command to one of them."
        )))
    }
}

/// The mode of CLUSTER FAILOVER.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    /// A failover coordinated with the primary; no writes are lost.
    None,
    /// Like `None` if the primary is reachable, otherwise like `Force`. Used by REPLICAOF NO ONE in a replication
    /// group.
    IfDown,
    /// FORCE: does not involve the primary. Raft commits the promotion; without a quorum, this node promotes itself,
    /// provided that no data is lost.
    Force,
    /// TAKEOVER: immediate, even if data is lost.
    Takeover,
}
