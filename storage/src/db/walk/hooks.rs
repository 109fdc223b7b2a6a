//! Hooks that preserve keys modified or removed during a snapshot.
//!
//! A snapshot walks the tables while commands run. An entry is unsaved while its generation bit differs from the
//! database's.

use super::super::{Db, Removed};
use crate::Table;
use crate::entry::Entry;
use crate::tables::Tables;

impl Db {
    /// Returns whether deleting `key` would free nothing yet, because the snapshot cannot save it now.
    pub fn is_retained_by_snapshot(&mut self, key: &[u8]) -> bool {
        let (context, entry) = (self.context(), self.tables.get_mut(key));
        let found = self.walk.as_mut().zip(entry);
        found.is_some_and(|(walk, entry)| walk.blocks_write(entry, context))
    }

    /// Estimates the memory of the snapshot's frozen copies, without the elements that only they still have.
    pub fn frozen_memory(&self) -> usize {
        self.walk.as_ref().map_or(0, |walk| walk.frozen_memory)
    }

    /// Takes the large values that the snapshot no longer needs, and the part of [`Db::frozen_memory`] that goes with them.
    pub fn take_saved_values(&mut self) -> Option<(Removed, usize)> {
        let walk = self.walk.as_mut().filter(|it| !it.to_free.is_empty())?;
        let entries = std::mem::take(&mut walk.to_free);
        let frozen = entries
            .iter()
            .filter(|it| it.freezes_cheaply())
            .map(Entry::frozen_memory);
        let bytes = frozen.sum::<usize>().min(walk.frozen_memory);
        walk.frozen_memory -= bytes;
        Some((
            Removed {
                entries,
                ..Removed::default()
            },
            bytes,
        ))
    }

    /// Saves `key`, which is about to change, if it is part of the snapshot and was not saved yet.
    #[cold]
    pub(in crate::db) fn save_before_write_hashed(&mut self, hash: u64, key: &[u8]) {
        let context = self.context();
        if let Some(walk) = &mut self.walk
            && let Some(entry) = self.tables.get_mut_hashed(hash, key)
            && entry.generation() != context.generation
        {
            walk.save_now(entry, context);
        }
    }

    /// Drops a removed entry, or hands it to the snapshot if it is unsaved.
    #[inline]
    pub(in crate::db) fn release_entry(&mut self, entry: Option<Entry>) {
        let context = self.context();
        if let Some(walk) = &mut self.walk
            && let Some(entry) = entry
        {
            walk.take_over(entry, context);
        }
    }

    /// Hands the tables of a flushed database to the snapshot. Returns what can be freed now.
    pub(in crate::db) fn release_tables(&mut self, tables: Tables<Entry>) -> Removed {
        let walk = self.walk.as_mut().filter(|walk| !walk.is_complete());
        let rest = match walk {
            Some(walk) => walk.detach(tables),
            None => Some(tables),
        };
        Removed {
            tables: rest,
            ..Removed::default()
        }
    }

    /// Hands the table of a flushed slot to the snapshot. Returns what can be freed now.
    pub(in crate::db) fn release_slot(&mut self, slot: u16, table: Table<Entry>) -> Removed {
        let walk = self.walk.as_mut();
        let rest = match walk.filter(|walk| !walk.is_complete() && !walk.is_discarding) {
            Some(walk) => {
                let empty = || self.tables.empty_like();
                let detached = walk.detached.get_or_insert_with(empty);
                detached.try_insert_slot(slot, table)
            }
            None => Some(table),
        };
        Removed {
            slot: rest,
            ..Removed::default()
        }
    }
}
