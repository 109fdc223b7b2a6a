//! Counts the bytes of pub/sub messages queued for other nodes. Above a limit, publishers wait, so that messages need
//! not be dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use almandine_resources::buffers::{Account, MemoryCharge};

/// Publishers wait while more bytes than this are queued.
const QUEUED_MAX: usize = 16 << 20;
/// Estimated memory overhead per message, including its queue entries.
const OVERHEAD: usize = 256;

const GAP_CHANNEL: &[u8] = b"__almandine__:gap";

/// A pub/sub message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish {
    /// Whether the channel is a shard channel.
    pub is_shard: bool,
    pub channel: Vec<u8>,
    pub message: Vec<u8>,
    /// Whether the sender has given it to the subscribers of the endpoint.
    pub is_delivered: bool,
}

/// Tells a node that it may lack earlier messages of the sender.
pub fn gap_notice() -> Publish {
    Publish {
        is_shard: true,
        channel: GAP_CHANNEL.to_vec(),
        message: Vec::new(),
        is_delivered: false,
    }
}

pub fn is_gap_notice(publish: &Publish) -> bool {
    publish.is_shard && publish.channel == GAP_CHANNEL && publish.message.is_empty()
}

/// Counters shared by the command thread and the pub/sub thread.
#[derive(Debug, Default)]
pub struct PublishQueue {
    queued_bytes: AtomicUsize,

    /// Messages that a node did not get or did not acknowledge.
    pub dropped: AtomicU64,
    /// Whether this node has left it to another to deliver a message on the endpoint. Only then can a drop leave a gap.
    has_delegated: AtomicBool,
}

/// Counts messages as queued until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    publish_queue: Arc<PublishQueue>,
    charge: MemoryCharge,
}

impl PublishQueue {
    /// Returns the bytes of the messages that are still queued for at least one node.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn delegate(&self) {
        self.has_delegated.store(true, Ordering::Relaxed);
    }

    pub fn can_leave_gap(&self) -> bool {
        self.has_delegated.load(Ordering::Relaxed)
    }

    /// Whether publishers must wait.
    pub fn is_full(&self) -> bool {
        self.queued_bytes() > QUEUED_MAX
    }

    /// Counts `messages` as queued.
    pub fn reserve(self: &Arc<Self>, messages: &[Publish]) -> Reservation {
        let bytes = messages
            .iter()
            .map(|it| OVERHEAD + it.channel.len() + it.message.len())
            .sum();
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        Reservation {
            publish_queue: self.clone(),
            // Counted like replication buffers, which are exempt from `maxmemory`.
            charge: MemoryCharge::new(Account::Replication, bytes),
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.publish_queue
            .queued_bytes
            .fetch_sub(self.charge.bytes(), Ordering::Relaxed);
    }
}
