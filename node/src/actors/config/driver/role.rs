//! Sends the command thread the replication role that the Raft log assigns to this node.

use actix::Addr;
use almandine_cluster::machine::Assignment;
use almandine_cluster::topology::ExternalPrimary;
use almandine_engine::node::role::RoleMessage;
use tracing::info;

use super::ClusterDriver;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{ChangeRole, EndStartup};

/// The node's replication role, as opposed to its Raft role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DataRole {
    Primary {
        epoch: u64,
    },
    /// The primary of a replication group, replicating from an external server.
    ExternalReplica(SyncSource),
    Replica(SyncSource),
    /// No role is assigned yet.
    Standby,
}

impl DataRole {
    fn differs_only_in_epoch(&self, other: &DataRole) -> bool {
        match (self, other) {
            (DataRole::Primary { .. }, DataRole::Primary { .. }) => true,
            (DataRole::Replica(old), DataRole::Replica(new)) => {
                (&old.host, old.port) == (&new.host, new.port)
            }
            _ => false,
        }
    }
}

/// The server to replicate from, and the shard's epoch when it was assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SyncSource {
    host: String,
    port: u16,
    epoch: u64,
}

impl ClusterDriver {
    fn desired_role(&self) -> DataRole {
        match self.machine.assignment() {
            Assignment::Primary {
                epoch,
                external_primary,
            } if self.may_be_primary() => match external_primary {
                None => DataRole::Primary { epoch },
                Some(ExternalPrimary { host, port }) => {
                    DataRole::ExternalReplica(SyncSource { host, port, epoch })
                }
            },
            Assignment::Replica { epoch, primary } => match primary.ip {
                Some(ip) => DataRole::Replica(SyncSource {
                    host: ip.to_string(),
                    port: primary.port_for(self.node.params().tls_replication),
                    epoch,
                }),
                None => DataRole::Standby,
            },
            Assignment::Primary { .. } | Assignment::Standby => DataRole::Standby,
        }
    }

    /// Returns whether the node may take or keep the primary role. An expired lease does not revoke the role; clients
    /// are just not served until it is renewed.
    fn may_be_primary(&self) -> bool {
        let is_primary = matches!(
            self.role,
            Some(DataRole::Primary { .. } | DataRole::ExternalReplica(_))
        );
        let cluster = self.shared();
        is_primary
            || cluster.is_some_and(|cluster| cluster.may_act_as_primary(self.node.uptime_ms()))
    }

    pub(super) fn update_role(&mut self) {
        let Some(shard) = self.shard.clone() else {
            return;
        };
        let role = self.desired_role();
        let ends_startup = self.is_starting
            && !self.may_have_stale_settings()
            && (role != DataRole::Standby || !self.is_sole_primary());
        // In cluster mode the epoch also rises when the shard receives slots. A new epoch alone is therefore not sent
        // as a role change, which would abort a running script.
        let is_unchanged = |known: &DataRole| {
            *known == role || (self.node.mode().is_cluster() && known.differs_only_in_epoch(&role))
        };
        if !self.role.as_ref().is_some_and(is_unchanged) {
            self.change_role(&shard, role);
        }
        if ends_startup {
            self.is_starting = false;
            shard.do_send(EndStartup);
        }
    }

    /// Returns whether the node can become primary without any peer. Clients must not see it as a replica in the
    /// meantime.
    fn is_sole_primary(&self) -> bool {
        let is_assigned = matches!(self.machine.assignment(), Assignment::Primary { .. });
        is_assigned && self.machine.is_unattached() && !self.awaits_seeds()
    }

    fn change_role(&mut self, shard: &Addr<ShardActor>, role: DataRole) {
        self.notify_if_promoted(&role);
        shard.do_send(ChangeRole(match role.clone() {
            DataRole::Primary { epoch } => {
                let mut shards = self.topology.shards().values();
                match shards.any(|it| it.primary == self.myself && !it.slots.is_empty()) {
                    true => info!(epoch, "This node is the primary of its shard"),
                    false => info!("This node is a primary without slots"),
                }
                RoleMessage::BecomePrimary
            }
            DataRole::Replica(source) | DataRole::ExternalReplica(source) => {
                let SyncSource { host, port, epoch } = source;
                info!(host, port, epoch, "This node is now a replica");
                RoleMessage::FollowPrimary { host, port }
            }
            DataRole::Standby => {
                info!("Waiting for the cluster to confirm this node's role");
                RoleMessage::StandBy
            }
        }));
        let before = self.role.replace(role);
        self.record_demotion(before.as_ref());
    }
}
