//! Copies slots to another node as a stream of commands, while their keys keep changing.
//!
//! The export scans one slot at a time. A key that the scan has passed is *synced*: the target has it, or lacks it,
//! exactly as this database does. The caller reports every write to [`SlotExport::record_write`], and forwards those
//! that involve only synced keys. The rest need nothing, because the scan will find their result. A write that mixes
//! both kinds cannot be replayed, so its synced keys are sent again.
//!
//! Cold values follow the scan, and so do large ones, in parts.
//! Those that change meanwhile, and the keys of further mixed writes, are sent
//! last, from a [`Capture`] that no write can disturb. A slot is therefore finished whatever its clients do.
//!
//! A write to a whole database can name keys of any tables, so all of those count as one slot.
//!
//! The export needs no state in the entries, so it runs alongside a snapshot or a full resync.

mod capture;
mod dataset;

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use self::capture::Capture;
pub use self::dataset::DatasetExport;
use super::frozen::SIZE_SAMPLES;
use super::{Db, Removed};
use crate::formats::aof::RequestEncoder;
use crate::formats::rdb::{self, Compression, Family};
use crate::keyspace::entry::Entry;
use crate::keyspace::tables::SLOTS;
use crate::keyspace::tier::{Reads, Tier, Unreadable, Window};
use crate::primitives::table::prefetch;
use crate::{EncodeCursor, KeyEncoder, Kind, StoredKey, StrRef, Usage, ValueRef};

/// A value that takes more memory is sent in parts.
const WHOLE_VALUE_MAX: usize = 128 << 10;
/// A capture takes one step, so more contested keys than this get further passes first, though not without end.
const CAPTURED_KEYS_MAX: usize = 256;
const PASSES_MAX: u32 = 8;
/// How many keys are searched for cold values to read together.
const READ_AHEAD_KEYS: usize = 1024;

/// How a write depends on the keys that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyUse {
    /// It reads and changes only those keys.
    Named,
    /// It may read other keys of the slot, as SORT does.
    ReadsSlot,
}

/// The progress of an export in one database. It is invalid once a flush has removed keys of its slots.
#[derive(Debug)]
struct SlotExport {
    is_whole: bool,
    /// The slots that are not complete, in ascending order. The first is being scanned.
    slots: VecDeque<u16>,
    /// The position in that slot; `None` once the scan has passed all keys.
    cursor: Option<u64>,
    /// Keys that the scan has passed but that are not synced: large values, and the keys of mixed writes.
    deferred: BTreeSet<Vec<u8>>,
    /// The deferred key whose value is being sent in parts.
    partial: Option<(Vec<u8>, EncodeCursor)>,
    /// That value, if it was cold.
    thawed: Option<Entry>,
    /// The first cold values among the deferred keys.
    reads: Reads,
    /// Keys that were written after the scan while they, or other keys of the write, were not synced.
    contested: BTreeSet<Vec<u8>>,
    passes: u32,
    capture: Option<Capture>,
    /// Frozen values that have been sent.
    to_free: Vec<Entry>,
    encoder: RequestEncoder,
}

/// Whether a scan at `cursor` has passed `hash`. Scans follow the order of the reversed bits at every table size.
fn has_passed(cursor: u64, hash: u64) -> bool {
    hash.reverse_bits() < cursor.reverse_bits()
}

fn stored(entry: &Entry) -> StoredKey<'_> {
    StoredKey {
        key: entry.key(),
        value: entry
            .value()
            .expect("the export thaws a value before it encodes it"),
        expire_at: entry.expire_at(),
        usage: Usage::default(),
        is_no_evict: entry.is_no_evict(),
    }
}

/// Appends the commands that create a small value. Returns false, without output, for a large or cold one.
fn write_whole(entry: &Entry, out: &mut Vec<u8>) -> bool {
    if let Some(compressed) = entry.compressed() {
        return write_whole(&entry.with_value(compressed.expand()), out);
    }
    if entry.cold().is_some() || entry.has_parts() {
        return false;
    }
    let entry = stored(entry);
    match entry.value {
        ValueRef::String(text) if text.len() > WHOLE_VALUE_MAX => return false,
        ValueRef::String(text) => RequestEncoder::request(
            &[b"SET", entry.key, text.bytes(&mut itoa::Buffer::new())],
            out,
        ),
        value if value.memory(SIZE_SAMPLES) > WHOLE_VALUE_MAX => return false,
        value => {
            let mut payload = Vec::new();
            rdb::dump_to_move(Family::Redis, value, Compression::None, &mut payload);
            RequestEncoder::request(&[b"RESTORE", entry.key, b"0", &payload], out);
        }
    }
    RequestEncoder::metadata(entry, out);
    true
}

/// Appends the commands that replace the target's `key`. Returns the entry if its value must follow in parts.
fn write_again<'a>(db: &'a mut Db, key: &[u8], out: &mut Vec<u8>) -> Option<&'a mut Entry> {
    RequestEncoder::request(&[b"UNLINK", key], out);
    let entry = db.tables.get_mut(key);
    entry.filter(|entry| !write_whole(entry, out))
}

/// Appends the commands for the next part of a large value. Returns whether it was the last.
fn write_part(
    encoder: &mut RequestEncoder,
    entry: &Entry,
    at: &mut EncodeCursor,
    out: &mut Vec<u8>,
) -> bool {
    let (entry, mut budget) = (stored(entry), WHOLE_VALUE_MAX);
    let ValueRef::String(StrRef::Bytes(bytes)) = entry.value else {
        return encoder.write(entry, at, &mut budget, out);
    };
    let rest = bytes.get(at.offset..).unwrap_or_default();
    let part = &rest[..rest.len().min(budget)];
    RequestEncoder::request(&[b"APPEND", entry.key, part], out);
    at.offset += part.len();
    if part.len() == rest.len() {
        RequestEncoder::metadata(entry, out);
    }
    part.len() == rest.len()
}

impl SlotExport {
    /// Starts exporting `slots`, which must be in ascending order.
    fn new(slots: impl Iterator<Item = u16>) -> Self {
        SlotExport {
            is_whole: false,
            slots: slots.collect(),
            cursor: Some(0),
            deferred: BTreeSet::new(),
            partial: None,
            thawed: None,
            reads: Reads::default(),
            contested: BTreeSet::new(),
            passes: 0,
            capture: None,
            to_free: Vec::new(),
            encoder: RequestEncoder::default(),
        }
    }

    /// Starts exporting a whole database.
    fn whole() -> Self {
        SlotExport {
            is_whole: true,
            ..SlotExport::new(0..SLOTS as u16)
        }
    }

    /// Returns the number of slots that still have keys to send.
    fn remaining_slots(&self) -> usize {
        self.slots.len()
    }

    /// Whether every key is synced.
    fn is_complete(&self) -> bool {
        self.slots.is_empty()
    }

    /// Appends about `budget` bytes of commands. All earlier writes must have been recorded. Stops early while cold
    /// values are being read.
    ///
    /// # Errors
    /// The export cannot continue.
    fn advance(&mut self, db: &mut Db, budget: usize, out: &mut Vec<u8>) -> Result<(), Unreadable> {
        // Sending twice as fast as writes are queued keeps the queue below half the size of the frozen values.
        let queued = self.capture.as_mut().map_or(0, Capture::take_newly_queued);
        let end = out.len() + budget.max(2 * queued);
        while out.len() < end
            && let Some(&slot) = self.slots.front()
        {
            if let Some(cursor) = self.cursor {
                self.scan_bucket(db, slot, cursor, out);
            } else if let Some((key, at)) = &mut self.partial {
                let mut entry = self.thawed.as_mut().or_else(|| db.tables.get_mut(key));
                if let Some(entry) = &mut entry
                    && entry.load_for(at)?.is_pending()
                {
                    break;
                }
                match entry {
                    // It was spilled or compressed between two parts.
                    Some(entry) if entry.is_encoded() => {
                        self.deferred.insert(key.clone());
                    }
                    Some(entry) if !write_part(&mut self.encoder, entry, at, out) => continue,
                    Some(_) => {}
                    None => RequestEncoder::request(&[b"UNLINK", key], out),
                }
                (self.partial, self.thawed) = (None, None);
            } else if self.awaits_disk(db) {
                break;
            } else if let Some(key) = self.deferred.pop_first() {
                self.start_deferred(db, key, out)?;
            } else if self.is_whole && self.slots.len() > 1 {
                self.slots.pop_front();
                self.cursor = Some(0);
            } else if self.contested.len() > CAPTURED_KEYS_MAX && self.passes < PASSES_MAX {
                self.passes += 1;
                self.deferred = std::mem::take(&mut self.contested);
            } else if !self.contested.is_empty() {
                let mut frozen = Vec::new();
                for key in std::mem::take(&mut self.contested) {
                    if let Some(entry) = write_again(db, &key, out) {
                        match entry.thawed(Reads::NONE)? {
                            Some(thawed) => {
                                frozen.extend(Some(thawed).filter(|it| !write_whole(it, out)))
                            }
                            None => frozen.push(entry.freeze()),
                        }
                    }
                }
                self.capture = Some(Capture::new(frozen));
            } else if let Some(capture) = &mut self.capture {
                if capture.load_part()?.is_pending() {
                    break;
                }
                self.to_free.extend(capture.advance(&mut self.encoder, out));
                if capture.is_complete() {
                    // A write between two calls must not find the slot open again.
                    self.finish_slot();
                }
            } else {
                self.finish_slot();
            }
        }
        Ok(())
    }

    /// Whether the next deferred value is cold and has not been read yet. Starts reading it and those that follow.
    fn awaits_disk(&mut self, db: &Db) -> bool {
        if self
            .deferred
            .first()
            .and_then(|key| db.tables.cold(key))
            .is_none_or(|cold| self.reads.has(cold))
        {
            return false;
        }
        if self.reads.are_done() {
            let mut window = Window::default();
            let own = self
                .deferred
                .iter()
                .take(READ_AHEAD_KEYS)
                .filter_map(|key| db.tables.get(key));
            let later = self
                .slots
                .iter()
                .skip(1)
                .take(READ_AHEAD_KEYS)
                .filter_map(|slot| db.tables.slot(*slot))
                .flatten();
            self.reads.request(
                own.chain(later)
                    .take(READ_AHEAD_KEYS)
                    .filter_map(Entry::cold)
                    .take_while(|it| window.admit(it)),
            );
        }
        true
    }

    fn start_deferred(
        &mut self,
        db: &mut Db,
        key: Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), Unreadable> {
        let Some(entry) = write_again(db, &key, out) else {
            return Ok(());
        };
        self.thawed = entry.thawed(&self.reads)?;
        if self.thawed.take_if(|it| write_whole(it, out)).is_none() {
            self.partial = Some((key, EncodeCursor::default()));
        }
        Ok(())
    }

    fn finish_slot(&mut self) {
        self.slots.pop_front();
        (self.cursor, self.passes, self.capture) = (Some(0), 0, None);
    }

    /// Spills a part of a frozen value, which shares memory that the spiller cannot free by itself.
    fn spill(&mut self, tier: &Arc<Tier>) -> bool {
        tier.obstacle().is_none()
            && self
                .capture
                .as_mut()
                .is_some_and(|capture| capture.spill(tier))
    }

    /// Takes the frozen values that have been sent, which are slow to free.
    fn take_sent(&mut self) -> Option<Removed> {
        (!self.to_free.is_empty()).then(|| Removed {
            entries: std::mem::take(&mut self.to_free),
            ..Removed::default()
        })
    }

    /// Returns the bytes of writes that were queued since the last [`SlotExport::advance`].
    fn newly_queued(&self) -> usize {
        self.capture.as_ref().map_or(0, Capture::newly_queued)
    }

    /// Returns the bytes that queued writes and copied values take.
    fn memory(&self) -> usize {
        self.capture.as_ref().map_or(0, Capture::memory)
    }

    fn scan_bucket(&mut self, db: &Db, slot: u16, cursor: u64, out: &mut Vec<u8>) {
        let next = db.tables.slot(slot).map(|table| {
            table.scan(cursor, &mut |entry| {
                prefetch(std::ptr::without_provenance(entry.address()))
            });
            table.scan(cursor, &mut |entry| {
                // After the table has shrunk, a bucket also holds keys that were sent already.
                if !has_passed(cursor, db.tables.hash(entry.key())) && !write_whole(entry, out) {
                    self.deferred.insert(entry.key().to_vec());
                }
            })
        });
        self.cursor = next.filter(|&next| next != 0);
    }

    fn is_partial(&self, key: &[u8]) -> bool {
        self.partial
            .as_ref()
            .is_some_and(|(partial, _)| partial == key)
    }

    /// Whether the export has reached `slot`, so that writes to it may have to be forwarded.
    fn has_reached(&self, slot: u16) -> bool {
        self.is_whole || self.slots.front().is_none_or(|&current| slot <= current)
    }

    /// Whether a write to `key` should wait, because the value is partly sent and copying it could stop all clients for
    /// long. Neither correctness nor progress depends on this.
    fn should_delay(&self, db: &Db, key: &[u8]) -> bool {
        let is_costly = |entry: &Entry| !entry.freezes_cheaply() && entry.kind() != Kind::String;
        self.is_partial(key) && db.tables.get(key).is_some_and(is_costly)
    }

    /// Records a write to `keys`, which are in the exported `slot`. Returns whether the caller must forward `request`.
    fn record_write(
        &mut self,
        db: &Db,
        slot: u16,
        keys: &[&[u8]],
        key_use: KeyUse,
        request: &[u8],
    ) -> bool {
        let current = self.slots.front().copied();
        if current.is_none() || (!self.is_whole && current != Some(slot)) {
            return self.has_reached(slot);
        }
        if let Some(capture) = &mut self.capture {
            capture.queue(request);
            return false;
        }
        let cursor = self.cursor;
        let table_of = |key: &[u8]| db.tables.table_slot(db.tables.hash(key));
        let is_passed = |key: &[u8]| match table_of(key).cmp(&current) {
            Ordering::Equal => cursor.is_none_or(|it| has_passed(it, db.tables.hash(key))),
            order => order.is_lt(),
        };
        let is_synced = |key: &&[u8]| {
            is_passed(key)
                && !self.deferred.contains(*key)
                && !self.contested.contains(*key)
                && !self.is_partial(key)
        };
        if key_use == KeyUse::Named && keys.iter().all(is_synced) {
            return true;
        }
        for &key in keys.iter().filter(|key| is_passed(key)) {
            self.partial.take_if(|(partial, _)| partial == key);
            // A hot key of an earlier table would otherwise be sent again after each later one.
            if cursor.is_some() && table_of(key) == current {
                self.deferred.insert(key.to_vec());
            } else if !self.deferred.contains(key) {
                self.contested.insert(key.to_vec());
            }
        }
        false
    }
}
