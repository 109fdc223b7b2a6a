//! The digests that replicas compare with their primaries.

use almandine_storage::keyspace::digest::{self, Position};
use almandine_storage::types::list::End;
use almandine_storage::types::stream::{Group, Id, Pending};
use almandine_storage::{
    Array, Hash, Json, List, PathHash, Rng, Set, StoredKey, StrRef, Stream, Thresholds, Usage,
    ValueRef, Zset,
};

const LIMIT: usize = 2000;

/// Calls `check` with a value of each type that has 300 elements. `seed` determines the order of the hash tables.
fn for_each_value(seed: u64, mut check: impl FnMut(StoredKey<'_>)) {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(seed));
    let (mut list, mut set, mut hash) = (List::default(), Set::default(), Hash::default());
    let (mut zset, mut array, mut paths) = (Zset::default(), Array::default(), PathHash::default());
    let (mut stream, mut group) = (Stream::default(), Group::new(Id::MAX, None));
    for n in 1..=300 {
        let (text, id) = (format!("{n:070}").into_bytes(), Id { ms: n, seq: 0 });
        let pair = || [(text.as_slice(), b"value".as_slice())].into_iter();
        list.push(End::Right, &text, &limits);
        set.add(&text, &limits, &mut rng);
        hash.set(&text, b"value", &limits, &mut rng);
        hash.set_expiry(&text, Some(n as i64));
        zset.set(&text, n as f64, &limits, &mut rng);
        array.set(n * n, &text);
        paths.set(&text[69..], pair(), &limits, &mut rng);
        stream.push(id, pair(), &limits);
        let owner = group.add_consumer(&text, seed as i64);
        group.deliver(id, Pending::new(owner, 7, n));
    }
    stream.add_group(b"group", group);
    let text = format!("{:?}", [1_000_000_000; 300]);
    let json = Json::parse(text.as_bytes()).expect("valid JSON");
    for value in [
        ValueRef::String(StrRef::Bytes(text.as_bytes())),
        ValueRef::List(&list),
        ValueRef::Set(&set),
        ValueRef::Hash(&hash),
        ValueRef::Zset(&zset),
        ValueRef::Array(&array),
        ValueRef::PathHash(&paths),
        ValueRef::Stream(&stream),
        ValueRef::Json(&json),
    ] {
        check(StoredKey {
            key: b"key",
            value,
            expire_at: Some(1 << 40),
            usage: Usage::Idle(seed),
            is_no_evict: false,
        });
    }
}

/// A change would make nodes of different releases report a mismatch.
#[test]
fn digests_are_those_of_earlier_releases() {
    for seed in [1, 2] {
        let mut digests = Vec::new();
        for_each_value(seed, |entry| {
            let complete = digest::complete(entry, 1 << 20).expect("a small value");
            assert_eq!(digest::complete(entry, complete.cost), Some(complete));
            digests.push(format!("{:016x}/{}", complete.digest, complete.cost));
        });
        assert_eq!(
            digests,
            [
                "3f334e3d3a42064b/3600",
                "27309a70ca4bc7c8/328200",
                "ebd8eb9c4dd1a51e/328208",
                "41ffcaa6eb91675d/329708",
                "a1513dd02fa047c4/333908",
                "3b2add1f52cec426/330608",
                "32df359d6ef260b7/330008",
                "1d91541151de6241/1001577",
                "1b2e7b74bfb3ce10/3301"
            ]
        );
    }
}

#[test]
fn a_large_value_is_digested_in_parts_that_end() {
    for_each_value(1, |entry| {
        assert_eq!(digest::complete(entry, LIMIT), None);
        let (mut next, mut parts) = (Some(Position::default()), 0);
        while let Some(at) = next {
            let part = digest::part(entry, &at, LIMIT);
            assert!(digest::has_part(entry, &at, LIMIT, &part));
            (next, parts) = (part.next, parts + 1);
            assert!(parts < 1000, "{:?}", entry.value.kind());
        }
        assert!(parts > 1, "{:?}", entry.value.kind());
    });
}

#[test]
fn any_position_is_valid() {
    let numbers = [0, 1, 299, 300, 1 << 40, u64::MAX];
    for_each_value(1, |entry| {
        for (section, index) in numbers.iter().flat_map(|a| numbers.map(|b| (*a, b))) {
            for name in [vec![], vec![b'5'], vec![0xff; 16]] {
                let at = Position {
                    section,
                    index,
                    name,
                };
                let part = digest::part(entry, &at, LIMIT);
                assert!(digest::has_part(entry, &at, LIMIT, &part));
            }
        }
    });
}
