use std::collections::BTreeMap;

use super::*;
use crate::Rng;

fn texts(array: &Array, range: RangeInclusive<u64>) -> Vec<String> {
    let elements = array.range(range);
    let texts = elements.map(|(index, text)| format!("{index} {}", text.escape_ascii()));
    texts.collect()
}

/// Returns a random index near one of a few widely spaced slice boundaries.
fn random_index(rng: &mut Rng) -> u64 {
    let start = [0, SLICE_LEN, 1 << 40, MAX_INDEX - 2 * SLICE_LEN][rng.below(4)];
    let span = [3, 20, SLICE_LEN as usize + 20][rng.below(3)];
    start + rng.below(span) as u64
}

#[test]
fn matches_btree_map() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let (mut array, mut model) = (Array::default(), BTreeMap::<u64, Vec<u8>>::new());
        for _ in 0..3_000 {
            let (a, b) = (random_index(&mut rng), random_index(&mut rng));
            let range = a.min(b)..=a.max(b);
            match rng.below(12) {
                0 => assert_eq!(array.remove(a), model.remove(&a).is_some(), "seed {seed}"),
                1 if rng.below(10) == 0 => {
                    let before = model.len();
                    model.retain(|index, _| !range.contains(index));
                    let removed = array.remove_range(range);
                    assert_eq!(removed, before - model.len(), "seed {seed}");
                }
                2 => {
                    let expected = model.range(range.clone());
                    let expected: Vec<(u64, Vec<u8>)> = expected
                        .map(|(index, text)| (*index, text.clone()))
                        .collect();
                    let found = array.range(range.clone());
                    let found: Vec<_> = found.map(|(index, text)| (index, text.to_vec())).collect();
                    assert_eq!(found, expected, "seed {seed}");
                    let back = array.range(range).rev().map(|(index, _)| index);
                    assert!(back.eq(expected.iter().rev().map(|(index, _)| *index)));
                }
                _ => {
                    let text = vec![b'x'; rng.below(16)];
                    let is_new = model.insert(a, text.clone()).is_none();
                    assert_eq!(array.set(a, &text), is_new, "seed {seed}");
                }
            }
            assert_eq!(array.len(), model.len());
            assert_eq!(
                array.end(),
                model.last_key_value().map_or(0, |(last, _)| last + 1)
            );
            assert_eq!(
                array.get(b),
                model.get(&b).map(Vec::as_slice),
                "seed {seed}"
            );
        }
        array.remove_range(0..=MAX_INDEX);
        assert_eq!((array.len(), array.slices(), array.end()), (0, 0, 0));
    }
}

#[test]
fn gaps_use_no_memory() {
    let mut array = Array::default();
    array.set(0, b"first");
    let one = array.memory(0);
    array.set(MAX_INDEX, b"last");
    assert!(
        one <= 64 && array.memory(0) < 200,
        "{one}, {}",
        array.memory(0)
    );
    assert_eq!(array.end(), u64::MAX);
}

#[test]
fn ring_keeps_newest_elements() {
    let mut ring = Array::default();
    let push = |ring: &mut Array, size, text| {
        ring.resize_ring(size);
        ring.push_in_ring(size, &[text])
    };
    let indexes: Vec<u64> = (b'a'..=b'g').map(|text| push(&mut ring, 5, text)).collect();
    assert_eq!(indexes, [0, 1, 2, 3, 4, 0, 1]);
    let newest = |ring: &Array, limit| ring.newest(limit).flatten().flatten().copied().collect();
    let found: Vec<u8> = newest(&ring, 9);
    assert_eq!(found, b"gfedc");
    // Shrinking drops the oldest elements; growing keeps all and moves them to the front.
    assert_eq!(push(&mut ring, 3, b'h'), 0);
    assert_eq!(texts(&ring, 0..=9), ["0 h", "1 f", "2 g"]);
    assert_eq!(push(&mut ring, 4, b'i'), 3);
    assert_eq!(texts(&ring, 0..=9), ["0 f", "1 g", "2 h", "3 i"]);
}

#[test]
fn push_fails_after_max_index() {
    let mut array = Array::default();
    array.seek(MAX_INDEX);
    assert_eq!(array.push(b"x"), Some(MAX_INDEX));
    assert_eq!((array.push(b"y"), array.next()), (None, None));
    array.resize_ring(5);
    assert_eq!(
        array.push_in_ring(5, b"z"),
        1,
        "inserts after the retained element"
    );
}
