//! RDB tests for hashes with field TTLs.

use super::super::{
    Assembly, Compression, Entries, Family, Sum, Usage, UsageKept, Verify, dump, dump_for, restore,
};
use super::load;
use crate::db::{Form, Position};
use crate::{Databases, Hash, Layout, Rng, Stored, Thresholds, Value, ValueRef};

type Fields = Vec<(Vec<u8>, Vec<u8>, Option<i64>)>;

fn all(hash: &Hash) -> Fields {
    let (mut all, mut cursor) = (Fields::new(), 0);
    loop {
        cursor = hash.scan_all(cursor, &mut |(field, value, time)| {
            all.push((field.to_vec(), value.to_vec(), time));
        });
        if cursor == 0 {
            all.sort();
            return all;
        }
    }
}

/// Builds a hash in which two of every three fields have a TTL.
fn timed(count: usize, longest: usize) -> Hash {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    for n in 0..count {
        let (field, value) = (format!("field {n}"), vec![b'v'; n * 7 % longest]);
        hash.set(field.as_bytes(), &value, &limits, &mut rng);
        let time = (1 << 40) + (n * 31 % 50) as i64;
        hash.set_time(field.as_bytes(), (n % 3 > 0).then_some(time));
    }
    hash
}

#[test]
fn payloads_are_of_the_version_that_the_hash_needs() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    for (mut hash, number) in [
        (timed(5, 10), 25),
        (timed(40, 200), 24),
        (timed(600, 9), 24),
    ] {
        let mut payload = Vec::new();
        dump(ValueRef::Hash(&hash), Compression::Lzf, &mut payload);
        let version = payload[payload.len() - 10];
        assert_eq!((payload[0], version), (number, 12));
        let read = restore(&payload, &limits, &mut rng, Verify::Yes);
        let Ok(Value::Hash(read)) = read else {
            panic!("a hash: {read:?}")
        };
        assert_eq!(all(&read), all(&hash));
        assert_eq!(read.encoding(), hash.encoding());
        for (field, ..) in all(&hash) {
            hash.set_time(&field, None);
        }
        payload.clear();
        dump(ValueRef::Hash(&hash), Compression::Lzf, &mut payload);
        let version = payload[payload.len() - 10];
        assert_eq!((payload[0], version), (4, 10), "older servers read it");
        let read = restore(&payload, &limits, &mut rng, Verify::Yes);
        assert!(matches!(read, Ok(Value::Hash(read)) if all(&read) == all(&hash)));
    }
}

#[test]
fn a_payload_for_valkey_differs_only_where_a_field_has_a_time() {
    let payload = |family, hash: &Hash| {
        let mut payload = Vec::new();
        dump_for(
            family,
            ValueRef::Hash(hash),
            Compression::None,
            &mut payload,
        );
        payload.truncate(payload.len() - 8);
        payload
    };
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    hash.set(b"f", b"v", &limits, &mut rng);
    hash.set(b"g", b"w", &limits, &mut rng);
    assert_eq!(
        payload(Family::Valkey, &hash),
        payload(Family::Redis, &hash)
    );
    hash.set_time(b"f", Some(7));
    assert_eq!(
        payload(Family::Valkey, &hash),
        b"\x16\x02\x01f\x01v\x07\0\0\0\0\0\0\0\x01g\x01w\xff\xff\xff\xff\xff\xff\xff\xff\x50\0"
    );
}

#[test]
fn files_written_in_parts_hold_every_time() {
    let hashes = [timed(5, 10), timed(3_000, 40), timed(4, 400_000)];
    let mut dbs = Databases::new(1, Layout::Whole, 1);
    assert_eq!(dbs.rdb_version(), 10);
    for (n, hash) in hashes.iter().enumerate() {
        dbs[0].insert(n.to_string().as_bytes(), Value::Hash(hash.clone()), None);
    }
    let families = [
        (Family::Redis, b"REDIS0012"),
        (Family::Valkey, b"VALKEY080"),
    ];
    let parts = [1, 100, 70_000, usize::MAX];
    let cases = families
        .iter()
        .flat_map(|family| parts.map(|most| (family, most)));
    for ((family, first_line), most) in cases {
        let version = family.version_for(dbs.rdb_version());
        let mut file = Assembly::new(version, Sum::Crc64);
        let mut form = Entries::of_version(version, Compression::None, UsageKept::No);
        let mut out = Vec::new();
        for (n, hash) in hashes.iter().enumerate() {
            let key = n.to_string();
            let stored = Stored {
                key: key.as_bytes(),
                value: ValueRef::Hash(hash),
                expire_at: None,
                usage: Usage::Unknown,
                is_kept: false,
            };
            let (mut at, mut work) = (Position::default(), most);
            while !form.write(stored, &mut at, &mut work, &mut out) {
                work = most;
            }
        }
        file.entries(0, &out);
        let bytes = file.finish();
        assert!(bytes.starts_with(*first_line));
        let (mut loaded, _) = load(&bytes[..], Verify::Yes).expect("a good file");
        assert_eq!(loaded[0].timed_keys(), 3);
        for (n, hash) in hashes.iter().enumerate() {
            let read = loaded[0].hash(n.to_string().as_bytes());
            let read = read.expect("a hash").expect("it is there");
            assert!(all(read) == all(hash), "hash {n}, parts of {most}");
        }
    }
}

#[test]
fn times_that_cannot_be_are_refused_or_long_over() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let mut read = |least: i64, time: &[u8]| {
        let field = b"\x01f\x01v".as_slice();
        let mut payload = [&[24], &least.to_le_bytes()[..], &[1], time, field].concat();
        payload.extend([12, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        let value = restore(&payload, &limits, &mut rng, Verify::Yes);
        value.map(|value| match value {
            Value::Hash(hash) => hash.time(b"f"),
            _ => panic!("a hash"),
        })
    };
    assert_eq!(read(50, &[8]).expect("sound"), Some(Some(57)));
    assert_eq!(read(-50, &[8]).expect("sound"), Some(Some(1)));
    assert!(read(i64::MAX, &[8]).is_err());
    assert!(read(50, &[0x81, 255, 255, 255, 255, 255, 255, 255, 255]).is_err());
}
