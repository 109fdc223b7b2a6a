//! Disconnects the subscribers of a cluster's endpoint that may have missed a message, and prepares for those of a new shard.

use crate::cluster::ClusterView;
use crate::execution::Core;

/// For longer than this, two primaries do not disagree about which shard is the home.
const HOME_CHANGE_MS: i64 = 60_000;

impl Core {
    /// Handles a notice that another node's messages were dropped. Only the home shard passes those on.
    pub(in crate::execution) fn report_relay_gap(&mut self) {
        if self.cluster.cluster_view().is_some_and(|it| it.is_home()) {
            self.drop_forwarded_subscribers();
        }
    }

    /// Applies a new view, if shards journal their messages. Otherwise the entry nodes find the gaps.
    pub(in crate::execution) fn follow_messages(&mut self, before: &ClusterView) {
        let Some(view) = self
            .cluster
            .cluster_view()
            .filter(|it| it.journals_messages())
        else {
            return;
        };
        let is_recent = |at_ms| self.steady_ms < at_ms + HOME_CHANGE_MS;
        let is_relaying = self.registries.relayed_ms.is_some_and(is_recent);
        // Subscribers ask a new shard for all its messages. A replica cannot tell where those begin.
        if before.own_shard().is_none_or(|it| it.slots.is_empty()) {
            match view.topology.is_primary(view.myself) {
                true => self.registries.recent = Default::default(),
                false => self.registries.recent.skip(0),
            }
        }
        if is_relaying && view.is_home() != before.is_home() {
            self.drop_forwarded_subscribers();
        }
    }

    /// Ends their sessions, and keeps those that are about to attach from continuing.
    fn drop_forwarded_subscribers(&mut self) {
        let journals = (self.cluster.cluster_view()).is_some_and(|it| it.journals_messages());
        let registries = &mut self.registries;
        if journals {
            registries.recent.skip(self.node.journal.offset());
        }
        let pubsub = registries.pubsub.borrow();
        for client in pubsub.global_subscribers().filter(|it| it.is_forwarded) {
            match journals {
                true => client.kill(),
                // The entry node then answers the client's requests before it disconnects.
                false => registries.outgoing.unblock_and_close(client, Vec::new()),
            }
        }
    }
}
