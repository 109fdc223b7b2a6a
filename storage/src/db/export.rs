//! Copies slots to another node as a stream of commands, while their keys keep changing.
//!
//! The export scans one slot at a time. A key that the scan has passed is *synced*: the target has it, or lacks it,
//! exactly as this database does. The caller reports every write to [`SlotExport::record_write`], and forwards those
//! that involve only synced keys. The rest need nothing, because the scan will find their result. A write that mixes
//! both kinds cannot be replayed, so its synced keys are sent again.
//!
//! The export needs no state in the entries, so it runs alongside a snapshot or a full resync.

use std::collections::{BTreeSet, VecDeque};

use super::{Db, EncodeCursor, KeyEncoder, StoredKey};
use crate::aof::RequestEncoder;
use crate::entry::Entry;
use crate::rdb::{self, Compression, Family};
use crate::{StrRef, Usage, ValueRef};

/// A value that takes more memory is sent in parts.
const WHOLE_VALUE_MAX: usize = 128 << 10;
/// Elements that are measured to estimate the size of a value.
const SIZE_SAMPLES: usize = 16;

/// How a write depends on the keys that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyUse {
    /// It reads and changes only those keys.
    Named,
    /// It may read other keys of the slot, as SORT does.
    ReadsSlot,
    /// It only removes named fields or members, as their expiry does.
    RemovesMembers,
}

/// The progress of an export. It is invalid once [`Db::flushes`] changes.
#[derive(Debug)]
pub struct SlotExport {
    /// The slots that are not complete, in ascending order. The first is being scanned.
    slots: VecDeque<u16>,
    /// The position in that slot; `None` once the scan has passed all keys.
    cursor: Option<u64>,
    /// Keys that the scan has passed but that are not synced: large values, and the keys of mixed writes.
    deferred: BTreeSet<Vec<u8>>,
    /// The deferred key whose value is being sent in parts.
    partial: Option<(Vec<u8>, EncodeCursor)>,
    encoder: RequestEncoder,
}

/// Whether a scan at `cursor` has passed `hash`. Scans follow the order of the reversed bits at every table size.
fn has_passed(cursor: u64, hash: u64) -> bool {
    hash.reverse_bits() < cursor.reverse_bits()
}

fn stored(entry: &Entry) -> StoredKey<'_> {
    StoredKey {
        key: entry.key(),
        value: entry.value(),
        expire_at: entry.expire_at(),
        usage: Usage::default(),
        is_no_evict: entry.is_no_evict(),
    }
}

/// Appends the commands that create a small value. Returns false, without output, for a large one.
fn write_whole(entry: StoredKey<'_>, out: &mut Vec<u8>) -> bool {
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

impl SlotExport {
    /// Starts exporting `slots`, which must be in ascending order.
    pub fn new(slots: impl Iterator<Item = u16>) -> Self {
        SlotExport {
            slots: slots.collect(),
            cursor: Some(0),
            deferred: BTreeSet::new(),
            partial: None,
            encoder: RequestEncoder::default(),
        }
    }

    /// Returns the number of slots that still have keys to send.
    pub fn remaining_slots(&self) -> usize {
        self.slots.len()
    }

    /// Whether every key is synced.
    pub fn is_complete(&self) -> bool {
        self.slots.is_empty()
    }

    /// Appends about `budget` bytes of commands. All earlier writes must have been recorded.
    pub fn advance(&mut self, db: &Db, budget: usize, out: &mut Vec<u8>) {
        let end = out.len() + budget;
        while out.len() < end
            && let Some(&slot) = self.slots.front()
        {
            if let Some(cursor) = self.cursor {
                self.scan_bucket(db, slot, cursor, out);
            } else if let Some((key, at)) = self.partial.take() {
                self.write_part(db, key, at, out);
            } else if let Some(key) = self.deferred.pop_first() {
                RequestEncoder::request(&[b"UNLINK", &key], out);
                if db
                    .tables
                    .get(&key)
                    .is_some_and(|entry| !write_whole(stored(entry), out))
                {
                    self.partial = Some((key, EncodeCursor::default()));
                }
            } else {
                self.slots.pop_front();
                self.cursor = Some(0);
            }
        }
    }

    fn scan_bucket(&mut self, db: &Db, slot: u16, cursor: u64, out: &mut Vec<u8>) {
        let next = db.tables.slot(slot).map(|table| {
            table.scan(cursor, &mut |entry| {
                // After the table has shrunk, a bucket also holds keys that were sent already.
                if !has_passed(cursor, db.tables.hash(entry.key()))
                    && !write_whole(stored(entry), out)
                {
                    self.deferred.insert(entry.key().to_vec());
                }
            })
        });
        self.cursor = next.filter(|&next| next != 0);
    }

    fn write_part(&mut self, db: &Db, key: Vec<u8>, mut at: EncodeCursor, out: &mut Vec<u8>) {
        let Some(entry) = db.tables.get(&key).map(stored) else {
            return RequestEncoder::request(&[b"UNLINK", &key], out);
        };
        let is_done = match entry.value {
            ValueRef::String(StrRef::Bytes(bytes)) => {
                let rest = bytes.get(at.offset..).unwrap_or_default();
                let part = &rest[..rest.len().min(WHOLE_VALUE_MAX)];
                RequestEncoder::request(&[b"APPEND", &key, part], out);
                at.offset += part.len();
                if part.len() == rest.len() {
                    RequestEncoder::metadata(entry, out);
                }
                part.len() == rest.len()
            }
            _ => {
                let mut budget = WHOLE_VALUE_MAX;
                self.encoder.write(entry, &mut at, &mut budget, out)
            }
        };
        self.partial = (!is_done).then_some((key, at));
    }

    fn is_partial(&self, key: &[u8]) -> bool {
        self.partial
            .as_ref()
            .is_some_and(|(partial, _)| partial == key)
    }

    /// Whether the export has reached `slot`, so that writes to it may have to be forwarded.
    pub fn has_reached(&self, slot: u16) -> bool {
        self.slots.front().is_none_or(|&current| slot <= current)
    }

    /// Whether a write to `key` should wait, because it would force keys to be sent again. `is_only_key` means that the
    /// command names no other key. Correctness does not depend on this.
    pub fn should_delay(&self, key: &[u8], is_only_key: bool) -> bool {
        self.is_partial(key)
            || (!is_only_key && self.cursor.is_none() && self.deferred.contains(key))
    }

    /// Records a write to `keys`, which are in the exported `slot`. Returns whether the caller must forward it.
    pub fn record_write(&mut self, db: &Db, slot: u16, keys: &[&[u8]], key_use: KeyUse) -> bool {
        if self.slots.front() != Some(&slot) {
            return self.has_reached(slot);
        }
        let cursor = self.cursor;
        let is_passed =
            |key: &[u8]| cursor.is_none_or(|cursor| has_passed(cursor, db.tables.hash(key)));
        // Removing members from a partly sent hash table does not invalidate its cursor, so the removal is forwarded.
        // Sending the value again instead would never finish while its fields keep expiring.
        let is_harmless = |key: &[u8]| {
            key_use == KeyUse::RemovesMembers
                && db
                    .tables
                    .get(key)
                    .is_some_and(|it| it.value().encoding() == Some("hashtable"))
        };
        let is_synced = |key: &&[u8]| {
            is_passed(key)
                && !self.deferred.contains(*key)
                && (!self.is_partial(key) || is_harmless(key))
        };
        if key_use != KeyUse::ReadsSlot && keys.iter().all(is_synced) {
            return true;
        }
        for key in keys.iter().filter(|key| is_passed(key)) {
            self.partial.take_if(|(partial, _)| partial == key);
            self.deferred.insert(key.to_vec());
        }
        false
    }
}
