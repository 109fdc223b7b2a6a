//! Forkless point-in-time snapshots of a database that keeps changing.
//!
//! Every entry has a generation bit, which is the same for all entries while no snapshot is running. A snapshot walk
//! starts by flipping the database's current generation, so entries with the old bit are those that still need saving.
//! The walk saves them bucket by bucket, and a write to an unsaved entry saves it first. New entries get the current
//! generation and are skipped. When the walk ends, all bits are equal again. Nothing is copied except the serialized
//! output.
//!
//! A large value is saved incrementally, with commands running in between. Writes to it wait until it is fully saved
//! ([`Db::write_must_wait_for_snapshot`]), unless that would take long: the walk then continues with a frozen copy. If
//! the value is deleted or the database is flushed, the walk takes ownership of it.

mod cold;
mod hooks;

use std::collections::VecDeque;
use std::mem;

use self::cold::ColdQueue;
use super::frozen::SIZE_SAMPLES;
use super::{AnyKey, Db, Removed};
use crate::keyspace::entry::{Entry, GENERATION};
use crate::keyspace::tables::Tables;
use crate::primitives::access::Access;
use crate::{EncodeCursor, KeyEncoder, StoredKey};

/// Budget in bytes for saving one value at once; larger values are saved incrementally.
const VALUE_BUDGET: usize = 64 << 10;
/// Budget in bytes for saves triggered by writes between two steps of the walk.
const WRITER_BUDGET: usize = 512 << 10;
/// A larger collection is frozen instead of making its writers wait. A short wait is cheaper than a frozen copy.
const AWAITED_VALUE_MAX: usize = 16 << 20;

/// The state of a running snapshot of one database.
#[derive(Debug)]
struct SnapshotWalk {
    encoder: Box<dyn KeyEncoder>,
    pass: Pass,
    cursor: u64,
    /// The snapshot was cancelled. The walk continues only to make the generation bits equal.
    is_discarding: bool,
    /// Serialized output. Ends inside the `current` value, if there is one.
    saved: Vec<u8>,
    /// Output for other keys, held back until the `current` value is complete.
    deferred: Vec<u8>,
    current: Option<PartialValue>,
    /// Keys of large values to save next; writers may be waiting for them.
    queued: VecDeque<Vec<u8>>,
    /// Large values that were removed before they were saved.
    removed: VecDeque<Entry>,
    cold: ColdQueue,
    /// The tables of the first flush during the walk, which then hold all unsaved entries.
    detached: Option<Tables<Entry>>,
    /// Removed large values that have been saved and can be freed.
    to_free: Vec<Entry>,
    /// The estimated memory of the frozen copies that the walk holds.
    frozen_memory: usize,
    /// Bytes processed on behalf of writers since the last step of the walk.
    writer_work: usize,
    /// Whether a write has had to wait since the output was last taken.
    has_delayed_write: bool,
    /// Buffered output size in bytes above which writes to unsaved keys wait.
    limit: usize,
    /// The database's index when the walk started.
    db_index: usize,
}

/// A large value that is being saved incrementally.
#[derive(Debug)]
struct PartialValue {
    key: Vec<u8>,
    at: EncodeCursor,
    /// The entry, if it has since been removed from the table.
    entry: Option<Entry>,
}

/// The phase of the walk: live tables first, then flushed ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    Database,
    Detached,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Visit {
    Saved,
    /// The value is large and is now being saved incrementally.
    Started,
    /// The value is large, and another large value is in progress.
    Postponed,
}

/// Database state needed to check and serialize entries.
#[derive(Debug, Clone, Copy)]
struct WalkContext {
    generation: u32,
    access: Access,
}

impl WalkContext {
    fn stored<'a>(&self, entry: &'a Entry) -> StoredKey<'a> {
        let key = AnyKey::of(entry, self.access);
        let value = key.value.warm();
        key.with(value.expect("the walk thaws a value before it encodes it"))
    }
}

impl SnapshotWalk {
    fn new(encoder: Box<dyn KeyEncoder>, db_index: usize, limit: usize, pass: Pass) -> Self {
        SnapshotWalk {
            encoder,
            pass,
            cursor: 0,
            is_discarding: false,
            saved: Vec::new(),
            deferred: Vec::new(),
            current: None,
            queued: VecDeque::new(),
            removed: VecDeque::new(),
            cold: ColdQueue::default(),
            detached: None,
            to_free: Vec::new(),
            frozen_memory: 0,
            writer_work: 0,
            has_delayed_write: false,
            limit,
            db_index,
        }
    }

    fn is_complete(&self) -> bool {
        self.is_scanned() && !self.has_large_value_pending() && self.cold.is_empty()
    }

    fn is_scanned(&self) -> bool {
        self.pass == Pass::Done
    }

    fn has_large_value_pending(&self) -> bool {
        self.current.is_some() || !self.queued.is_empty() || !self.removed.is_empty()
    }

    fn is_current(&self, key: &[u8]) -> bool {
        let current = self.current.as_ref();
        current.is_some_and(|current| current.entry.is_none() && current.key == key)
    }

    /// Saves an unsaved entry, or as much as the budget allows. Must not be called for the `current` value.
    fn visit(&mut self, entry: &mut Entry, context: WalkContext, budget: &mut usize) -> Visit {
        if entry.generation() == context.generation {
            return Visit::Saved;
        }
        if self.is_discarding || self.cold.skips_damaged(entry) {
            entry.set_generation(context.generation);
            return Visit::Saved;
        }
        if entry.cold().is_some() {
            self.cold.push(entry.freeze());
            entry.set_generation(context.generation);
            *budget = budget.saturating_sub(entry.size());
            return Visit::Saved;
        }
        let out = match &self.current {
            None => &mut self.saved,
            Some(_) => &mut self.deferred,
        };
        let (start, mut at) = (out.len(), EncodeCursor::default());
        if let Some(compressed) = entry.compressed() {
            // The value is small, and its copy is gone after this visit, so it is saved at once.
            let plain = entry.with_value(compressed.expand());
            let stored = context.stored(&plain);
            while !self
                .encoder
                .write(stored, &mut at, &mut { usize::MAX }, out)
            {}
            *budget = budget.saturating_sub(usize::from(compressed.plain_length()) + entry.size());
            entry.set_generation(context.generation);
            return Visit::Saved;
        }
        if self
            .encoder
            .write(context.stored(entry), &mut at, budget, out)
        {
            entry.set_generation(context.generation);
            return Visit::Saved;
        }
        if self.current.is_some() {
            self.deferred.truncate(start);
            return Visit::Postponed;
        }
        self.current = Some(PartialValue {
            key: entry.key().to_vec(),
            at,
            entry: None,
        });
        Visit::Started
    }

    /// Visits an entry found by the bucket scan, and queues it if it is postponed.
    fn visit_scanned(&mut self, entry: &mut Entry, context: WalkContext, budget: &mut usize) {
        let mut remaining = VALUE_BUDGET;
        if entry.generation() != context.generation
            && !self.is_current(entry.key())
            && self.visit(entry, context, &mut remaining) == Visit::Postponed
        {
            self.enqueue(entry.key());
        }
        *budget = budget.saturating_sub(VALUE_BUDGET - remaining);
    }

    fn enqueue(&mut self, key: &[u8]) {
        if !self.queued.iter().any(|queued| queued == key) {
            self.queued.push_back(key.to_vec());
        }
    }

    /// Lets the walk save a frozen copy in place of an unsaved entry, if that is worthwhile. Returns whether it does.
    fn save_frozen(&mut self, entry: &mut Entry, context: WalkContext) -> bool {
        let is_worthwhile = !self.is_discarding
            && entry.generation() != context.generation
            && entry.freezes_cheaply()
            && (entry.has_parts() || entry.heap_memory(SIZE_SAMPLES) > AWAITED_VALUE_MAX);
        if is_worthwhile {
            self.frozen_memory += entry.frozen_memory();
            self.take_over(entry.freeze(), context);
            entry.set_generation(context.generation);
        }
        is_worthwhile
    }

    /// Saves or freezes an unsaved entry immediately, regardless of its size.
    fn save_now(&mut self, entry: &mut Entry, context: WalkContext) {
        if self.save_frozen(entry, context) {
            return;
        }
        let mut budget = usize::MAX;
        if !self.is_current(entry.key()) {
            self.visit(entry, context, &mut budget);
        } else if let Some(mut current) = self.current.take() {
            let (stored, out) = (context.stored(entry), &mut self.saved);
            while !self
                .encoder
                .write(stored, &mut current.at, &mut budget, out)
            {
                budget = usize::MAX;
            }
            entry.set_generation(context.generation);
            self.saved.append(&mut self.deferred);
        }
        self.writer_work = self.writer_work.saturating_add(usize::MAX - budget);
    }

    /// Tries to save an entry before a write. Returns whether the writer must wait.
    fn blocks_write(&mut self, entry: &mut Entry, context: WalkContext) -> bool {
        if entry.generation() == context.generation || self.is_discarding {
            return false;
        }
        let key = entry.key();
        let is_full = self.saved.len() + self.deferred.len() > self.limit;
        if is_full
            || (self.cold.is_full() && entry.cold().is_some())
            || self.writer_work > WRITER_BUDGET
            || self.is_current(key)
        {
            return true;
        }
        if self.queued.iter().any(|queued| queued == key) {
            return true;
        }
        let mut budget = VALUE_BUDGET;
        let visit = self.visit(entry, context, &mut budget);
        self.writer_work += VALUE_BUDGET - budget;
        if visit == Visit::Postponed {
            self.enqueue(entry.key());
        }
        visit != Visit::Saved
    }

    /// Takes ownership of a removed entry and saves it if needed.
    fn take_over(&mut self, mut entry: Entry, context: WalkContext) -> Option<Entry> {
        if entry.generation() == context.generation || self.is_discarding {
            return Some(entry);
        }
        let mut budget = VALUE_BUDGET;
        let visit = match self.is_current(entry.key()) {
            true => Visit::Started,
            false => self.visit(&mut entry, context, &mut budget),
        };
        self.writer_work += VALUE_BUDGET - budget;
        match (visit, &mut self.current) {
            (Visit::Started, Some(current)) => current.entry = Some(entry),
            (Visit::Postponed, _) => self.removed.push_back(entry),
            _ => return Some(entry),
        }
        None
    }

    /// Takes ownership of the tables of a flushed database. Returns those that the snapshot does not need.
    fn detach(&mut self, tables: Tables<Entry>) -> Option<Tables<Entry>> {
        if self.is_discarding {
            self.pass = Pass::Done;
            return Some(tables);
        }
        if self.pass == Pass::Database {
            (self.pass, self.cursor) = (Pass::Detached, 0);
        }
        if self.detached.is_some() {
            // These keys were created after an earlier flush, so they are not part of the snapshot.
            return Some(tables);
        }
        self.detached = Some(tables);
        None
    }

    /// Performs one step of the walk.
    fn advance(&mut self, tables: &mut Tables<Entry>, context: WalkContext, budget: &mut usize) {
        if self.current.is_some() {
            self.resume_current(tables, context, budget);
        } else if let Some(entry) = self.removed.pop_front() {
            self.current = Some(PartialValue {
                key: entry.key().to_vec(),
                at: EncodeCursor::default(),
                entry: Some(entry),
            });
        } else if let Some(key) = self.queued.pop_front() {
            let entry = find_entry(tables, &mut self.detached, &key);
            if entry.is_some_and(|entry| entry.generation() != context.generation) {
                self.current = Some(PartialValue {
                    key,
                    at: EncodeCursor::default(),
                    entry: None,
                });
            }
        } else if !self.advance_cold(tables, context, budget) {
            self.scan_bucket(tables, context, budget);
        }
    }

    /// Visits one bucket.
    fn scan_bucket(
        &mut self,
        tables: &mut Tables<Entry>,
        context: WalkContext,
        budget: &mut usize,
    ) {
        let mut detached = self.detached.take();
        let (tables, next) = match (self.pass, &mut detached) {
            (Pass::Database, Some(_)) if !self.is_discarding => (Some(tables), Pass::Detached),
            (Pass::Database, _) => (Some(tables), Pass::Done),
            (Pass::Detached, detached) => (detached.as_mut(), Pass::Done),
            (Pass::Done, _) => (None, Pass::Done),
        };
        self.cursor = tables.map_or(0, |tables| {
            tables.scan_mut(self.cursor, &mut |entry| {
                self.visit_scanned(entry, context, budget)
            })
        });
        self.detached = detached;
        *budget = budget.saturating_sub(size_of::<usize>());
        if self.cursor == 0 {
            self.pass = next;
        }
    }

    /// Continues saving the `current` value.
    fn resume_current(
        &mut self,
        tables: &mut Tables<Entry>,
        context: WalkContext,
        budget: &mut usize,
    ) {
        let Some(mut current) = self.current.take() else {
            return;
        };
        let entry = match &mut current.entry {
            Some(entry) => Some(entry),
            None => find_entry(tables, &mut self.detached, &current.key),
        };
        let Some(entry) = entry else {
            unreachable!("a partially saved value must be handed to the walk when removed");
        };
        if !self.cold.load_part(entry, &mut current.at)
            || !self.encoder.write(
                context.stored(entry),
                &mut current.at,
                budget,
                &mut self.saved,
            )
        {
            self.current = Some(current);
            return;
        }
        entry.set_generation(context.generation);
        self.to_free.extend(current.entry);
        self.saved.append(&mut self.deferred);
    }
}

/// Finds the possibly unsaved entry for `key`, preferring the detached tables.
fn find_entry<'a>(
    tables: &'a mut Tables<Entry>,
    detached: &'a mut Option<Tables<Entry>>,
    key: &[u8],
) -> Option<&'a mut Entry> {
    match detached {
        Some(detached) if detached.table_for(detached.hash(key)).is_some() => detached.get_mut(key),
        _ => tables.get_mut(key),
    }
}

/// The snapshot state of one database.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// A bit that flips when a snapshot starts. Each entry has such a bit too, which differs from this one exactly
    /// while the running snapshot has yet to save the entry.
    generation: u32,
    walk: Option<Box<SnapshotWalk>>,
}

impl Snapshot {
    /// Returns the database index recorded by the running snapshot, if any.
    pub fn db_index(&self) -> Option<usize> {
        self.walk.as_ref().map(|walk| walk.db_index)
    }

    /// Takes the buffered output. It may end inside a value; see [`Snapshot::is_inside_value`].
    pub fn take_saved(&mut self) -> Vec<u8> {
        let Some(walk) = &mut self.walk else {
            return Vec::new();
        };
        walk.writer_work = 0;
        walk.has_delayed_write = false;
        mem::take(&mut walk.saved)
    }

    /// Returns whether there is buffered output.
    pub fn has_saved(&self) -> bool {
        self.walk
            .as_ref()
            .is_some_and(|walk| !walk.saved.is_empty())
    }

    /// Returns whether the output ends inside a value, in which case only the rest of that value may follow.
    pub fn is_inside_value(&self) -> bool {
        let walk = self.walk.as_ref();
        walk.is_some_and(|walk| walk.current.is_some())
    }

    /// Returns `true` if everything is saved or no snapshot is running.
    pub fn is_done(&self) -> bool {
        self.walk.as_ref().is_none_or(|walk| walk.is_complete())
    }

    /// Returns whether a large value or many cold ones are queued, so writers may be waiting.
    pub fn is_urgent(&self) -> bool {
        self.walk
            .as_ref()
            .is_some_and(|walk| walk.has_large_value_pending() || walk.cold.is_full())
    }

    /// Returns whether the walk should run soon: the buffered output or the saving done for writers has reached half of
    /// the limit at which writes wait, or writers may be waiting for a large value.
    pub fn is_overdue(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| {
            let saved = walk.saved.len() + walk.deferred.len();
            walk.has_large_value_pending()
                || walk.writer_work > WRITER_BUDGET / 2
                || saved > walk.limit / 2
        })
    }

    /// Returns whether a write waits for the walk, or writes that cannot wait have overfilled its buffers.
    pub fn blocks_writes(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| {
            walk.has_delayed_write
                || walk.cold.is_full()
                || walk.saved.len() + walk.deferred.len() > walk.limit
        })
    }

    /// Cancels the snapshot. The walk must still run to completion, but produces no output.
    pub fn cancel(&mut self) {
        let Some(walk) = &mut self.walk else { return };
        walk.is_discarding = true;
        walk.saved = Vec::new();
        walk.deferred = Vec::new();
        walk.cold = ColdQueue::default();
        walk.queued.clear();
        let current = walk.current.take();
        let entries = current.and_then(|current| current.entry);
        walk.to_free
            .extend(entries.into_iter().chain(walk.removed.drain(..)));
        // Restart the scan, because the cursor has already passed postponed large values. Detached tables need no scan.
        (walk.pass, walk.cursor) = (Pass::Database, 0);
    }

    /// Ends a completed snapshot whose output has been taken. Returns the data removed while it ran.
    ///
    /// # Panics
    /// If the walk is incomplete, which would leave mixed generation bits.
    pub fn finish(&mut self) -> Removed {
        let Some(walk) = self.walk.take() else {
            return Removed::default();
        };
        assert!(walk.is_complete(), "snapshot walk is incomplete");
        Removed {
            tables: walk.detached,
            entries: walk.to_free,
            labels: None,
        }
    }

    fn context(&self, access: Access) -> WalkContext {
        WalkContext {
            generation: self.generation,
            access,
        }
    }
}

impl Db {
    /// Starts a snapshot of the current keys; `encoder` writes each once. The snapshot keeps `db_index` even if the
    /// database is swapped. Writes to unsaved keys wait while more than `limit` bytes of output are buffered.
    ///
    /// # Panics
    /// If a snapshot is already running.
    pub fn start_snapshot(&mut self, db_index: usize, encoder: Box<dyn KeyEncoder>, limit: usize) {
        assert!(
            self.snapshot.walk.is_none(),
            "a snapshot is already running"
        );
        self.snapshot.generation ^= GENERATION;
        let pass = match self.is_empty() {
            true => Pass::Done,
            false => Pass::Database,
        };
        let walk = SnapshotWalk::new(encoder, db_index, limit, pass);
        self.snapshot.walk = Some(Box::new(walk));
    }

    /// Advances the snapshot by about `budget` bytes, or until a large value is finished. Returns `true` if everything
    /// is saved or no snapshot is running.
    pub fn advance_snapshot(&mut self, mut budget: usize) -> bool {
        let context = self.snapshot.context(self.mode.access);
        let Some(walk) = &mut self.snapshot.walk else {
            return true;
        };
        while budget > 0 && !walk.is_complete() && !walk.awaits_disk() {
            let was_inside = walk.current.is_some();
            walk.advance(&mut self.tables, context, &mut budget);
            if was_inside && walk.current.is_none() {
                break;
            }
        }
        walk.is_complete()
    }

    /// Returns whether a write to `key` must wait until the snapshot has saved it. Call before running a command; a
    /// write that skips this check saves the key synchronously, however long that takes.
    pub fn write_must_wait_for_snapshot(&mut self, key: &[u8]) -> bool {
        let context = self.snapshot.context(self.mode.access);
        let Some(walk) = &mut self.snapshot.walk else {
            return false;
        };
        let entry = self.tables.get_mut(key);
        let must_wait = entry
            .is_some_and(|it| !walk.save_frozen(it, context) && walk.blocks_write(it, context));
        walk.has_delayed_write |= must_wait;
        must_wait
    }

    /// Returns whether deleting `key` would free nothing yet, because the snapshot cannot save it now.
    pub fn is_retained_by_snapshot(&mut self, key: &[u8]) -> bool {
        let (context, entry) = (
            self.snapshot.context(self.mode.access),
            self.tables.get_mut(key),
        );
        let found = self.snapshot.walk.as_mut().zip(entry);
        found.is_some_and(|(walk, entry)| walk.blocks_write(entry, context))
    }
}

#[cfg(test)]
mod tests;
