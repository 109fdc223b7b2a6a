//! Moves the keys of a slot range between command threads without copying them.

use std::mem;
use std::ops::Range;

use super::Databases;
use super::field_expiry::FieldExpiryIndex;
use crate::entry::Entry;
use crate::tables::SlotRangeTables;

/// Keys in transit between command threads.
#[derive(Debug)]
pub struct KeyTransfer {
    range: SlotRangeTables<Entry>,
    /// The value of the per-entry bit by which a snapshot distinguishes saved keys from unsaved ones.
    generation: u32,
    field_expiry: FieldExpiryIndex,
    /// The source's entire count of keys exempt from eviction, because counting those in `range` would need a scan. The
    /// counts add up correctly once all slots are on one thread again.
    no_evict_count: isize,
    rdb_version: u32,
}

impl Databases {
    /// Splits the slots into `count` ranges with similar key counts and returns the first slot of every range but the
    /// first. Returns `None` if a range would be empty or there are no per-slot tables.
    pub fn split_points(&self, count: usize) -> Option<Vec<u16>> {
        let starts = self[0].tables.split_points(count)?;
        Some(starts.into_iter().map(|slot| slot as u16).collect())
    }

    /// Removes and returns the keys in `slots`, or `None` without per-slot tables.
    ///
    /// # Panics
    /// If a snapshot is running, because it would miss the keys.
    pub fn take_slots(&mut self, slots: Range<u16>) -> Option<KeyTransfer> {
        let db = &mut self[0];
        assert!(db.walk.is_none(), "cannot take slots during a snapshot");
        let range = usize::from(slots.start)..usize::from(slots.end);
        Some(KeyTransfer {
            range: db.tables.take_range(range)?,
            generation: db.generation,
            field_expiry: db.field_expiry.take(slots),
            no_evict_count: mem::take(&mut db.no_evict_count),
            rdb_version: db.rdb_version,
        })
    }

    /// Inserts transferred keys.
    ///
    /// # Panics
    /// If one of their slots is not empty here, or a snapshot is running.
    pub fn put_slots(&mut self, transfer: KeyTransfer) {
        let db = &mut self[0];
        assert!(db.walk.is_none(), "cannot add slots during a snapshot");
        // With no snapshot running, existing and incoming keys must share one generation bit.
        assert!(
            db.is_empty() || db.generation == transfer.generation,
            "snapshot generation mismatch"
        );
        db.generation = transfer.generation;
        db.tables.put_range(transfer.range);
        db.field_expiry.merge(transfer.field_expiry);
        db.no_evict_count += transfer.no_evict_count;
        db.rdb_version = db.rdb_version.max(transfer.rdb_version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::GENERATION;
    use crate::{Layout, Ttl};

    fn by_first_byte(key: &[u8]) -> u16 {
        u16::from(key[0]) * 64
    }

    fn databases(seed: u64) -> Databases {
        Databases::new(1, Layout::BySlot(by_first_byte), seed)
    }

    fn keys(dbs: &Databases) -> Vec<String> {
        let mut keys = Vec::new();
        let mut cursor = 0;
        loop {
            cursor = dbs[0].tables.scan(cursor, &mut |entry| {
                keys.push(String::from_utf8_lossy(entry.key()).into_owned());
            });
            if cursor == 0 {
                keys.sort();
                return keys;
            }
        }
    }

    #[test]
    fn transfer_round_trip_preserves_keys_and_counts() {
        let (mut source, mut target) = (databases(1), databases(2));
        for key in [b"a1", b"a2", b"b1", b"c1", b"d1", b"d2"] {
            source[0].set_string(key, key, Ttl::At(i64::MAX));
        }
        let starts = source.split_points(2).expect("two slot ranges");
        assert_eq!(starts, [by_first_byte(b"c")]);
        let slots = starts[0]..crate::SLOTS as u16;
        target.put_slots(source.take_slots(slots.clone()).expect("per-slot layout"));
        assert_eq!(keys(&source), ["a1", "a2", "b1"]);
        assert_eq!(keys(&target), ["c1", "d1", "d2"]);
        assert_eq!((source[0].len(), source[0].expires()), (3, 3));
        assert_eq!((target[0].len(), target[0].expires()), (3, 3));
        assert!(target[0].contains(b"d1") && !target[0].contains(b"a1"));
        assert!(target[0].delete(b"d1"));
        target[0].set_string(b"e1", b"new", Ttl::Clear);
        source.put_slots(target.take_slots(slots).expect("per-slot layout"));
        assert!(target[0].is_empty());
        assert_eq!(keys(&source), ["a1", "a2", "b1", "c1", "d2", "e1"]);
        assert!(
            keys(&source)
                .iter()
                .all(|key| source[0].contains(key.as_bytes()))
        );
        assert_eq!((source[0].len(), source[0].expires()), (6, 5));
    }

    /// With a different generation bit, the next snapshot would take the new keys for already saved and skip them.
    #[test]
    fn keys_created_on_target_inherit_generation() {
        let (mut source, mut target) = (databases(1), databases(1));
        source[0].generation = GENERATION;
        for key in [b"a", b"b"] {
            source[0].set_string(key, b"v", Ttl::Clear);
        }
        let slots = by_first_byte(b"b")..crate::SLOTS as u16;
        target.put_slots(source.take_slots(slots.clone()).expect("per-slot layout"));
        target[0].set_string(b"c", b"v", Ttl::Clear);
        source.put_slots(target.take_slots(slots).expect("per-slot layout"));
        let generations = source[0].tables.records().map(Entry::generation);
        assert_eq!(generations.collect::<Vec<_>>(), [GENERATION; 3]);
    }
}
