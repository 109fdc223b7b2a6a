//! Decides when a node takes the replication role that the Raft log assigns to it.

use super::{Host, Output};
use crate::machine::{Assignment, Machine};
use crate::topology::ExternalPrimary;

/// The node's replication role, as opposed to its Raft role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataRole {
    Primary {
        epoch: u64,
    },
    /// The primary of a shard, replicating from an external server.
    ExternalReplica(SyncSource),
    Replica(SyncSource),
    /// No role is assigned yet.
    Unassigned,
}

impl DataRole {
    pub fn is_primary(&self) -> bool {
        matches!(
            self,
            DataRole::Primary { .. } | DataRole::ExternalReplica(_)
        )
    }

    fn differs_only_in_epoch(&self, other: &DataRole) -> bool {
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

#[derive(Debug, Default)]
pub(super) struct Roles {
    pub(super) current: Option<DataRole>,
    /// Whether clients no longer wait for the first role.
    has_started: bool,
}

impl Roles {
    pub(super) fn update(
        &mut self,
        machine: &Machine,
        host: &dyn Host,
        awaits_seeds: bool,
        outputs: &mut Vec<Output>,
    ) {
        // An expired lease does not revoke the role; clients are just not served until it is renewed.
        let may_be_primary = self.current.as_ref().is_some_and(DataRole::is_primary)
            || (host.has_lease_and_data() && !awaits_seeds);
        let assignment = machine.assignment();
        // Clients must not see a node as a replica that is about to become primary without any peer.
        let is_sole_primary = matches!(assignment, Assignment::Primary { .. })
            && machine.is_unattached()
            && !awaits_seeds;
        let role = match assignment {
            Assignment::Primary {
                epoch,
                external_primary,
            } if may_be_primary => match external_primary {
                None => DataRole::Primary { epoch },
                Some(ExternalPrimary { host, port }) => {
                    DataRole::ExternalReplica(SyncSource { host, port, epoch })
                }
            },
            Assignment::Replica { epoch, primary } => {
                primary.ip.map_or(DataRole::Unassigned, |ip| {
                    let (host, port) =
                        (ip.to_string(), primary.port_for(host.replicates_over_tls()));
                    DataRole::Replica(SyncSource { host, port, epoch })
                })
            }
            Assignment::Primary { .. } | Assignment::Unassigned => DataRole::Unassigned,
        };
        // The cluster-wide settings may have changed while this node was down.
        let has_settings = machine.topology().settings().revision == 0 || machine.is_current();
        let may_start = has_settings && (role != DataRole::Unassigned || !is_sole_primary);
        // In cluster mode the epoch also rises when the shard receives slots. A new epoch alone is therefore not sent
        // as a role change, which would abort a running script.
        let is_cluster = machine.identity().group.is_none();
        let is_same =
            |it: &DataRole| *it == role || (is_cluster && it.differs_only_in_epoch(&role));
        if !self.current.as_ref().is_some_and(is_same) {
            let before = self.current.replace(role.clone());
            outputs.push(Output::Role { before, role });
        }
        if may_start && !std::mem::replace(&mut self.has_started, true) {
            outputs.push(Output::EndStartup);
        }
    }
}
