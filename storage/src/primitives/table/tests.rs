//! Tests the hash table.
//!
//! The first `BLOCK_MAX` buckets share one allocation. Later ones are in further allocations, called segments.

use std::collections::{BTreeMap, BTreeSet};

use super::segments::{LARGE_FROM, SMALL_SEGMENTS};
use super::*;
use crate::Rng;
use crate::primitives::pair::Pair;

/// Divides the sizes of the tests, because Miri runs them a thousand times more slowly.
pub(super) const SHRINK: u64 = if cfg!(miri) { 20 } else { 1 };

fn key(n: u64) -> Vec<u8> {
    format!("key:{n}").into_bytes()
}

#[test]
#[cfg_attr(miri, ignore = "needs native speed, and uses no pointers")]
fn segments_are_contiguous() {
    let mut expected = (0, 0);
    for index in BLOCK_MAX..1 << 18 {
        assert_eq!(locate(index), expected, "bucket {index}");
        expected.1 += 1;
        if expected.1 == size_of_segment(expected.0) {
            expected = (expected.0 + 1, 0);
        }
    }
    assert_eq!(locate(LARGE_FROM), (SMALL_SEGMENTS, 0));
}

#[test]
fn matches_map_while_resizing() {
    for seed in 0..4_u64.div_ceil(SHRINK) {
        let (mut rng, mut table, mut model) =
            (Rng::new(seed), Table::<Pair>::new(seed), BTreeMap::new());
        for step in 0..40_000 / SHRINK {
            let k = key(rng.bits() % (3_000 / SHRINK));
            let growing = (step * SHRINK / 8_000).is_multiple_of(2);
            if (rng.below(10) < 7) == growing {
                let value = step.to_string().into_bytes();
                let old = table
                    .insert(Pair::new(&k, &value))
                    .map(|pair| pair.value().to_vec());
                assert_eq!(old, model.insert(k, value), "seed {seed} step {step}");
            } else {
                let old = table.remove(&k).map(|pair| pair.value().to_vec());
                assert_eq!(old, model.remove(&k), "seed {seed} step {step}");
            }
            assert_eq!(table.len(), model.len());
        }
        let all: BTreeMap<_, _> = table
            .iter()
            .map(|pair| (pair.key().to_vec(), pair.value().to_vec()))
            .collect();
        assert_eq!(all, model, "seed {seed}");
    }
}

#[test]
fn scan_returns_stable_keys_during_resize() {
    for seed in 0..20 / SHRINK {
        let (mut rng, mut table) = (Rng::new(seed), Table::<Pair>::new(seed));
        let stable = 500 / SHRINK;
        for n in 0..stable {
            table.insert(Pair::new(&key(n), b""));
        }
        let (mut seen, mut cursor, mut fresh) = (BTreeSet::new(), 0, stable);
        loop {
            cursor = table.scan(cursor, &mut |pair| {
                seen.insert(pair.key().to_vec());
            });
            for _ in 0..rng.below(80) {
                if rng.below(3) < 2 {
                    fresh += 1;
                    table.insert(Pair::new(&key(fresh), b""));
                } else {
                    table.remove(&key(stable + 1 + rng.bits() % (fresh - stable + 1)));
                }
            }
            if cursor == 0 {
                break;
            }
            if table.len() as u64 > 8_000 / SHRINK {
                (stable + 1..=fresh).for_each(|n| drop(table.remove(&key(n))));
            }
        }
        assert!((0..stable).all(|n| seen.contains(&key(n))), "seed {seed}");
    }
}

#[test]
fn marks_survive_resize_and_drain() {
    const COUNT: u64 = 5_000 / SHRINK;
    let (mut table, marked) = (Table::<Pair>::new(7), COUNT.div_ceil(3) as usize);
    for n in 0..COUNT {
        table.insert(Pair::new(&key(n), b""));
        let hash = table.hash(&key(n));
        table.mark(hash, &key(n), n % 3 == 0);
    }
    assert_eq!(table.marked(), marked);
    assert!((0..COUNT).all(|n| table.is_marked(table.hash(&key(n)), &key(n)) == (n % 3 == 0)));
    let mut rng = Rng::new(1);
    assert!((0..100).all(|_| {
        let name = table.random_marked(&mut rng).unwrap().key().to_vec();
        std::str::from_utf8(&name[4..])
            .unwrap()
            .parse::<u64>()
            .unwrap()
            % 3
            == 0
    }));
    let (mut at, mut out) = (0, Vec::new());
    loop {
        at = table.drain_marked(at, 10, &mut |_| true, &mut out);
        if at == 0 {
            break;
        }
    }
    while table.marked() > 0 {
        at = table.drain_marked(at, 10, &mut |_| true, &mut out);
    }
    assert_eq!((out.len(), table.len()), (marked, COUNT as usize - marked));
}

#[test]
fn random_is_uniform_with_long_chains() {
    for count in [1, 3, 100, 997, 3_000].map(|count: u64| count.div_ceil(SHRINK * SHRINK)) {
        let mut table = Table::<Pair>::new(3);
        (0..count).for_each(|n| drop(table.insert(Pair::new(&key(n), b""))));
        let (mut rng, mut counts) = (Rng::new(9), BTreeMap::<Vec<u8>, u64>::new());
        for _ in 0..count * 200 {
            let name = table.random(&mut rng).unwrap().key().to_vec();
            *counts.entry(name).or_default() += 1;
        }
        assert_eq!(counts.len() as u64, count);
        let squares: f64 = counts
            .values()
            .map(|n| (*n as f64 - 200.0).powi(2) / 200.0)
            .sum();
        let freedom = (count - 1) as f64;
        assert!(
            squares <= freedom + 5.0 * (2.0 * freedom).sqrt(),
            "chi square {squares} of {freedom}"
        );
    }
}

#[test]
fn taking_random_records_empties_the_table() {
    const COUNT: usize = 2_000 / SHRINK as usize;
    let mut table = Table::<Pair>::new(5);
    (0..COUNT as u64).for_each(|n| drop(table.insert(Pair::new(&key(n), b""))));
    let (mut rng, mut taken) = (Rng::new(2), BTreeSet::new());
    while let Some(pair) = table.take_random(&mut rng) {
        assert!(taken.insert(pair.key().to_vec()));
        assert_eq!(table.len() + taken.len(), COUNT);
    }
    assert_eq!((taken.len(), table.buckets()), (COUNT, 1));
}

#[test]
fn clone_is_independent() {
    const COUNT: u64 = 5_000 / SHRINK;
    let mut table = Table::<Pair>::new(5);
    (0..COUNT).for_each(|n| drop(table.insert(Pair::new(&key(n), &key(n + 1)))));
    let copy = table.clone();
    (0..COUNT).for_each(|n| drop(table.remove(&key(n))));
    assert_eq!((table.len(), copy.len()), (0, COUNT as usize));
    assert!((0..COUNT).all(|n| copy.get(&key(n)).unwrap().value() == key(n + 1)));
    assert!(copy.memory() < 20 * COUNT as usize, "{}", copy.memory());
}
