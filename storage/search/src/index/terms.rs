//! The inverted index of a TEXT or TAG field.

use std::borrow::Cow;

use almandine_storage::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use almandine_storage::primitives::tree::Tree;
use xxhash_rust::xxh3::xxh3_64;

use super::dictionary::Dictionary;
use super::id_set::IdSet;
use super::record::GAP;
use crate::id::{DocId, TermId};
use crate::query::{Analysis, Pattern};
use crate::schema::{Field, Flag, Type};
use crate::text::{self, Language, StopWords};

/// Sorting and stemming cost more than all else for a new term. They wait for a query, but for at most this many terms.
const UNORDERED_MAX: u32 = 4096;
/// Terms per step of [`Terms::order_until`].
const ORDER_STEP: usize = 64;

#[derive(Default)]
pub(crate) struct Terms {
    /// The documents of each term.
    pub(crate) dictionary: Dictionary<TermId, IdSet<DocId>>,
    /// The terms before this one are in `alphabetical` and `forms`.
    ordered_end: TermId,
    alphabetical: Tree<TermId>,
    /// The hashes of each term's stems and sound, with the term.
    forms: Tree<(u32, TermId)>,
    pub(crate) analysis: Analysis,
    /// The other languages that LANGUAGE_FIELD has selected.
    other_languages: Vec<Language>,
}

fn hash(form: &[u8]) -> u32 {
    xxh3_64(form) as u32
}

impl Terms {
    pub(super) fn new(analysis: Analysis) -> Terms {
        Terms {
            analysis,
            ..Terms::default()
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.dictionary.len()
    }

    /// Whether a term matches in the language of any document.
    pub(crate) fn can_match(&self, term: TermId, pattern: &Pattern) -> bool {
        let others = self.other_languages.iter().map(|language| Analysis {
            language: Some(*language),
            ..self.analysis
        });
        [self.analysis]
            .into_iter()
            .chain(others)
            .any(|analysis| pattern.matches(self.text(term), analysis))
    }

    /// Takes a step toward listing the terms before `end` in [`Terms::starting_at`] and [`Terms::with_form`]. Returns
    /// whether that is complete.
    pub(super) fn order_until(&mut self, end: TermId) -> bool {
        for _ in 0..ORDER_STEP {
            if self.ordered_end >= end {
                return true;
            }
            self.order_next();
        }
        false
    }

    fn order_next(&mut self) {
        if self.dictionary.is_used(self.ordered_end) {
            self.order(self.ordered_end);
        }
        self.ordered_end.0 += 1;
    }

    pub(crate) fn text(&self, term: TermId) -> &[u8] {
        &self.dictionary.entry(term).name
    }

    /// Iterates in alphabetical order, starting at `first`.
    pub(crate) fn starting_at(&self, first: &[u8]) -> impl Iterator<Item = TermId> + use<'_> {
        self.alphabetical
            .iter_from(self.alphabetical.rank(|it| self.text(*it) < first))
    }

    /// Returns the terms with this stem or sound, and rarely others.
    pub(crate) fn with_form(&self, form: &[u8]) -> impl Iterator<Item = TermId> {
        let wanted = hash(form);
        let first = self.forms.rank(|(hash, _)| *hash < wanted);
        self.forms
            .iter_from(first)
            .take_while(move |(hash, _)| *hash == wanted)
            .map(|(_, term)| term)
    }

    /// Numbers the terms of a field's values. The caller must give each a posting.
    pub(super) fn split(
        &mut self,
        field: &Field,
        values: &[Cow<'_, [u8]>],
        stop_words: &StopWords,
        language: Language,
    ) -> Vec<TermId> {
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
            text::for_each_word(value, language, |word, _| {
                terms.extend(
                    self.dictionary
                        .find(word)
                        .or_else(|| (!stop_words.contains(word)).then(|| self.add(word))),
                );
            });
        }
        if self.analysis.language.is_some_and(|own| own != language) {
            self.add_stems(&terms, language);
        }
        terms
    }

    fn add_stems(&mut self, terms: &[TermId], language: Language) {
        if !self.other_languages.contains(&language) {
            self.other_languages.push(language);
        }
        for &term in terms.iter().filter(|term| **term != GAP) {
            if let Some(stem) = text::indexed_stem(self.text(term), language) {
                self.add_form(&stem, term);
            }
        }
    }

    /// Replaces the terms of a document.
    pub(super) fn replace(&mut self, document: DocId, mut old: Vec<TermId>, mut new: Vec<TermId>) {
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

    pub(super) fn remove(&mut self, document: DocId, term: TermId) {
        let documents = self.dictionary.value_mut(term);
        documents.remove(document);
        if documents.is_empty() {
            self.forget(term);
        }
    }

    /// Returns the stem in the language of the index, and the sound.
    fn own_forms(&self, term: TermId) -> impl Iterator<Item = Vec<u8>> + use<> {
        let word = self.text(term);
        let stem = self
            .analysis
            .language
            .and_then(|language| text::indexed_stem(word, language));
        let sound = self.analysis.is_phonetic.then(|| text::indexed_sound(word));
        stem.into_iter().chain(sound.flatten())
    }

    fn form_rank(&self, entry: (u32, TermId)) -> Option<usize> {
        Some(self.forms.rank(|other| *other < entry))
            .filter(|rank| self.forms.get(*rank) == Some(entry))
    }

    fn add_form(&mut self, form: &[u8], term: TermId) {
        let entry = (hash(form), term);
        if self.form_rank(entry).is_none() {
            self.forms.insert(entry, |other| *other < entry);
        }
    }

    fn order(&mut self, term: TermId) {
        let text = &self.dictionary.entry(term).name;
        self.alphabetical
            .insert(term, |other| self.dictionary.entry(*other).name < *text);
        self.own_forms(term)
            .for_each(|form| self.add_form(&form, term));
    }

    fn number(&mut self, text: &[u8]) -> TermId {
        self.dictionary.find(text).unwrap_or_else(|| self.add(text))
    }

    fn add(&mut self, text: &[u8]) -> TermId {
        let term = self.dictionary.insert(text);
        if term < self.ordered_end {
            self.order(term);
        } else if term.0 - self.ordered_end.0 >= UNORDERED_MAX {
            self.order_next();
        }
        term
    }

    fn forget(&mut self, term: TermId) {
        let text = &self.dictionary.entry(term).name;
        let stems = self
            .other_languages
            .iter()
            .filter_map(|language| text::indexed_stem(text, *language));
        let mut forms = Vec::from_iter(stems);
        if term < self.ordered_end {
            forms.extend(self.own_forms(term));
            self.alphabetical
                .remove(|other| self.dictionary.entry(*other).name < *text);
        }
        for form in forms {
            if let Some(rank) = self.form_rank((hash(&form), term)) {
                self.forms.remove_at(rank);
            }
        }
        self.dictionary.remove(term);
    }
}

impl CompactInSteps for Terms {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let is_done = match at.stage {
            0 => self.dictionary.compact_step(at, compactor),
            1 => self.alphabetical.compact_step(at, compactor),
            _ => return self.forms.compact_step(at, compactor),
        };
        at.advance_if(is_done)
    }
}
