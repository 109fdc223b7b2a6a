//! Tells [`Bootstrap`] about `cluster-seeds` and a restored backup.

use std::net::SocketAddr;

use almandine_cluster::bootstrap::{BackupSlots, Bootstrap, LocalData};
use almandine_cluster::id::NodeId;
use tracing::{info, warn};

use super::{ClusterDriver, host};
use crate::actors::config::messages::SeedsResolved;

impl ClusterDriver {
    /// Whether the node is a member of a replication group.
    pub(super) fn is_in_group(&self) -> bool {
        self.machine.identity().group.is_some()
    }

    fn local_data(&self) -> Option<LocalData> {
        self.shard
            .as_ref()
            .and_then(|_| host::local_data(&self.node))
    }

    pub(super) fn reconfigure_seeds(&mut self, seeds: &[String]) {
        let data = self.local_data();
        self.driver
            .bootstrap
            .reconfigure(&self.machine, data.as_ref(), seeds);
    }

    /// Publishes the seeds that the node waits for, and logs them when they change.
    pub(super) fn log_seed_wait(&mut self) {
        let missing = self.driver.awaits_seeds().then(|| {
            let missing = self.driver.bootstrap.seeds.missing(self.machine.topology());
            missing.collect::<Vec<_>>().join(" ")
        });
        if missing.is_some() || self.missing_seeds.is_some() {
            let seeds = missing.iter().flat_map(|it| it.split_whitespace());
            let seeds = seeds.map(|seed| self.seed_failures.describe(seed));
            self.observe(|status| status.missing_seeds = seeds.collect());
        }
        if missing == self.missing_seeds {
            return;
        }
        if let Some(missing) = missing.as_ref().filter(|missing| !missing.is_empty()) {
            info!(
                missing,
                "Waiting for all cluster-seeds to join before accepting writes; use CONFIG SET to remove seeds that will not join"
            );
        }
        self.missing_seeds = missing;
    }

    /// Whether the node may dial `cluster-seeds`.
    pub(in super::super) fn is_ready_to_meet(&self) -> bool {
        Bootstrap::may_dial_seeds(&self.machine, self.local_data().as_ref())
    }

    pub(super) fn start_restore(&mut self, BackupSlots { owned, homes, .. }: BackupSlots) {
        info!(slots = %owned, "Claiming the slots of the restored backup");
        self.driver
            .bootstrap
            .start_restore(&self.machine, owned, homes.unwrap_or_default());
    }

    pub(super) fn warn_of_keys_without_slots(&self) {
        if (self.local_data()).is_some_and(|data| Bootstrap::has_stray_keys(&self.machine, &data)) {
            warn!(
                "This node has keys but no slots, so it cannot join a new cluster. Run FLUSHALL to discard the keys, \
                 or CLUSTER ADDSLOTSRANGE 0 16383 to keep them"
            );
        }
    }

    /// Records the resolved seed addresses and dials them.
    pub(in super::super) fn on_seeds_resolved(&mut self, resolved: &SeedsResolved) {
        for (name, addresses) in &resolved.addresses {
            self.driver
                .bootstrap
                .seeds
                .record_resolution(name, addresses);
        }
        for &address in &resolved.own {
            self.driver
                .bootstrap
                .seeds
                .record_responder(address, self.myself);
        }
        self.seed_failures.watch(&resolved.addresses);
        self.meet_seeds(resolved.addresses.values().flatten().copied().collect());
    }

    /// Records the node, possibly this one, that was reached at a bus address.
    pub(super) fn record_reached(&mut self, address: &str, node: NodeId) {
        if let Ok(address) = address.parse::<SocketAddr>() {
            self.driver.bootstrap.seeds.record_responder(address, node);
            self.seed_failures.clear(address);
        }
    }
}
