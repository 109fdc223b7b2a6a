//! Takes a point-in-time snapshot in time slices between batches, while writes continue.
//!
//! The databases are walked in order. Entries that a write forces out of another database are interleaved, after a
//! database selector. A large value is written in parts with nothing in between. Databases that are flushed or swapped
//! meanwhile appear as they were when the snapshot started.

mod output;

use std::time::{Duration, Instant};

use almandine_catalog::REDIS_VERSION;
use almandine_catalog::params::Params;
use almandine_storage::aof::{BaseForm, RequestEncoder};
use almandine_storage::rdb::{Assembly, Entries, Family, UsageKept};
use almandine_storage::{Databases, Form};

use self::output::Output;
use super::Shard;
use super::eviction::room_for_snapshot;
use crate::process::memory;

/// Bytes visited between clock reads.
const STEP: usize = 4 << 10;
/// Output is returned in parts of at least this size.
const PART: usize = 64 << 10;
/// Once a database has this much output buffered, writes to its unsaved keys wait.
const WAITING_MAX: usize = 16 << 20;

/// What a snapshot is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A standalone RDB file.
    File,
    /// The base file of the AOF, which is rotated when the snapshot starts.
    Base(BaseForm),
    /// A full resync of a replica that reads this RDB family. The journal retains the subsequent stream for the given
    /// reader ID.
    Replica(Family, u64),
}

/// A snapshot that is being taken.
#[derive(Debug)]
pub struct Snapshot {
    file: Output,
    /// The database whose large value is partly written.
    inside: Option<usize>,
    /// Ready keys whose blocked clients would modify a key that is not saved yet.
    postponed: Vec<(usize, Vec<u8>)>,
    is_discarded: bool,
}

/// The output of one time slice.
#[derive(Debug)]
pub enum Slice {
    /// The next part of the file; empty until enough has accumulated.
    Part(Vec<u8>),
    /// The final part.
    Last(Vec<u8>),
    /// The snapshot was cancelled and its cleanup is complete.
    Discarded,
}

impl Shard {
    /// Directs subsequent writes to a new incremental AOF file.
    pub fn cut_log(&mut self) {
        self.node.journal.cut(self.stream_db());
        self.node.call_writer();
    }

    /// Starts a snapshot of the current keys and returns its journal offset. The AOF or stream that continues from
    /// there starts with a SELECT.
    ///
    /// # Panics
    /// If a snapshot is already in progress.
    pub fn begin_snapshot(&mut self, purpose: Purpose, now_ms: i64) -> u64 {
        assert!(self.snapshot.is_none(), "one snapshot at a time");
        let offset = match purpose {
            Purpose::Base(_) => self.node.journal.cut(self.stream_db()),
            Purpose::File => self.node.journal.reselect(),
            Purpose::Replica(_, reader) => self.node.journal.attach_here(reader).1,
        };
        let params = self.node.params();
        let readers = match purpose {
            Purpose::Replica(family, _) => family,
            Purpose::File | Purpose::Base(_) => params.rdb_readers(),
        };
        let version = readers.version_for(self.dbs.rdb_version());
        let file = match purpose {
            Purpose::Base(BaseForm::Requests) => Output::Requests {
                out: Vec::new(),
                selected: None,
            },
            _ => {
                let mut file = Assembly::new(version, params.rdb_sum());
                self.begin_file(&mut file, purpose, offset, now_ms);
                Output::Rdb(file)
            }
        };
        for (number, db) in self.dbs.iter_mut().enumerate() {
            if !db.is_empty() {
                let form: Box<dyn Form> = match file {
                    Output::Rdb(_) => Box::new(entries(version, &params)),
                    Output::Requests { .. } => Box::new(RequestEncoder::default()),
                };
                db.begin_walk(number, form, room_for_snapshot(WAITING_MAX, &params));
            }
        }
        self.snapshot = Some(Snapshot {
            file,
            inside: None,
            postponed: Vec::new(),
            is_discarded: false,
        });
        offset
    }

    /// Writes the auxiliary fields, functions and database sizes that precede the keys, as Redis does.
    fn begin_file(&self, file: &mut Assembly, purpose: Purpose, offset: u64, now_ms: i64) {
        file.aux("redis-ver", REDIS_VERSION);
        file.aux("redis-bits", &usize::BITS.to_string());
        file.aux("ctime", &(now_ms / 1000).to_string());
        file.aux("used-mem", &memory::used().to_string());
        if self.node.journal.is_on() {
            file.aux("repl-stream-db", &self.stream_db().to_string());
            let history = self.node.journal.history();
            file.aux("repl-id", &history.id().to_string());
            if history.previous().is_some() {
                file.aux("repl-history", &history.print(offset));
            }
            file.aux("repl-offset", &offset.to_string());
        }
        let is_base = matches!(purpose, Purpose::Base(_));
        file.aux("aof-base", if is_base { "1" } else { "0" });
        let functions = &self.scripting.functions;
        functions.codes().for_each(|code| file.function(code));
        for (number, db) in self.dbs.iter().enumerate() {
            if !db.is_empty() {
                file.sizes(number, db.len(), db.expires());
            }
        }
    }

    /// Returns the number of keys in all databases.
    pub fn key_count(&self) -> u64 {
        self.dbs.iter().map(|db| db.len() as u64).sum()
    }

    /// Returns the number of key changes since startup.
    pub fn change_count(&self) -> u64 {
        self.changes.total
    }

    /// Returns the number of batches run since startup.
    pub fn batch_count(&self) -> u64 {
        self.stats.meter.batches.count
    }

    /// Whether a write is waiting for the snapshot to advance.
    pub fn snapshot_is_awaited(&self) -> bool {
        self.dbs.iter().any(|db| db.walk_is_urgent())
    }

    /// Whether writers wait for the snapshot, or soon will, unless it continues.
    pub fn snapshot_delays_writers(&self) -> bool {
        self.eviction_waits() || self.dbs.iter().any(|db| db.walk_is_overdue())
    }

    /// Whether a snapshot is being taken.
    #[inline]
    pub fn is_saving(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Advances the snapshot for about `budget`, or until a part is full. Returns `None` if no snapshot is in progress.
    pub fn walk_snapshot(&mut self, budget: Duration) -> Option<Slice> {
        let (began, mut snapshot) = (Instant::now(), self.snapshot.take()?);
        let is_over = loop {
            if !snapshot.step(&mut self.dbs) {
                break true;
            }
            if began.elapsed() >= budget || snapshot.file.len() >= PART {
                break false;
            }
        };
        if is_over {
            return Some(self.end_snapshot(snapshot));
        }
        let part = match snapshot.file.len() >= PART {
            true => snapshot.file.take(),
            false => Vec::new(),
        };
        let postponed = std::mem::take(&mut snapshot.postponed);
        self.snapshot = Some(snapshot);
        self.serve(postponed);
        Some(Slice::Part(part))
    }

    fn end_snapshot(&mut self, snapshot: Snapshot) -> Slice {
        for db in self.dbs.iter_mut() {
            // Keys flushed during the snapshot were already counted at the flush.
            self.node.lazyfree.discard(db.end_walk(), 0);
        }
        self.serve(snapshot.postponed);
        match snapshot.is_discarded {
            true => Slice::Discarded,
            false => Slice::Last(snapshot.file.finish()),
        }
    }

    /// Cancels the snapshot. It must still be walked until [`Slice::Discarded`] is returned.
    pub fn discard_snapshot(&mut self) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.is_discarded = true;
            self.dbs.iter_mut().for_each(|db| db.discard_walk());
        }
    }

    /// Defers serving the clients blocked on `key` until the snapshot allows their writes.
    pub(super) fn postpone(&mut self, db: usize, key: &[u8]) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.postponed.push((db, key.to_vec()));
        }
    }
}

impl Snapshot {
    /// Advances by one step. Returns false once everything is saved.
    fn step(&mut self, dbs: &mut Databases) -> bool {
        let Some(index) = self.choose(dbs) else {
            return false;
        };
        dbs[index].walk_some(STEP);
        self.collect(dbs, index);
        for index in 0..dbs.count() {
            if self.inside.is_none() && dbs[index].has_saved() {
                self.collect(dbs, index);
            }
        }
        true
    }

    /// Picks the next database: the one with a partly written value, then one that delays a write, then the first
    /// unfinished one.
    fn choose(&self, dbs: &Databases) -> Option<usize> {
        let all = || dbs.iter().enumerate();
        let is_inside = self
            .inside
            .and_then(|inside| all().find(|(_, db)| db.walk_number() == Some(inside)));
        let chosen = is_inside
            .or_else(|| all().find(|(_, db)| db.walk_is_urgent()))
            .or_else(|| all().find(|(_, db)| !db.walk_is_over()));
        chosen.map(|(index, _)| index)
    }

    fn collect(&mut self, dbs: &mut Databases, index: usize) {
        let db = &mut dbs[index];
        let Some(number) = db.walk_number() else {
            return;
        };
        let saved = db.take_saved();
        self.inside = db.is_inside_value().then_some(number);
        if !saved.is_empty() && !self.is_discarded {
            self.file.entries(number, &saved);
        }
    }
}

fn entries(version: u32, params: &Params) -> Entries {
    let usage = match params.maxmemory_policy.remembers() {
        true => UsageKept::Yes,
        false => UsageKept::No,
    };
    Entries::of_version(version, params.rdb_compression(), usage)
}

#[cfg(test)]
mod tests;
