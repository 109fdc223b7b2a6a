use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// The expected value and expiry of each field.
type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<i64>)>;

fn all(hash: &Hash) -> Model {
    let (mut all, mut cursor) = (Model::new(), 0);
    loop {
        cursor = hash.scan_all(cursor, &mut |(field, value, time)| {
            all.insert(field.to_vec(), (value.to_vec(), time));
        });
        if cursor == 0 {
            return all;
        }
    }
}

fn fields(hash: &Hash) -> Vec<Vec<u8>> {
    hash.iter().map(|(field, _)| field.to_vec()).collect()
}

/// Compares the hash, and `field` in particular, with the model at `now_ms`.
fn compare(hash: &Hash, model: &Model, now_ms: i64, field: &[u8], rng: &mut Rng) {
    let is_over = |time: &Option<i64>| time.is_some_and(|at| at <= now_ms);
    let times = || model.values().map(|(_, time)| time);
    let due = times().filter(|time| is_over(time)).count();
    assert_eq!((hash.len(), hash.due()), (model.len(), due));
    assert_eq!(hash.nearest_time(), times().flatten().min().copied());
    let probe = model.get(field).filter(|(_, time)| !is_over(time));
    assert_eq!(
        hash.get(field).map(StrRef::to_vec),
        probe.map(|p| p.0.clone())
    );
    assert_eq!(hash.time(field), probe.map(|p| p.1));
    assert_eq!(hash.contains(field), probe.is_some());
    assert_eq!(fields(hash).len(), hash.living());
    let mut sampled = BTreeSet::new();
    hash.sample(7, rng, &mut |(field, _)| {
        assert!(sampled.insert(field.to_vec()));
        assert!(!is_over(&model[&field.to_vec()].1));
    });
    assert_eq!(sampled.len(), hash.living().min(7));
    assert_eq!(hash.random(rng).is_some(), hash.living() > 0);
}

#[test]
fn a_hash_with_times_behaves_like_a_map_through_all_forms() {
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
                    let time = model.get(&field).and_then(|(_, time)| *time);
                    let old = model.insert(field.clone(), (value.clone(), time));
                    let is_new = hash.set_value(&field, &value, &limits, &mut rng);
                    assert_eq!(is_new, old.is_none());
                }
                4 | 5 => {
                    let time = (rng.below(4) > 0).then(|| now_ms + rng.below(40) as i64);
                    hash.set_time(&field, time);
                    if let Some(entry) = model.get_mut(&field) {
                        entry.1 = time;
                    }
                }
                6 => assert_eq!(hash.remove(&field), model.remove(&field).is_some()),
                7 => now_ms += rng.below(5) as i64,
                _ => {
                    let (most, mut taken) = (1 + rng.below(5), Vec::new());
                    hash.take_due(most, &mut taken);
                    assert!(taken.len() <= most, "seed {seed} step {step}");
                    for field in taken {
                        let (_, time) = model.remove(&field).expect("it was there");
                        assert!(time.is_some_and(|at| at <= now_ms));
                    }
                }
            }
            hash.set_clock(now_ms);
            encodings.insert(hash.encoding());
            compare(&hash, &model, now_ms, &field, &mut rng);
        }
        assert_eq!(all(&hash), model, "seed {seed}");
        let mut copy = hash.clone();
        assert_eq!(all(&copy), model, "seed {seed}");
        let mut taken = Vec::new();
        copy.set_clock(i64::MAX);
        copy.take_due(usize::MAX, &mut taken);
        assert!(all(&copy).values().all(|(_, time)| time.is_none()));
    }
    let expected = ["hashtable", "listpack", "listpackex"];
    assert!(encodings.iter().eq(&expected), "{encodings:?}");
}

/// HGETALL of a small hash returns this order in Redis 8.10.
#[test]
fn packed_fields_stand_in_the_order_of_their_times() {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    for field in ["a", "b", "c", "d", "e"] {
        hash.set(field.as_bytes(), b"v", &limits, &mut rng);
    }
    let order = |hash: &Hash| String::from_utf8(fields(hash).concat()).expect("letters");
    hash.set_time(b"c", Some(50));
    hash.set_time(b"a", Some(50));
    assert_eq!(order(&hash), "acbde");
    hash.set_time(b"e", Some(40));
    assert_eq!(order(&hash), "eacbd");
    hash.set(b"c", b"w", &limits, &mut rng);
    assert_eq!(order(&hash), "eabdc");
    hash.set(b"b", b"w", &limits, &mut rng);
    hash.set_value(b"a", b"w", &limits, &mut rng);
    assert_eq!(order(&hash), "eabdc");
    hash.set_time(b"e", None);
    assert_eq!(order(&hash), "abdce");
    assert_eq!(hash.encoding(), "listpackex");
}

#[test]
fn packed_bytes_of_others_are_checked_and_put_in_order() {
    let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
    let mut of = |elements: &[&str]| {
        let pack: Listpack = elements.iter().collect();
        Hash::from_triples(pack, &limits, &mut rng)
    };
    let hash = of(&["a", "1", "0", "b", "2", "9", "c", "3", "7"]).expect("sound");
    assert_eq!(fields(&hash), [b"c".to_vec(), b"b".to_vec(), b"a".to_vec()]);
    assert_eq!(hash.nearest_time(), Some(7));
    for damaged in [
        &[][..],
        &["a", "1"],
        &["a", "1", "x"],
        &["a", "1", "-5"],
        &["a", "1", "5", "a", "1", "6"],
    ] {
        assert!(of(damaged).is_none(), "{damaged:?}");
    }
    let long = "x".repeat(65);
    let hash = of(&["a", &long, "5"]).expect("sound");
    assert_eq!(
        (hash.encoding(), hash.nearest_time()),
        ("hashtable", Some(5))
    );
}

/// An O(n) conversion would stall other clients.
#[test]
fn the_first_time_moves_no_pair_of_a_table() {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    for n in 0..1_000 {
        hash.set(format!("field {n}").as_bytes(), b"text", &limits, &mut rng);
    }
    let place = |hash: &Hash| match hash.get(b"field 7") {
        Some(StrRef::Bytes(value)) => value.as_ptr(),
        _ => panic!("a text"),
    };
    let before = place(&hash);
    hash.set_time(b"field 8", Some(5));
    assert_eq!((hash.nearest_time(), place(&hash)), (Some(5), before));
}
