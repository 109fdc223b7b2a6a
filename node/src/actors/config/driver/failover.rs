//! Carries out FAILOVER (a switchover) in a replication group, and disconnects the clients of a demoted primary.
//!
//! Clients that are unaware of the group stay connected to their node, whatever errors it returns. Their connections
//! are closed once the new primary accepts writes, so that they find it when they reconnect.

use almandine_cluster::driver::{DataRole, Input};
use almandine_cluster::switchover_offer::SwitchoverRequest;
use almandine_cluster::topology::Role;
use almandine_engine::clients::Peer;
use almandine_resources::moment::now_ms;
use tracing::info;

use super::ClusterDriver;

/// Ticks that clients of a demoted primary get to read their error replies before they are disconnected (100 ms).
const GRACE_TICKS: u32 = 4;

/// A demotion whose clients have not been disconnected yet.
#[derive(Debug)]
pub(super) struct Demotion {
    /// The highest client ID at the time of the demotion.
    last_client: u64,
    age: u32,
}

impl ClusterDriver {
    /// Handles FAILOVER or SENTINEL FAILOVER from a client of this node.
    pub(in super::super) fn request_switchover(&mut self, request_switchover: SwitchoverRequest) {
        if let SwitchoverRequest::Start { to, is_forced, .. } = request_switchover {
            info!(
                to = to.map(|node| self.topology.label(node).to_string()),
                is_forced, "FAILOVER requested"
            );
        }
        self.drive(Input::Switchover(request_switchover));
        // Counted after `is_switching` is published, so that INFO sees no gap between the two.
        if let SwitchoverRequest::Start { .. } = request_switchover {
            self.observe(|status| status.switchovers_received += 1);
        }
    }

    /// Records a demotion after a role change. `before` is the previous role.
    pub(super) fn record_demotion(&mut self, before: Option<&DataRole>) {
        let was_primary = matches!(before, Some(DataRole::Primary { .. }));
        if self.driver.role().is_some_and(DataRole::is_primary) {
            self.demotion = None;
        } else if was_primary && self.is_in_group() {
            self.demotion = Some(Demotion {
                last_client: self.node.clients.last_id(),
                age: 0,
            });
        }
    }

    /// Counts as one tick, however many were due. Clients could not be answered in those that the process has missed,
    /// which may even precede the demotion.
    pub(super) fn tick_demotion(&mut self) {
        let Some(demotion) = &mut self.demotion else {
            return;
        };
        demotion.age += 1;
        let (age, last_client) = (demotion.age, demotion.last_client);
        if age < GRACE_TICKS || !self.is_replaced() {
            return;
        }
        self.demotion = None;
        let clients = self.node.clients.all();
        let clients = clients.iter().filter(|client| client.id <= last_client);
        let mut count = 0;
        for client in clients {
            let profile = client.profile();
            if profile.peer == Peer::Client && profile.directs_switchover_until_ms < now_ms() {
                client.kill();
                count += 1;
            }
        }
        if count > 0 {
            info!(
                count,
                "Disconnected clients so that they reconnect to the new primary"
            );
        }
    }

    /// Returns whether another node is the group's primary and is serving.
    fn is_replaced(&self) -> bool {
        let shard = self.topology.role(self.myself).and_then(Role::shard);
        let shard_state =
            shard.and_then(|shard| Some((shard, self.topology.shards().get(&shard)?)));
        let Some((shard, shard_state)) = shard_state else {
            return false;
        };
        let detector = self.shared().detector.get();
        let last = detector.failovers.last.get(&shard);
        let is_linked = self.node.replication.is_linked();
        shard_state.primary != self.myself
            && (last.is_some_and(|last| last.epoch == shard_state.epoch) || is_linked)
    }
}
