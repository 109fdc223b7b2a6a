//! Reads all files before the first write, to find whatever would stop a restore halfway.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::Homes;
use almandine_storage::ValueRef;
use almandine_storage::formats::rdb::{self, Compression, Entry, Item};
use almandine_storage::keyspace::compression::Estimate;
use anyhow::{Result, bail};
use sha2::{Digest, Sha256};

use super::code::Code;
use super::indexes::Indexes;
use super::requests::job_for;
use super::source::Source;
use crate::deployment::Node;
use crate::loader::Limits;
use crate::output;

/// The memory of a key beyond its name and its serialized string.
const KEY_OVERHEAD_BYTES: usize = 19;
/// What a collection takes in its key's entry.
const COLLECTION_BYTES: usize = 32;

/// The contents of valid files.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// Keys that have not expired, by this host's clock.
    pub(super) live: u64,
    pub(super) expired: u64,
    /// Keys that cannot expire, and so must all be in the target afterwards.
    pub(super) permanent: u64,
    pub(super) databases: BTreeMap<usize, Database>,
    /// The whole databases of the files.
    pub(super) homes: Homes,
    /// Only a cluster with several databases, or a whole one, says so.
    pub(super) is_from_cluster: bool,
    pub(super) code: Code,
    pub(super) indexes: Indexes,
    /// For each file, the database that its replication stream had selected.
    pub(super) stream_dbs: Vec<u32>,
    pub(super) warnings: Vec<String>,
}

/// The live keys of one database.
#[derive(Debug, Default)]
pub(super) struct Database {
    /// Their serialized size, by the slots of their names. They need at least about as much memory.
    slot_bytes: BTreeMap<Slot, u64>,
    /// What they count toward the limit of a database, likewise.
    slot_memory: BTreeMap<Slot, u64>,
    estimate: Estimate,
    /// The share of their memory that remains after compression. Finding it takes a training.
    compressed_share: OnceCell<f64>,
    /// The first time series with a rule that leads to another slot.
    cross_slot_source: Option<Vec<u8>>,
}

impl Database {
    pub(super) fn bytes(&self) -> u64 {
        self.slot_bytes.values().sum()
    }

    /// Returns the memory that the keys with these slots take on `primary`.
    pub(super) fn memory_in(&self, slots: &SlotSet, primary: &Node) -> u64 {
        let plain = sum_in(&self.slot_memory, slots);
        if !primary.compresses_values() {
            return plain;
        }
        let share = self.compressed_share.get_or_init(|| {
            let all = sum_in(&self.slot_memory, &SlotSet::full());
            all.saturating_sub(self.estimate.saved_bytes()) as f64 / all.max(1) as f64
        });
        (plain as f64 * share) as u64
    }
}

fn sum_in(sizes: &BTreeMap<Slot, u64>, slots: &SlotSet) -> u64 {
    let parts = sizes.iter().filter(|(slot, _)| slots.contains(**slot));
    parts.map(|(_, size)| size).sum()
}

impl Inventory {
    pub(super) fn take(source: &Source, limits: Limits) -> Result<Inventory> {
        let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
        let mut inventory = Inventory {
            stream_dbs: vec![0; source.files.len()],
            ..Inventory::default()
        };
        let (mut first_file, mut shared) = (HashMap::new(), SlotSet::default());
        source.read("Checking", |file, item| {
            let warning = match item {
                Item::Entry(entry) => {
                    let slot = Slot::of(entry.key);
                    if *first_file.entry((entry.db, slot)).or_insert(file) != file {
                        shared.insert(slot);
                    }
                    job_for(&entry, limits)?;
                    inventory.add_key(&entry, slot, now_ms);
                    None
                }
                Item::Function(code) => {
                    inventory.code.add_library(file, code);
                    None
                }
                Item::SlotImport { .. } => {
                    Some("skipping the slots that its node was still importing".to_owned())
                }
                Item::Dropped(dropped) => Some(format!(
                    "skipping the module metadata of {}",
                    output::count(dropped.metadata, "key")
                )),
                Item::Aux {
                    name: b"lua",
                    value,
                } => {
                    inventory.code.scripts.insert(value.to_vec());
                    None
                }
                Item::Aux {
                    name: b"repl-stream-db",
                    value,
                } => {
                    inventory.stream_dbs[file] =
                        String::from_utf8_lossy(value).parse().unwrap_or(0);
                    None
                }
                Item::Aux {
                    name: rdb::search::AUX_NAME,
                    value,
                } => {
                    inventory.indexes.of(file).load(value)?;
                    None
                }
                Item::Aux { name, value } if name == Homes::AUX_NAME.as_bytes() => {
                    inventory.homes = String::from_utf8_lossy(value).parse()?;
                    inventory.is_from_cluster = true;
                    None
                }
                Item::Aux { .. } | Item::Sizes { .. } => None,
            };
            inventory
                .warnings
                .extend(warning.map(|text| format!("{}: {text}", source.files[file].path)));
            Ok(())
        })?;
        if !shared.is_empty() {
            check_distinct(source, &shared)?;
        }
        Ok(inventory)
    }

    /// Returns the bytes that `primary` needs at least, in a target with these whole databases.
    pub(super) fn bytes_on(&self, primary: &Node, homes: &Homes) -> u64 {
        let (mut total, all_slots) = (0, SlotSet::full());
        for (&db, database) in &self.databases {
            let slots = match homes.get(db) {
                Some(home) if primary.slots.contains(home) => &all_slots,
                Some(_) => continue,
                None => &primary.slots,
            };
            let serialized = sum_in(&database.slot_bytes, slots);
            total += if primary.compresses_values() {
                serialized.min(database.memory_in(slots, primary))
            } else {
                serialized
            };
        }
        total
    }

    pub(super) fn warn_of_cross_slot_rules(&mut self, homes: &Homes) {
        let mut sharded = self
            .databases
            .iter()
            .filter(|it| homes.get(*it.0).is_none());
        if let Some(key) = sharded.find_map(|it| it.1.cross_slot_source.as_ref()) {
            self.warnings.push(format!(
                "rules between two slots stop in a cluster, such as that of the time series {}; \
                 give both keys the same hash tag",
                output::word(key)
            ));
        }
    }

    pub(super) fn add_key(&mut self, entry: &Entry<'_>, slot: Slot, now_ms: i64) {
        if entry.expire_at.is_some_and(|at| at <= now_ms) {
            self.expired += 1;
            return;
        }
        let database = self.databases.entry(entry.db as usize).or_default();
        if database.cross_slot_source.is_none()
            && let ValueRef::TimeSeries(series) = entry.value.as_value_ref()
            && series
                .rules()
                .iter()
                .any(|rule| Slot::of(&rule.destination) != slot)
        {
            database.cross_slot_source = Some(entry.key.to_vec());
        }
        database.estimate.add(entry.value.as_value_ref());
        let mut payload = Vec::new();
        rdb::dump(entry.value.as_value_ref(), Compression::None, &mut payload);
        self.live += 1;
        // Elements that expire take their key with them.
        let has_element_ttls = match entry.value.as_value_ref() {
            ValueRef::Zset(zset) => zset.has_ttls(),
            // The other types need a later RDB version for that.
            _ => rdb::payload_version(&payload) != Some(rdb::VERSION),
        };
        self.permanent += u64::from(entry.expire_at.is_none() && !has_element_ttls);
        *database.slot_bytes.entry(slot).or_default() += (entry.key.len() + payload.len()) as u64;
        let value_memory = match entry.value.as_value_ref() {
            ValueRef::String(_) | ValueRef::Tagged(_) => payload.len(),
            collection => COLLECTION_BYTES + collection.memory(0),
        };
        let expiry = entry.expire_at.map_or(0, |at| size_of_val(&at));
        let memory = KEY_OVERHEAD_BYTES + entry.key.len() + expiry + value_memory;
        *database.slot_memory.entry(slot).or_default() += memory as u64;
    }
}

/// Fails if two files have the same key. Only the `shared` slots, which have keys in several files, take memory.
fn check_distinct(source: &Source, shared: &SlotSet) -> Result<()> {
    let mut seen = HashMap::new();
    source.read("Comparing", |file, item| {
        if let Item::Entry(Entry { db, key, .. }) = item
            && shared.contains(Slot::of(key))
            && let Some(other) = seen.insert(
                Sha256::new_with_prefix(db.to_le_bytes())
                    .chain_update(key)
                    .finalize(),
                file,
            )
        {
            bail!(
                "key \"{}\" is in both {} and {}; give one file per shard, or \
                 restore the files one at a time with --replace",
                key.escape_ascii(),
                source.files[other].path,
                source.files[file].path
            );
        }
        Ok(())
    })
}
