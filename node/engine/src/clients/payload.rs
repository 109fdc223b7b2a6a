//! Bytes sent to a connection outside the replies of its current batch of pipelined requests.

use std::ops::Deref;
use std::sync::Arc;

use almandine_resources::buffers::{Account, MemoryCharge};

/// Messages of at least this size are shared between subscribers. Shorter ones are copied, so that many fit in one
/// write.
const SHARE_THRESHOLD: usize = 8 << 10;

/// Encoded messages, or the reply to a blocked command.
#[derive(Debug, Clone)]
pub enum Payload {
    /// For one connection, whose buffer memory includes it.
    Owned(Vec<u8>),
    /// One message for many connections. The `MemoryCharge` counts it once toward client memory, until it is dropped.
    Shared(Arc<(Vec<u8>, MemoryCharge)>),
}

impl Payload {
    /// Wraps a message that may go to many subscribers.
    pub(crate) fn broadcast(mut bytes: Vec<u8>) -> Payload {
        if bytes.len() < SHARE_THRESHOLD {
            return Payload::Owned(bytes);
        }
        bytes.shrink_to_fit();
        let charge = MemoryCharge::new(Account::Clients, bytes.len());
        Payload::Shared(Arc::new((bytes, charge)))
    }

    /// Returns the allocated bytes that are not shared with other connections.
    pub fn owned_memory(&self) -> usize {
        match self {
            Payload::Owned(bytes) => bytes.capacity(),
            Payload::Shared(_) => 0,
        }
    }
}

impl Deref for Payload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Payload::Owned(bytes) => bytes,
            Payload::Shared(shared) => &shared.0,
        }
    }
}

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        self
    }
}
