//! Role changes that happen outside a command: those that the cluster commits, and the later steps of FAILOVER.

use super::Shard;
use crate::clients::pause::{PauseScope, Purpose};
use crate::node::role::{RoleChange, RoleMessage};
use crate::replication::{Failover, Step};

impl Shard {
    /// Advances a pending FAILOVER: switches over once the target has caught up, or aborts on timeout.
    pub fn advance_failover(&mut self) {
        let replication = &self.node.replication;
        let Failover::Waiting(plan) = replication.failover() else {
            return;
        };
        let offset = self.node.journal.offset();
        match plan.step(&replication.replicas(), offset, self.now_ms) {
            Step::Wait => {}
            // Wait for running migrations, whose final deletions must be in the stream.
            Step::HandOver(..) if !self.others.migrations.is_empty() => {}
            Step::HandOver(host, port) => self.role_change().hand_over(host, port),
            Step::GiveUp => self
                .role_change()
                .abort_failover("Replica never caught up before timeout"),
        }
    }

    /// Completes FAILOVER if the target accepted the promotion, and aborts it otherwise.
    pub fn end_failover(&mut self, leads: bool) {
        match leads {
            true => drop(self.role_change().clear_failover()),
            false => self
                .role_change()
                .abort_failover("Failover target rejected psync request"),
        }
    }

    /// Applies a role that the cluster has committed. A link to the same primary stays open.
    pub fn change_role(&mut self, message: &RoleMessage) {
        self.end_program();
        if let RoleMessage::FollowPrimary { host, port } = message
            && let Some(current) = &*self.node.replication.upstream()
            && (&current.host, current.port) == (host, *port)
        {
            return;
        }
        self.await_no_copy();
        self.role_change().apply(message);
    }

    /// Pauses client writes until `until_ms`. Returns false if a suspended script or a running MIGRATE can still change
    /// the data.
    pub fn pause_writes(&mut self, until_ms: i64) -> bool {
        if self.is_busy() {
            return false;
        }
        let pause = &self.node.pause;
        pause.begin(
            Purpose::Failover,
            until_ms,
            PauseScope::Writers,
            self.now_ms,
        );
        self.tell_keys();
        self.others.migrations.is_empty()
    }

    pub(super) fn role_change(&mut self) -> RoleChange<'_> {
        RoleChange {
            node: &self.node,
            dbs: &mut self.dbs,
            changes: &mut self.changes,
            others: &mut self.others,
            stats: &mut self.stats,
            rng: &mut self.rng,
            now_ms: self.now_ms,
        }
    }
}
