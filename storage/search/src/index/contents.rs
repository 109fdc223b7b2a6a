//! The documents of an index and the indexes of its fields.

use std::borrow::Cow;
use std::collections::BTreeSet;

use almandine_storage::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};

use super::dictionary::Dictionary;
use super::field::{FieldIndex, Values};
use super::record::{self, COPY, Record, append_section};
use crate::id::{DocId, DocSet, FieldId};
use crate::schema::{Definition, Flag, Input, Inputs, Type};
use crate::text::lowercase;

#[derive(Default)]
pub(crate) struct Contents {
    /// By key. A key keeps its number while it changes.
    pub(crate) documents: Dictionary<DocId, Indexed>,
    pub(crate) fields: Vec<FieldIndex>,
    /// The documents that queries see.
    pub(crate) visible: DocSet,
    /// The sum of their lengths.
    pub(crate) total_length: u64,
    /// When keys must be read again, because they or their fields expire.
    deadlines: BTreeSet<(i64, DocId)>,
}

#[derive(Default)]
pub(crate) struct Indexed {
    /// `None` if the key is not a document at present.
    pub(crate) record: Option<Record>,
    /// The number of words, multiplied by the weights of their fields.
    pub(crate) length: u32,
    pub(super) deadline: Option<std::num::NonZeroI64>,
}

impl Contents {
    /// Adds the fields that are new in `definition`.
    pub(super) fn add_fields(&mut self, definition: &Definition) {
        let new = &definition.fields[self.fields.len()..];
        self.fields
            .extend(new.iter().map(|field| FieldIndex::new(field, definition)));
    }

    /// Replaces or, without inputs, removes a document. It is then invisible. `prepared` returns the sections of
    /// the fields whose postings the caller maintains. Returns the previous record.
    pub(super) fn replace<'p>(
        &mut self,
        definition: &Definition,
        id: DocId,
        inputs: Option<&Inputs<'_>>,
        prepared: impl Fn(FieldId) -> Option<&'p [u8]>,
    ) -> Record {
        self.set_visible(id, false);
        let language = inputs.map_or(definition.language, |inputs| inputs.language);
        let document = self.documents.value_mut(id);
        let (old, mut new, mut length) =
            (document.record.take().unwrap_or_default(), Vec::new(), 0.0);
        for (at, (index, field)) in
            FieldId::all().zip(self.fields.iter_mut().zip(&definition.fields))
        {
            let old = || old.section(at).unwrap_or_default();
            let Some(input) = inputs.and_then(|inputs| inputs.fields[at].as_ref()) else {
                if index.present.remove(id) && prepared(at).is_none() {
                    index.replace((field, definition), id, old(), &Input::default(), language);
                }
                continue;
            };
            index.present.insert(id);
            let section = match prepared(at) {
                Some(section) => Cow::Borrowed(section),
                None => Cow::Owned(index.replace((field, definition), id, old(), input, language)),
            };
            append_section(&mut new, at.0, &section);
            if let Type::Text { weight } = field.kind {
                length += weight * record::terms(&section).len() as f64;
            }
            if let Some(first) = input.strings.first().filter(|_| field.is_copied()) {
                append_section(
                    &mut new,
                    COPY + at.0,
                    &if field.has(Flag::Unnormalized) {
                        first.clone()
                    } else {
                        lowercase(first)
                    },
                );
            }
        }
        if language != definition.language {
            append_section(&mut new, record::LANGUAGE, &[language.number()]);
        }
        if let Some(inputs) = inputs.filter(|inputs| inputs.score != definition.score) {
            append_section(&mut new, record::SCORE, &inputs.score.to_le_bytes());
        }
        document.record = inputs.map(|_| Record(new[..].into()));
        document.length = length.ceil() as u32;
        old
    }

    pub(super) fn set_visible(&mut self, id: DocId, is_visible: bool) {
        let document = &self.documents.entry(id).value;
        if is_visible && document.record.is_some() && self.visible.insert(id) {
            self.total_length += u64::from(document.length);
        } else if !is_visible && self.visible.remove(id) {
            self.total_length -= u64::from(document.length);
        }
    }

    /// `i64::MAX` means never.
    pub(super) fn set_deadline(&mut self, id: DocId, at_ms: i64) {
        let new = std::num::NonZeroI64::new(at_ms).filter(|_| at_ms < i64::MAX);
        if let Some(old) = std::mem::replace(&mut self.documents.value_mut(id).deadline, new) {
            self.deadlines.remove(&(old.get(), id));
        }
        self.deadlines.extend(new.map(|it| (it.get(), id)));
    }

    /// Returns a document whose deadline has passed.
    pub(super) fn due(&self, now_ms: i64) -> Option<DocId> {
        self.deadlines
            .first()
            .filter(|it| it.0 <= now_ms)
            .map(|it| it.1)
    }

    /// Returns the number of vectors that have yet to be linked into a graph.
    pub(crate) fn unlinked_vectors(&self) -> usize {
        self.fields
            .iter()
            .map(|it| {
                if let Values::Vectors(vectors) = &it.values {
                    vectors.backlog()
                } else {
                    0
                }
            })
            .sum()
    }

    pub(super) fn link_vector(&mut self) -> bool {
        self.fields.iter_mut().any(|it| match &mut it.values {
            Values::Vectors(vectors) => vectors.link_next(),
            _ => false,
        })
    }
}

impl Compact for Indexed {
    fn compact(&mut self, compactor: &mut Compactor) {
        if let Some(record) = &mut self.record {
            compactor.slice(&mut record.0);
        }
    }
}

impl CompactInSteps for Contents {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let is_done = match self.fields.get_mut(at.stage).map(|field| &mut field.values) {
            Some(Values::Terms(terms)) => terms.compact_step(at.inner(), compactor),
            Some(Values::Numbers(numbers)) => numbers.compact_step(at, compactor),
            Some(Values::Vectors(vectors)) => vectors.compact_step(at, compactor),
            None => return self.documents.compact_step(at, compactor),
        };
        at.advance_if(is_done)
    }
}
