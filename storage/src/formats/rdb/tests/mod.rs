//! Round-trip and corruption tests for RDB files and DUMP payloads.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::*;
use crate::types::array::{Array, MAX_INDEX};
use crate::types::list::End;
use crate::{
    Access, Databases, Db, Layout, List, Rng, Set, StoredKey, Thresholds, Value, ValueRef, Zset,
};

mod compatibility;
mod field_ttl;
mod path_hashes;
mod search;
mod vectors;

/// A value's contents in comparable form.
#[derive(Debug, Clone, PartialEq)]
enum Model {
    String(Vec<u8>),
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    Zset(Vec<(Vec<u8>, f64)>),
    /// The elements and the insert cursor.
    Array(Vec<(u64, Vec<u8>)>, Option<u64>),
}

/// Returns a value's contents and encoding name.
fn model(value: ValueRef<'_>) -> (Model, &'static str) {
    match value {
        ValueRef::Tagged(it) => (Model::String(it.text().to_vec()), "raw"),
        ValueRef::String(value) => (Model::String(value.to_vec()), "string"),
        ValueRef::List(value) => {
            let elements = value.iter().map(crate::StrRef::to_vec).collect();
            (Model::List(elements), value.encoding())
        }
        ValueRef::Set(value) => {
            let mut members: Vec<_> = value.iter().map(crate::StrRef::to_vec).collect();
            members.sort();
            (Model::Set(members), value.encoding())
        }
        ValueRef::Hash(value) => {
            let pairs = value.iter().map(|(f, v)| (f.to_vec(), v.to_vec()));
            (Model::Hash(pairs.collect()), value.encoding())
        }
        ValueRef::Zset(value) => {
            let members = value.iter().map(|(member, score)| (member.to_vec(), score));
            (Model::Zset(members.collect()), value.encoding())
        }
        ValueRef::Array(value) => {
            let elements = value.range(0..=MAX_INDEX);
            let elements = elements.map(|(index, text)| (index, text.to_vec()));
            (
                Model::Array(elements.collect(), value.next()),
                "sliced-array",
            )
        }
        _ => {
            panic!("this type has separate tests")
        }
    }
}

/// All keys of a database with their encodings, expiry and usage.
type Contents = BTreeMap<Vec<u8>, ((Model, &'static str), Option<i64>, Usage)>;

fn contents(db: &Db) -> Contents {
    let mut all = BTreeMap::new();
    for_each_key(db, &mut |stored| {
        let rest = (model(stored.value), stored.expire_at, stored.usage);
        all.insert(stored.key.to_vec(), rest);
    });
    all
}

fn for_each_key(db: &Db, visit: &mut dyn FnMut(StoredKey<'_>)) {
    let mut cursor = 0;
    loop {
        cursor = db.scan_stored(cursor, &mut |key| {
            visit(key.with(key.value.warm().unwrap()))
        });
        if cursor == 0 {
            return;
        }
    }
}

/// Returns the `n`-th distinct element of one of six kinds.
fn element(kind: usize, n: usize) -> Vec<u8> {
    match kind {
        0 => n.to_string().into_bytes(),
        1 => format!("-{}", n * 1_000_003 + 1).into_bytes(),
        2 => format!("short {n}").into_bytes(),
        3 => format!("{n:0>64}").into_bytes(),
        4 => format!("{n:x>65}").into_bytes(),
        _ => format!("{n:z>9000}").into_bytes(),
    }
}

/// Builds one collection of each type with `count` elements.
fn collections(kind: usize, count: usize, rng: &mut Rng) -> Vec<Value> {
    let limits = Thresholds::default();
    let (mut list, mut set) = (List::default(), Set::default());
    let (mut hash, mut zset) = (crate::Hash::default(), Zset::default());
    let mut array = Array::default();
    for n in 0..count {
        let element = element(kind, n);
        // Mix adjacent, nearby and distant indexes.
        array.set([1, 3, MAX_INDEX / count as u64][n % 3] * n as u64, &element);
        array.seek(n as u64);
        list.push(End::Right, &element, &limits);
        set.add(&element, &limits, rng);
        hash.set(&element, &self::element(kind, n + 1), &limits, rng);
        let score = match n % 4 {
            0 => n as f64,
            1 => n as f64 / 7.0 - 100.0,
            2 => f64::INFINITY,
            _ => -1e300,
        };
        zset.set(&element, score, &limits, rng);
    }
    vec![
        Value::List(list),
        Value::Set(set),
        Value::Hash(hash),
        Value::Zset(zset),
        Value::Array(array),
    ]
}

/// Builds databases with values of many sizes and encodings.
fn database() -> Databases {
    let mut dbs = Databases::new(3, Layout::ByHash, 9);
    dbs.set_now(
        1_700_000_000_000,
        Access::Lru {
            now_s: 1_700_000_000,
        },
    );
    let mut rng = Rng::new(11);
    for kind in 0..6 {
        for count in [1, 2, 3, 127, 128, 129, 511, 512, 513, 600] {
            if kind == 5 && count > 129 {
                continue;
            }
            for (type_number, value) in collections(kind, count, &mut rng).into_iter().enumerate() {
                let key = format!("{type_number}:{kind}:{count}").into_bytes();
                let expire_at = (count % 2 == 0).then_some(1_800_000_000_000 + count as i64);
                dbs[type_number % 2].load(&key, value, expire_at, Usage::Idle(count as u64));
            }
        }
    }
    for (n, text) in strings().into_iter().enumerate() {
        dbs[2].insert(
            format!("string {n}").as_bytes(),
            Value::String(text.clone()),
            None,
        );
        if text.len() < 1000 {
            dbs[2].insert(&text, Value::String(b"as a key".to_vec()), None);
        }
    }
    dbs
}

fn strings() -> Vec<Vec<u8>> {
    let numbers = [
        "0",
        "-1",
        "127",
        "128",
        "-129",
        "32768",
        "2147483647",
        "2147483648",
    ];
    let odd = [
        "",
        "007",
        "-0",
        "+1",
        "1e3",
        "9223372036854775807",
        "-9223372036854775808",
    ];
    let mut rng = Rng::new(5);
    let mut noise = |len: usize| (0..len).map(|_| rng.bits() as u8).collect::<Vec<u8>>();
    let noise = [20, 21, 63, 64, 16_383, 16_384, 65_536, 65_537, 3 << 20].map(&mut noise);
    let repeated =
        [19, 20, 21, 22, 44, 45, 300, 1280, 1281, 70_000, 5 << 20].map(|n| vec![b'r'; n]);
    let texts = numbers
        .into_iter()
        .chain(odd)
        .map(|text| text.as_bytes().to_vec());
    texts.chain(noise).chain(repeated).collect()
}

/// Writes all databases to a file, with AUX fields and a function.
fn file(dbs: &Databases, compression: Compression, checksum_mode: ChecksumMode) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), compression, checksum_mode);
    writer.aux(b"redis-ver", b"7.4.0").unwrap();
    writer.aux(b"ctime", b"1700000000").unwrap();
    writer.function(b"#!lua name=lib\n -- code").unwrap();
    for (number, db) in dbs.iter().enumerate() {
        writer.select(number, db.len(), db.expires()).unwrap();
        for_each_key(db, &mut |stored| writer.entry(stored).unwrap());
    }
    writer.finish().unwrap()
}

/// Loads a file. Returns the databases and the non-key items.
fn load(source: impl Read, verify: Verify) -> Result<(Databases, Vec<String>), Error> {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(2));
    let mut dbs = Databases::new(16, Layout::ByHash, 3);
    dbs.set_now(
        1_700_000_000_000,
        Access::Lru {
            now_s: 1_700_000_000,
        },
    );
    let (mut items, mut reader) = (Vec::new(), Reader::new(source, &limits, &mut rng, verify)?);
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Entry(entry) => {
                let db = &mut dbs[entry.db as usize % 16];
                db.load(entry.key, entry.value, entry.expire_at, entry.usage);
            }
            other => items.push(format!("{other:?}")),
        }
    }
    Ok((dbs, items))
}

/// A reader that limits the bytes returned per call.
struct ShortReads<'a>(&'a [u8], usize);

impl Read for ShortReads<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.1.min(self.0.len()).min(out.len());
        out[..count].copy_from_slice(&self.0[..count]);
        self.0 = &self.0[count..];
        Ok(count)
    }
}

#[test]
fn files_round_trip_with_encodings() {
    let dbs = database();
    for (compression, checksum_mode) in [
        (Compression::Lzf, ChecksumMode::Crc64),
        (Compression::None, ChecksumMode::Crc64),
        (Compression::Lzf, ChecksumMode::Zeros),
    ] {
        let bytes = file(&dbs, compression, checksum_mode);
        assert!(bytes.starts_with(b"REDIS0010"));
        for read_size in [usize::MAX, 4_099] {
            let (loaded, items) =
                load(ShortReads(&bytes, read_size), Verify::Yes).expect("valid RDB file");
            for number in 0..3 {
                let (before, after) = (contents(&dbs[number]), contents(&loaded[number]));
                assert!(before.keys().eq(after.keys()));
                for (key, value) in before {
                    let key_text = key.escape_ascii().to_string();
                    assert_eq!(after[&key], value, "{:.60}", key_text);
                }
            }
            assert!(
                items[0].contains("Aux") && items[2].contains("Function"),
                "{items:?}"
            );
            assert_eq!(
                items.iter().filter(|item| item.contains("Sizes")).count(),
                3
            );
        }
    }
}

#[test]
fn compression_shrinks_files() {
    let dbs = database();
    let [small, large] = [Compression::Lzf, Compression::None]
        .map(|compression| file(&dbs, compression, ChecksumMode::Crc64).len());
    assert!(small * 2 < large, "{small} {large}");
}

#[test]
fn payloads_round_trip_with_encodings() {
    for number in 0..3 {
        let dbs = database();
        for_each_key(&dbs[number], &mut |stored| {
            let mut payload = b"kept".to_vec();
            dump(stored.value, Compression::Lzf, &mut payload);
            let limits = Thresholds::default();
            let value = restore(&payload[4..], &limits, &mut Rng::new(1), Verify::Yes);
            assert_eq!(
                model(value.expect("restore payload").as_value_ref()),
                model(stored.value)
            );
        });
    }
}

#[test]
fn returns_bytes_after_eof() {
    let mut bytes = Writer::new(Vec::new(), Compression::Lzf, ChecksumMode::Crc64)
        .finish()
        .unwrap();
    let len = bytes.len() as u64;
    bytes.extend_from_slice(b"*1\r\n$4\r\nPING\r\n");
    let limits = Thresholds::default();
    let mut reader = Reader::new(
        ShortReads(&bytes, 20),
        &limits,
        &mut Rng::new(1),
        Verify::Yes,
    )
    .expect("valid RDB header");
    assert!(reader.next_item().expect("read to EOF").is_none());
    assert!(reader.next_item().expect("still at EOF").is_none());
    assert_eq!((reader.offset(), reader.version()), (len, 10));
    let (mut rest, mut source) = reader.into_rest();
    source.read_to_end(&mut rest).unwrap();
    assert_eq!(rest, b"*1\r\n$4\r\nPING\r\n");
}

#[test]
fn writer_accepts_encoded_records() {
    let (mut encoder, mut records) = (Encoder::new(Compression::None), Vec::new());
    encoder.select(3, &mut records);
    let stored = StoredKey {
        key: b"k",
        value: ValueRef::String(crate::StrRef::Int(5)),
        expire_at: None,
        usage: Usage::Frequency(200),
        is_no_evict: false,
    };
    encoder.entry(stored, &mut records);
    let mut writer = Writer::new(Vec::new(), Compression::None, ChecksumMode::Crc64);
    writer.aux(b"a", b"b").unwrap();
    writer.write_encoded(&records).unwrap();
    let len = writer.len();
    let bytes = writer.finish().unwrap();
    assert_eq!(bytes.len() as u64, len + 9);
    let limits = Thresholds::default();
    let mut reader = Reader::new(&bytes[..], &limits, &mut Rng::new(1), Verify::Yes).unwrap();
    assert!(matches!(
        reader.next_item(),
        Ok(Some(Item::Aux {
            name: b"a",
            value: b"b"
        }))
    ));
    let Ok(Some(Item::Entry(entry))) = reader.next_item() else {
        panic!("expected a key")
    };
    assert_eq!((entry.db, entry.key), (3, &b"k"[..]));
    assert_eq!(entry.usage, Usage::Frequency(200));
}

#[test]
fn huge_counts_do_not_preallocate() {
    for body in [
        &b"\x01\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a"[..],
        b"\x02\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        b"\x04\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a\x01b",
        b"\x05\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        b"\x12\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01\x01a",
        b"\x00\x01k\x80\xff\xff\x00\x00text",
    ] {
        let bytes = [&b"REDIS0010"[..], body].concat();
        let error = load(&bytes[..], Verify::Yes).expect_err("truncated input");
        assert!(
            error
                .to_string()
                .contains("unexpected end of input in key \"k\""),
            "{error}"
        );
    }
}

#[test]
fn corrupt_files_never_panic() {
    let mut dbs = Databases::new(3, Layout::ByHash, 9);
    let mut rng = Rng::new(12);
    for kind in 0..5 {
        for (n, value) in collections(kind, 7, &mut rng).into_iter().enumerate() {
            dbs[0].insert(format!("{kind} {n}").as_bytes(), value, Some(5));
        }
    }
    for (n, value) in collections(2, 600, &mut rng).into_iter().enumerate() {
        dbs[1].insert(format!("large {n}").as_bytes(), value, None);
    }
    dbs[2].insert(b"text", Value::String(vec![b'x'; 300]), None);
    for compression in [Compression::Lzf, Compression::None] {
        let good = file(&dbs, compression, ChecksumMode::Crc64);
        assert!(load(&good[..], Verify::Yes).is_ok());
        for end in 0..good.len().min(3_000) {
            assert!(
                load(&good[..end], Verify::No).is_err(),
                "truncated at {end}"
            );
        }
        for round in 0..3_000 {
            let mut bad = good.clone();
            for _ in 0..=rng.below(3) {
                // Most of the structure is in the first part.
                let limit = if round % 4 == 0 { bad.len() } else { 2_500 };
                let at = 9 + rng.below(limit - 9);
                bad[at] ^= 1 << rng.below(8);
            }
            if let Ok((loaded, _)) = load(&bad[..], Verify::No) {
                loaded.iter().for_each(|db| drop(contents(db)));
            }
        }
    }
}
