//! Memory held by network and replication buffers, which eviction treats differently from keys.
//!
//! The owner of a buffer keeps a [`MemoryCharge`] next to it. The totals are process-wide, like [`memory::used`].

use std::sync::atomic::{AtomicUsize, Ordering};

use super::memory;

/// The purpose of a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Account {
    /// Requests and replies of clients. They count toward `maxmemory` up to `maxmemory-clients`.
    Clients,
    /// The replication stream and snapshots on their way to replicas or to disk. They never count toward `maxmemory`.
    Replication,
    /// Running search queries, cursors, and indexes that are being freed. They never count toward `maxmemory`.
    Search,
    /// The training of a compression dictionary. It never counts toward `maxmemory`.
    Training,
}

#[repr(align(64))]
struct Total(AtomicUsize);

static CLIENTS: Total = Total(AtomicUsize::new(0));
static SEARCH: Total = Total(AtomicUsize::new(0));
static TRAINING: Total = Total(AtomicUsize::new(0));
static REPLICATION: Total = Total(AtomicUsize::new(0));

impl Account {
    /// Returns the sum of all charges to this account, in bytes.
    #[inline]
    pub fn total(self) -> usize {
        self.counter().load(Ordering::Acquire)
    }

    /// Returns the bytes allocated by the process ([`memory::used`]) and the total of the accounts that never count
    /// toward `maxmemory`. The total is read before and after, and the larger value is returned, so that a buffer that
    /// another thread allocates or frees meanwhile is not counted as key data.
    pub fn process_used_and_exempt() -> (usize, usize) {
        let exempt =
            || Account::Replication.total() + Account::Search.total() + Account::Training.total();
        let before = exempt();
        (memory::used(), before.max(exempt()))
    }

    #[inline]
    fn counter(self) -> &'static AtomicUsize {
        match self {
            Account::Clients => &CLIENTS.0,
            Account::Replication => &REPLICATION.0,
            Account::Search => &SEARCH.0,
            Account::Training => &TRAINING.0,
        }
    }
}

/// Bytes that count toward an [`Account`] until this value is dropped.
///
/// Declare it after the buffer that it describes, so that the buffer is freed first.
#[derive(Debug)]
pub struct MemoryCharge {
    account: Account,
    bytes: usize,
}

impl MemoryCharge {
    /// Charges `bytes` to `account`.
    #[inline]
    pub fn new(account: Account, bytes: usize) -> Self {
        let mut charge = MemoryCharge { account, bytes: 0 };
        charge.set(bytes);
        charge
    }

    /// Returns the number of bytes charged.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the charge to `bytes`. Writes to the shared total only if the size has changed.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let difference = bytes.wrapping_sub(self.bytes);
            self.account
                .counter()
                .fetch_add(difference, Ordering::AcqRel);
            self.bytes = bytes;
        }
    }
}

impl Drop for MemoryCharge {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}
