//! Synonym groups and spelling dictionaries. Only queries use them, so changing one rebuilds nothing.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Result, ensure};
use crate::text::lowercase;

/// The limit on all dictionaries and synonyms together. A snapshot encodes them in one step.
const BYTES_MAX: usize = 8 << 20;
/// What a word counts toward the limit in addition to its length.
const WORD_OVERHEAD: usize = 16;

type WordSet = BTreeSet<Vec<u8>>;

/// A dictionary of FT.DICTADD.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WordList {
    words: WordSet,
    bytes: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Synonyms {
    words_by_group: BTreeMap<Vec<u8>, WordSet>,
    groups_by_word: BTreeMap<Vec<u8>, WordSet>,
    bytes: usize,
}

fn size(group: &[u8], word: &[u8]) -> usize {
    WORD_OVERHEAD + group.len() + word.len()
}

/// Fails unless the words fit in addition to `used` bytes.
pub(super) fn check_size(used: usize, group: &[u8], words: &[Vec<u8>]) -> Result<()> {
    let added: usize = words.iter().map(|word| size(group, word)).sum();
    ensure!(
        used + added <= BYTES_MAX,
        "All dictionaries and synonyms together are limited to {BYTES_MAX} bytes"
    );
    Ok(())
}

impl WordList {
    pub(crate) fn words(&self) -> &WordSet {
        &self.words
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, words: &[Vec<u8>]) {
        for word in words.iter().filter(|word| self.words.insert(word.to_vec())) {
            self.bytes += size(b"", word);
        }
    }

    pub(super) fn remove(&mut self, words: &[Vec<u8>]) {
        for word in words.iter().filter(|word| self.words.remove(*word)) {
            self.bytes -= size(b"", word);
        }
    }
}

impl Synonyms {
    pub(super) fn words_by_group(&self) -> &BTreeMap<Vec<u8>, WordSet> {
        &self.words_by_group
    }

    pub(super) fn groups_by_word(&self) -> &BTreeMap<Vec<u8>, WordSet> {
        &self.groups_by_word
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, group: &[u8], words: &[Vec<u8>]) {
        for word in words.iter().map(|word| lowercase(word)) {
            if self
                .words_by_group
                .entry(group.to_vec())
                .or_default()
                .insert(word.to_vec())
            {
                self.bytes += size(group, &word);
                self.groups_by_word
                    .entry(word.to_vec())
                    .or_default()
                    .insert(group.to_vec());
            }
        }
    }

    /// Returns the other words in the groups of a word.
    pub(crate) fn of(&self, word: &[u8]) -> impl Iterator<Item = &Vec<u8>> {
        let groups = self.groups_by_word.get(word).into_iter().flatten();
        groups
            .flat_map(|group| &self.words_by_group[group])
            .filter(move |other| *other != word)
    }

    pub(super) fn includes(&self, other: &Synonyms) -> bool {
        other.words_by_group.iter().all(|(group, words)| {
            self.words_by_group
                .get(group)
                .is_some_and(|own| own.is_superset(words))
        })
    }
}
