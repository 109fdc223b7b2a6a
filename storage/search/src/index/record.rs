//! What an index remembers of a document: enough to score it, test it and remove it without the key's value.
//!
//! A record is a series of `[section u16][length u32][bytes]`.
//!
//! | section | bytes |
//! |---|---|
//! | a TEXT or TAG field | a digest of the source, then the number of each term in order |
//! | a NUMERIC, GEO or GEOSHAPE field | the numbers |
//! | a VECTOR field | none |
//! | the copy of a SORTABLE field | its first string |
//! | the score and the language, unless they are those of the index | a number each |

use crate::id::{FieldId, TermId};
use crate::text::{LANGUAGES, Language};

/// Stands between the terms of two values, so that no phrase spans them.
pub(crate) const GAP: TermId = TermId(u32::MAX);
pub(super) const DIGEST: usize = 8;

/// Added to a field's position for the section of its copy.
pub(super) const COPY: usize = 1 << 15;
pub(super) const SCORE: usize = COPY - 1;
pub(super) const LANGUAGE: usize = COPY - 2;

#[derive(Default)]
pub(crate) struct Record(pub(super) Box<[u8]>);

pub(super) fn append_section(record: &mut Vec<u8>, section: usize, bytes: &[u8]) {
    record.extend((section as u16).to_le_bytes());
    record.extend((bytes.len() as u32).to_le_bytes());
    record.extend_from_slice(bytes);
}

#[inline]
pub(super) fn terms(section: &[u8]) -> impl ExactSizeIterator<Item = TermId> + Clone {
    section
        .get(DIGEST..)
        .unwrap_or_default()
        .as_chunks()
        .0
        .iter()
        .map(|it| TermId(u32::from_le_bytes(*it)))
}

#[inline]
pub(super) fn numbers(section: &[u8]) -> impl Iterator<Item = f64> {
    section
        .as_chunks()
        .0
        .iter()
        .map(|it| f64::from_le_bytes(*it))
}

impl Record {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    #[inline]
    pub(crate) fn section(&self, field: FieldId) -> Option<&[u8]> {
        self.find(field.0)
    }

    #[inline]
    fn find(&self, wanted: usize) -> Option<&[u8]> {
        let mut rest = &self.0[..];
        loop {
            let (&[low, high, length @ ..], after) = rest.split_first_chunk::<6>()?;
            let (bytes, after) = after.split_at(u32::from_le_bytes(length) as usize);
            if usize::from(u16::from_le_bytes([low, high])) == wanted {
                return Some(bytes);
            }
            rest = after;
        }
    }

    #[inline]
    pub(crate) fn terms(&self, field: FieldId) -> impl ExactSizeIterator<Item = TermId> + Clone {
        terms(self.section(field).unwrap_or_default())
    }

    #[inline]
    pub(crate) fn numbers(&self, field: FieldId) -> impl Iterator<Item = f64> {
        numbers(self.section(field).unwrap_or_default())
    }

    pub(crate) fn score(&self) -> Option<f64> {
        numbers(self.find(SCORE)?).next()
    }

    pub(crate) fn language(&self) -> Option<Language> {
        Some(LANGUAGES[usize::from(self.find(LANGUAGE)?[0])].1)
    }

    pub(crate) fn copy(&self, field: FieldId) -> Option<&[u8]> {
        self.find(COPY + field.0)
    }
}
