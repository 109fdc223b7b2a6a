//! Gives each kind of client the signal that makes it look for the primary again.

use std::sync::atomic::Ordering;

use almandine_catalog::channels::Kind;

use crate::clients::Peer;
use crate::execution::Core;

/// StackExchange.Redis subscribes to this channel, after its `ChannelPrefix`, and reloads all roles on any message.
const ROLE_CHANNEL: &[u8] = b"__Booksleeve_MasterChanged";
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

impl Core {
    /// Closes connections or sends messages, as `notice` requires.
    pub fn notify_clients(&mut self, notice: RoleNotice) {
        match notice {
            RoleNotice::Promoted if self.params.failover_disconnect_clients => {
                disconnect_replica_clients(self)
            }
            RoleNotice::Promoted => {}
            RoleNotice::PrimaryChanged => publish_role_change(self),
            RoleNotice::LeaseLost => release_passive_clients(self),
        }
    }
}

fn disconnect_replica_clients(core: &Core) {
    for client in core.node.clients.direct() {
        let mut profile = client.profile();
        // `wants_promotion`: this client requested the failover.
        let is_exempt = std::mem::take(&mut profile.wants_promotion)
            || profile.peer != Peer::Client
            || profile.is_monitor;
        // A blocked client may be waiting for this promotion with a write.
        let is_established = !profile.blocked
            && core.keyspace.now_ms >= client.created_ms + NEW_CLIENT_MS
            && client.bytes_out.load(Ordering::Relaxed) > 0;
        let may_cache_role =
            profile.caches_roles() || (is_established && !core.cluster.is_cluster());
        if may_cache_role && !is_exempt && !profile.is_subscribed() {
            client.kill();
        }
    }
}

fn publish_role_change(core: &mut Core) {
    let channels: Vec<Vec<u8>> = core
        .registries
        .pubsub
        .borrow()
        .active(Kind::Channel)
        .filter(|name| name.ends_with(ROLE_CHANNEL))
        .map(<[u8]>::to_vec)
        .collect();
    for channel in channels {
        core.registries.publish(Kind::Channel, &channel, b"*");
    }
}

/// Notifies or disconnects blocked, subscribed and caching clients. They send no requests, so no error would reveal
/// the failover to them.
fn release_passive_clients(core: &mut Core) {
    core.registries.invalidate_client_caches(&core.node.clients);
    // In a cluster, blocked clients have already received CLUSTERDOWN.
    if !core.cluster.is_cluster() {
        core.role_change().release_blocked();
        let clients = core.node.clients.direct();
        clients
            .iter()
            .filter(|it| it.profile().is_subscribed())
            .for_each(|it| it.kill());
    }
}
