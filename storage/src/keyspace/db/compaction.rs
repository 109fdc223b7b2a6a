//! One pass of [compaction](crate::primitives::compaction) over all keys.

use super::Databases;
use crate::keyspace::entry::Entry;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::table::prefetch;

/// The work on one value in one step; see [`Compactor::work`].
const VALUE_WORK: usize = 16 << 10;

/// The position of a pass. The databases may change in any way between its steps.
#[derive(Debug, Default)]
pub struct CompactionPass {
    db: usize,
    cursor: u64,
    /// The large values of the last bucket, with their database.
    unfinished: Vec<(usize, Vec<u8>, Cursor)>,
    /// The visited keys of which something has moved, and the rest.
    pub moved_keys: u64,
    pub kept_keys: u64,
}

/// Returns whether the entry is done.
fn compact_briefly(entry: &mut Entry, at: &mut Cursor, compactor: &mut Compactor) -> bool {
    let end = compactor.work() + VALUE_WORK;
    while compactor.work() < end {
        if entry.compact_step(at, compactor) {
            return true;
        }
    }
    false
}

impl CompactionPass {
    /// Compacts one bucket, or a piece of a large value. Returns whether the pass is complete.
    pub fn step(&mut self, dbs: &mut Databases, compactor: &mut Compactor) -> bool {
        if let Some((db, key, at)) = self.unfinished.last_mut() {
            let entry = dbs[*db].tables.get_mut(key);
            if entry.is_none_or(|entry| compact_briefly(entry, at, compactor)) {
                self.unfinished.pop();
            }
            return false;
        }
        if self.db >= dbs.count() {
            return true;
        }
        let tables = &mut dbs[self.db].tables;
        tables.scan(self.cursor, &mut |entry| {
            prefetch(std::ptr::without_provenance(entry.address()))
        });
        self.cursor = tables.compact_bucket(self.cursor, compactor, &mut |entry, compactor| {
            let mut at = Cursor::default();
            let before = compactor.moved;
            if !compact_briefly(entry, &mut at, compactor) {
                self.unfinished.push((self.db, entry.key().to_vec(), at));
            }
            self.moved_keys += u64::from(compactor.moved > before);
            self.kept_keys += u64::from(compactor.moved == before);
        });
        self.db += usize::from(self.cursor == 0);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::rdb::{Compression, RdbKeyEncoder, SaveUsage};
    use crate::keyspace::digest;
    use crate::types::list::End;
    use crate::types::stream::{Group, Id, Pending};
    use crate::{Db, Json, Layout, Rng, Thresholds, Ttl, Value};

    /// Adds element `number` to a value of each type.
    fn add(db: &mut Db, name: usize, number: usize, rng: &mut Rng) {
        let limits = &Thresholds::default();
        let key = |kind: &str| format!("{kind} {name}").into_bytes();
        let text = format!("element {number} of many").into_bytes();
        let pair = || [(&text[..], &text[..])].into_iter();
        db.set_string(&text, &text.repeat(number % 100), Ttl::At(1 << 50));
        db.get_or_create::<crate::List>(&key("list"))
            .unwrap()
            .push(End::Right, &text, limits);
        db.get_or_create::<crate::Set>(&key("set"))
            .unwrap()
            .add(&text, limits, rng);
        db.get_or_create::<crate::Hash>(&key("hash"))
            .unwrap()
            .set(&text, &text, limits, rng);
        db.get_or_create::<crate::Zset>(&key("zset")).unwrap().set(
            &text,
            (number % 7) as f64,
            limits,
            rng,
        );
        db.get_or_create::<crate::Array>(&key("array"))
            .unwrap()
            .set(50 * number as u64, &text);
        db.get_or_create::<crate::PathHash>(&key("paths"))
            .unwrap()
            .set(&text[..9], pair(), limits, rng);
        db.get_or_create::<crate::VectorSet>(&key("vectors"))
            .unwrap()
            .add(&text, &[number as f32], 1, rng);
        let stream = db.get_or_create::<crate::Stream>(&key("stream")).unwrap();
        let id = stream.next_id(0).unwrap();
        stream.push(id, pair(), limits);
        stream.add_group(&text[..9], Group::new(Id::MIN, None));
        stream
            .group_mut(&text[..9])
            .unwrap()
            .deliver(id, Pending::new(None, 0, 1));
    }

    fn filled(rng: &mut Rng) -> Databases {
        let mut dbs = Databases::new(1, Layout::ByHash, 1);
        for size in [1, 20, 7000] {
            (0..size).for_each(|number| add(&mut dbs[0], size, number, rng));
            let json =
                Json::parse(format!("{:?}", vec![vec![12_345; size]; 5]).as_bytes()).unwrap();
            dbs[0].insert(&size.to_le_bytes(), Value::Json(json), None);
        }
        dbs
    }

    fn digest_of(entry: &Entry) -> u64 {
        let stored = crate::StoredKey {
            key: entry.key(),
            value: entry.value().unwrap(),
            expire_at: entry.expire_at(),
            usage: crate::Usage::Unknown,
            is_no_evict: false,
        };
        digest::complete(stored, usize::MAX / 2).unwrap().digest
    }

    #[test]
    fn moving_every_block_changes_neither_the_data_nor_a_running_snapshot() {
        let [compacted, untouched] = [40, 0].map(|steps| {
            let rng = &mut Rng::new(1);
            let mut dbs = filled(rng);
            let mut compactor = Compactor::new(|_| true);
            let mut pass = CompactionPass::default();
            let mut passes = 0;
            dbs[0].start_snapshot(
                0,
                Box::new(RdbKeyEncoder::new(Compression::None, SaveUsage::No)),
                usize::MAX,
            );
            for number in 0..2000 {
                dbs[0].advance_snapshot(8000);
                add(
                    &mut dbs[0],
                    if number < 1000 { 20 } else { 7000 },
                    9 * number,
                    rng,
                );
                for _ in 0..steps {
                    if pass.step(&mut dbs, &mut compactor) {
                        pass = CompactionPass::default();
                        passes += 1;
                    }
                }
            }
            assert!(steps == 0 || (passes > 2 && compactor.moved > 100_000));
            let mut digests = Vec::new();
            let mut cursor = dbs[0]
                .tables
                .scan(0, &mut |entry| digests.push(digest_of(entry)));
            while cursor != 0 {
                cursor = dbs[0]
                    .tables
                    .scan(cursor, &mut |entry| digests.push(digest_of(entry)));
            }
            (dbs[0].snapshot.take_saved(), digests)
        });
        assert!(compacted == untouched);
    }

    #[test]
    fn a_frozen_copy_keeps_its_elements() {
        let mut dbs = filled(&mut Rng::new(1));
        let kinds = ["list", "set", "hash", "zset", "array", "stream"];
        let copies = kinds.map(|kind| {
            dbs[0]
                .tables
                .get_mut(format!("{kind} 7000").as_bytes())
                .unwrap()
                .freeze()
        });
        let before = copies.each_ref().map(digest_of);
        let mut compactor = Compactor::new(|_| true);
        let mut pass = CompactionPass::default();
        while !pass.step(&mut dbs, &mut compactor) {}
        drop(dbs);
        assert_eq!(copies.each_ref().map(digest_of), before);
    }
}
