//! The changed documents that wait for their turn, because they are long or cold.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::id::DocId;

/// Writers should wait while more bytes of text are queued. Further removals are carried out at once.
const BYTES_MAX: usize = 1 << 20;
/// Writes that cannot wait, such as those of a primary, are indexed at once beyond this.
const UNTHROTTLED_BYTES_MAX: usize = 32 << 20;

/// The work for one document, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    Write(usize),
    Removal(usize),
}

/// The queued bytes of all indexes of a node.
#[derive(Debug, Default)]
pub struct QueuedBytes {
    writes: Cell<usize>,
    removals: Cell<usize>,
}

impl QueuedBytes {
    #[inline]
    pub fn should_delay_writes(&self) -> bool {
        self.writes.get() > BYTES_MAX
    }

    /// Returns the least memory that the queued removals will free.
    pub fn about_to_be_freed(&self) -> usize {
        self.removals.get()
    }

    fn account(&self, work: Work) -> (&Cell<usize>, usize) {
        match work {
            Work::Write(bytes) => (&self.writes, bytes),
            Work::Removal(bytes) => (&self.removals, bytes),
        }
    }
}

pub(super) struct Queue {
    documents: BTreeMap<DocId, Work>,
    total: Rc<QueuedBytes>,
}

impl Queue {
    pub(super) fn new(total: Rc<QueuedBytes>) -> Queue {
        Queue {
            documents: BTreeMap::new(),
            total,
        }
    }

    pub(super) fn contains(&self, id: DocId) -> bool {
        self.documents.contains_key(&id)
    }

    pub(super) fn first(&self) -> Option<DocId> {
        self.documents.keys().next().copied()
    }

    pub(super) fn admits(&self, work: Work) -> bool {
        match work {
            Work::Write(_) => self.total.writes.get() <= UNTHROTTLED_BYTES_MAX,
            // Removing a very long text at once would stall all clients.
            Work::Removal(bytes) => {
                self.total.removals.get() <= BYTES_MAX || bytes > BYTES_MAX / 16
            }
        }
    }

    pub(super) fn insert(&mut self, id: DocId, work: Work) {
        let (account, bytes) = self.total.account(work);
        account.update(|sum| sum + bytes);
        self.documents.insert(id, work);
    }

    pub(super) fn remove(&mut self, id: DocId) {
        if let Some(work) = self.documents.remove(&id) {
            let (account, bytes) = self.total.account(work);
            account.update(|sum| sum - bytes);
        }
    }

    pub(super) fn clear(&mut self) {
        while let Some(id) = self.first() {
            self.remove(id);
        }
    }
}
