//! Filters and sketches: damaged input is refused or usable, and estimates keep their guarantees.

use std::num::NonZeroU32;

use almandine_storage::formats::rdb::{self, Compression, Verify};
use almandine_storage::types::probabilistic::{Chunked, CuckooShape, Grid, Quota};
use almandine_storage::{Bloom, CountMin, Cuckoo, Rng, TDigest, Thresholds, TopK, Value};
use almandine_tests::contents::{Content, filters_and_sketches};

use crate::{FuzzRng, inputs};

const QUOTA: Quota<'_> = &|bytes| bytes < 1 << 16;

fn restore(payload: &[u8]) -> Option<Value> {
    rdb::restore(
        payload,
        &Thresholds::default(),
        &mut Rng::new(0),
        Verify::No,
    )
    .ok()
}

fn dump(value: &Value) -> Vec<u8> {
    let mut payload = Vec::new();
    rdb::dump(value.as_value_ref(), Compression::None, &mut payload);
    payload
}

fn damaged(mut bytes: Vec<u8>, rng: &mut FuzzRng) -> Vec<u8> {
    for _ in 0..rng.below(3) {
        let end = [bytes.len(), bytes.len().min(64)][rng.below(2)];
        bytes[rng.below(end)] = [0, 1, 0x7f, 0xff, rng.below(256) as u8][rng.below(5)];
    }
    bytes
}

/// Writes and reads an item, and describes the results.
fn exercise(value: &mut Value, number: u8) -> String {
    let item = &[number, 0][..usize::from(number % 3)];
    match value {
        Value::Bloom(it) => format!("{:?}", (it.add(item, QUOTA), it.capacity())),
        Value::Cuckoo(it) => format!("{:?}", (it.add(item, 8, QUOTA), it.remove(&[number]))),
        Value::CountMin(it) => it.add(item, 3).to_string(),
        Value::TopK(it) => format!("{:?}", (it.add(item, 3), it.count(item), it.list())),
        Value::TDigest(it) => {
            let added =
                it.add(&[[f64::MAX, f64::MIN, -0.0, number.into()][usize::from(number % 4)]]);
            let estimates = it
                .quantiles()
                .map(|it| (it.quantile(f64::from(number) / 255.0), it.cdf(1.5)));
            format!("{added:?} {estimates:?}")
        }
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn damaged_value_is_refused_or_behaves_like_its_reloaded_copy() {
    let samples = filters_and_sketches().into_values();
    let payloads = samples.filter_map(|state| match state.content {
        Content::Dumped(payload) if payload.len() < 4096 => Some(payload),
        _ => None,
    });
    let payloads: Vec<Vec<u8>> = payloads.collect();
    for seed in inputs(3000) {
        eprintln!("seed {seed}");
        let rng = &mut FuzzRng::new(seed);
        let payload = &payloads[rng.below(payloads.len())];
        let original = restore(payload).expect("a valid sample");
        let loaded = match (&original, rng.below(2)) {
            (Value::Bloom(it), 0) => Bloom::from_header(&damaged(it.header(), rng), QUOTA)
                .ok()
                .map(Value::Bloom),
            (Value::Cuckoo(it), 0) => Cuckoo::from_header(&damaged(it.header(), rng), QUOTA)
                .ok()
                .map(Value::Cuckoo),
            _ => restore(&damaged(payload.clone(), rng)),
        };
        let Some(mut value) = loaded.filter(|it| it.kind() == original.kind()) else {
            continue;
        };
        for number in rng.bytes(40) {
            let mut copy = restore(&dump(&value)).expect("a saved value loads");
            assert_eq!(exercise(&mut value, number), exercise(&mut copy, number));
            assert!(dump(&value) == dump(&copy), "{value:?}");
        }
    }
}

#[test]
fn added_items_are_never_missed_or_undercounted() {
    for seed in inputs(50) {
        let mut rng = FuzzRng::new(seed);
        let shape = CuckooShape {
            buckets: 16,
            bucket_size: 1 + rng.below(4) as u16,
            iterations: 20,
            expansion: 1,
        };
        let grid = Grid {
            width: 50,
            depth: 4,
        };
        let mut bloom = Bloom::new(20, 0.01, NonZeroU32::new(2), QUOTA).expect("a filter");
        let mut cuckoo = Cuckoo::new(shape, QUOTA).expect("a filter");
        let mut counts = CountMin::new(grid, QUOTA).expect("a sketch");
        let mut top = TopK::new(3, grid, 0.9, QUOTA).expect("a sketch");
        // About a tenth of the items are empty, which makes that the most frequent one.
        let items: Vec<Vec<u8>> = (0..400).map(|_| rng.bytes(10)).collect();
        for item in &items {
            bloom.add(item, QUOTA).expect("the filter grows");
            cuckoo
                .add(item, usize::MAX, QUOTA)
                .expect("the filter grows");
            counts.add(item, 1);
            top.add(item, 1);
        }
        for item in &items {
            let count = items.iter().filter(|it| *it == item).count();
            assert!(bloom.contains(item) && cuckoo.remove(item), "seed {seed}");
            assert!(counts.count(item) as usize >= count, "seed {seed}");
        }
        assert_eq!(top.list()[0].0, b"", "seed {seed}");
        assert_eq!(cuckoo.layers().len(), 1, "seed {seed}");
    }
}

#[test]
fn quantiles_are_close_to_the_exact_ones() {
    for seed in inputs(20) {
        let (mut rng, mut digest) = (FuzzRng::new(seed), TDigest::new(100));
        let mut values: Vec<f64> = (0..5000).map(|_| rng.below(100_000) as f64).collect();
        digest.add(&values).expect("the weight is small");
        values.sort_by(f64::total_cmp);
        let quantiles = digest.quantiles().expect("observations");
        for (rank, value) in values.iter().enumerate() {
            let fraction = rank as f64 / 5000.0;
            assert!(
                (quantiles.cdf(*value) - fraction).abs() < 0.05,
                "seed {seed}"
            );
            assert!(
                (quantiles.quantile(fraction) - value).abs() < 5000.0,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_long_top_k_list_contains_what_it_lists() {
    for seed in inputs(10) {
        let (mut rng, grid) = (
            FuzzRng::new(seed),
            Grid {
                width: 1000,
                depth: 3,
            },
        );
        let mut top = TopK::new(200, grid, 0.9, QUOTA).expect("a sketch");
        let items: Vec<_> = (0..2000).map(|_| rng.word(b"abcd", 7)).collect();
        for item in &items {
            top.add(item, 1 + rng.below(5) as u32);
        }
        let list = top.list();
        for item in &items {
            let listed = list.iter().filter(|(it, _)| it == item).count();
            assert_eq!(usize::from(top.contains(item)), listed, "seed {seed}");
        }
    }
}
