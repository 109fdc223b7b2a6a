//! The subscriptions that an entry node has received, and that are not in effect yet.
//!
//! Libraries send SUBSCRIBE without waiting for its reply, and then publish on another connection. One server runs the two
//! in the order of their arrival. Here the SUBSCRIBE can wait behind an earlier one or for other shards, so the PUBLISH
//! waits for it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use foldhash::HashMap;

/// After this time a subscription holds no message back, so that an outage of the subscriber's shard stops no publisher.
const HOLD_MAX_MS: u64 = 500;
/// The limits of one connection. Its further or longer channels hold nothing back.
pub(crate) const CHANNELS_MAX: usize = 64;
const NAME_MAX: usize = 512;

/// Shared by all workers of a node.
#[derive(Debug, Clone, Default)]
pub struct PendingChannels(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The length of `channels`, which spares most publishers the lock.
    count: AtomicUsize,
    channels: Mutex<HashMap<Vec<u8>, Pending>>,
}

#[derive(Debug)]
struct Pending {
    connections: usize,
    since_ms: u64,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Pending>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The pending channels of one connection.
#[derive(Debug)]
pub(crate) struct Claims {
    all: PendingChannels,
    own: Vec<Vec<u8>>,
}

impl Claims {
    pub(crate) fn new(all: PendingChannels) -> Claims {
        Claims {
            all,
            own: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, channel: &[u8], now_ms: u64) {
        let is_known = self.own.iter().any(|own| own == channel);
        if is_known || self.own.len() == CHANNELS_MAX || channel.len() > NAME_MAX {
            return;
        }
        self.own.push(channel.to_vec());
        let mut channels = self.all.0.lock();
        let first = Pending {
            connections: 0,
            since_ms: now_ms,
        };
        channels
            .entry(channel.to_vec())
            .or_insert(first)
            .connections += 1;
        self.all.0.count.store(channels.len(), Ordering::Release);
    }

    pub(crate) fn release(&mut self) {
        if self.own.is_empty() {
            return;
        }
        let mut channels = self.all.0.lock();
        for channel in std::mem::take(&mut self.own) {
            if let Some(pending) = channels.get_mut(&channel) {
                pending.connections -= 1;
                if pending.connections == 0 {
                    channels.remove(&channel);
                }
            }
        }
        self.all.0.count.store(channels.len(), Ordering::Release);
    }

    /// Whether any connection of the node has a pending channel.
    pub(crate) fn exist(&self) -> bool {
        self.all.0.count.load(Ordering::Acquire) > 0
    }

    /// Whether a message for `channel` must wait for another connection.
    pub(crate) fn holds(&self, channel: &[u8], now_ms: u64) -> bool {
        let own = usize::from(self.own.iter().any(|own| own == channel));
        let channels = self.all.0.lock();
        let pending = channels.get(channel);
        pending.is_some_and(|it| it.connections > own && now_ms < it.since_ms + HOLD_MAX_MS)
    }
}

impl Drop for Claims {
    fn drop(&mut self) {
        self.release();
    }
}
