//! The tier without a driver, so that all I/O is synchronous.

pub(crate) mod simulation;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use super::*;
use crate::formats::aof::RequestEncoder;
use crate::formats::rdb;
use crate::keyspace::entry::Entry;
use crate::types::time_series::{DuplicatePolicy, Effects, Labels, Sample, Settings};
use crate::{Databases, Hash, Layout, Rng, Set, Thresholds, TimeSeries, Ttl, Value, Zset};

struct Fixture {
    dir: PathBuf,
    tier: Arc<Tier>,
    dbs: Databases,
}

impl Fixture {
    fn new(name: &str) -> Fixture {
        let dir =
            std::env::temp_dir().join(format!("almandine-tier-{name}-{}", std::process::id()));
        Fixture {
            tier: Tier::create(&dir, Size::Bytes(64 << 20)).unwrap(),
            dir,
            dbs: Databases::new(2, Layout::ByHash, 1),
        }
    }

    fn spill_all(&mut self) {
        self.dbs[0].force_spill_all(&self.tier);
        self.tier.flush();
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.dir).unwrap();
    }
}

#[test]
fn overwritten_values_of_any_size_stay_intact_and_their_space_is_reclaimed() {
    let (seed, mut it, mut model) = (55, Fixture::new("overwrite"), BTreeMap::new());
    let mut rng = Rng::new(seed);
    for step in 0..3000 {
        let length = if rng.below(100) == 0 {
            1_500_000
        } else {
            40_000
        };
        let (key, value) = (
            rng.below(800).to_le_bytes(),
            vec![step as u8; rng.below(length)],
        );
        it.dbs[0].set_string(&key, &value, Ttl::Clear);
        model.insert(key, value);
        it.dbs.swap(0, 1);
        it.dbs.forget_exhaustion();
        while matches!(it.dbs.spill(&it.tier), Spill::Busy | Spill::Searching) {}
        it.dbs.swap(0, 1);
    }
    assert!(
        it.tier.counters.values.get() > 700 && !it.tier.has_garbage(80),
        "seed {seed}: {:?}",
        it.tier
    );
    for (key, value) in model {
        assert!(
            it.dbs[0].string(&key).unwrap().unwrap().to_vec() == value,
            "seed {seed}"
        );
    }
    it.tier.flush();
    while it.dbs.is_cleaning() {
        it.dbs.clean(&it.tier);
    }
    it.tier.maintain().unwrap();
    assert_eq!(it.dir.join("almandine.tier").metadata().unwrap().len(), 0);
}

#[test]
fn scan_cursors_survive_the_tier() {
    let (mut it, limits, mut rng) = (Fixture::new("scan"), Thresholds::default(), Rng::new(1));
    for member in (0..1000_u32).map(u32::to_le_bytes) {
        it.dbs[0]
            .get_or_create::<Hash>(b"h")
            .unwrap()
            .set(&member, b"", &limits, &mut rng);
        it.dbs[0]
            .get_or_create::<Set>(b"s")
            .unwrap()
            .add(&member, &limits, &mut rng);
        it.dbs[0]
            .get_or_create::<Zset>(b"z")
            .unwrap()
            .set(&member, 0.0, &limits, &mut rng);
    }
    let seeds = |db: &mut crate::Db| {
        Some([
            db.get_as::<Hash>(b"h").ok()??.table_seed()?,
            db.get_as::<Set>(b"s").ok()??.table_seed()?,
            db.get_as::<Zset>(b"z").ok()??.table_seed()?,
        ])
    };
    let before = seeds(&mut it.dbs[0]).unwrap();
    it.spill_all();
    assert_eq!(seeds(&mut it.dbs[0]), Some(before));
    assert_eq!(it.tier.counters.blocking_reads.get(), 3);
}

#[test]
fn a_snapshot_has_the_cold_values_of_its_start() {
    let mut it = Fixture::new("snapshot");
    let keys = Vec::from_iter((0..2000).map(|it| it.to_string().into_bytes()));
    keys.iter()
        .for_each(|key| it.dbs[0].set_string(key, b"o", Ttl::Clear));
    it.spill_all();
    let db = &mut it.dbs[0];
    db.start_snapshot(0, Box::<RequestEncoder>::default(), usize::MAX);
    for three in keys.chunks(3).take(300) {
        db.set_string(&three[0], b"n", Ttl::Clear);
        db.delete(&three[1]);
        db.edit_string(&three[2], |bytes| bytes[0] = b'n', |()| true)
            .unwrap();
        db.advance_snapshot(100);
    }
    drop(db.take_all());
    while !db.advance_snapshot(100) {}
    let saved = String::from_utf8(db.snapshot.take_saved()).unwrap();
    assert_eq!(
        (saved.matches('o').count(), saved.matches('n').count()),
        (2000, 0)
    );
}

#[test]
fn no_damaged_byte_is_served_and_a_passing_fault_is_forgotten() {
    let mut it = Fixture::new("damage");
    it.dbs[0].set_string(b"key", b"value", Ttl::Clear);
    it.spill_all();
    let path = it.dir.join("almandine.tier");
    let intact = fs::read(&path).unwrap();
    for at in 0..it.dbs[0].tables.cold(b"key").unwrap().size() {
        let mut bytes = intact.clone();
        bytes[at] ^= 0x81;
        fs::write(&path, &bytes).unwrap();
        assert!(it.dbs[0].thaw(b"key", Reads::NONE).is_err());
        assert!(record::first(&bytes).is_none_or(|(record, _)| !record.is_empty()));
    }
    assert_eq!(it.tier.counters.damaged.get(), 1);
    fs::write(&path, intact).unwrap();
    it.tier.maintain().unwrap();
    assert_eq!(it.tier.counters.damaged.get(), 0);
}

#[test]
fn the_search_ends_if_a_snapshot_holds_the_only_value_that_could_move() {
    let mut it = Fixture::new("held");
    for field in 0..2000_u32 {
        it.dbs[0].get_or_create::<Hash>(b"h").unwrap().set(
            &field.to_le_bytes(),
            &[0; 1000],
            &Thresholds::default(),
            &mut Rng::new(1),
        );
    }
    it.dbs[0].start_snapshot(0, Box::<RequestEncoder>::default(), usize::MAX);
    while it.dbs[0].spillable_entry(b"h", 0).is_some() {
        assert!(!it.dbs[0].advance_snapshot(100));
    }
    assert!((0..100).any(|_| it.dbs.spill(&it.tier) == Spill::Exhausted));
}

#[test]
fn a_snapshot_keeps_a_bounded_number_of_evicted_keys() {
    let mut it = Fixture::new("backlog");
    let mut keys = (0..10_000_u32).map(u32::to_le_bytes);
    keys.clone()
        .for_each(|key| it.dbs[0].set_string(&key, b"v", Ttl::Clear));
    it.spill_all();
    let db = &mut it.dbs[0];
    db.start_snapshot(0, Box::<RequestEncoder>::default(), usize::MAX);
    assert!(keys.any(|key| {
        db.advance_snapshot(0);
        db.is_retained_by_snapshot(&key) || !db.delete(&key)
    }));
}

#[test]
fn a_series_takes_no_more_of_the_tier_than_of_memory_and_keeps_its_encoding() {
    let dump = |entry: &Entry| {
        let mut payload = Vec::new();
        rdb::dump(entry.value().unwrap(), rdb::Compression::None, &mut payload);
        payload
    };
    for is_compressed in [false, true] {
        let settings = Settings {
            retention: 0,
            chunk_size: 4096,
            is_compressed,
            policy: None,
            ignored_time: 0,
            ignored_value: 0.0,
        };
        let mut series = TimeSeries::new(settings, Labels::default());
        for time in 0..10_000 {
            let sample = Sample { time, value: 1.0 };
            let added = series.add(sample, DuplicatePolicy::Block, &mut Effects::default());
            added.unwrap();
        }
        let memory = series.memory(0);
        let entry = |value| Entry::new(b"series", value, None, Default::default());
        let (before, mut bytes) = (entry(Value::TimeSeries(series)), Vec::new());
        record::encode_value(
            before.value().unwrap(),
            before.string_encoding(),
            &mut bytes,
        );
        assert!(bytes.len() <= memory, "{} for {memory}", bytes.len());
        assert!(dump(&entry(record::decode_value(&bytes).unwrap())) == dump(&before));
    }
}

#[test]
fn a_value_that_only_seems_small_enough_stays_in_memory_until_it_is() {
    let (mut it, limits, mut rng) = (Fixture::new("skew"), Thresholds::default(), Rng::new(1));
    let hash = it.dbs[0].get_or_create::<Hash>(b"h").unwrap();
    for field in 0..2000_u32 {
        hash.set(&field.to_le_bytes(), b"", &limits, &mut rng);
    }
    hash.set(b"large", &vec![0; it.tier.record_max()], &limits, &mut rng);
    assert!(hash.memory(4) < 1 << 20, "the samples miss the large field");
    assert!((0..100).any(|_| it.dbs.spill(&it.tier) == Spill::Exhausted));
    assert!(!it.tier.is_used());
    let hash = it.dbs[0].get_or_create::<Hash>(b"h").unwrap();
    hash.remove(b"large");
    assert!((0..100).any(|_| it.dbs.spill(&it.tier) == Spill::Moved));
}
