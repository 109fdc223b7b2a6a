//! Assigns the shard its replication role. In a cluster or group, this is the only way that the role changes.

use actix::Addr;
use almandine_cluster::machine::Assignment;
use almandine_cluster::topology::ExternalPrimary;
use almandine_engine::node::role::RoleMessage;
use tracing::info;

use super::ClusterDriver;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{ChangeRole, EndStartup};

/// The role of the data plane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    Primary {
        epoch: u64,
    },
    /// The primary of a replication group, replicating from an external server.
    Copyist(SyncSource),
    Replica(SyncSource),
    /// No role is assigned yet.
    Undecided,
}

/// The server to replicate from, and the shard's epoch when it was assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SyncSource {
    host: String,
    port: u16,
    epoch: u64,
}

impl ClusterDriver {
    fn part(&self) -> Part {
        match self.machine.assignment() {
            Assignment::Primary { epoch, outside } if self.may_begin_to_lead() => match outside {
                None => Part::Primary { epoch },
                Some(ExternalPrimary { host, port }) => {
                    Part::Copyist(SyncSource { host, port, epoch })
                }
            },
            Assignment::Replica { epoch, primary } => match primary.ip {
                Some(ip) => Part::Replica(SyncSource {
                    host: ip.to_string(),
                    port: primary.port_for(self.node.params().tls_replication),
                    epoch,
                }),
                None => Part::Undecided,
            },
            Assignment::Primary { .. } | Assignment::Standby => Part::Undecided,
        }
    }

    /// Returns whether the node may take or keep the primary role. An expired lease does not revoke the role; clients
    /// are just not served until it is renewed.
    fn may_begin_to_lead(&self) -> bool {
        let leads = matches!(self.part, Some(Part::Primary { .. } | Part::Copyist(_)));
        let cluster = self.shared();
        leads || cluster.is_some_and(|cluster| cluster.may_lead(self.node.uptime_ms()))
    }

    pub(super) fn tell_part(&mut self) {
        let Some(shard) = self.shard.clone() else {
            return;
        };
        let part = self.part();
        let ends_startup = self.is_starting && (part != Part::Undecided || !self.leads_unaided());
        if self.part.as_ref() != Some(&part) {
            self.change_part(&shard, part);
        }
        if ends_startup {
            self.is_starting = false;
            shard.do_send(EndStartup);
        }
    }

    /// Returns whether the node can become primary without any peer. Clients must not see it as a replica in the
    /// meantime.
    fn leads_unaided(&self) -> bool {
        let is_named = matches!(self.machine.assignment(), Assignment::Primary { .. });
        is_named && self.machine.is_unattached() && !self.awaits_seeds()
    }

    fn change_part(&mut self, shard: &Addr<ShardActor>, part: Part) {
        self.note_next_role(&part);
        shard.do_send(ChangeRole(match part.clone() {
            Part::Primary { epoch } => {
                info!(epoch, "This node is the primary of its shard");
                RoleMessage::BecomePrimary
            }
            Part::Replica(source) | Part::Copyist(source) => {
                let SyncSource { host, port, epoch } = source;
                info!(host, port, epoch, "This node is now a replica");
                RoleMessage::FollowPrimary { host, port }
            }
            Part::Undecided => {
                info!("Waiting for the cluster to confirm this node's role");
                RoleMessage::StandBy
            }
        }));
        let before = self.part.replace(part);
        self.note_deposition(before.as_ref());
    }
}
