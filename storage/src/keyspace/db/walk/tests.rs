use std::collections::BTreeMap;

use super::*;
use crate::formats::rdb::{
    ChecksumMode, Compression, Item, RdbKeyEncoder, Reader, SaveUsage, Verify, Writer,
};
use crate::keyspace::db::Ttl;
use crate::keyspace::tables::tests::LAYOUTS;
use crate::types::list::End;
use crate::types::stream::Id;
use crate::{Databases, Hash, Layout, List, Rng, Set, Thresholds, ValueRef, Zset};

/// Each key's value, as text independent of hash table order, and its expiry.
type Contents = BTreeMap<Vec<u8>, (String, Option<i64>)>;

fn text(value: ValueRef<'_>) -> String {
    let mut parts: Vec<String> = match value {
        ValueRef::Tagged(it) => vec![format!("{it:?}")],
        ValueRef::String(text) => vec![format!("{:?}", text.to_vec())],
        ValueRef::List(list) => {
            let elements = list.iter().enumerate();
            elements
                .map(|(n, element)| format!("{n:06} {:?}", element.to_vec()))
                .collect()
        }
        ValueRef::Set(set) => set
            .iter()
            .map(|member| format!("{:?}", member.to_vec()))
            .collect(),
        ValueRef::Hash(hash) => {
            let fields = hash.iter();
            fields
                .map(|(field, value)| format!("{:?} {:?}", field.to_vec(), value.to_vec()))
                .collect()
        }
        ValueRef::Zset(zset) => {
            let members = zset.iter();
            members
                .map(|(member, score)| format!("{:?} {score}", member.to_vec()))
                .collect()
        }
        ValueRef::Bloom(_)
        | ValueRef::Cuckoo(_)
        | ValueRef::CountMin(_)
        | ValueRef::TopK(_)
        | ValueRef::Suggestions(_)
        | ValueRef::TimeSeries(_)
        | ValueRef::TDigest(_) => vec![format!("{value:?}")],
        ValueRef::PathHash(hash) => {
            let paths = hash.iter_from(std::ops::Bound::Unbounded);
            paths.map(|path| format!("{path:?}")).collect()
        }
        ValueRef::Json(json) => vec![json.view().text().escape_ascii().to_string()],
        ValueRef::Array(array) => {
            let elements = array.range(0..=crate::types::array::MAX_INDEX);
            elements.map(|element| format!("{element:?}")).collect()
        }
        ValueRef::VectorSet(set) => {
            let names = set.names_from(b"", true);
            names
                .map(|name| format!("{name:?} {:?}", set.raw(name)))
                .collect()
        }
        ValueRef::Stream(stream) => {
            let entries = stream.range(Id::MIN..=Id::MAX);
            let groups = stream.groups().map(|(name, group)| {
                let pending = group.pending_in(Id::MIN..=Id::MAX, None);
                format!(
                    "{name:?} {:?}",
                    pending.map(|(id, _)| id).collect::<Vec<_>>()
                )
            });
            entries
                .map(|entry| format!("{} {:?}", entry.id, entry.fields().collect::<Vec<_>>()))
                .chain(groups)
                .collect()
        }
    };
    parts.sort_unstable();
    format!("{:?} {}", value.kind(), parts.join(","))
}

fn contents(db: &Db) -> Contents {
    let (mut contents, mut cursor) = (Contents::new(), 0);
    loop {
        cursor = db.scan_stored(cursor, &mut |stored| {
            let value = (text(stored.value.warm().unwrap()), stored.expire_at);
            contents.insert(stored.key.to_vec(), value);
        });
        if cursor == 0 {
            return contents;
        }
    }
}

/// Decodes a snapshot. Panics on a duplicate key.
fn saved(bytes: &[u8]) -> Contents {
    let mut writer = Writer::new(Vec::new(), Compression::None, ChecksumMode::Crc64);
    writer.write_encoded(bytes).expect("write to memory");
    let file = writer.finish().expect("write to memory");
    let limits = Thresholds::default();
    let reader = Reader::new(file.as_slice(), &limits, &mut Rng::new(1), Verify::Yes);
    let (mut reader, mut contents) = (reader.expect("valid RDB header"), Contents::new());
    while let Some(item) = reader.next_item().expect("valid RDB") {
        let Item::Entry(entry) = item else {
            panic!("expected only keys");
        };
        let value = text(entry.value.as_value_ref());
        let old = contents.insert(entry.key.to_vec(), (value, entry.expire_at));
        assert!(old.is_none(), "duplicate key {}", entry.key.escape_ascii());
    }
    contents
}

fn encoder() -> Box<dyn KeyEncoder> {
    Box::new(RdbKeyEncoder::new(Compression::Lzf, SaveUsage::No))
}

/// Generates random writes, optionally checking `write_must_wait_for_snapshot` first.
struct Clients {
    rng: Rng,
    limits: Thresholds,
    check_must_wait: bool,
    waited: usize,
}

impl Clients {
    fn element(&mut self) -> Vec<u8> {
        // Occasionally generate a very large element.
        let len = match self.rng.below(200) {
            0 => 300_000,
            1..=20 => 3_000,
            _ => 1 + self.rng.below(40),
        };
        let mut bytes = vec![b'a' + self.rng.below(26) as u8; len];
        let number = self.rng.below(1000).to_string();
        bytes.extend_from_slice(number.as_bytes());
        bytes
    }

    fn grow(&mut self, db: &mut Db, key: &[u8]) {
        let count = match self.rng.below(20) {
            0 => 3000,
            _ => 3,
        };
        let kind = self.rng.below(4);
        for _ in 0..count {
            let element = match count {
                3 => self.element(),
                _ => format!("element {}", self.rng.below(1 << 30)).into_bytes(),
            };
            let (limits, rng) = (&self.limits, &mut self.rng);
            match kind {
                0 => {
                    if let Ok(list) = db.get_or_create::<List>(key) {
                        list.push(End::Right, &element, limits);
                    }
                }
                1 => {
                    if let Ok(set) = db.get_or_create::<Set>(key) {
                        set.add(&element, limits, rng);
                    }
                }
                2 => {
                    if let Ok(hash) = db.get_or_create::<Hash>(key) {
                        hash.set(&element, b"value", limits, rng);
                    }
                }
                _ => {
                    if let Ok(zset) = db.get_or_create::<Zset>(key) {
                        zset.set(&element, element.len() as f64, limits, rng);
                    }
                }
            }
        }
    }

    /// Applies one random write.
    fn change(&mut self, db: &mut Db) {
        let key = format!("key:{}", self.rng.below(60)).into_bytes();
        let other = format!("key:{}", self.rng.below(60)).into_bytes();
        if self.check_must_wait
            && (db.write_must_wait_for_snapshot(&key) || db.write_must_wait_for_snapshot(&other))
        {
            self.waited += 1;
            return;
        }
        match self.rng.below(13) {
            0 => {
                let bytes = self.element();
                db.set_string(&key, &bytes, Ttl::Clear);
            }
            1 => db.set_string(&key, &[b'x'; 60], Ttl::Keep),
            2 => {
                db.delete(&key);
            }
            3 => {
                let at = 1_000 + self.rng.below(1_000) as i64;
                db.set_expire_at(&key, Some(at));
            }
            4 => {
                let _wrong_type =
                    db.edit_string(&key, |bytes| bytes.extend_from_slice(b"!"), |_| true);
            }
            5 => {
                if let Ok(Some(list)) = db.get_mut::<List>(&key) {
                    list.push(End::Left, b"element", &self.limits);
                }
            }
            6 => {
                if let Some((value, expire_at)) = db.take(&key) {
                    db.insert(&other, value, expire_at);
                }
            }
            7 => {
                let integer = self.rng.below(9) as i64;
                if db.string(&key).is_ok() {
                    db.set_int(&key, integer);
                }
            }
            8 => {
                db.expire_some(4);
            }
            _ => self.grow(db, &key),
        }
    }
}

fn run(layout: Layout, seed: u64, check_must_wait: bool) -> usize {
    let mut clients = Clients {
        rng: Rng::new(seed),
        limits: Thresholds::default(),
        check_must_wait,
        waited: 0,
    };
    let mut dbs = Databases::new(1, layout, seed);
    let mut now = 1;
    dbs.set_now(now, Access::default());
    for _ in 0..clients.rng.below(400) {
        clients.change(&mut dbs[0]);
    }
    for round in 0..4 {
        let expected = contents(&dbs[0]);
        dbs[0].start_snapshot(0, encoder(), usize::MAX);
        let is_cancelled = clients.rng.below(6) == 0;
        let mut bytes = Vec::new();
        while !dbs[0].advance_snapshot(1 + clients.rng.below(20_000)) {
            for _ in 0..clients.rng.below(8) {
                clients.change(&mut dbs[0]);
            }
            match clients.rng.below(60) {
                0 => drop(dbs[0].take_all()),
                2..8 => {
                    let key = format!("key:{}", clients.rng.below(60));
                    let slot = layout.slot_of(key.as_bytes());
                    drop(slot.map(|slot| {
                        dbs[0].remove_from_slot(
                            slot,
                            &mut 0,
                            usize::MAX,
                            &mut crate::Removed::default(),
                        )
                    }));
                }
                1 if is_cancelled => dbs[0].snapshot.cancel(),
                _ => {}
            }
            now += clients.rng.below(10) as i64;
            dbs.set_now(now, Access::default());
            bytes.extend(dbs[0].snapshot.take_saved());
        }
        bytes.extend(dbs[0].snapshot.take_saved());
        drop(dbs[0].snapshot.finish());
        if !is_cancelled {
            assert!(saved(&bytes) == expected, "seed {seed}, round {round}");
        }
    }
    clients.waited
}

#[test]
fn snapshot_is_point_in_time() {
    for seed in 0..40 {
        for layout in LAYOUTS {
            run(layout, seed, false);
        }
    }
}

#[test]
fn snapshot_is_point_in_time_with_waiting_writers() {
    let run = |seed| LAYOUTS.map(|layout| run(layout, seed, true));
    let waited: usize = (0..40).flat_map(run).sum();
    assert!(waited > 0, "no client had to wait");
}

#[test]
fn large_value_is_saved_incrementally_and_blocks_writers() {
    let (mut db, limits) = (Db::new(Layout::ByHash, 1), Thresholds::default());
    let list = db.get_or_create::<List>(b"long").expect("a list");
    for n in 0..100_000 {
        list.push(End::Right, format!("element {n}").as_bytes(), &limits);
    }
    db.set_string(b"short", b"x", Ttl::Clear);
    let expected = contents(&db);
    db.start_snapshot(0, encoder(), usize::MAX);
    assert!(
        !db.write_must_wait_for_snapshot(b"short") && !db.write_must_wait_for_snapshot(b"none")
    );
    let (mut parts, mut bytes) = (0, Vec::new());
    loop {
        let is_waiting = db.write_must_wait_for_snapshot(b"long");
        let is_done = db.advance_snapshot(1 << 14);
        let part = db.snapshot.take_saved();
        assert!(part.len() < 1 << 17, "{} bytes at a time", part.len());
        bytes.extend(part);
        parts += 1;
        if is_done {
            break;
        }
        assert!(is_waiting);
    }
    assert!(parts > 20, "{parts} parts");
    assert!(!db.write_must_wait_for_snapshot(b"long"));
    drop(db.snapshot.finish());
    assert!(saved(&bytes) == expected);
}

#[test]
fn writers_wait_once_they_have_forced_too_many_saves() {
    let mut db = Db::new(Layout::ByHash, 1);
    for n in 0..1000 {
        db.set_string(format!("{n}").as_bytes(), &[b'x'; 2000], Ttl::Clear);
    }
    db.start_snapshot(0, encoder(), usize::MAX);
    let saved = (0..1000)
        .take_while(|n| !db.write_must_wait_for_snapshot(format!("{n}").as_bytes()))
        .count();
    assert!(saved > 100 && saved < 400, "{saved}");
    drop(db.snapshot.take_saved());
    assert!(!db.write_must_wait_for_snapshot(b"999"));
}

#[test]
fn writers_wait_when_output_buffer_is_full() {
    let mut db = Db::new(Layout::ByHash, 1);
    for n in 0..100 {
        db.set_string(format!("{n}").as_bytes(), &[b'x'; 2000], Ttl::Clear);
    }
    db.start_snapshot(0, encoder(), 1000);
    let key = |n: usize| format!("{n}").into_bytes();
    let saved = (0..100)
        .take_while(|n| !db.write_must_wait_for_snapshot(&key(*n)))
        .count();
    assert!((1..99).contains(&saved), "{saved}");
    assert!(
        !db.write_must_wait_for_snapshot(&key(0)),
        "key is already saved"
    );
    assert!(db.write_must_wait_for_snapshot(&key(99)));
    drop(db.snapshot.take_saved());
    assert!(!db.write_must_wait_for_snapshot(&key(99)));
}

#[test]
fn snapshot_survives_flush() {
    LAYOUTS.into_iter().for_each(check_snapshot_survives_flush);
}

fn check_snapshot_survives_flush(layout: Layout) {
    let mut db = Db::new(layout, 1);
    for n in 0..100 {
        db.set_string(format!("{n}").as_bytes(), b"x", Ttl::Clear);
    }
    let expected = contents(&db);
    db.start_snapshot(0, encoder(), usize::MAX);
    assert!(!db.advance_snapshot(1));
    drop(db.take_all());
    db.set_string(b"7", b"new", Ttl::Clear);
    drop(db.take_all());
    db.set_string(b"8", b"newer", Ttl::Clear);
    while !db.advance_snapshot(1 << 20) {}
    assert!(saved(&db.snapshot.take_saved()) == expected);
    drop(db.snapshot.finish());
    let expected = contents(&db);
    db.start_snapshot(0, encoder(), usize::MAX);
    while !db.advance_snapshot(1 << 20) {}
    assert!(saved(&db.snapshot.take_saved()) == expected);
    drop(db.snapshot.finish());
}

/// Writes element `n` of the collection at `key`, whose name is the initial of its type.
fn write_element(db: &mut Db, key: &[u8], n: usize, rng: &mut Rng) -> Result<(), crate::WrongType> {
    let (limits, mut text) = (Thresholds::default(), n.to_string().into_bytes());
    text.resize(AWAITED_VALUE_MAX / 400, b'x');
    match key {
        b"h" => {
            db.get_or_create::<Hash>(key)?
                .set(&text, &rng.bits().to_le_bytes(), &limits, rng);
        }
        b"s" => drop(db.get_or_create::<Set>(key)?.add(&text, &limits, rng)),
        b"z" => drop(
            db.get_or_create::<Zset>(key)?
                .set(&text, rng.below(3) as f64, &limits, rng),
        ),
        _ => db
            .get_or_create::<List>(key)?
            .push(End::Left, &text, &limits),
    }
    Ok(())
}

#[test]
fn very_large_collections_are_frozen_instead_of_delaying_writes() -> Result<(), crate::WrongType> {
    let (mut dbs, mut rng) = (Databases::new(1, Layout::ByHash, 1), Rng::new(1));
    let db = &mut dbs[0];
    let uncompressed = || Box::new(RdbKeyEncoder::new(Compression::None, SaveUsage::No));
    for key in [&b"h"[..], b"s", b"z", b"l"] {
        (0..500).try_for_each(|n| write_element(db, key, n, &mut rng))?;
        db.start_snapshot(0, uncompressed(), 1 << 20);
        while !db.advance_snapshot(usize::MAX) {}
        let expected = db.snapshot.take_saved();
        db.snapshot.finish();
        // The first write comes when the value is partly saved.
        db.start_snapshot(0, uncompressed(), 1 << 20);
        let mut steps = 0;
        while !db.advance_snapshot(100_000) {
            assert!(!db.write_must_wait_for_snapshot(key));
            write_element(db, key, rng.below(1000), &mut rng)?;
            steps += 1;
            if steps == 100 {
                db.delete(key);
            }
        }
        assert!(steps > 100 && db.snapshot.take_saved() == expected);
        db.snapshot.finish();
        db.delete(key);
    }
    Ok(())
}
