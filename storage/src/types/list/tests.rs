//! Compares lists with a `VecDeque` and checks the changes of encoding.

use std::collections::VecDeque;

use super::*;
use crate::Rng;

fn contents(list: &List) -> Vec<Vec<u8>> {
    list.iter().map(StrRef::to_vec).collect()
}

/// Runs random operations against a `VecDeque`.
#[expect(clippy::too_many_lines, reason = "one match arm per operation")]
fn compare(seed: u64, limits: &Thresholds, growth: usize) {
    let (mut rng, mut list, mut model) =
        (Rng::new(seed), List::default(), VecDeque::<Vec<u8>>::new());
    for step in 0..6_000 {
        let element = match rng.below(4) {
            0 => rng.below(50).to_string().into_bytes(),
            1 => vec![b'x'; rng.below(200)],
            2 if rng.below(50) == 0 => vec![b'y'; 20_000],
            _ => format!("element {}", rng.below(30)).into_bytes(),
        };
        let end = if rng.below(2) == 0 {
            End::Left
        } else {
            End::Right
        };
        let index = rng.below(model.len() + 1);
        assert_eq!(
            list.get(index).map(StrRef::to_vec).as_ref(),
            model.get(index),
            "seed {seed} step {step}"
        );
        match rng.below(14 + growth) {
            0..4 => {
                let popped = list.pop(end, limits, |element| element.to_vec());
                assert_eq!(
                    popped,
                    if end == End::Left {
                        model.pop_front()
                    } else {
                        model.pop_back()
                    }
                );
            }
            4 => {
                let set = list.set(index, &element, limits);
                assert_eq!(set, index < model.len());
                if let Some(old) = model.get_mut(index) {
                    *old = element;
                }
            }
            5 => {
                let pivot = model.get(index).cloned().unwrap_or_default();
                let at = model.iter().position(|other| *other == pivot);
                assert_eq!(
                    list.insert(
                        end == End::Left,
                        &pivot,
                        &element,
                        limits,
                        &mut PartReads::default()
                    )
                    .unwrap(),
                    at.is_some()
                );
                at.into_iter().for_each(|at| {
                    model.insert(at + usize::from(end == End::Right), element.clone())
                });
            }
            6 => {
                let limit = rng.below(3) + 1;
                let removed = list
                    .remove(end, limit, &element, limits, &mut PartReads::default())
                    .unwrap();
                let mut at: Vec<usize> =
                    (0..model.len()).filter(|i| model[*i] == element).collect();
                if end == End::Right {
                    at.reverse();
                }
                at.truncate(limit);
                assert_eq!(removed, at.len());
                at.sort_unstable_by(|a, b| b.cmp(a));
                at.into_iter().for_each(|i| drop(model.remove(i)));
            }
            7 if rng.below(40) == 0 => {
                let end = index + rng.below(model.len() - index + 1);
                list.trim(index..end, limits);
                model = model.range(index..end).cloned().collect();
            }
            8 => {
                let back: Vec<_> = list.iter_back_from(index).map(StrRef::to_vec).collect();
                let expected: Vec<_> = model.iter().take(index + 1).rev().cloned().collect();
                assert_eq!(
                    back,
                    if index < model.len() {
                        expected
                    } else {
                        Vec::new()
                    }
                );
            }
            _ => {
                list.push(end, &element, limits);
                match end {
                    End::Left => model.push_front(element),
                    End::Right => model.push_back(element),
                }
            }
        }
        assert_eq!(
            (list.len(), list.is_empty()),
            (model.len(), model.is_empty()),
            "seed {seed} step {step}"
        );
    }
    assert_eq!(contents(&list), Vec::from(model), "seed {seed}");
}

#[test]
fn matches_deque_in_every_encoding() {
    for seed in 0..6 {
        compare(seed, &Thresholds::default(), seed as usize);
        compare(
            seed,
            &Thresholds {
                list_max_listpack_size: 4,
                ..Thresholds::default()
            },
            3,
        );
        compare(
            seed,
            &Thresholds {
                list_max_listpack_size: -1,
                ..Thresholds::default()
            },
            6,
        );
    }
}

#[test]
fn converting_empty_list_leaves_no_empty_node() {
    for end in [End::Left, End::Right] {
        let (mut list, limits) = (List::default(), Thresholds::default());
        list.prepare_insert(2, 12_000, &limits);
        list.push(End::Right, &[b'x'; 6_000], &limits);
        list.push(End::Right, &[b'y'; 6_000], &limits);
        let length = list.pop(end, &limits, |element| element.to_vec().len());
        assert_eq!((length, list.len()), (Some(6_000), 1));
    }
}

#[test]
fn prepared_push_ignores_overhead_up_to_a_cap() {
    let limits = Thresholds::default();
    for (element, count, encoding) in [
        ([b'x'; 100].as_slice(), 81, "listpack"),
        (&[b'x'; 100], 82, "quicklist"),
        (b"", 9_000, "quicklist"),
    ] {
        let mut list = List::default();
        list.prepare_insert(count, count * element.len(), &limits);
        (0..count).for_each(|_| list.push_prepared(End::Left, element, &limits));
        assert_eq!((list.len(), list.encoding()), (count, encoding));
    }
}

#[test]
fn converts_at_limit_and_back_at_half() {
    let limits = Thresholds {
        list_max_listpack_size: 4,
        ..Thresholds::default()
    };
    let mut list = List::default();
    (0..4).for_each(|n| list.push(End::Right, n.to_string().as_bytes(), &limits));
    assert_eq!(list.encoding(), "listpack");
    list.push(End::Right, b"4", &limits);
    assert_eq!(list.encoding(), "quicklist");
    (0..2).for_each(|_| drop(list.pop(End::Left, &limits, |element| element.to_vec())));
    assert_eq!(list.encoding(), "quicklist");
    list.pop(End::Left, &limits, |element| element.to_vec());
    assert_eq!(list.encoding(), "listpack");
}
