use std::collections::BTreeMap;

use super::*;
use crate::keyspace::tables::tests::LAYOUTS;
use crate::{Databases, Rng};

/// The expected value and expiry of each key.
type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>;

struct Fixture {
    rng: Rng,
    layout: Layout,
    dbs: Databases,
    model: Model,
    now: i64,
}

impl Fixture {
    fn new(layout: Layout, seed: u64) -> Self {
        Fixture {
            rng: Rng::new(seed),
            layout,
            dbs: Databases::new(1, layout, seed),
            model: Model::new(),
            now: 1,
        }
    }

    fn key(&mut self) -> Vec<u8> {
        format!("key:{}", self.rng.below(2_000)).into_bytes()
    }

    fn slot_of(&self, key: &[u8]) -> u16 {
        self.layout.slot_of(key).expect("per-slot layout")
    }

    fn keys_in_slot(&self, slot: u16) -> Vec<Vec<u8>> {
        let keys = self.model.keys();
        let keys = keys.filter(|key| self.slot_of(key) == slot);
        keys.cloned().collect()
    }

    /// Advances the clock. The model drops expired keys at once; the database does so lazily.
    fn advance_clock(&mut self) {
        self.now += self.rng.below(30) as i64;
        let now = self.now;
        self.dbs.set_now(now, crate::Access::default());
        self.model
            .retain(|_, (_, expire_at)| expire_at.is_none_or(|at| at > now));
    }

    fn step(&mut self, is_growing: bool) {
        self.advance_clock();
        let (key, at) = (self.key(), self.now + 1 + self.rng.below(3_000) as i64);
        let value = self.rng.bits().to_string().into_bytes();
        let db = &mut self.dbs[0];
        let choice = self.rng.below(if is_growing { 7 } else { 12 });
        match choice {
            0..=2 => {
                db.set_string(&key, &value, Ttl::Clear);
                self.model.insert(key, (value, None));
            }
            3 => {
                db.set_string(&key, &value, Ttl::At(at));
                self.model.insert(key, (value, Some(at)));
            }
            4 => {
                let expected = self.model.get_mut(&key);
                assert_eq!(db.set_expire_at(&key, Some(at)), expected.is_some());
                if let Some((_, expire_at)) = expected {
                    *expire_at = Some(at);
                }
            }
            5 => {
                let expected = self.model.get(&key).map(|(value, _)| value.clone());
                let found = db.string(&key).expect("a string");
                assert_eq!(found.map(|value| value.to_vec()), expected);
            }
            6 => {
                let taken = db.take(&key).map(|(_, expire_at)| expire_at);
                let expected = self.model.remove(&key).map(|(_, expire_at)| expire_at);
                assert_eq!(taken, expected);
            }
            7 => {
                let found = db.random_key(&mut self.rng);
                assert_eq!(found.is_none(), self.model.is_empty());
                assert!(found.is_none_or(|key| self.model.contains_key(&key)));
            }
            8 => {
                db.expire_some(16);
            }
            _ => assert_eq!(db.delete(&key), self.model.remove(&key).is_some()),
        }
    }

    fn flush_slot_or_db(&mut self) {
        let key = self.key();
        let Some(slot) = self.layout.slot_of(&key).filter(|_| self.rng.below(4) > 0) else {
            drop(self.dbs[0].take_all());
            self.model.clear();
            return;
        };
        let keys = self.keys_in_slot(slot);
        drop(self.dbs[0].remove_from_slot(
            slot,
            &mut 0,
            usize::MAX,
            &mut crate::Removed::default(),
        ));
        keys.iter().for_each(|key| drop(self.model.remove(key)));
        assert_eq!(self.dbs[0].tables.count_in_slot(slot), 0);
    }

    /// Removes all expired keys and compares the database with the model.
    fn compare(&mut self) {
        self.advance_clock();
        let db = &mut self.dbs[0];
        let volatile = |(_, expire_at): &&(Vec<u8>, Option<i64>)| expire_at.is_some();
        let volatile = self.model.values().filter(volatile).count();
        // Each expiry cycle visits every bucket once.
        for _ in 0..100_000 {
            if db.expires() == volatile {
                break;
            }
            db.expire_some(16);
        }
        assert_eq!((db.len(), db.expires()), (self.model.len(), volatile));
        let mut all = Model::new();
        db.visible().for_each(|key, value, expire_at| {
            let Some(ValueRef::String(value)) = value.warm() else {
                panic!("expected a string")
            };
            assert!(
                all.insert(key.to_vec(), (value.to_vec(), expire_at))
                    .is_none()
            );
        });
        assert!(all == self.model);
        let (mut seen, mut cursor) = (Vec::new(), 0);
        loop {
            cursor = db
                .visible()
                .scan(cursor, &mut |key, _| seen.push(key.to_vec()));
            if cursor == 0 {
                break;
            }
        }
        seen.sort_unstable();
        assert!(
            seen.iter().eq(self.model.keys()),
            "an unchanged table yields each key once"
        );
        if let Layout::BySlot(_) = self.layout {
            self.compare_slots();
        }
    }

    fn compare_slots(&self) {
        let mut slots = BTreeMap::<u16, Vec<&Vec<u8>>>::new();
        for key in self.model.keys() {
            slots.entry(self.slot_of(key)).or_default().push(key);
        }
        let db = &self.dbs[0];
        let counts = (0..crate::SLOTS as u16).map(|slot| db.tables.count_in_slot(slot));
        assert_eq!(counts.sum::<usize>(), db.len());
        for (slot, keys) in slots {
            assert_eq!(db.tables.count_in_slot(slot), keys.len());
            let mut found = db.tables.keys_in_slot(slot, usize::MAX);
            found.sort_unstable();
            assert!(found.iter().eq(keys.iter().copied()));
            let some = db.tables.keys_in_slot(slot, keys.len() / 2);
            assert_eq!(some.len(), keys.len() / 2);
            assert!(some.iter().all(|key| keys.contains(&key)));
        }
    }
}

#[test]
fn matches_map_with_expiry() {
    for (seed, layout) in (0..3).flat_map(|seed| LAYOUTS.map(|layout| (seed, layout))) {
        let mut fixture = Fixture::new(layout, seed);
        for round in 0..6 {
            (0..1_500).for_each(|_| fixture.step(round % 3 != 2));
            fixture.compare();
            if round % 2 == 1 {
                fixture.flush_slot_or_db();
                fixture.compare();
            }
        }
    }
}

#[test]
fn eviction_finds_every_key() {
    let cases = LAYOUTS
        .into_iter()
        .flat_map(|layout| [(layout, false), (layout, true)]);
    for ((layout, volatile_only), single) in cases.flat_map(|case| [(case, false), (case, true)]) {
        let (mut db, mut rng) = (Db::new(layout, 1), Rng::new(2));
        for n in 0..600 {
            let ttl = if n % 3 == 0 {
                Ttl::At(1 << 40)
            } else {
                Ttl::Clear
            };
            db.set_string(format!("key:{n}").as_bytes(), b"value", ttl);
        }
        let mut evicted = 0;
        loop {
            let found: Vec<Candidate<'_>> = match single {
                true => db
                    .sampler()
                    .candidate(&mut rng, volatile_only)
                    .into_iter()
                    .collect(),
                false => db.sampler().candidates(&mut rng, volatile_only).collect(),
            };
            assert!(!volatile_only || found.iter().all(|found| found.expire_at().is_some()));
            let Some(key) = found.last().map(|found| found.key().to_vec()) else {
                break;
            };
            assert!(db.delete(&key));
            evicted += 1;
        }
        let left = if volatile_only { 400 } else { 0 };
        assert_eq!((evicted, db.len(), db.expires()), (600 - left, left, 0));
    }
}

#[test]
fn single_table_layout_has_empty_slots() {
    let mut db = Db::new(Layout::ByHash, 1);
    db.set_string(b"k", b"v", Ttl::Clear);
    let found = (0..crate::SLOTS as u16).find(|slot| db.tables.count_in_slot(*slot) > 0);
    assert_eq!((found, db.tables.keys_in_slot(0, 9).len()), (None, 0));
    drop(db.remove_from_slot(0, &mut 0, usize::MAX, &mut crate::Removed::default()));
    assert!(db.contains(b"k"));
}
