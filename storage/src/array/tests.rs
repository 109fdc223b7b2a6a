use std::collections::BTreeMap;

use super::*;
use crate::Rng;

fn texts(array: &Array, range: RangeInclusive<u64>) -> Vec<String> {
    let elements = array.range(range);
    let texts = elements.map(|(place, text)| format!("{place} {}", text.escape_ascii()));
    texts.collect()
}

/// Returns a random index near one of a few widely spaced slice boundaries.
fn place(rng: &mut Rng) -> u64 {
    let start = [0, SLICE, 1 << 40, LAST - 2 * SLICE][rng.below(4)];
    let far = [3, 20, SLICE as usize + 20][rng.below(3)];
    start + rng.below(far) as u64
}

#[test]
fn an_array_is_a_map_of_places() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let (mut array, mut model) = (Array::default(), BTreeMap::<u64, Vec<u8>>::new());
        for _ in 0..3_000 {
            let (a, b) = (place(&mut rng), place(&mut rng));
            let range = a.min(b)..=a.max(b);
            match rng.below(12) {
                0 => assert_eq!(array.remove(a), model.remove(&a).is_some(), "seed {seed}"),
                1 if rng.below(10) == 0 => {
                    let before = model.len();
                    model.retain(|place, _| !range.contains(place));
                    let removed = array.remove_range(range);
                    assert_eq!(removed, before - model.len(), "seed {seed}");
                }
                2 => {
                    let expected = model.range(range.clone());
                    let expected: Vec<(u64, Vec<u8>)> = expected
                        .map(|(place, text)| (*place, text.clone()))
                        .collect();
                    let found = array.range(range.clone());
                    let found: Vec<_> = found.map(|(place, text)| (place, text.to_vec())).collect();
                    assert_eq!(found, expected, "seed {seed}");
                    let back = array.range(range).rev().map(|(place, _)| place);
                    assert!(back.eq(expected.iter().rev().map(|(place, _)| *place)));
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
        array.remove_range(0..=LAST);
        assert_eq!((array.len(), array.slices(), array.end()), (0, 0, 0));
    }
}

#[test]
fn what_lies_between_two_elements_costs_nothing() {
    let mut array = Array::default();
    array.set(0, b"first");
    let one = array.memory(0);
    array.set(LAST, b"last");
    assert!(
        one <= 64 && array.memory(0) < 200,
        "{one}, {}",
        array.memory(0)
    );
    assert_eq!(array.end(), u64::MAX);
}

#[test]
fn a_ring_keeps_what_was_written_last() {
    let mut ring = Array::default();
    let push = |ring: &mut Array, size, text| {
        ring.become_ring(size);
        ring.push_in_ring(size, &[text])
    };
    let places: Vec<u64> = (b'a'..=b'g').map(|text| push(&mut ring, 5, text)).collect();
    assert_eq!(places, [0, 1, 2, 3, 4, 0, 1]);
    let newest = |ring: &Array, most| ring.newest(most).flatten().flatten().copied().collect();
    let found: Vec<u8> = newest(&ring, 9);
    assert_eq!(found, b"gfedc");
    // Shrinking drops the oldest elements; growing keeps all and moves them to the front.
    assert_eq!(push(&mut ring, 3, b'h'), 0);
    assert_eq!(texts(&ring, 0..=9), ["0 h", "1 f", "2 g"]);
    assert_eq!(push(&mut ring, 4, b'i'), 3);
    assert_eq!(texts(&ring, 0..=9), ["0 f", "1 g", "2 h", "3 i"]);
}

#[test]
fn no_element_comes_behind_the_last_place() {
    let mut array = Array::default();
    array.seek(LAST);
    assert_eq!(array.push(b"x"), Some(LAST));
    assert_eq!((array.push(b"y"), array.next()), (None, None));
    array.become_ring(5);
    assert_eq!(
        array.push_in_ring(5, b"z"),
        1,
        "behind the one that is kept"
    );
}
