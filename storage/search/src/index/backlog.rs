//! A queue of keys to read, whose cold values are fetched in batches.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use almandine_storage::Db;
use almandine_storage::keyspace::tier::{Reads, Window};

/// Keys whose values are requested together.
pub(super) const BATCH: usize = 128;
/// With more waiting keys, a write is indexed on the spot.
const KEYS_MAX: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct Backlog {
    keys: VecDeque<Vec<u8>>,
    /// The number of keys that have left the queue.
    taken: u64,
    /// The number of keys at the front of the queue that `reads` covers.
    requested: usize,
    pub(super) reads: Reads,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.keys.iter()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= KEYS_MAX
    }

    /// Returns a mark for the keys that are waiting now.
    pub(crate) fn mark(&self) -> u64 {
        self.taken + self.keys.len() as u64
    }

    pub(super) fn has_passed(&self, mark: u64) -> bool {
        self.taken >= mark
    }

    pub(super) fn push(&mut self, key: &[u8]) {
        self.keys.push_back(key.to_vec());
    }

    /// Takes one step, which may yield a key whose value can be read without waiting.
    pub(super) fn advance(&mut self, db: &Db, waker: &Waker) -> Poll<Option<Vec<u8>>> {
        if self.requested == 0 {
            let (mut window, mut wanted) = (Window::default(), Vec::new());
            for key in self.keys.iter().take(BATCH) {
                match db.tables.cold(key) {
                    Some(cold) if !window.admit(cold) => break,
                    cold => wanted.extend(cold),
                }
                self.requested += 1;
            }
            self.reads.request(wanted);
        }
        std::task::ready!(std::pin::pin!(self.reads.done()).poll(&mut Context::from_waker(waker)));
        Poll::Ready(
            self.keys
                .pop_front()
                .inspect(|_| (self.taken, self.requested) = (self.taken + 1, self.requested - 1)),
        )
    }

    /// Releases the records of a finished batch.
    pub(super) fn release(&mut self) {
        if self.requested == 0 {
            self.reads = Reads::default();
        }
    }
}
