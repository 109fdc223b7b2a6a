//! The index of one field.

use almandine_storage::primitives::tree::Tree;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::record;
use super::terms::Terms;
use super::vectors::Vectors;
use crate::id::{DocId, DocSet};
use crate::query::Analysis;
use crate::schema::{Definition, Field, Flag, Input, Type};
use crate::text::Language;

/// Numbers, latitudes or the bottom edges of shapes in ascending order, with their documents.
pub(crate) type Numbers = Tree<(f64, DocId)>;

pub(crate) struct FieldIndex {
    /// The documents that have the field.
    pub(crate) present: DocSet,
    pub(crate) values: Values,
    /// The greatest height that a shape has had.
    pub(crate) tallest: f64,
}

pub(crate) enum Values {
    Terms(Terms),
    Numbers(Numbers),
    Vectors(Box<Vectors>),
}

/// Identifies the source of a section, so that a write skips the fields that it has not changed.
pub(super) fn digest(input: &Input<'_>, language: Language) -> [u8; record::DIGEST] {
    input
        .strings
        .iter()
        .fold(language.number().into(), |seed, part| {
            xxh3_64_with_seed(part, seed)
        })
        .to_le_bytes()
}

impl FieldIndex {
    pub(super) fn new(field: &Field, definition: &Definition) -> FieldIndex {
        let values = match field.kind {
            Type::Text { .. } => Values::Terms(Terms::new(Analysis {
                language: (!field.has(Flag::NoStem)).then_some(definition.language),
                is_phonetic: field.has(Flag::Phonetic),
            })),
            Type::Tag { .. } => Values::Terms(Terms::default()),
            Type::Numeric | Type::Geo | Type::Shape(_) => Values::Numbers(Tree::default()),
            Type::Vector(kind) => Values::Vectors(Box::new(Vectors::new(kind))),
        };
        FieldIndex {
            present: DocSet::default(),
            values,
            tallest: 0.0,
        }
    }

    /// Replaces what the section `old` says of a document, and returns the new section.
    pub(super) fn replace(
        &mut self,
        (field, definition): (&Field, &Definition),
        document: DocId,
        old: &[u8],
        input: &Input<'_>,
        language: Language,
    ) -> Vec<u8> {
        let mut section = match self.values {
            Values::Numbers(_) => input
                .numbers
                .iter()
                .flat_map(|it| it.to_le_bytes())
                .collect(),
            // `Vectors` recognises unchanged vectors by its own digests.
            Values::Vectors(_) => Vec::new(),
            _ => digest(input, language).to_vec(),
        };
        match &mut self.values {
            Values::Vectors(vectors) => vectors.replace(document, &input.components),
            _ if field.has(Flag::NoIndex) || section == old => {}
            Values::Terms(_) if old.starts_with(&section) => return old.to_vec(),
            Values::Terms(terms) => {
                let new = terms.split(field, &input.strings, &definition.stop_words, language);
                section.extend(new.iter().flat_map(|term| term.0.to_le_bytes()));
                terms.replace(document, record::terms(old).collect(), new);
            }
            Values::Numbers(numbers) => {
                let step = match field.kind {
                    Type::Geo => 2,
                    Type::Shape(_) => usize::MAX,
                    _ => 1,
                };
                if let (Type::Shape(_), [bottom, top, ..]) = (field.kind, &input.numbers[..]) {
                    self.tallest = self.tallest.max(top - bottom);
                }
                for number in record::numbers(old).step_by(step) {
                    numbers.remove(|it| *it < (number, document));
                }
                for &number in input.numbers.iter().step_by(step) {
                    numbers.insert((number, document), |it| *it < (number, document));
                }
            }
        }
        section
    }

    pub(crate) fn terms(&self) -> &Terms {
        let Values::Terms(terms) = &self.values else {
            unreachable!("the parser has checked the field's type")
        };
        terms
    }

    pub(super) fn terms_mut(&mut self) -> &mut Terms {
        let Values::Terms(terms) = &mut self.values else {
            unreachable!("the caller has checked the field's type")
        };
        terms
    }

    pub(crate) fn numbers(&self) -> &Numbers {
        let Values::Numbers(numbers) = &self.values else {
            unreachable!("the parser has checked the field's type")
        };
        numbers
    }

    pub(crate) fn vectors(&self) -> &Vectors {
        let Values::Vectors(vectors) = &self.values else {
            unreachable!("the parser has checked the field's type")
        };
        vectors
    }
}
