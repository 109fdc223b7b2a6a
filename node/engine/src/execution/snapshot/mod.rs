//! Takes a point-in-time snapshot in time slices between batches, while writes continue.
//!
//! The databases are walked in order. Entries of another database that must be saved early, before a write changes
//! them, are interleaved, after a database selector. A large value is written in parts with nothing in between.
//! Databases that are flushed or swapped meanwhile appear as they were when the snapshot started.

mod output;

use std::time::{Duration, Instant};

use almandine_catalog::REDIS_VERSION;
use almandine_catalog::params::Params;
use almandine_cluster::topology::Homes;
use almandine_journal::journal::import::write_position;
use almandine_journal::replication::RdbContents;
use almandine_protocol::write_request;
use almandine_resources::buffers::{Account, MemoryCharge};
use almandine_resources::memory;
use almandine_storage::formats::aof::{BaseFormat, RequestEncoder};
use almandine_storage::formats::rdb::{Family, RdbBuilder, RdbKeyEncoder, SaveUsage};
use almandine_storage::keyspace::tier::Unreadable;
use almandine_storage::{Databases, KeyEncoder};

use self::output::Output;
use super::memory::eviction::snapshot_buffer_limit;
use super::memory::tier::spilling;
use super::{Core, Engine};

/// Bytes visited between clock reads.
const STEP_BYTES: usize = 4 << 10;
/// Output is returned in parts of at least this size.
const PART_BYTES: usize = 64 << 10;
/// Once a database has this much output buffered, writes to its unsaved keys wait.
const BUFFER_MAX_BYTES: usize = 16 << 20;

/// What a snapshot is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A standalone RDB file.
    File,
    /// An RDB file of data that a resync is about to replace.
    Quarantine,
    /// The base file of the AOF, which is rotated when the snapshot starts.
    Base(BaseFormat),
    /// A full resync of a replica that reads this RDB dialect (Redis or Valkey). The journal retains the subsequent
    /// stream for the given reader ID.
    Replica(Family, u64, RdbContents),
}

impl Purpose {
    fn contents(self) -> RdbContents {
        match self {
            Purpose::Replica(.., contents) => contents,
            Purpose::File | Purpose::Quarantine | Purpose::Base(_) => RdbContents::All,
        }
    }
}

/// A snapshot that is being taken.
#[derive(Debug)]
pub struct Snapshot {
    file: Output,
    /// The database whose large value is partly written.
    partial_db: Option<usize>,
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

impl Engine {
    /// Directs subsequent writes to a new incremental AOF file.
    pub fn rotate_aof(&mut self) {
        self.core.node.journal.rotate_aof(self.stream_db());
        self.core.node.wake_journal_consumers();
    }

    /// Starts a snapshot of the current keys and returns its journal offset. The AOF or stream that continues from
    /// there starts with a SELECT.
    ///
    /// # Panics
    /// If a snapshot is already in progress.
    pub fn start_snapshot(&mut self, purpose: Purpose, now_ms: i64) -> u64 {
        assert!(
            self.core.snapshot.is_none(),
            "a snapshot is already in progress"
        );
        let offset = match purpose {
            Purpose::Base(_) => self.core.node.journal.rotate_aof(self.stream_db()),
            Purpose::File | Purpose::Quarantine => self.core.node.journal.reselect(),
            Purpose::Replica(_, reader, _) => self.core.node.journal.attach_at_end(reader).1,
        };
        let params = self.core.node.params();
        let target_family = match purpose {
            Purpose::Replica(family, ..) => family,
            Purpose::File | Purpose::Quarantine | Purpose::Base(_) => params.rdb_target_family(),
        };
        let version = target_family.version_for(self.core.keyspace.dbs.rdb_version());
        let file = match purpose {
            Purpose::Base(BaseFormat::Requests) => {
                let mut out = self.core.registries.search.encode();
                for code in self.core.scripting.functions.codes() {
                    write_request(
                        [b"FUNCTION".as_slice(), b"LOAD", code].into_iter(),
                        &mut out,
                    );
                }
                for source in self.core.scripting.scripts.kept.all() {
                    write_request(
                        [b"SCRIPT".as_slice(), b"LOAD", source].into_iter(),
                        &mut out,
                    );
                }
                Output::Requests {
                    out,
                    selected: None,
                }
            }
            _ => {
                let mut file = RdbBuilder::new(version, params.rdb_checksum());
                self.write_rdb_header(&mut file, purpose, offset, now_ms);
                Output::Rdb(file)
            }
        };
        for (db_index, db) in self.core.keyspace.dbs.iter_mut().enumerate() {
            if purpose.contents() == RdbContents::All && !db.is_empty() {
                let encoder: Box<dyn KeyEncoder> = match file {
                    Output::Rdb(_) => Box::new(rdb_encoder(version, db_index, &params)),
                    Output::Requests { .. } => Box::new(RequestEncoder::default()),
                };
                db.start_snapshot(
                    db_index,
                    encoder,
                    snapshot_buffer_limit(BUFFER_MAX_BYTES, &params),
                );
            }
        }
        self.core.snapshot = Some(Snapshot {
            file,
            partial_db: None,
            postponed: Vec::new(),
            is_discarded: false,
        });
        offset
    }

    /// Writes the auxiliary fields, functions and database sizes that precede the keys, as Redis does.
    fn write_rdb_header(&self, file: &mut RdbBuilder, purpose: Purpose, offset: u64, now_ms: i64) {
        file.aux("redis-ver", REDIS_VERSION);
        file.aux("redis-bits", &usize::BITS.to_string());
        file.aux("ctime", &(now_ms / 1000).to_string());
        file.aux("used-mem", &memory::used().to_string());
        let has_keys = purpose.contents() == RdbContents::All;
        // A file without the keys must not qualify for a partial resync.
        if has_keys && self.core.node.journal.is_enabled() {
            write_position(
                file,
                &self.core.node.journal.history(),
                offset,
                self.stream_db(),
            );
        }
        let is_base = matches!(purpose, Purpose::Base(_));
        file.aux("aof-base", if is_base { "1" } else { "0" });
        let view = self.core.cluster.cluster_view();
        let layout = view.map(|it| &it.topology.databases().layout);
        if let Some(layout) = layout.filter(|it| **it != Default::default()) {
            file.aux(Homes::AUX_NAME, &layout.homes.to_string());
        }
        if has_keys {
            file.search_indexes(&self.core.registries.search.encode());
            self.core
                .scripting
                .scripts
                .kept
                .all()
                .for_each(|it| file.script(it));
        }
        if purpose.contents() != RdbContents::Nothing {
            let functions = &self.core.scripting.functions;
            functions.codes().for_each(|code| file.function(code));
        }
        for (db_index, db) in self.core.keyspace.dbs.iter().enumerate() {
            if has_keys && !db.is_empty() {
                file.sizes(db_index, db.len(), db.expires());
            }
        }
    }

    /// Whether writers may soon have to wait, unless the snapshot continues.
    pub fn snapshot_is_overdue(&self) -> bool {
        self.core
            .keyspace
            .dbs
            .iter()
            .any(|db| db.snapshot.is_overdue())
    }

    /// Whether writers wait for the snapshot, or for memory or blocks of the tier that it may be holding.
    pub fn snapshot_blocks_writers(&self) -> bool {
        self.eviction.eviction_waits()
            || (self.core.has_tier() && spilling::is_behind(&self.core))
            || self
                .core
                .keyspace
                .dbs
                .iter()
                .any(|db| db.snapshot.blocks_writes())
    }

    /// Advances the snapshot for about `budget`, or until a part is full. Returns `None` if no snapshot is in progress.
    pub fn walk_snapshot(&mut self, budget: Duration) -> Option<Slice> {
        let (started, mut snapshot) = (Instant::now(), self.core.snapshot.take()?);
        let is_finished = loop {
            if !snapshot.step(&mut self.core.keyspace.dbs) {
                break true;
            }
            if started.elapsed() >= budget
                || snapshot.awaits_disk(&self.core)
                || snapshot.file.len() >= PART_BYTES
            {
                break false;
            }
        };
        for (values, bytes) in self
            .core
            .keyspace
            .dbs
            .iter_mut()
            .filter_map(|db| db.snapshot.take_saved_values())
        {
            self.core
                .node
                .lazyfree
                .discard((values, MemoryCharge::new(Account::Replication, bytes)), 0);
        }
        if is_finished {
            return Some(self.finish_snapshot(snapshot));
        }
        let part = match snapshot.file.len() >= PART_BYTES {
            true => snapshot.file.take(),
            false => Vec::new(),
        };
        let postponed = std::mem::take(&mut snapshot.postponed);
        self.core.snapshot = Some(snapshot);
        self.blocked_clients().serve_blocked(postponed);
        Some(Slice::Part(part))
    }

    fn finish_snapshot(&mut self, snapshot: Snapshot) -> Slice {
        for db in self.core.keyspace.dbs.iter_mut() {
            // Free the keys that were flushed during the snapshot. They count as 0 objects in INFO, because the flush
            // has already counted them.
            self.core.node.lazyfree.discard(db.snapshot.finish(), 0);
        }
        self.blocked_clients().serve_blocked(snapshot.postponed);
        match snapshot.is_discarded {
            true => Slice::Discarded,
            false => Slice::Last(snapshot.file.finish()),
        }
    }
}

impl Core {
    /// Returns the number of batches run since startup.
    pub fn batch_count(&self) -> u64 {
        self.stats.meter.batches.count
    }

    /// Whether a snapshot is being taken.
    #[inline]
    pub fn is_saving(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Whether the snapshot cannot advance until cold values have been read.
    pub fn snapshot_awaits_disk(&self) -> bool {
        self.snapshot
            .as_ref()
            .is_some_and(|it| it.awaits_disk(self))
    }

    /// Lets the snapshot continue after [`Core::snapshot_failure`].
    pub fn omit_unreadable_from_snapshot(&mut self) -> bool {
        self.keyspace
            .dbs
            .iter_mut()
            .all(|db| db.snapshot.omit_unreadable())
    }

    /// Returns why the snapshot has stopped.
    pub fn snapshot_failure(&self) -> Option<Unreadable> {
        self.has_tier().then(|| {
            self.keyspace
                .dbs
                .iter()
                .find_map(|db| db.snapshot.failure().cloned())
        })?
    }

    /// Cancels the snapshot. It must still be walked until [`Slice::Discarded`] is returned.
    pub fn discard_snapshot(&mut self) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.is_discarded = true;
            self.keyspace
                .dbs
                .iter_mut()
                .for_each(|db| db.snapshot.cancel());
        }
    }
}

/// Whether [`postpone`] has deferred a client.
pub(super) fn has_postponed_clients(core: &Core) -> bool {
    core.snapshot
        .as_ref()
        .is_some_and(|it| !it.postponed.is_empty())
}

/// Defers serving the clients blocked on `key` until the snapshot allows their writes.
pub(super) fn postpone(core: &mut Core, db: usize, key: &[u8]) {
    if let Some(snapshot) = &mut core.snapshot {
        snapshot.postponed.push((db, key.to_vec()));
    }
}

impl Snapshot {
    fn awaits_disk(&self, core: &Core) -> bool {
        let dbs = &core.keyspace.dbs;
        core.has_tier()
            && self
                .next_db(dbs)
                .is_some_and(|index| dbs[index].snapshot.awaits_disk())
    }

    /// Advances by one step. Returns false once everything is saved.
    fn step(&mut self, dbs: &mut Databases) -> bool {
        let Some(index) = self.next_db(dbs) else {
            return false;
        };
        dbs[index].advance_snapshot(STEP_BYTES);
        self.collect(dbs, index);
        for index in 0..dbs.count() {
            if self.partial_db.is_none() && dbs[index].snapshot.has_saved() {
                self.collect(dbs, index);
            }
        }
        true
    }

    /// Picks the next database: the one with a partly written value, then one that delays a write, then the first
    /// unfinished one.
    fn next_db(&self, dbs: &Databases) -> Option<usize> {
        let all = || dbs.iter().enumerate();
        let partial = self.partial_db.and_then(|partial_db| {
            all().find(|(_, db)| db.snapshot.db_index() == Some(partial_db))
        });
        let chosen = partial
            .or_else(|| all().find(|(_, db)| db.snapshot.is_urgent()))
            .or_else(|| all().find(|(_, db)| !db.snapshot.is_done()));
        chosen.map(|(index, _)| index)
    }

    fn collect(&mut self, dbs: &mut Databases, index: usize) {
        let db = &mut dbs[index];
        let Some(db_index) = db.snapshot.db_index() else {
            return;
        };
        let saved = db.snapshot.take_saved();
        self.partial_db = db.snapshot.is_inside_value().then_some(db_index);
        if !saved.is_empty() && !self.is_discarded {
            self.file.append_entries(db_index, &saved);
        }
    }
}

fn rdb_encoder(version: u32, db: usize, params: &Params) -> RdbKeyEncoder {
    let usage = match params.policy_of(db).tracks_usage() {
        true => SaveUsage::Yes,
        false => SaveUsage::No,
    };
    RdbKeyEncoder::with_version(version, params.rdb_compression(), usage)
}

#[cfg(test)]
mod tests;
