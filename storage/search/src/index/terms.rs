//! The inverted index of a TEXT or TAG field.

use std::borrow::Cow;

use almandine_storage::compaction::{CompactInSteps, Compactor, Cursor};
use almandine_storage::tree::Tree;
use xxhash_rust::xxh3::xxh3_64;

use super::dictionary::Dictionary;
use super::id_set::IdSet;
use super::record::GAP;
use crate::schema::{Field, Flag, Type};
use crate::text::{self, Language, StopWords};

#[derive(Default)]
pub(crate) struct Terms {
    /// The documents of each term.
    pub(crate) dictionary: Dictionary<IdSet>,
    alphabetical: Tree<u32>,
    /// The hash of each term's stem, and the term.
    stems: Tree<(u32, u32)>,
    /// `None` if the field is not stemmed.
    pub(crate) language: Option<Language>,
}

impl Terms {
    pub(super) fn new(language: Option<Language>) -> Terms {
        Terms {
            language,
            ..Terms::default()
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.alphabetical.len()
    }

    pub(crate) fn text(&self, term: u32) -> &[u8] {
        &self.dictionary.entry(term).name
    }

    /// Iterates in alphabetical order, starting at `first`.
    pub(crate) fn starting_at(&self, first: &[u8]) -> impl Iterator<Item = u32> + use<'_> {
        self.alphabetical
            .iter_from(self.alphabetical.rank(|it| self.text(*it) < first))
    }

    /// Returns the terms with this stem, and rarely others.
    pub(crate) fn with_stem(&self, stem: &[u8]) -> impl Iterator<Item = u32> {
        let hash = xxh3_64(stem) as u32;
        self.stems
            .iter_from(self.stems.rank(|it| it.0 < hash))
            .take_while(move |it| it.0 == hash)
            .map(|it| it.1)
    }

    /// Numbers the terms of a field's values. The caller must give each a posting.
    pub(super) fn split(
        &mut self,
        field: &Field,
        values: &[Cow<'_, [u8]>],
        stop_words: &StopWords,
    ) -> Vec<u32> {
        let mut terms = Vec::with_capacity(64);
        for value in values {
            if let Type::Tag { separator } = field.kind {
                let tags = value
                    .split(|it| Some(*it) == separator)
                    .map(<[u8]>::trim_ascii);
                for tag in tags.filter(|it| !it.is_empty() || field.has(Flag::IndexEmpty)) {
                    terms.push(self.number(&if field.has(Flag::CaseSensitive) {
                        tag.into()
                    } else {
                        text::lowercase(tag)
                    }));
                }
                continue;
            }
            terms.extend((!terms.is_empty()).then_some(GAP));
            terms.extend(
                (value.is_empty() && field.has(Flag::IndexEmpty)).then(|| self.number(b"")),
            );
            text::for_each_word(value, |word| {
                terms.extend(
                    self.dictionary
                        .find(word)
                        .or_else(|| (!stop_words.contains(word)).then(|| self.number(word))),
                );
            });
        }
        terms
    }

    /// Replaces the terms of a document.
    pub(super) fn replace(&mut self, document: u32, mut old: Vec<u32>, mut new: Vec<u32>) {
        for terms in [&mut old, &mut new] {
            terms.sort_unstable();
            terms.dedup();
            terms.pop_if(|it| *it == GAP);
        }
        for &term in new.iter().filter(|it| old.binary_search(it).is_err()) {
            self.dictionary.value_mut(term).insert(document);
        }
        for &term in old.iter().filter(|it| new.binary_search(it).is_err()) {
            self.remove(document, term);
        }
    }

    pub(super) fn remove(&mut self, document: u32, term: u32) {
        let documents = self.dictionary.value_mut(term);
        documents.remove(document);
        if documents.is_empty() {
            self.forget(term);
        }
    }

    fn stem_entry(&self, term: u32) -> Option<(u32, u32)> {
        Some((
            xxh3_64(&text::stem(self.text(term), self.language?)) as u32,
            term,
        ))
    }

    fn number(&mut self, text: &[u8]) -> u32 {
        if let Some(term) = self.dictionary.find(text) {
            return term;
        }
        let term = self.dictionary.insert(text);
        self.alphabetical
            .insert(term, |it| *self.dictionary.entry(*it).name < *text);
        if let Some(entry) = self.stem_entry(term) {
            self.stems.insert(entry, |it| *it < entry);
        }
        term
    }

    fn forget(&mut self, term: u32) {
        if let Some(entry) = self.stem_entry(term) {
            self.stems.remove(|it| *it < entry);
        }
        let dictionary = &mut self.dictionary;
        self.alphabetical
            .remove(|it| dictionary.entry(*it).name < dictionary.entry(term).name);
        dictionary.remove(term);
    }
}

impl CompactInSteps for Terms {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let is_done = match at.stage {
            0 => self.dictionary.compact_step(at, compactor),
            1 => self.alphabetical.compact_step(at, compactor),
            _ => return self.stems.compact_step(at, compactor),
        };
        at.advance_if(is_done)
    }
}
