//! Role changes that happen outside a command: those that the cluster commits, and the later steps of FAILOVER.

use std::sync::Arc;

use almandine_journal::replication::{Failover, Step};

use crate::clients::pause::{PauseScope, Purpose};
use crate::cluster::ClusterView;
use crate::execution::{Core, Engine};
use crate::node::role::{RoleChange, RoleMessage};

impl Core {
    /// Returns the view of the current batch.
    pub fn cluster_view(&self) -> Option<Arc<ClusterView>> {
        self.cluster.cluster_view().cloned()
    }

    /// Advances a pending FAILOVER: switches over once the target has caught up, or aborts on timeout.
    pub fn advance_failover(&mut self) {
        let replication = &self.node.replication;
        let Failover::Waiting(plan) = replication.failover() else {
            return;
        };
        let offset = self.node.journal.offset();
        match plan.step(&replication.replicas(), offset, self.steady_ms) {
            Step::Wait => {}
            // Wait for running migrations, whose final deletions must be in the stream.
            Step::Promote(..) if !self.registries.migrating_keys.is_empty() => {}
            Step::Promote(host, port) => self.role_change().switch_over(host, port),
            Step::Abort => self
                .role_change()
                .abort_failover("Replica never caught up before timeout"),
        }
    }

    /// Completes FAILOVER if the target accepted the promotion, and aborts it otherwise.
    pub fn finish_failover(&mut self, is_accepted: bool) {
        match is_accepted {
            true => drop(self.role_change().clear_failover()),
            false => self
                .role_change()
                .abort_failover("Failover target rejected psync request"),
        }
    }

    /// Pauses client writes until `until_ms`. Returns false if a suspended script or a running MIGRATE can still change
    /// the data.
    pub fn pause_writes(&mut self, until_ms: i64) -> bool {
        if self.has_suspended_script() {
            return false;
        }
        let pause = &self.node.pause;
        pause.start(
            Purpose::Failover,
            until_ms,
            PauseScope::Writers,
            self.steady_ms,
        );
        self.publish_has_keys();
        self.registries.migrating_keys.is_empty()
    }

    pub(super) fn role_change(&mut self) -> RoleChange<'_> {
        RoleChange {
            node: &self.node,
            dbs: &mut self.keyspace.dbs,
            changes: &mut self.keyspace.changes,
            registries: &mut self.registries,
            stats: &mut self.stats,
            rng: &mut self.keyspace.rng,
            now_ms: self.keyspace.now_ms,
        }
    }
}

impl Engine {
    /// Applies a role that the cluster has committed. A link to the same primary stays open.
    pub fn change_role(&mut self, message: &RoleMessage) {
        self.abort_script();
        if let RoleMessage::FollowPrimary { host, port } = message
            && let Some(current) = &self.core.node.replication.upstream()
            && (&current.host, current.port) == (host, *port)
        {
            return;
        }
        self.replica_stream.forget_reads();
        self.abort_pending_full_resync();
        self.core.node.inherit_limit(message);
        self.core.role_change().apply(message);
        self.site.refresh(&self.core);
    }
}
