//! Loads RDB contents into the databases. Used for startup, full resync and DEBUG RELOAD.

use std::collections::BTreeMap;

use almandine_cluster::topology::Homes;
use almandine_search::Catalog;
use almandine_storage::formats::rdb::RdbBuilder;
use almandine_storage::formats::rdb::search;
use almandine_storage::formats::rdb::{Batch, Dropped, Entry, Item};
use almandine_storage::{Databases, Db};
use tracing::{info, warn};

use crate::journal::{History, Id};

/// Key counts in a file are untrusted, so a table is presized to at most this multiple of the keys loaded so far.
const RESERVE_FACTOR: usize = 64;
/// Bounds how often the search definitions of one file are checked.
const INDEX_FIELDS_MAX: usize = 16;

/// Options and progress of an RDB load, and the file's metadata.
#[derive(Debug, Default)]
pub struct RdbImport {
    /// If set, keys that expired before this Unix time in milliseconds are skipped.
    pub expired_before: Option<i64>,
    /// Whether the node continues the replication stream recorded in the file.
    pub resumes_stream: bool,
    /// Whether to replace existing keys instead of failing.
    pub replaces: bool,
    /// Number of keys loaded and skipped.
    pub keys: (u64, u64),
    /// Source code of the function libraries.
    pub functions: Vec<Vec<u8>>,
    pub scripts: Vec<Vec<u8>>,
    /// The commands that create the search indexes.
    pub indexes: Vec<u8>,
    /// The number of AUX fields in `indexes`.
    pub index_fields: usize,
    /// The database selected in the replication stream at the snapshot point.
    pub stream_db: usize,
    /// Replication ID at the snapshot point.
    pub id: Option<Id>,
    /// Replication offset at the snapshot point.
    pub offset: Option<u64>,
    /// Earlier replication IDs; present only in files written by Almandine.
    pub history: Option<History>,
    /// The whole databases of the cluster that wrote the file.
    pub homes: Option<Homes>,
    /// Declared key count per database, kept until its table has reached that size.
    pub size_hints: BTreeMap<usize, usize>,
    /// Sum of the declared key counts.
    pub declared_keys: u64,
}

/// Writes the auxiliary fields from which [`RdbImport::stream`] reads a snapshot's position in the stream.
pub fn write_position(file: &mut RdbBuilder, history: &History, offset: u64, db: usize) {
    file.aux("repl-stream-db", &db.to_string());
    file.aux("repl-id", &history.id().to_string());
    if history.previous().is_some() {
        file.aux("repl-history", &history.encode(offset));
    }
    file.aux("repl-offset", &offset.to_string());
}

impl RdbImport {
    /// Loads a batch of parsed RDB items, prefetching the hash table buckets of their keys into the CPU cache.
    ///
    /// # Errors
    /// Returns the file offset of the rejected item and the reason.
    pub fn load_batch(
        &mut self,
        mut batch: Batch,
        dbs: &mut Databases,
    ) -> Result<(), (u64, String)> {
        let (mut items, mut group) = (batch.drain(), Vec::with_capacity(Db::PREFETCH_BATCH));
        loop {
            group.extend(items.by_ref().take(Db::PREFETCH_BATCH));
            match group.first() {
                None => break,
                Some((_, Item::Entry(first))) if first.db < dbs.count() as u64 => {
                    dbs[first.db as usize]
                        .tables
                        .prefetch(group.iter().filter_map(|(_, item)| match item {
                            Item::Entry(entry) => Some(entry.key),
                            _ => None,
                        }));
                }
                Some(_) => {}
            }
            for (offset, item) in group.drain(..) {
                self.load_item(item, dbs)
                    .map_err(|reason| (offset, reason))?;
            }
        }
        self.size_hints.retain(|&db, &mut keys| {
            let trusted = dbs[db].len() * RESERVE_FACTOR;
            dbs[db].tables.reserve(keys.min(trusted));
            trusted < keys
        });
        Ok(())
    }

    /// Loads one item.
    ///
    /// # Errors
    /// Fails on a duplicate key or an out-of-range database.
    pub fn load_item(&mut self, item: Item<'_>, dbs: &mut Databases) -> Result<(), String> {
        match item {
            Item::Entry(entry) => return self.load_entry(entry, dbs),
            Item::Aux {
                name: b"lua",
                value,
            } => self.scripts.push(value.to_vec()),
            Item::Aux {
                name: search::AUX_NAME,
                value,
            } => {
                self.add_indexes(value)?;
            }
            Item::Aux { name, value } if name == Homes::AUX_NAME.as_bytes() => {
                self.homes = String::from_utf8_lossy(value).parse().ok();
            }
            Item::Aux { name, value } => self.apply_aux_field(name, value),
            Item::Function(code) => self.functions.push(code.to_vec()),
            Item::SlotImport { job, .. } => warn!(
                job = %job.escape_ascii(),
                "RDB file was written during a slot import; the imported keys may be incomplete"
            ),
            Item::Dropped(Dropped { metadata }) => {
                warn!(
                    metadata,
                    "Discarding module metadata attached to keys in the RDB file"
                );
            }
            Item::Sizes { db, keys, .. } => {
                self.declared_keys = self.declared_keys.saturating_add(keys);
                if let (Ok(db), Ok(keys)) = (usize::try_from(db), usize::try_from(keys))
                    && db < dbs.count()
                {
                    self.size_hints.insert(db, keys);
                }
            }
        }
        Ok(())
    }

    /// Redis Stack stores its indexes before the keys, and its spelling dictionaries after them.
    fn add_indexes(&mut self, commands: &[u8]) -> Result<(), String> {
        self.index_fields += 1;
        if self.index_fields > INDEX_FIELDS_MAX {
            return Err(format!(
                "it has more than {INDEX_FIELDS_MAX} lists of search definitions"
            ));
        }
        self.indexes.extend_from_slice(commands);
        // Lists that are valid alone may conflict, or exceed a limit together.
        check_indexes(&self.indexes)
    }

    /// Validates an item without loading it, so duplicates within the file go undetected.
    ///
    /// # Errors
    /// See [`RdbImport::load_item`].
    pub fn validate(&self, item: &Item<'_>, dbs: &mut Databases) -> Result<(), String> {
        let entry = match item {
            Item::Entry(entry) => entry,
            Item::Aux {
                name: search::AUX_NAME,
                value,
            } => return check_indexes(value),
            _ => return Ok(()),
        };
        let db = db_index(entry, dbs.count())?;
        match !self.replaces && !self.is_expired(entry) && dbs[db].contains(entry.key) {
            true => Err(duplicate_key_error(entry.key)),
            false => Ok(()),
        }
    }

    fn is_expired(&self, entry: &Entry<'_>) -> bool {
        let times = entry.expire_at.zip(self.expired_before);
        times.is_some_and(|(at, now)| at < now)
    }

    /// The history and offset of the replication stream that follows, if the file names one.
    pub fn stream(&self) -> Option<(History, u64)> {
        let (id, offset) = self.id.zip(self.offset)?;
        let history = self.history.clone().filter(|history| history.id() == id);
        Some((history.unwrap_or_else(|| History::new(id)), offset))
    }

    /// Takes note of an auxiliary field that describes the file.
    pub fn apply_aux_field(&mut self, name: &[u8], value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        match name {
            b"redis-ver" => info!("Loading RDB produced by version {text}"),
            b"valkey-ver" => info!("Loading RDB produced by Valkey version {text}"),
            b"repl-id" => {
                self.id = text.parse().ok();
                // Replicas may do a partial resync from this file's offset and still hold its expired keys. Load those
                // keys, so that normal expiry deletes them and propagates a DEL.
                self.expired_before = self.expired_before.filter(|_| !self.resumes_stream);
            }
            b"repl-history" => {
                self.history = History::parse(&text).ok().map(|(history, _)| history)
            }
            b"repl-offset" => self.offset = text.parse().ok(),
            b"repl-stream-db" => self.stream_db = text.parse().unwrap_or(0),
            _ => {}
        }
    }

    fn load_entry(&mut self, entry: Entry<'_>, dbs: &mut Databases) -> Result<(), String> {
        if self.is_expired(&entry) {
            self.keys.1 += 1;
            return Ok(());
        }
        let (index, key) = (db_index(&entry, dbs.count())?, entry.key);
        let db = &mut dbs[index];
        if self.replaces {
            db.delete(key);
        }
        if !db.load(key, entry.value, entry.expire_at, entry.usage) {
            return Err(duplicate_key_error(key));
        }
        if entry.is_no_evict {
            db.set_no_evict(key, true);
        }
        // The dataset may fit into memory only if it is compressed.
        dbs.compress_loaded(index, key);
        self.keys.0 += 1;
        Ok(())
    }
}

/// Returns the entry's database index if it is below `count`.
fn db_index(entry: &Entry<'_>, count: usize) -> Result<usize, String> {
    let db = usize::try_from(entry.db).ok().filter(|db| *db < count);
    db.ok_or_else(|| format!("it uses more databases than the {count} that are configured (see databases, or cluster-databases in a cluster)"))
}

fn check_indexes(encoded: &[u8]) -> Result<(), String> {
    Catalog::default()
        .load(encoded)
        .map_err(|error| error.to_string())
}

fn duplicate_key_error(key: &[u8]) -> String {
    format!("it holds the key '{}' twice", key.escape_ascii())
}
