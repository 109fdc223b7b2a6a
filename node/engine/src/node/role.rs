//! Role changes: promotion, demotion and switchover. Triggered by REPLICAOF, FAILOVER and cluster decisions.

use almandine_catalog::params::Params;
use almandine_cluster::topology::{Change, ExternalPrimary};
use almandine_datatypes::Changes;
use almandine_journal::replication::{Failover, Plan, Upstream};
use almandine_protocol::Reply;
use almandine_resources::moment::steady_ms;
use almandine_storage::{Databases, Rng};
use tracing::info;

use super::Node;
use super::effects::{Effect, PersistenceRequest};
use crate::clients::pause::{FOREVER_MS, PauseScope, Purpose};
use crate::clients::session::ReplyMode;
use crate::node::replication_id;
use crate::registries::ClientRegistries;
use crate::stats::Stats;

/// The first write of a node that is promoted after flushing its data for a full resync that never completed.
const FLUSHALL: &[u8] = b"*1\r\n$8\r\nFLUSHALL\r\n";

/// A request to change the node's role. Raft decisions, REPLICAOF and FAILOVER all take this form.
///
/// `ConfigActor`, which applies the Raft log, sends it to the command thread's mailbox. Commands already run on
/// that command thread and apply it at once, because the next command of a transaction (typically CONFIG REWRITE) must
/// see the new role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleMessage {
    BecomePrimary,
    FollowPrimary {
        host: String,
        port: u16,
    },
    /// Become a replica whose primary is not known yet.
    Unassigned,
}

/// The command thread state that a role change modifies.
pub(crate) struct RoleChange<'a> {
    pub(crate) node: &'a Node,
    pub(crate) dbs: &'a mut Databases,
    pub(crate) changes: &'a mut Changes,
    pub(crate) registries: &'a mut ClientRegistries,
    pub(crate) stats: &'a mut Stats,
    pub(crate) rng: &'a mut Rng,
    pub(crate) now_ms: i64,
}

impl RoleChange<'_> {
    /// Changes the role. No other code does once the node has started.
    pub(crate) fn apply(&mut self, message: &RoleMessage) {
        match message {
            RoleMessage::BecomePrimary => self.promote(),
            RoleMessage::FollowPrimary { host, port } => self.become_replica(host, *port),
            RoleMessage::Unassigned => self.become_replica(Upstream::UNKNOWN, 0),
        }
    }

    /// Makes the node a replica of `host:port`. Unblocks blocked clients, which only a primary could serve.
    fn become_replica(&mut self, host: &str, port: u16) {
        if !self.node.replication.is_replica() {
            self.release_blocked();
        }
        self.node
            .replication
            .become_replica(host, port, steady_ms());
        self.publish_role(Some((host.to_owned(), port)));
    }

    /// Promotes the node and switches to a new replication ID.
    fn promote(&mut self) {
        if !self.node.replication.promote() {
            return;
        }
        self.registries.local_ttls.clear();
        let (has_differed, params) = (
            self.node.replication.verification.clear(),
            self.node.params(),
        );
        // A replica's AOF holds only its primary's stream, so it lacks whatever was written here.
        if params.appendonly && (has_differed || !params.replica_read_only) {
            self.node
                .effects
                .emit(Effect::Persistence(PersistenceRequest::Rewrite));
        }
        let (journal, id) = (&self.node.journal, replication_id(&params, self.rng.bits()));
        let was_emptied = self.node.replication.set_flushed_for_resync(false);
        match was_emptied && self.node.cluster.is_some() {
            // This node has flushed its keys, so it must not claim the old replication IDs. Members that still have the
            // keys would see a shared history and drop the keys without saving them to a file first.
            true => journal.reset_id(id),
            false => journal.switch_id(id),
        }
        if self.node.journal.is_enabled() {
            // Later writes in this same batch must already be propagated.
            let writes = self.changes.writes.get_or_insert_default();
            if was_emptied {
                writes.append_raw(FLUSHALL);
            }
        }
        self.publish_role(None);
    }

    /// Pauses writes until a replica has caught up.
    pub(crate) fn start_failover(&mut self, plan: Plan) {
        let to = plan
            .target
            .as_ref()
            .map(|(host, port)| format!("{host}:{port}"));
        info!(to, is_forced = plan.is_forced, "FAILOVER requested");
        self.node.replication.set_failover(Failover::Waiting(plan));
        let pause = &self.node.pause;
        pause.start(
            Purpose::Failover,
            FOREVER_MS,
            PauseScope::Writers,
            steady_ms(),
        );
    }

    pub(crate) fn switch_over(&mut self, host: String, port: u16) {
        info!(host, port, "Failover target is synced, failing over");
        let in_progress = Failover::InProgress(host.clone(), port);
        self.node.replication.set_failover(in_progress);
        self.node.replication.give_consent(&host, port);
        self.apply(&RoleMessage::FollowPrimary {
            host: host.clone(),
            port,
        });
        self.propose_external_primary(Some(ExternalPrimary { host, port }));
    }

    /// Proposes to record in the Raft log which server outside the group, if any, the group replicates from.
    pub(crate) fn propose_external_primary(&self, external_primary: Option<ExternalPrimary>) {
        let cluster = self.node.cluster.as_ref();
        let Some(cluster) = cluster.filter(|_| self.node.mode().is_in_group()) else {
            return;
        };
        let node = cluster.cluster_view().myself;
        self.node.replication.set_source_group(None);
        self.node.propose(Change::SetExternalPrimary {
            node,
            external_primary,
        });
    }

    pub(crate) fn clear_failover(&mut self) -> Failover {
        let failover = self.node.replication.set_failover(Failover::None);
        self.node.pause.end(Purpose::Failover);
        failover
    }

    /// Aborts the failover and restores this node as primary.
    pub(crate) fn abort_failover(&mut self, reason: &str) {
        let failover = self.clear_failover();
        let state = failover.name();
        info!(state, reason, "Failover aborted");
        if let Failover::InProgress(..) = failover {
            self.apply(&RoleMessage::BecomePrimary);
            self.propose_external_primary(None);
        }
    }

    /// Propagates the new role to the parameters, the AOF writer and the replication links.
    fn publish_role(&mut self, replicaof: Option<(String, u16)>) {
        self.node.wake_journal_consumers();
        // In a cluster the role is not a parameter: the cluster assigns it again on restart.
        if self.node.cluster.is_none() {
            self.node.publish(Params {
                replicaof,
                ..Params::clone(&self.node.params())
            });
        }
        self.node.effects.emit(Effect::RoleChanged);
    }

    pub(crate) fn release_blocked(&mut self) {
        const REASON: &[u8] = b"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";
        for client in self.registries.blocked.cancellable_clients() {
            let Some(waiter) = self.registries.blocked.remove(client) else {
                continue;
            };
            waiter.stop_waiting(self.dbs);
            let mut reply = Vec::new();
            // In a group, just close the connection as if the primary had died. All clients recover from that, whereas
            // Celery workers exit on an error.
            if matches!(waiter.session.replies, ReplyMode::On) && !self.node.mode().is_in_group() {
                Reply::new(&mut reply, waiter.session.version).error(REASON);
            }
            waiter.record_stats(self.stats, reply.len(), Some("UNBLOCKED"), self.now_ms);
            self.registries
                .outgoing
                .unblock_and_close(&waiter.session.client, reply);
        }
        self.node
            .replication
            .set_ack_waiters(self.registries.blocked.acknowledgement_count());
    }
}
