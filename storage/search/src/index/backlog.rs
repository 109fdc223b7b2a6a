//! The keys that an index has yet to read: those older than the index, and changed ones that are long or cold.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use almandine_storage::Db;
use almandine_storage::tier::{Reads, Window};

use crate::schema::Definition;

/// Keys whose values are requested together, and buckets per step of the scan.
const BATCH: usize = 128;
/// With more waiting keys, a write is indexed on the spot.
const KEYS_MAX: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct Backlog {
    /// The position of the scan over all keys.
    cursor: Option<u64>,
    /// The keys that the scan has passed.
    pub(crate) scanned: usize,
    keys: VecDeque<Vec<u8>>,
    /// The number of keys that have left the queue.
    taken: u64,
    /// What `taken` will be after the last key of the scan.
    scan_end: u64,
    /// The number of keys at the front of the queue that `reads` covers.
    requested: usize,
    pub(super) reads: Reads,
}

impl Backlog {
    pub(super) fn start_scan(&mut self) {
        (self.cursor, self.scanned) = (Some(0), 0);
    }

    pub(crate) fn is_scanning(&self) -> bool {
        self.cursor.is_some() || self.taken < self.scan_end
    }

    /// Returns a mark for the keys that are waiting now.
    pub(crate) fn mark(&self) -> u64 {
        self.taken + self.keys.len() as u64
    }

    pub(super) fn has_passed(&self, mark: u64) -> bool {
        !self.is_scanning() && self.taken >= mark
    }

    /// Returns `false` if the queue is full.
    pub(super) fn push(&mut self, key: &[u8]) -> bool {
        let has_room = self.keys.len() < KEYS_MAX;
        self.keys.extend(has_room.then(|| key.to_vec()));
        has_room
    }

    /// Takes one step, which may yield a key whose value can be read without waiting.
    pub(super) fn advance(
        &mut self,
        db: &Db,
        definition: &Definition,
        waker: &Waker,
    ) -> Poll<Option<Vec<u8>>> {
        if self.requested == 0 {
            self.scan(db, definition);
            let (mut window, mut wanted) = (Window::default(), Vec::new());
            for key in self.keys.iter().take(BATCH) {
                match db.cold(key) {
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

    fn scan(&mut self, db: &Db, definition: &Definition) {
        for _ in 0..BATCH {
            let Some(cursor) = self.cursor else { return };
            let next = db.scan_stored(cursor, &mut |stored| {
                self.scanned += 1;
                if stored.value.kind() == definition.kind && definition.covers(stored.key) {
                    self.keys.push_back(stored.key.to_vec());
                }
            });
            (self.cursor, self.scan_end) = ((next != 0).then_some(next), self.mark());
            if self.keys.len() >= BATCH {
                return;
            }
        }
    }
}
