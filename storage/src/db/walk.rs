//! Forkless point-in-time snapshots of a database that keeps changing.
//!
//! Every entry has a generation bit, which is the same for all entries while no snapshot is running. A snapshot walk
//! starts by flipping the database's current generation, so entries with the old bit are those that still need saving.
//! The walk saves them bucket by bucket, and a write to an unsaved entry saves it first. New entries get the current
//! generation and are skipped. When the walk ends, all bits are equal again. Nothing is copied except the serialized
//! output.
//!
//! A large value is saved incrementally, with commands running in between. Writes to it wait until it is fully saved
//! ([`Db::must_wait`]). If it is deleted or the database is flushed, the walk takes ownership of it.

mod leaving;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::mem;

use super::{Db, Removed, Stored};
use crate::access::Access;
use crate::entry::{Entry, SAVED};
use crate::tables::Tables;

/// Serializes keys for a snapshot.
pub trait Form: Debug + Send {
    /// Starts or resumes writing a key, subtracting the bytes processed from `budget` until it runs out. Always makes
    /// progress. Returns `true` once the key is complete.
    fn write(
        &mut self,
        entry: Stored<'_>,
        at: &mut Position,
        work: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool;
}

/// Resume point within a partially written key.
#[derive(Debug, Clone, Default)]
pub struct Position {
    /// Whether everything before the value has been written.
    pub(crate) is_begun: bool,
    /// The node, bucket or rank being written.
    pub(crate) unit: u64,
    /// Strings of the current unit already written.
    pub(crate) skip: usize,
    /// Bytes of the current string already written.
    pub(crate) offset: usize,
    /// The current string, if it is a listpack built only for serialization.
    pub(crate) made: Option<crate::Listpack>,
    /// The stream ID after which a list of entries resumes.
    pub(crate) after: Option<crate::stream::Id>,
    /// The current path of a path hash.
    pub(crate) path: Vec<u8>,
    /// Whether the current path's header has been written.
    pub(crate) is_inside: bool,
}

/// Budget in bytes for saving one value at once; larger values are saved incrementally.
const ONE_GO: usize = 64 << 10;
/// Budget in bytes for saves triggered by writes between two steps of the walk.
const EFFORT_MAX: usize = 512 << 10;

/// The state of a running snapshot of one database.
#[derive(Debug)]
pub(super) struct Walk {
    form: Box<dyn Form>,
    pass: Pass,
    cursor: u64,
    /// The snapshot was cancelled. The walk continues only to make the generation bits equal.
    is_discarding: bool,
    /// Serialized output. Ends inside the `current` value, if there is one.
    saved: Vec<u8>,
    /// Output for other keys, held back until the `current` value is complete.
    behind: Vec<u8>,
    current: Option<Current>,
    /// Keys of large values to save next; writers may be waiting for them.
    wanted: VecDeque<Vec<u8>>,
    /// Large values that were removed before they were saved.
    aside: VecDeque<Entry>,
    /// Tables flushed during the walk. If a slot has a table here, all its unsaved entries are in it.
    detached: Option<Tables<Entry>>,
    /// Removed large values that have been saved and can be freed.
    done: Vec<Entry>,
    /// Bytes processed on behalf of writers since the last step of the walk.
    effort: usize,
    /// Buffered output size in bytes above which writes to unsaved keys wait.
    limit: usize,
    /// The database's index when the walk started.
    number: usize,
}

/// A large value that is being saved incrementally.
#[derive(Debug)]
struct Current {
    key: Vec<u8>,
    at: Position,
    /// The entry, if it has since been removed from the table.
    entry: Option<Entry>,
}

/// The phase of the walk: live tables first, then flushed ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    Database,
    Detached,
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Visit {
    Saved,
    /// The value is large and is now being saved incrementally.
    Begun,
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
    fn stored<'a>(&self, entry: &'a Entry) -> Stored<'a> {
        Stored {
            key: entry.key(),
            value: entry.lend(),
            expire_at: entry.expire_at(),
            usage: self.access.usage(entry.access()),
            is_kept: entry.is_kept(),
        }
    }
}

impl Walk {
    fn new(form: Box<dyn Form>, number: usize, limit: usize, pass: Pass) -> Self {
        Walk {
            form,
            pass,
            cursor: 0,
            is_discarding: false,
            saved: Vec::new(),
            behind: Vec::new(),
            current: None,
            wanted: VecDeque::new(),
            aside: VecDeque::new(),
            detached: None,
            done: Vec::new(),
            effort: 0,
            limit,
            number,
        }
    }

    fn is_whole(&self) -> bool {
        self.pass == Pass::Over && !self.is_urgent()
    }

    fn is_urgent(&self) -> bool {
        self.current.is_some() || !self.wanted.is_empty() || !self.aside.is_empty()
    }

    fn is_current(&self, key: &[u8]) -> bool {
        let current = self.current.as_ref();
        current.is_some_and(|current| current.entry.is_none() && current.key == key)
    }

    /// Saves an unsaved entry, or as much as the budget allows. Must not be called for the `current` value.
    fn visit(&mut self, entry: &mut Entry, context: WalkContext, work: &mut usize) -> Visit {
        if entry.generation() == context.generation {
            return Visit::Saved;
        }
        if self.is_discarding {
            entry.set_generation(context.generation);
            return Visit::Saved;
        }
        let out = match &self.current {
            None => &mut self.saved,
            Some(_) => &mut self.behind,
        };
        let (start, mut at) = (out.len(), Position::default());
        if self.form.write(context.stored(entry), &mut at, work, out) {
            entry.set_generation(context.generation);
            return Visit::Saved;
        }
        if self.current.is_some() {
            self.behind.truncate(start);
            return Visit::Postponed;
        }
        self.current = Some(Current {
            key: entry.key().to_vec(),
            at,
            entry: None,
        });
        Visit::Begun
    }

    /// Visits an entry found by the bucket scan, and queues it if it is postponed.
    fn pass(&mut self, entry: &mut Entry, context: WalkContext, work: &mut usize) {
        let mut most = ONE_GO;
        if entry.generation() != context.generation
            && !self.is_current(entry.key())
            && self.visit(entry, context, &mut most) == Visit::Postponed
        {
            self.want(entry.key());
        }
        *work = work.saturating_sub(ONE_GO - most);
    }

    fn want(&mut self, key: &[u8]) {
        if !self.wanted.iter().any(|wanted| wanted == key) {
            self.wanted.push_back(key.to_vec());
        }
    }

    /// Saves an entry immediately, regardless of its size.
    fn save_whole(&mut self, entry: &mut Entry, context: WalkContext) {
        let mut work = usize::MAX;
        if !self.is_current(entry.key()) {
            self.visit(entry, context, &mut work);
        } else if let Some(mut current) = self.current.take() {
            let (stored, out) = (context.stored(entry), &mut self.saved);
            while !self.form.write(stored, &mut current.at, &mut work, out) {
                work = usize::MAX;
            }
            entry.set_generation(context.generation);
            self.saved.append(&mut self.behind);
        }
        self.effort = self.effort.saturating_add(usize::MAX - work);
    }

    /// Tries to save an entry before a write. Returns whether the writer must wait.
    fn holds(&mut self, entry: &mut Entry, context: WalkContext) -> bool {
        if entry.generation() == context.generation || self.is_discarding {
            return false;
        }
        let key = entry.key();
        let is_full = self.saved.len() + self.behind.len() > self.limit;
        if is_full || self.effort > EFFORT_MAX || self.is_current(key) {
            return true;
        }
        if self.wanted.iter().any(|wanted| wanted == key) {
            return true;
        }
        let mut work = ONE_GO;
        let visit = self.visit(entry, context, &mut work);
        self.effort += ONE_GO - work;
        if visit == Visit::Postponed {
            self.want(entry.key());
        }
        visit != Visit::Saved
    }

    /// Takes ownership of a removed entry and saves it if needed.
    fn take_over(&mut self, mut entry: Entry, context: WalkContext) {
        if entry.generation() == context.generation || self.is_discarding {
            return;
        }
        let mut work = ONE_GO;
        let visit = match self.is_current(entry.key()) {
            true => Visit::Begun,
            false => self.visit(&mut entry, context, &mut work),
        };
        self.effort += ONE_GO - work;
        match (visit, &mut self.current) {
            (Visit::Begun, Some(current)) => current.entry = Some(entry),
            (Visit::Postponed, _) => self.aside.push_back(entry),
            _ => {}
        }
    }

    /// Takes ownership of the tables of a flushed database. Returns those that the snapshot does not need.
    fn detach(&mut self, tables: Tables<Entry>) -> Option<Tables<Entry>> {
        if self.is_discarding {
            self.pass = Pass::Over;
            return Some(tables);
        }
        if self.pass == Pass::Database {
            (self.pass, self.cursor) = (Pass::Detached, 0);
        }
        match &mut self.detached {
            Some(detached) => Some(detached.absorb(tables)),
            None => {
                self.detached = Some(tables);
                None
            }
        }
    }

    /// Performs one step of the walk.
    fn advance(&mut self, tables: &mut Tables<Entry>, context: WalkContext, work: &mut usize) {
        if self.current.is_some() {
            self.go_on(tables, context, work);
        } else if let Some(entry) = self.aside.pop_front() {
            self.current = Some(Current {
                key: entry.key().to_vec(),
                at: Position::default(),
                entry: Some(entry),
            });
        } else if let Some(key) = self.wanted.pop_front() {
            let entry = holder(tables, &mut self.detached, &key);
            if entry.is_some_and(|entry| entry.generation() != context.generation) {
                self.current = Some(Current {
                    key,
                    at: Position::default(),
                    entry: None,
                });
            }
        } else {
            self.look_around(tables, context, work);
        }
    }

    /// Visits one bucket.
    fn look_around(&mut self, tables: &mut Tables<Entry>, context: WalkContext, work: &mut usize) {
        let mut detached = self.detached.take();
        let (tables, next) = match (self.pass, &mut detached) {
            (Pass::Database, Some(_)) if !self.is_discarding => (Some(tables), Pass::Detached),
            (Pass::Database, _) => (Some(tables), Pass::Over),
            (Pass::Detached, detached) => (detached.as_mut(), Pass::Over),
            (Pass::Over, _) => (None, Pass::Over),
        };
        self.cursor = tables.map_or(0, |tables| {
            tables.scan_mut(self.cursor, &mut |entry| self.pass(entry, context, work))
        });
        self.detached = detached;
        *work = work.saturating_sub(size_of::<usize>());
        if self.cursor == 0 {
            self.pass = next;
        }
    }

    /// Continues saving the `current` value.
    fn go_on(&mut self, tables: &mut Tables<Entry>, context: WalkContext, work: &mut usize) {
        let Some(mut current) = self.current.take() else {
            return;
        };
        let entry = match &mut current.entry {
            Some(entry) => Some(entry),
            None => holder(tables, &mut self.detached, &current.key),
        };
        let Some(entry) = entry else {
            unreachable!("whoever removes the current value hands it over");
        };
        let stored = context.stored(entry);
        if !self
            .form
            .write(stored, &mut current.at, work, &mut self.saved)
        {
            self.current = Some(current);
            return;
        }
        entry.set_generation(context.generation);
        self.done.extend(current.entry);
        self.saved.append(&mut self.behind);
    }
}

/// Finds the possibly unsaved entry for `key`, preferring the detached tables.
fn holder<'a>(
    tables: &'a mut Tables<Entry>,
    detached: &'a mut Option<Tables<Entry>>,
    key: &[u8],
) -> Option<&'a mut Entry> {
    let hash = tables.hash(key);
    match detached {
        Some(detached) if detached.covers(hash) => detached.get_mut_hashed(hash, key),
        _ => tables.get_mut_hashed(hash, key),
    }
}

impl Db {
    /// Starts a snapshot of the current keys; `encoder` writes each once. The snapshot keeps `db_index` even if the
    /// database is swapped. Writes to unsaved keys wait while more than `limit` bytes of output are buffered.
    ///
    /// # Panics
    /// If a snapshot is already running.
    pub fn begin_walk(&mut self, number: usize, form: Box<dyn Form>, limit: usize) {
        assert!(self.walk.is_none(), "one walk at a time");
        self.generation ^= SAVED;
        let pass = match self.is_empty() {
            true => Pass::Over,
            false => Pass::Database,
        };
        let walk = Walk::new(form, number, limit, pass);
        self.walk = Some(Box::new(walk));
    }

    /// Returns the database index recorded by the running snapshot, if any.
    pub fn walk_number(&self) -> Option<usize> {
        self.walk.as_ref().map(|walk| walk.number)
    }

    /// Advances the snapshot by about `budget` bytes, or until a large value is finished. Returns `true` if everything
    /// is saved or no snapshot is running.
    pub fn walk_some(&mut self, mut work: usize) -> bool {
        let context = self.context();
        let Some(walk) = &mut self.walk else {
            return true;
        };
        while work > 0 && !walk.is_whole() {
            let was_inside = walk.current.is_some();
            walk.advance(&mut self.tables, context, &mut work);
            if was_inside && walk.current.is_none() {
                break;
            }
        }
        walk.is_whole()
    }

    /// Takes the buffered output. It may end inside a value; see [`Db::is_inside_value`].
    pub fn take_saved(&mut self) -> Vec<u8> {
        let Some(walk) = &mut self.walk else {
            return Vec::new();
        };
        walk.effort = 0;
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
    pub fn walk_is_over(&self) -> bool {
        self.walk.as_ref().is_none_or(|walk| walk.is_whole())
    }

    /// Returns whether a large value is in progress or queued, so writers may be waiting.
    pub fn walk_is_urgent(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.is_urgent())
    }

    /// Returns whether writers are halfway to a backpressure limit, or may be waiting for a large value.
    pub fn walk_is_overdue(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| {
            let saved = walk.saved.len() + walk.behind.len();
            walk.is_urgent() || walk.effort > EFFORT_MAX / 2 || saved > walk.limit / 2
        })
    }

    /// Returns whether a write to `key` must wait until the snapshot has saved it. Call before running a command; a
    /// write that skips this check saves the key synchronously, however long that takes.
    pub fn must_wait(&mut self, key: &[u8]) -> bool {
        let context = self.context();
        let Some(walk) = &mut self.walk else {
            return false;
        };
        let entry = self.tables.get_mut(key);
        entry.is_some_and(|entry| walk.holds(entry, context))
    }

    /// Cancels the snapshot. The walk must still run to completion, but produces no output.
    pub fn discard_walk(&mut self) {
        let Some(walk) = &mut self.walk else { return };
        walk.is_discarding = true;
        walk.saved = Vec::new();
        walk.behind = Vec::new();
        walk.wanted.clear();
        let current = walk.current.take();
        let entries = current.and_then(|current| current.entry);
        walk.done
            .extend(entries.into_iter().chain(walk.aside.drain(..)));
        // Restart the scan, because the cursor has already passed postponed large values. Detached tables need no scan.
        (walk.pass, walk.cursor) = (Pass::Database, 0);
    }

    /// Ends a completed snapshot whose output has been taken. Returns the data removed while it ran.
    ///
    /// # Panics
    /// If the walk is incomplete, which would leave mixed generation bits.
    pub fn end_walk(&mut self) -> Removed {
        let Some(walk) = self.walk.take() else {
            return Removed::default();
        };
        assert!(walk.is_whole(), "the walk has been everywhere");
        Removed {
            tables: walk.detached,
            slot: None,
            entries: walk.done,
        }
    }

    fn context(&self) -> WalkContext {
        WalkContext {
            generation: self.generation,
            access: self.access,
        }
    }
}

#[cfg(test)]
mod tests;
