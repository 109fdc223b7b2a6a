//! RDB round-trip tests for path hashes.

use std::ops::Bound::Unbounded;

use super::super::{ChecksumMode, Compression, Verify, Writer, crc64, dump, restore};
use super::{for_each_key, load};
use crate::{Databases, Hash, Layout, PathHash, Rng, Thresholds, Value, ValueRef};

type Paths = Vec<(Vec<u8>, Vec<(Vec<u8>, Vec<u8>)>, &'static str)>;

fn contents(hash: &PathHash) -> Paths {
    let fields = |fields: &Hash| {
        let pairs = fields.iter().map(|(f, v)| (f.to_vec(), v.to_vec()));
        let mut pairs: Vec<_> = pairs.collect();
        pairs.sort();
        pairs
    };
    let paths = hash.iter_from(Unbounded);
    let paths = paths.map(|(path, hash)| (path.to_vec(), fields(hash), hash.encoding()));
    paths.collect()
}

/// Builds a sample with the empty path, long paths, and a path with many fields.
fn sample() -> PathHash {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), PathHash::default());
    for n in 0..700_usize {
        let path = match n % 3 {
            0 => Vec::new(),
            1 => format!("/a/{}", n % 7).into_bytes(),
            _ => vec![255; n],
        };
        let field = n.to_string().into_bytes();
        let pair = [(field.as_slice(), b"value".as_slice())].into_iter();
        hash.set(&path, pair, &limits, &mut rng);
    }
    hash
}

fn payload(rdb_type: u8, body: &[u8]) -> Vec<u8> {
    let mut payload = [&[rdb_type], body, &[81, 0]].concat();
    let sum = crc64::checksum(&payload);
    payload.extend_from_slice(&sum.to_le_bytes());
    payload
}

#[test]
fn payloads_match_valkey() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let mut hash = PathHash::default();
    for path in [b"p".as_slice(), b""] {
        hash.set(
            path,
            [(&b"f"[..], &b"v"[..])].into_iter(),
            &limits,
            &mut rng,
        );
    }
    let mut written = Vec::new();
    dump(ValueRef::PathHash(&hash), Compression::Lzf, &mut written);
    assert_eq!(
        written,
        payload(23, b"\x02\0\x01\x01f\x01v\x01p\x01\x01f\x01v")
    );
    for hash in [hash, sample()] {
        let mut written = Vec::new();
        dump(ValueRef::PathHash(&hash), Compression::Lzf, &mut written);
        let read = restore(&written, &limits, &mut rng, Verify::Yes);
        let Ok(Value::PathHash(read)) = read else {
            panic!("expected a path hash, got {read:?}")
        };
        assert_eq!(contents(&read), contents(&hash));
        assert_eq!(read.fields(), hash.fields());
    }
}

#[test]
fn rejects_corrupt_payloads() {
    for body in [
        &b"\0"[..],
        b"\x01\x01p\0",
        b"\x02\x01p\x01\x01f\x01v\x01p\x01\x01f\x01v",
        b"\x01\x01p\x02\x01f\x01v\x01f\x01v",
        b"\x02\x01p\x01\x01f\x01v",
        b"\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01p",
    ] {
        let payload = payload(23, body);
        let read = restore(
            &payload,
            &Thresholds::default(),
            &mut Rng::new(1),
            Verify::Yes,
        );
        assert!(read.is_err(), "{body:?}");
    }
}

#[test]
fn path_hashes_require_version_81() {
    let mut dbs = Databases::new(1, Layout::ByHash, 1);
    let mut ttl_hash = Hash::default();
    ttl_hash.set(b"f", b"v", &Thresholds::default(), &mut Rng::new(1));
    ttl_hash.set_expiry(b"f", Some(1 << 40));
    dbs[0].insert(b"hash", Value::Hash(ttl_hash), None);
    assert_eq!(dbs.rdb_version(), 12);
    dbs[0].insert(b"paths", Value::PathHash(sample()), None);
    let version = dbs.rdb_version();
    let mut writer =
        Writer::with_version(version, Vec::new(), Compression::Lzf, ChecksumMode::Crc64);
    writer.select(0, 2, 0).expect("write to memory");
    for_each_key(&dbs[0], &mut |stored| {
        writer.entry(stored).expect("write to memory")
    });
    let bytes = writer.finish().expect("write to memory");
    assert!(bytes.starts_with(b"REDIS0081"));
    let (mut loaded, _) = load(&bytes[..], Verify::Yes).expect("valid RDB file");
    let read = loaded[0].get_as::<PathHash>(b"paths").expect("a path hash");
    assert_eq!(contents(read.expect("key exists")), contents(&sample()));
    assert_eq!(
        loaded[0].field_expiry.len(),
        1,
        "Redis types load from the same file"
    );
    dbs[0].take_all();
    assert_eq!(dbs.rdb_version(), 10);
}
