//! Hidden slots, which hold copies of keys that another shard of the cluster owns.
//!
//! Their keys can be looked up by name and are part of snapshots. They are not listed, counted, sampled, actively
//! expired or evicted: during an import, only the source decides which keys exist.

use super::Db;
use crate::Table;
use crate::entry::Entry;

impl Db {
    /// Replaces the set of hidden slots. It outlasts flushes and full resyncs.
    pub fn hide_slots(&mut self, is_hidden: &dyn Fn(u16) -> bool) {
        self.tables.set_hidden(is_hidden);
    }

    /// Like [`Db::len`], without the keys of hidden slots.
    pub fn visible_len(&self) -> usize {
        self.tables.len() - self.tables.hidden_len()
    }

    /// Whether an existing key is in a hidden slot.
    #[inline]
    pub fn is_hidden(&self, key: &[u8]) -> bool {
        self.tables.hidden_len() > 0
            && self
                .slot_of_hash(self.tables.hash(key))
                .is_some_and(|slot| self.tables.is_hidden(slot))
    }

    pub(super) fn visible_slot(&self, slot: u16) -> Option<&Table<Entry>> {
        self.tables
            .slot(slot)
            .filter(|_| !self.tables.is_hidden(slot))
    }
}
