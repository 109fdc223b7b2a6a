//! Cross-client state of a command thread: what clients wait for, watch and subscribe to, and the messages queued for
//! them.

pub mod blocking;
pub mod local_ttls;
pub mod migrate_command;
pub mod monitors;
mod observers;
pub mod outgoing;
pub mod pubsub;
pub mod search;
#[cfg(test)]
mod tests;
pub mod tracking;
pub mod vector_searches;
pub mod wait;
pub mod watch;

use std::cell::RefCell;
use std::rc::Rc;

use almandine_acl::Accounts;
use almandine_catalog::channels::Kind;
use almandine_datatypes::Changes;
use almandine_forwarding::recent::RecentMessages;
use almandine_journal::journal::SampleTimes;
use almandine_storage::Databases;

pub use self::blocking::{Blocked, Waiter};
use self::local_ttls::LocalTtls;
pub use self::migrate_command::MigratingKeys;
pub use self::monitors::Monitors;
pub(crate) use self::observers::{KeyChange, KeyFilter};
pub use self::outgoing::{Delivery, Outgoing};
use self::pubsub::Subscriptions;
pub use self::tracking::Tracking;
use self::vector_searches::VectorSearches;
pub use self::watch::Watches;
use crate::clients::Clients;
use crate::clients::restore::RestoreLock;

/// Estimated bytes of the table entries for one watched key, subscription or prefix, without its name.
const ENTRY_MEMORY: usize = 128;

#[derive(Debug, Default)]
pub struct ClientRegistries {
    /// WATCH.
    pub watches: Watches,
    /// CLIENT TRACKING.
    pub tracking: Tracking,
    /// Keys that this replica must expire itself.
    pub local_ttls: LocalTtls,
    /// TS.INCRBY from Redis.
    pub sample_times: SampleTimes,
    /// Clients in blocking commands.
    pub blocked: Blocked,
    /// MIGRATE transfers in progress.
    pub migrating_keys: MigratingKeys,
    /// Pub/sub subscriptions.
    pub pubsub: Rc<RefCell<Subscriptions>>,
    pub recent: RecentMessages,
    /// When a message last arrived that only the home shard gives to the endpoint, although shards journal theirs.
    pub relayed_ms: Option<i64>,
    /// This site's messages around the switch from a Redis or Valkey source, for the subscribers that come from there.
    pub since_switch: Option<RecentMessages>,
    /// Counts PUBLISH and SPUBLISH.
    pub published: u64,
    /// BACKUP LOCK and BACKUP REPLAY.
    pub restore: RestoreLock,
    /// Suspended vector set searches.
    pub vector_searches: VectorSearches,
    pub search: search::Search,
    /// Bytes for other connections.
    pub outgoing: Outgoing,
}

impl ClientRegistries {
    /// Creates empty state that shares existing subscriptions.
    pub fn with_subscriptions(pubsub: Rc<RefCell<Subscriptions>>) -> Self {
        ClientRegistries {
            pubsub,
            ..ClientRegistries::default()
        }
    }

    /// Like [`ClientRegistries::publish`], but leaves out the clients of the endpoint.
    pub fn publish_to_direct_clients(&mut self, channel: &[u8], message: &[u8]) -> usize {
        let mut receivers = 0;
        let pubsub = self.pubsub.borrow();
        pubsub.publish(Kind::Channel, channel, message, &mut |client, bytes| {
            if !client.is_forwarded {
                self.outgoing.share(client, bytes);
                receivers += 1;
            }
        });
        receivers
    }

    /// Publishes a message and returns the number of receivers. The current client gets it after the reply to its
    /// command.
    pub fn publish(&mut self, kind: Kind, channel: &[u8], message: &[u8]) -> usize {
        let outgoing = &mut self.outgoing;
        let pubsub = self.pubsub.borrow();
        pubsub.publish(kind, channel, message, &mut |client, bytes| {
            outgoing.share(client, bytes);
        })
    }

    /// Publishes the keyspace notifications that `changes` has collected.
    #[inline]
    pub(crate) fn publish_notifications(&mut self, changes: &mut Changes) {
        for notification in changes.take_notifications() {
            let (pubsub, outgoing) = (self.pubsub.borrow(), &mut self.outgoing);
            notification.publish(changes.classes, &mut |channel, message| {
                pubsub.publish(Kind::Channel, channel, message, &mut |client, bytes| {
                    outgoing.push(client, bytes)
                });
            });
        }
    }

    pub(crate) fn has_indexes(&self) -> bool {
        !self.search.indexes.is_empty()
    }

    /// Makes tracking clients drop their caches, because the keys may now be written on another node.
    pub(crate) fn invalidate_client_caches(&mut self, clients: &Clients) {
        self.tracking.flushed(clients, &mut self.outgoing);
    }

    /// Trims the tracking table and sends broadcast invalidations at the end of a batch.
    #[cold]
    pub(crate) fn flush_tracking(&mut self, clients: &Clients, accounts: &Accounts, max_keys: u64) {
        let outgoing = &mut self.outgoing;
        self.tracking.evict_to_limit(max_keys, clients, outgoing);
        self.tracking.broadcast(accounts, clients, outgoing);
    }

    /// Removes all state of a disconnected client.
    pub(crate) fn remove_client(&mut self, client: u64, dbs: &mut Databases) {
        self.watches.unwatch(client);
        self.tracking.disable(client);
        self.vector_searches.cancel(client);
        self.outgoing.monitors.remove(client);
        self.pubsub.borrow_mut().drop_client(client);
        if let Some(waiter) = self.blocked.remove(client) {
            waiter.stop_waiting(dbs);
        }
    }
}
