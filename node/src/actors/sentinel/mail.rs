//! Delivers pub/sub messages and CLIENT KILL to a Sentinel connection.

use std::sync::{Mutex, MutexGuard, PoisonError};

use almandine_engine::clients::{Mailbox, Next, Payload};
use almandine_engine::journal::Awaited;
use tokio::sync::Notify;

/// The pending messages of one connection.
#[derive(Debug, Default)]
pub(super) struct Mail {
    letters: Mutex<PendingOutput>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct PendingOutput {
    bytes: Vec<u8>,
    is_killed: bool,
}

impl Mail {
    /// Waits for output and takes it. Returns `None` if the connection was killed.
    pub(super) async fn receive(&self) -> Option<Vec<u8>> {
        loop {
            let PendingOutput { bytes, is_killed } = std::mem::take(&mut *self.letters());
            match (is_killed, bytes.is_empty()) {
                (true, _) => return None,
                (false, false) => return Some(bytes),
                (false, true) => self.arrived.notified().await,
            }
        }
    }

    fn letters(&self) -> MutexGuard<'_, PendingOutput> {
        self.letters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sending side of an [`Inbox`].
#[derive(Debug)]
pub(super) struct Slot(pub(super) std::sync::Arc<Mail>);

impl Mailbox for Slot {
    /// Sentinel clients never block or write, so there is no next action or barrier to honour.
    fn deliver(&self, bytes: Payload, _: Next, _: Option<Awaited>) {
        self.0.letters().bytes.extend_from_slice(&bytes);
        self.0.arrived.notify_one();
    }

    fn kill(&self) {
        self.0.letters().is_killed = true;
        self.0.arrived.notify_one();
    }

    /// Sentinel connections never change threads.
    fn relocate(&self, _: usize) {}
}
