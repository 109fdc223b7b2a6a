//! Schedules the notifications of role changes that the command thread sends to clients.

use std::time::{Duration, Instant};

use almandine_cluster::driver::DataRole;
use almandine_cluster::topology::Topology;
use almandine_engine::cluster::Demotion;
use almandine_engine::execution::cluster::role_notice::RoleNotice;
use almandine_resources::moment::now_ms;

use super::ClusterDriver;
use crate::actors::shard::messages::NotifyClients;

/// A new primary usually has its lease this long after its promotion is committed.
const FIRST_DELAY: Duration = Duration::from_millis(50);
/// StackExchange.Redis ignores a notice while it is reconfiguring, so notices are repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_COUNT: u32 = 4;

/// The notices that are due.
#[derive(Debug, Default)]
pub(super) struct Notices {
    /// When the next [`RoleNotice::PrimaryChanged`] is due, and how many are left.
    primary_changed_due: Option<(Instant, u32)>,
    /// When the next [`RoleNotice::LeaseLost`] is due, while this primary has no lease.
    lease_lost_due: Option<Instant>,
    was_replica: bool,
}

impl ClusterDriver {
    pub(super) fn schedule_primary_notices(&mut self, previous: &Topology) {
        let shards = self.topology.shards();
        for (id, old) in previous.shards() {
            if shards.get(id).is_none_or(|new| new.primary == old.primary) {
                continue;
            }
            self.notices.primary_changed_due = Some((Instant::now() + FIRST_DELAY, REPEAT_COUNT));
            let demotion = Demotion {
                node: old.primary,
                at_ms: now_ms(),
            };
            self.observe(|status| {
                status.demotions.retain(|id, _| shards.contains_key(id));
                status.demotions.insert(*id, demotion);
            });
        }
    }

    /// Notifies clients if this replica is about to become primary. The notice may close connections, so it must reach
    /// the command thread before the new role does, while no client can have a write in progress.
    pub(super) fn notify_if_promoted(&mut self, next: &DataRole) {
        match next {
            DataRole::Replica(_) => self.notices.was_replica = true,
            DataRole::Primary { .. } if std::mem::take(&mut self.notices.was_replica) => {
                self.notify(RoleNotice::Promoted)
            }
            _ => {}
        }
    }

    pub(super) fn tick_notices(&mut self) {
        let now = Instant::now();
        if let Some((_, left)) = self
            .notices
            .primary_changed_due
            .take_if(|(at, _)| now >= *at)
        {
            self.notices.primary_changed_due =
                (left > 1).then_some((now + REPEAT_INTERVAL, left - 1));
            self.notify(RoleNotice::PrimaryChanged);
        }
        let has_lease = self.shared().may_act_as_primary(self.node.uptime_ms());
        if has_lease || !matches!(self.driver.role(), Some(DataRole::Primary { .. })) {
            self.notices.lease_lost_due = None;
        } else if let Some(due) = self.notices.lease_lost_due {
            if now >= due {
                self.notices.lease_lost_due = Some(now + REPEAT_INTERVAL);
                self.notify(RoleNotice::LeaseLost);
            }
        } else {
            self.notices.lease_lost_due = now.checked_add(Duration::from_millis(
                self.node.params().cluster_node_timeout.max_ms(),
            ));
        }
    }

    fn notify(&self, notice: RoleNotice) {
        self.tell_shard(NotifyClients(notice));
    }
}
