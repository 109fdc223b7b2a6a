//! Compares dictionaries with a map that is searched exhaustively.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::Rng;
use crate::primitives::work::Budget;

fn word(rng: &mut Rng, length: usize) -> String {
    (0..length)
        .map(|_| ['a', 'A', 'b', 'c', 'é', '中'][rng.below(6)])
        .collect()
}

fn completes(text: &[char], prefix: &[char], edits: usize) -> bool {
    match (text, prefix) {
        ([], _) | (_, []) => prefix.len() <= edits,
        ([first, text @ ..], [wanted, prefix @ ..]) if first == wanted => {
            completes(text, prefix, edits)
        }
        _ => {
            edits > 0
                && [(1, 0), (0, 1), (1, 1)].iter().any(|&(skipped, dropped)| {
                    completes(&text[skipped..], &prefix[dropped..], edits - 1)
                })
        }
    }
}

fn check_completions(dictionary: &Suggestions, model: &BTreeMap<String, f32>, prefix: &str) {
    let letters = |text: &str| Vec::from_iter(text.to_lowercase().chars());
    for (matching, edits) in [(Matching::Prefix, 0), (Matching::Fuzzy, 1)] {
        let best = |count| {
            let found = dictionary
                .complete(prefix.as_bytes(), matching, count, &mut Budget::default())
                .unwrap();
            assert!(found.is_sorted_by(|first, second| first.score >= second.score));
            Vec::from_iter(found.iter().map(|found| found.entry.text()))
        };
        let mut all = best(usize::MAX);
        assert_eq!(best(3), all[..all.len().min(3)], "{prefix} {matching:?}");
        all.sort_unstable();
        let expected = model
            .keys()
            .filter(|text| completes(&letters(text), &letters(prefix), edits));
        assert!(
            expected.map(String::as_bytes).eq(all),
            "{prefix} {matching:?}"
        );
    }
}

#[test]
fn completions_match_an_exhaustive_search_as_the_dictionary_grows_and_shrinks() {
    for seed in 1..=3 {
        eprintln!("seed {seed}");
        let rng = &mut Rng::new(seed);
        let mut dictionary = Suggestions::default();
        let mut model = BTreeMap::new();
        let texts = Vec::from_iter((0..2000).map(|step| word(rng, 1 + step % 9)));
        for (step, text) in texts.iter().chain(&texts).enumerate() {
            if step < texts.len() {
                let score = rng.below(20) as f32 - 7.0 * seed as f32;
                dictionary.add(
                    Suggestion::new(text.as_bytes(), score, b"").unwrap(),
                    Update::Increment,
                );
                *model.entry(text.clone()).or_default() += score;
            } else {
                assert_eq!(
                    dictionary.remove(text.as_bytes()),
                    model.remove(text).is_some()
                );
            }
            assert_eq!(dictionary.len(), model.len());
            if step % 97 == 0 {
                check_completions(&dictionary, &model, &word(rng, step % 6));
                let entries = BTreeSet::from_iter(
                    dictionary
                        .iter_from(b"")
                        .map(|entry| (entry.text(), entry.score().to_bits())),
                );
                assert!(
                    model
                        .iter()
                        .map(|(text, score)| (text.as_bytes(), score.to_bits()))
                        .eq(entries)
                );
            }
        }
        assert_eq!(dictionary.memory(0), 0);
    }
}

#[test]
fn a_fuzzy_lookup_over_a_large_alphabet_stops_at_the_work_limit() {
    let mut dictionary = Suggestions::default();
    for character in ('中'..).take(1000) {
        dictionary.add(
            Suggestion::new(character.to_string().as_bytes(), 1.0, b"").unwrap(),
            Update::Replace,
        );
    }
    assert!(
        dictionary
            .complete(b"ab", Matching::Fuzzy, 5, &mut Budget::new(1 << 20))
            .is_err()
    );
}

#[test]
fn texts_are_limited_in_characters_and_in_bytes() {
    for (character, longest) in [("a", 255), ("中", 170)] {
        let is_valid =
            |length| Suggestion::new(character.repeat(length).as_bytes(), 1.0, b"").is_some();
        assert_eq!(
            [0, longest, longest + 1].map(is_valid),
            [false, true, false]
        );
    }
}
