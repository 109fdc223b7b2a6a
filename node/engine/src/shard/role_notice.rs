//! Gives each kind of client the signal that makes it look for the primary again.

use std::sync::atomic::Ordering;

use almandine_catalog::channels::Kind;

use super::Shard;
use crate::clients::Peer;

/// StackExchange.Redis subscribes to this channel, after its `ChannelPrefix`, and reloads all roles on any message.
const ROLE_CHANNEL: &[u8] = b"__Booksleeve_MasterChanged";
const ROLE_CACHING_LIB: &[u8] = b"SE.Redis";
/// A client that connected this recently has probably been sent here by the failover itself.
const NEW_CLIENT_MS: i64 = 100;

/// A change that clients must notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleNotice {
    /// This replica is about to become the primary.
    Promoted,
    /// Some shard has a new primary.
    PrimaryChanged,
    /// This primary has been without a lease for so long that it may have been replaced.
    LeaseLost,
}

impl Shard {
    /// Closes connections or sends messages, as `notice` requires.
    pub fn notify_clients(&mut self, notice: RoleNotice) {
        match notice {
            RoleNotice::Promoted if self.params.failover_disconnect_clients => {
                self.disconnect_replica_clients()
            }
            RoleNotice::Promoted => {}
            RoleNotice::PrimaryChanged => self.publish_role_change(),
            RoleNotice::LeaseLost => self.release_passive_clients(),
        }
    }

    fn disconnect_replica_clients(&self) {
        for client in self.node.clients.all() {
            let mut profile = client.profile();
            // `wants_promotion`: this client requested the failover.
            let is_exempt = std::mem::take(&mut profile.wants_promotion)
                || profile.peer != Peer::Client
                || profile.is_monitor;
            // A blocked client may be waiting for this promotion with a write.
            let is_established = !profile.blocked
                && self.now_ms >= client.created_ms + NEW_CLIENT_MS
                && client.bytes_out.load(Ordering::Relaxed) > 0;
            let may_cache_role = profile.lib_name.starts_with(ROLE_CACHING_LIB)
                || (is_established && !self.cluster.is_cluster());
            if may_cache_role && !is_exempt && !profile.is_subscribed() {
                client.kill();
            }
        }
    }

    fn publish_role_change(&mut self) {
        let channels: Vec<Vec<u8>> = self
            .registries
            .pubsub
            .borrow()
            .active(Kind::Channel)
            .filter(|name| name.ends_with(ROLE_CHANNEL))
            .map(<[u8]>::to_vec)
            .collect();
        for channel in channels {
            self.registries.publish(Kind::Channel, &channel, b"*");
        }
    }

    /// Notifies or disconnects blocked, subscribed and caching clients. They send no requests, so no error would reveal
    /// the failover to them.
    fn release_passive_clients(&mut self) {
        let registries = &mut self.registries;
        registries
            .tracking
            .flushed(&self.node.clients, &mut registries.outgoing);
        // In a cluster, blocked clients have already received CLUSTERDOWN.
        if !self.cluster.is_cluster() {
            self.role_change().release_blocked();
            let clients = self.node.clients.all();
            clients
                .iter()
                .filter(|it| it.profile().is_subscribed())
                .for_each(|it| it.kill());
        }
    }
}
