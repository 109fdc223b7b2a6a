//! Delivers pub/sub messages and CLIENT KILL to a Sentinel connection.

use almandine_engine::clients::{AfterDelivery, Mailbox, Payload};
use almandine_journal::journal::WriteBarrier;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The pending messages of one connection.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    pending: Mutex<PendingOutput>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct PendingOutput {
    bytes: Vec<u8>,
    is_killed: bool,
}

impl Inbox {
    /// Waits for output and takes it. Returns `None` if the connection was killed.
    pub(super) async fn receive(&self) -> Option<Vec<u8>> {
        loop {
            let PendingOutput { bytes, is_killed } = std::mem::take(&mut *self.pending.lock());
            match (is_killed, bytes.is_empty()) {
                (true, _) => return None,
                (false, false) => return Some(bytes),
                (false, true) => self.arrived.notified().await,
            }
        }
    }
}

/// The sending side of an [`Inbox`].
#[derive(Debug)]
pub(super) struct InboxSender(pub(super) std::sync::Arc<Inbox>);

impl Mailbox for InboxSender {
    /// Sentinel clients never block or write, so there is no client to resume and no write to wait for.
    fn deliver(&self, bytes: Payload, _: AfterDelivery, _: Option<WriteBarrier>) {
        self.0.pending.lock().bytes.extend_from_slice(&bytes);
        self.0.arrived.notify_one();
    }

    fn kill(&self) {
        self.0.pending.lock().is_killed = true;
        self.0.arrived.notify_one();
    }

    /// Sentinel connections never change threads.
    fn relocate(&self, _: usize) {}
}
