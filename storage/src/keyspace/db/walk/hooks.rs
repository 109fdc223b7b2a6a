//! Hooks that preserve keys modified or removed during a snapshot.
//!
//! A snapshot walks the tables while commands run. An entry is unsaved while its generation bit differs from the
//! database's.

use super::{Removed, Snapshot};
use crate::Access;
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::Tables;

impl Snapshot {
    #[inline]
    pub(in crate::keyspace::db) fn is_running(&self) -> bool {
        self.walk.is_some()
    }

    /// Returns the bit for a new entry, which makes a running snapshot skip it.
    #[inline]
    pub(in crate::keyspace::db) fn generation(&self) -> u32 {
        self.generation
    }

    /// Prepares for `tables` to move from `source` into this empty database. A running snapshot will skip their keys.
    pub(in crate::keyspace::db) fn adopt(&mut self, tables: &mut Tables<Entry>, source: &Snapshot) {
        if self.walk.is_none() {
            self.generation = source.generation;
        } else if self.generation != source.generation {
            let mut cursor = 0;
            loop {
                cursor =
                    tables.scan_mut(cursor, &mut |entry| entry.set_generation(self.generation));
                if cursor == 0 {
                    return;
                }
            }
        }
    }

    /// Estimates the memory of the snapshot's frozen copies, without the elements that only they still have.
    pub fn frozen_memory(&self) -> usize {
        self.walk.as_ref().map_or(0, |walk| walk.frozen_memory)
    }

    /// Takes the large values that the snapshot no longer needs, and the part of [`Snapshot::frozen_memory`] that goes with them.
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

    /// Saves an entry that is about to change, if it is part of the snapshot and was not saved yet.
    pub(in crate::keyspace::db) fn save(&mut self, entry: Option<&mut Entry>, access: Access) {
        let context = self.context(access);
        if let Some(walk) = &mut self.walk
            && let Some(entry) = entry
            && entry.generation() != context.generation
        {
            walk.save_now(entry, context);
        }
    }

    /// Takes over a removed entry that is unsaved. Returns one that the snapshot does not need.
    #[inline]
    pub(in crate::keyspace::db) fn release_entry(
        &mut self,
        entry: Entry,
        access: Access,
    ) -> Option<Entry> {
        let context = self.context(access);
        match &mut self.walk {
            Some(walk) => walk.take_over(entry, context),
            None => Some(entry),
        }
    }

    /// Hands the tables of a flushed database to the snapshot. Returns what can be freed now.
    pub(in crate::keyspace::db) fn release_tables(&mut self, tables: Tables<Entry>) -> Removed {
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
}
