//! Cross-client state of a command thread: what clients wait for, watch and subscribe to, and the messages queued for
//! them.

pub mod blocking;
pub mod local_ttls;
pub mod migrations;
pub mod monitors;
pub mod outgoing;
pub mod pubsub;
pub mod searches;
#[cfg(test)]
mod tests;
pub mod tracking;
pub mod wait;
pub mod watch;

use std::cell::RefCell;
use std::rc::Rc;

use almandine_catalog::channels::Kind;
use almandine_storage::Databases;

pub use self::blocking::{Blocked, Waiter};
use self::local_ttls::LocalTtls;
pub use self::migrations::Migrations;
pub use self::monitors::Monitors;
pub use self::outgoing::{Delivery, Outgoing};
use self::pubsub::Subscriptions;
use self::searches::Searches;
pub use self::tracking::Tracking;
pub use self::watch::Watches;
use crate::clients::Clients;
use crate::journal::Changes;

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
    /// Clients in blocking commands.
    pub blocked: Blocked,
    /// MIGRATE transfers in progress.
    pub migrations: Migrations,
    /// Pub/sub subscriptions.
    pub pubsub: Rc<RefCell<Subscriptions>>,
    /// Suspended vector set searches.
    pub searches: Searches,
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

    /// Whether changed keys must be collected for [`ClientRegistries::signal_touched_keys`].
    #[inline]
    pub(crate) fn needs_touched_keys(&self) -> bool {
        !self.watches.is_empty()
            || !self.tracking.is_empty()
            || self.local_ttls.is_recording
            || !self.local_ttls.is_empty()
    }

    /// Drains the changed keys into the registries that depend on them.
    pub(crate) fn signal_touched_keys(
        &mut self,
        changes: &mut Changes,
        dbs: &Databases,
        clients: &Clients,
    ) {
        let mut unrequested = changes.unrequested.drain(..).peekable();
        for (i, (db, key)) in changes.touched.drain(..).enumerate() {
            let writer = match unrequested.next_if_eq(&i) {
                Some(_) => None,
                None => self.outgoing.current_client(),
            };
            self.tracking
                .changed(&key, writer, clients, &mut self.outgoing);
            self.local_ttls.changed(dbs, db, &key);
            self.watches
                .touch(db, key, |key| dbs[db].stored_expire_at(key).is_none());
        }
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
}
