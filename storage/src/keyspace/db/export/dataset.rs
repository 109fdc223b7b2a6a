//! Exports slots from all databases, one database after another.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{KeyUse, SlotExport};
use crate::formats::aof::RequestEncoder;
use crate::keyspace::db::{Databases, Removed};
use crate::keyspace::tier::{Tier, Unreadable};

/// The progress of an export. It is invalid once [`Databases::flushes_in`] changes for its slots.
#[derive(Debug)]
pub struct DatasetExport {
    /// The databases that have keys to send. The first is being scanned, and the others are synced.
    unsent: BTreeMap<usize, SlotExport>,
    /// The database that the commands so far have selected.
    selected: usize,
    tables: usize,
    to_free: Option<Removed>,
}

impl DatasetExport {
    /// Starts exporting `slots`, which must be in ascending order.
    pub fn new(dbs: &Databases, slots: &[u16]) -> Self {
        let used = dbs.iter().enumerate().filter(|(_, db)| !db.is_empty());
        let unsent = used.filter_map(|(number, db)| match db.tables.home() {
            Some(home) => slots.contains(&home).then(|| (number, SlotExport::whole())),
            None => Some((number, SlotExport::new(slots.iter().copied()))),
        });
        let unsent = BTreeMap::from_iter(unsent.filter(|(_, it)| !it.is_complete()));
        DatasetExport {
            tables: unsent.values().map(SlotExport::remaining_slots).sum(),
            unsent,
            selected: 0,
            to_free: None,
        }
    }

    /// Takes the target to have the keys of `db`.
    pub fn skip(&mut self, db: usize) {
        self.unsent.remove(&db);
    }

    /// Returns the share of `total` that corresponds to the tables that have been sent.
    pub fn progress(&self, total: usize) -> usize {
        let left: usize = self.unsent.values().map(SlotExport::remaining_slots).sum();
        total - (total * left).div_ceil(self.tables.max(1))
    }

    /// Whether every key is synced.
    pub fn is_complete(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Appends about `budget` bytes of commands. All earlier writes must have been recorded, and their output must precede
    /// this. Stops early while cold values are being read.
    ///
    /// # Errors
    /// The export cannot continue.
    pub fn advance(
        &mut self,
        dbs: &mut Databases,
        budget: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Unreadable> {
        let Some(&db) = self.unsent.keys().next() else {
            return Ok(());
        };
        self.select(db, out);
        let export = self.unsent.get_mut(&db).expect("it is the first");
        export.advance(&mut dbs[db], budget, out)?;
        self.to_free = export.take_sent();
        if export.is_complete() {
            self.skip(db);
        }
        Ok(())
    }

    fn select(&mut self, db: usize, out: &mut Vec<u8>) {
        if std::mem::replace(&mut self.selected, db) != db {
            RequestEncoder::select(db, out);
        }
    }

    /// Records a write to `keys`, which are in the exported `slot` of `db`. Appends `request` if the target needs it now.
    pub fn record_write(
        &mut self,
        dbs: &Databases,
        (db, slot): (usize, u16),
        (keys, key_use): (&[&[u8]], KeyUse),
        request: &[u8],
        out: &mut Vec<u8>,
    ) {
        let export = self.unsent.get_mut(&db);
        if export.is_none_or(|it| it.record_write(&dbs[db], slot, keys, key_use, request)) {
            self.select(db, out);
            out.extend_from_slice(request);
        }
    }

    /// Whether the export has reached `slot` in `db`, so that writes to it may have to be forwarded.
    pub fn has_reached(&self, db: usize, slot: u16) -> bool {
        let is_first = self.unsent.keys().next() == Some(&db);
        (self.unsent.get(&db)).is_none_or(|it| is_first && it.has_reached(slot))
    }

    /// Whether a write to `key` should wait, because copying its partly sent value could stop all clients for long.
    pub fn should_delay(&self, dbs: &Databases, db: usize, key: &[u8]) -> bool {
        (self.unsent.get(&db)).is_some_and(|it| it.should_delay(&dbs[db], key))
    }

    /// Spills a part of a frozen value, which shares memory that the spiller cannot free by itself.
    pub fn spill(&mut self, tier: &Arc<Tier>) -> bool {
        (self.unsent.values_mut().next()).is_some_and(|it| it.spill(tier))
    }

    /// Takes the frozen values that the last step has sent, which are slow to free.
    pub fn take_sent(&mut self) -> Option<Removed> {
        self.to_free.take()
    }

    /// Returns the bytes of writes that were queued since the last step.
    pub fn newly_queued(&self) -> usize {
        (self.unsent.values().next()).map_or(0, SlotExport::newly_queued)
    }

    /// Returns the bytes that queued writes and copied values take.
    pub fn memory(&self) -> usize {
        self.unsent.values().next().map_or(0, SlotExport::memory)
    }
}
