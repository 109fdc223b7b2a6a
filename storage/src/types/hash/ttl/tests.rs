use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// The expected value and expiry of each field.
type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>;

fn contents(hash: &Hash) -> Model {
    let (mut contents, mut cursor) = (Model::new(), 0);
    loop {
        cursor = hash.scan_all(cursor, &mut |(field, value, expiry)| {
            contents.insert(field.to_vec(), (value.to_vec(), expiry));
        });
        if cursor == 0 {
            return contents;
        }
    }
}

fn fields(hash: &Hash) -> Vec<Vec<u8>> {
    hash.iter().map(|(field, _)| field.to_vec()).collect()
}

/// Compares the hash, and `field` in particular, with the model at `now_ms`.
fn compare(hash: &Hash, model: &Model, now_ms: i64, field: &[u8], rng: &mut Rng) {
    let is_expired = |expiry: &Option<i64>| expiry.is_some_and(|at| at <= now_ms);
    let expiries = || model.values().map(|(_, expiry)| expiry);
    let expired = expiries().filter(|expiry| is_expired(expiry)).count();
    assert_eq!((hash.len(), hash.count_expired()), (model.len(), expired));
    assert_eq!(hash.min_expiry(), expiries().flatten().min().copied());
    let probe = model.get(field).filter(|(_, expiry)| !is_expired(expiry));
    assert_eq!(
        hash.get(field).map(StrRef::to_vec),
        probe.map(|p| p.0.clone())
    );
    assert_eq!(hash.expiry(field), probe.map(|p| p.1));
    assert_eq!(hash.contains(field), probe.is_some());
    assert_eq!(fields(hash).len(), hash.live_len());
    let mut sampled = BTreeSet::new();
    hash.sample(7, rng, &mut |(field, _)| {
        assert!(sampled.insert(field.to_vec()));
        assert!(!is_expired(&model[&field.to_vec()].1));
    });
    assert_eq!(sampled.len(), hash.live_len().min(7));
    assert_eq!(hash.random(rng).is_some(), hash.live_len() > 0);
}

#[test]
fn matches_map_in_all_encodings() {
    let mut encodings = BTreeSet::new();
    for seed in 0..40 {
        let (mut rng, mut hash, mut model) = (Rng::new(seed), Hash::default(), Model::new());
        let limits = Thresholds {
            hash_max_listpack_entries: [10, 64, 512][rng.below(3)],
            ..Thresholds::default()
        };
        let mut now_ms = 1;
        for step in 0..1_200 {
            let field = match rng.below(2) {
                0 => rng.below(90).to_string().into_bytes(),
                _ => format!("field {}", rng.below(90)).into_bytes(),
            };
            let value = vec![b'v'; rng.below(if seed % 4 == 0 { 70 } else { 20 })];
            match rng.below(9) {
                0..3 => {
                    let old = model.insert(field.clone(), (value.clone(), None));
                    assert_eq!(hash.set(&field, &value, &limits, &mut rng), old.is_none());
                }
                3 => {
                    let expiry = model.get(&field).and_then(|(_, expiry)| *expiry);
                    let old = model.insert(field.clone(), (value.clone(), expiry));
                    let is_new = hash.set_keeping_ttl(&field, &value, &limits, &mut rng);
                    assert_eq!(is_new, old.is_none());
                }
                4 | 5 => {
                    let expiry = (rng.below(4) > 0).then(|| now_ms + rng.below(40) as i64);
                    hash.set_expiry(&field, expiry);
                    if let Some(entry) = model.get_mut(&field) {
                        entry.1 = expiry;
                    }
                }
                6 => assert_eq!(hash.remove(&field), model.remove(&field).is_some()),
                7 => now_ms += rng.below(5) as i64,
                _ => {
                    let (limit, mut taken) = (1 + rng.below(5), Vec::new());
                    hash.remove_expired(limit, &mut taken);
                    assert!(taken.len() <= limit, "seed {seed} step {step}");
                    for field in taken {
                        let (_, expiry) = model.remove(&field).expect("field is in the model");
                        assert!(expiry.is_some_and(|at| at <= now_ms));
                    }
                }
            }
            hash.set_clock(now_ms);
            encodings.insert(hash.encoding());
            compare(&hash, &model, now_ms, &field, &mut rng);
        }
        assert_eq!(contents(&hash), model, "seed {seed}");
        let mut copy = hash.clone();
        assert_eq!(contents(&copy), model, "seed {seed}");
        let mut taken = Vec::new();
        copy.set_clock(i64::MAX);
        copy.remove_expired(usize::MAX, &mut taken);
        assert!(contents(&copy).values().all(|(_, expiry)| expiry.is_none()));
    }
    let expected = ["hashtable", "listpack", "listpackex"];
    assert!(encodings.iter().eq(&expected), "{encodings:?}");
}

/// HGETALL of a small hash returns this order in Redis 8.10.
#[test]
fn packed_fields_are_ordered_by_expiry() {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    for field in ["a", "b", "c", "d", "e"] {
        hash.set(field.as_bytes(), b"v", &limits, &mut rng);
    }
    let order = |hash: &Hash| String::from_utf8(fields(hash).concat()).expect("ASCII field names");
    hash.set_expiry(b"c", Some(50));
    hash.set_expiry(b"a", Some(50));
    assert_eq!(order(&hash), "acbde");
    hash.set_expiry(b"e", Some(40));
    assert_eq!(order(&hash), "eacbd");
    hash.set(b"c", b"w", &limits, &mut rng);
    assert_eq!(order(&hash), "eabdc");
    hash.set(b"b", b"w", &limits, &mut rng);
    hash.set_keeping_ttl(b"a", b"w", &limits, &mut rng);
    assert_eq!(order(&hash), "eabdc");
    hash.set_expiry(b"e", None);
    assert_eq!(order(&hash), "abdce");
    assert_eq!(hash.encoding(), "listpackex");
}

#[test]
fn from_triples_validates_and_sorts() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let mut load = |elements: &[&str]| {
        let pack: Listpack = elements.iter().collect();
        Hash::from_triples(pack, &limits, &mut rng)
    };
    let hash = load(&["a", "1", "0", "b", "2", "9", "c", "3", "7"]).expect("valid triples");
    assert_eq!(fields(&hash), [b"c".to_vec(), b"b".to_vec(), b"a".to_vec()]);
    assert_eq!(hash.min_expiry(), Some(7));
    for damaged in [
        &[][..],
        &["a", "1"],
        &["a", "1", "x"],
        &["a", "1", "-5"],
        &["a", "1", "5", "a", "1", "6"],
    ] {
        assert!(load(damaged).is_none(), "{damaged:?}");
    }
    let long = "x".repeat(65);
    let hash = load(&["a", &long, "5"]).expect("valid triples");
    assert_eq!((hash.encoding(), hash.min_expiry()), ("hashtable", Some(5)));
}

/// An O(n) conversion would stall other clients.
#[test]
fn first_ttl_does_not_rebuild_table() {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    for n in 0..1_000 {
        hash.set(format!("field {n}").as_bytes(), b"text", &limits, &mut rng);
    }
    let address = |hash: &Hash| match hash.get(b"field 7") {
        Some(StrRef::Bytes(value)) => value.as_ptr(),
        _ => panic!("expected a string value"),
    };
    let before = address(&hash);
    hash.set_expiry(b"field 8", Some(5));
    assert_eq!((hash.min_expiry(), address(&hash)), (Some(5), before));
}
