//! Indexes or removes a document with long texts in short steps.
//!
//! New terms get their postings first, then the record is replaced at once, and then old terms lose theirs. The
//! postings thus always include those of the record, and running queries judge a changed document by its record.

use std::borrow::Cow;
use std::rc::Rc;

use roaring::RoaringBitmap;

use super::contents::Contents;
use super::field::{Values, digest};
use super::queue::Work;
use super::record::{self, GAP, Record};
use crate::id::{DocId, FieldId};
use crate::schema::{Definition, Flag, Input, Inputs, Type};
use crate::text::{self, Language, chinese};

/// A document with more bytes of text, or with a larger record, is revised in steps.
const AT_ONCE_MAX: usize = 16 << 10;
/// The bytes of text, or of a record, per step.
const STEP_BYTES: usize = 512;

pub(super) fn work_if_long(inputs: Option<&Inputs<'_>>, old: Option<&Record>) -> Option<Work> {
    let strings = inputs
        .into_iter()
        .flat_map(|inputs| &inputs.fields)
        .flatten()
        .flat_map(|input| &input.strings);
    let bytes = strings
        .map(|text| text.len())
        .sum::<usize>()
        .max(old.map_or(0, |record| record.bytes().len()));
    (bytes > AT_ONCE_MAX).then(|| inputs.map_or(Work::Removal(bytes), |_| Work::Write(bytes)))
}

pub(super) struct Revision {
    pub(super) id: DocId,
    definition: Rc<Definition>,
    inputs: Option<Inputs<'static>>,
    /// The TEXT and TAG fields that have changed.
    fields: Vec<FieldRevision>,
    /// The previous record, once it has been replaced.
    old: Option<Record>,
}

#[derive(Default)]
struct FieldRevision {
    field: FieldId,
    section: Vec<u8>,
    /// The next string of the input, and the position in it.
    string: usize,
    offset: usize,
    /// The bytes of the old section that have been passed.
    removed: usize,
    /// The new terms, and the old ones that have lost their posting.
    settled: RoaringBitmap,
}

/// Returns the length of a first piece of `text` that ends before a separator, or at the end.
fn piece_length(text: &[u8], kind: Type, language: Language) -> usize {
    if language == Language::Chinese && matches!(kind, Type::Text { .. }) {
        let is_boundary = |at: &usize| {
            text[at - 1] != b'\\'
                && (text[*at].is_ascii_whitespace() || chinese::starts_with_stop(&text[*at..]))
        };
        return (STEP_BYTES..text.len())
            .find(is_boundary)
            .unwrap_or(text.len());
    }
    let mut end = 0;
    loop {
        end += match kind {
            Type::Tag { separator } => text[end..]
                .iter()
                .take_while(|byte| Some(**byte) != separator)
                .count(),
            _ => text::span(&text[end..], text::is_letter),
        };
        // The rest must not be empty, or it would count as an empty value.
        if end + 1 >= text.len() {
            return text.len();
        } else if end >= STEP_BYTES {
            return end;
        }
        end += 1;
    }
}

impl Revision {
    pub(super) fn new(
        id: DocId,
        definition: Rc<Definition>,
        inputs: Option<&Inputs<'_>>,
        contents: &Contents,
    ) -> Revision {
        let old = contents.documents.entry(id).value.record.as_ref();
        let language = inputs.map_or(definition.language, |inputs| inputs.language);
        let changed = FieldId::all()
            .zip(&definition.fields)
            .filter_map(|(at, field)| {
                let has_terms = matches!(contents.fields[at].values, Values::Terms(_))
                    && !field.has(Flag::NoIndex);
                let input = inputs.and_then(|inputs| inputs.fields[at].as_ref());
                let section = has_terms.then(|| {
                    input.map_or_else(Vec::new, |input| digest(input, language).to_vec())
                })?;
                let is_same = input.is_some()
                    && old
                        .and_then(|old| old.section(at))
                        .is_some_and(|old| old.starts_with(&section));
                (!is_same).then(|| FieldRevision {
                    field: at,
                    section,
                    ..FieldRevision::default()
                })
            });
        let own = |input: &Input<'_>| Input {
            strings: input
                .strings
                .iter()
                .map(|text| Cow::Owned(text.to_vec()))
                .collect(),
            numbers: input.numbers.clone(),
            components: input.components.clone(),
        };
        Revision {
            id,
            fields: changed.collect(),
            inputs: inputs.map(|inputs| Inputs {
                fields: inputs
                    .fields
                    .iter()
                    .map(|input| input.as_ref().map(own))
                    .collect(),
                language,
                score: inputs.score,
            }),
            definition,
            old: None,
        }
    }

    /// Returns whether the revision is complete.
    pub(super) fn step(&mut self, contents: &mut Contents) -> bool {
        if self.old.is_some() {
            return !self.remove_terms(contents);
        }
        if !self.add_terms(contents) {
            let prepared = |at| {
                Some(
                    self.fields
                        .iter()
                        .find(|revision| revision.field == at)?
                        .section
                        .as_slice(),
                )
            };
            self.old =
                Some(contents.replace(&self.definition, self.id, self.inputs.as_ref(), prepared));
        }
        false
    }

    /// Returns whether any text was left.
    fn add_terms(&mut self, contents: &mut Contents) -> bool {
        let Some(inputs) = &self.inputs else {
            return false;
        };
        let next = self.fields.iter_mut().find_map(|revision| {
            let text = inputs.fields[revision.field]
                .as_ref()?
                .strings
                .get(revision.string)?;
            Some((revision, text))
        });
        let Some((revision, text)) = next else {
            return false;
        };
        let field = &self.definition.fields[revision.field];
        if matches!(field.kind, Type::Text { .. })
            && revision.offset == 0
            && revision.section.len() > record::DIGEST
        {
            revision.section.extend(GAP.0.to_le_bytes());
        }
        let rest = &text[revision.offset..];
        let piece = &rest[..piece_length(rest, field.kind, inputs.language)];
        let terms = contents.fields[revision.field].terms_mut();
        for term in terms.split(
            field,
            &[piece.into()],
            &self.definition.stop_words,
            inputs.language,
        ) {
            revision.section.extend(term.0.to_le_bytes());
            if revision.settled.insert(term.0) {
                terms.dictionary.value_mut(term).insert(self.id);
            }
        }
        // A separator at the start of the rest would add an empty tag.
        revision.offset += piece.len() + usize::from(!field.is_text());
        if piece.len() == rest.len() {
            revision.string += 1;
            revision.offset = 0;
        }
        true
    }

    /// Returns whether any old term was left.
    fn remove_terms(&mut self, contents: &mut Contents) -> bool {
        let Some(revision) = self.fields.last_mut() else {
            return false;
        };
        let section = self
            .old
            .as_ref()
            .and_then(|old| old.section(revision.field))
            .unwrap_or_default();
        let terms = contents.fields[revision.field].terms_mut();
        for term in record::terms(&section[revision.removed..]).take(STEP_BYTES / size_of::<u32>())
        {
            if term != GAP && revision.settled.insert(term.0) {
                terms.remove(self.id, term);
            }
        }
        revision.removed += STEP_BYTES;
        if revision.removed >= section.len() {
            self.fields.pop();
        }
        true
    }
}
