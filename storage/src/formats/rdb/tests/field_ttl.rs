//! RDB tests for hashes with field TTLs.

use super::super::{
    ChecksumMode, Compression, Family, RdbBuilder, RdbKeyEncoder, SaveUsage, Usage, Verify, dump,
    dump_for, restore,
};
use super::load;
use crate::{
    Databases, EncodeCursor, Hash, KeyEncoder, Layout, Rng, StoredKey, Thresholds, Value, ValueRef,
};

type Fields = Vec<(Vec<u8>, Vec<u8>, Option<i64>)>;

fn contents(hash: &Hash) -> Fields {
    let (mut contents, mut cursor) = (Fields::new(), 0);
    loop {
        cursor = hash.scan_all(cursor, &mut |(field, value, expiry)| {
            contents.push((field.to_vec(), value.to_vec(), expiry));
        });
        if cursor == 0 {
            contents.sort();
            return contents;
        }
    }
}

/// Builds a hash in which two of every three fields have a TTL.
fn hash_with_ttls(count: usize, longest: usize) -> Hash {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    for n in 0..count {
        let (field, value) = (format!("field {n}"), vec![b'v'; n * 7 % longest]);
        hash.set(field.as_bytes(), &value, &limits, &mut rng);
        let expiry = (1 << 40) + (n * 31 % 50) as i64;
        hash.set_expiry(field.as_bytes(), (n % 3 > 0).then_some(expiry));
    }
    hash
}

#[test]
fn payloads_use_minimum_version() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    for (mut hash, rdb_type) in [
        (hash_with_ttls(5, 10), 25),
        (hash_with_ttls(40, 200), 24),
        (hash_with_ttls(600, 9), 24),
    ] {
        let mut payload = Vec::new();
        dump(ValueRef::Hash(&hash), Compression::Lzf, &mut payload);
        let version = payload[payload.len() - 10];
        assert_eq!((payload[0], version), (rdb_type, 12));
        let read = restore(&payload, &limits, &mut rng, Verify::Yes);
        let Ok(Value::Hash(read)) = read else {
            panic!("expected a hash, got {read:?}")
        };
        assert_eq!(contents(&read), contents(&hash));
        assert_eq!(read.encoding(), hash.encoding());
        for (field, ..) in contents(&hash) {
            hash.set_expiry(&field, None);
        }
        payload.clear();
        dump(ValueRef::Hash(&hash), Compression::Lzf, &mut payload);
        let version = payload[payload.len() - 10];
        assert_eq!((payload[0], version), (4, 10), "older servers read it");
        let read = restore(&payload, &limits, &mut rng, Verify::Yes);
        assert!(matches!(read, Ok(Value::Hash(read)) if contents(&read) == contents(&hash)));
    }
}

#[test]
fn valkey_payload_differs_only_with_ttls() {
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
    hash.set_expiry(b"f", Some(7));
    assert_eq!(
        payload(Family::Valkey, &hash),
        b"\x16\x02\x01f\x01v\x07\0\0\0\0\0\0\0\x01g\x01w\xff\xff\xff\xff\xff\xff\xff\xff\x50\0"
    );
}

#[test]
fn incremental_files_keep_all_ttls() {
    let hashes = [
        hash_with_ttls(5, 10),
        hash_with_ttls(3_000, 40),
        hash_with_ttls(4, 400_000),
    ];
    let mut dbs = Databases::new(1, Layout::ByHash, 1);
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
        .flat_map(|family| parts.map(|step| (family, step)));
    for ((family, header), step) in cases {
        let version = family.version_for(dbs.rdb_version());
        let mut file = RdbBuilder::new(version, ChecksumMode::Crc64);
        let mut encoder = RdbKeyEncoder::with_version(version, Compression::None, SaveUsage::No);
        let mut out = Vec::new();
        for (n, hash) in hashes.iter().enumerate() {
            let key = n.to_string();
            let stored = StoredKey {
                key: key.as_bytes(),
                value: ValueRef::Hash(hash),
                expire_at: None,
                usage: Usage::Unknown,
                is_no_evict: false,
            };
            let (mut at, mut budget) = (EncodeCursor::default(), step);
            while !encoder.write(stored, &mut at, &mut budget, &mut out) {
                budget = step;
            }
        }
        file.entries(0, &out);
        let bytes = file.finish();
        assert!(bytes.starts_with(*header));
        let (mut loaded, _) = load(&bytes[..], Verify::Yes).expect("valid RDB file");
        assert_eq!(loaded[0].field_expiry.len(), 3);
        for (n, hash) in hashes.iter().enumerate() {
            let read = loaded[0].get_as::<Hash>(n.to_string().as_bytes());
            let read = read.expect("a hash").expect("key exists");
            assert!(
                contents(read) == contents(hash),
                "hash {n}, parts of {step}"
            );
        }
    }
}

#[test]
fn out_of_range_expiries_are_rejected_or_clamped() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let mut read = |min_expiry: i64, expiry: &[u8]| {
        let field = b"\x01f\x01v".as_slice();
        let mut payload = [&[24], &min_expiry.to_le_bytes()[..], &[1], expiry, field].concat();
        payload.extend([12, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        let value = restore(&payload, &limits, &mut rng, Verify::Yes);
        value.map(|value| match value {
            Value::Hash(hash) => hash.expiry(b"f"),
            _ => panic!("expected a hash"),
        })
    };
    assert_eq!(read(50, &[8]).expect("valid payload"), Some(Some(57)));
    assert_eq!(read(-50, &[8]).expect("valid payload"), Some(Some(1)));
    assert!(read(i64::MAX, &[8]).is_err());
    assert!(read(50, &[0x81, 255, 255, 255, 255, 255, 255, 255, 255]).is_err());
}
