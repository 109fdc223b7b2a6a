//! Finds the terms of a query in the record of one document.

use std::collections::BTreeSet;

use super::reader::Candidate;
use crate::id::{FieldId, TermId};
use crate::index::GAP;
use crate::query::{Analysis, Proximity, Query};
use crate::schema::Definition;
use crate::text::Language;

/// Up to this many terms are counted in one pass each.
const PASSES_MAX: usize = 8;
/// The positions between two values of a field, as in Redis.
const GAP_POSITIONS: usize = 99;

/// The terms of one field that matched a leaf when the query started.
pub(super) struct Expansion {
    pub(super) field: FieldId,
    /// Sorted.
    pub(super) terms: Vec<TermId>,
}

pub(super) struct Matcher<'a> {
    query: &'a Query,
    definition: &'a Definition,
    /// For each leaf, one for each field that is searched.
    pub(super) expansions: Vec<Vec<Expansion>>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(query: &'a Query, definition: &'a Definition) -> Self {
        Matcher {
            query,
            definition,
            expansions: query.leaves.iter().map(|_| Vec::new()).collect(),
        }
    }

    pub(super) fn language(&self, document: &Candidate<'_>) -> Language {
        document
            .record
            .language()
            .unwrap_or(self.definition.language)
    }

    /// Whether an expansion decides alone. A changed document may have a new term, or one with the number of a term
    /// that is gone. With several languages, a term can match in one document and not in another.
    #[inline]
    fn is_exact(&self, document: &Candidate<'_>) -> bool {
        !document.has_changed && self.definition.language_field.is_none()
    }

    fn expansion(&self, leaf: usize, field: FieldId) -> Option<&Expansion> {
        self.expansions[leaf]
            .iter()
            .find(|expansion| expansion.field == field)
    }

    #[inline]
    fn matches(
        &self,
        leaf: usize,
        expansion: &Expansion,
        term: TermId,
        document: &Candidate<'_>,
    ) -> bool {
        let is_possible =
            term != GAP && (document.has_changed || expansion.terms.binary_search(&term).is_ok());
        if !is_possible || self.is_exact(document) {
            return is_possible;
        }
        let terms = document.contents.fields[expansion.field].terms();
        let analysis = Analysis {
            language: terms.analysis.language.map(|_| self.language(document)),
            ..terms.analysis
        };
        self.query.leaves[leaf]
            .patterns
            .iter()
            .any(|pattern| pattern.matches(terms.text(term), analysis))
    }

    /// Counts the occurrences of a leaf in one field.
    #[inline]
    pub(super) fn count(
        &self,
        leaf: usize,
        expansion: &Expansion,
        document: &Candidate<'_>,
    ) -> usize {
        if expansion.terms.is_empty() && !document.has_changed {
            return 0;
        }
        let terms = document.record.terms(expansion.field);
        if !self.is_exact(document) || expansion.terms.len() > PASSES_MAX {
            return terms
                .filter(|term| self.matches(leaf, expansion, *term, document))
                .count();
        }
        // The compiler vectorises this loop.
        let occurrences = |wanted: &TermId| {
            terms.clone().fold(0_u32, |sum, term| {
                sum.wrapping_add((term == *wanted).into())
            }) as usize
        };
        expansion.terms.iter().map(occurrences).sum()
    }

    pub(super) fn has_phrase(&self, leaves: &[usize], document: &Candidate<'_>) -> bool {
        // All leaves of a phrase have the same fields.
        self.expansions[leaves[0]]
            .iter()
            .enumerate()
            .any(|(at, first)| {
                let mut terms = document.record.terms(first.field);
                let only = match first.terms[..] {
                    [] if !document.has_changed => return false,
                    [term] if !document.has_changed => Some(term),
                    _ => None,
                };
                while terms.any(|term| {
                    only.map_or_else(
                        || self.matches(leaves[0], first, term, document),
                        |only| term == only,
                    )
                }) {
                    let mut rest = terms.clone();
                    let follows = |leaf: &usize| {
                        rest.next().is_some_and(|term| {
                            self.matches(*leaf, &self.expansions[*leaf][at], term, document)
                        })
                    };
                    if leaves[1..].iter().all(follows) {
                        return true;
                    }
                }
                false
            })
    }

    /// Whether one leaf of each clause occurs close enough. Positions continue from one TEXT field to the next.
    pub(super) fn are_close(
        &self,
        clauses: &[&[usize]],
        proximity: Proximity,
        document: &Candidate<'_>,
    ) -> bool {
        let width = proximity
            .slop
            .map_or(usize::MAX, |slop| clauses.len() + slop);
        // For each clause, where it occurred last. With an order, where the last series that ends with it started.
        let mut marks = vec![None; clauses.len()];
        let mut position = 0;
        for field in self.definition.text_fields() {
            let tests = Vec::from_iter(
                clauses
                    .iter()
                    .map(|leaves| self.test_for(leaves, field, document)),
            );
            for term in document.record.terms(field) {
                position += if term == GAP { GAP_POSITIONS } else { 1 };
                for at in (0..tests.len()).filter(|at| tests[*at](&term)) {
                    marks[at] = if proximity.is_ordered && at > 0 {
                        marks[at - 1]
                    } else {
                        Some(position)
                    };
                }
                let start = if proximity.is_ordered {
                    marks.last()
                } else {
                    marks.iter().min()
                };
                if matches!(start, Some(Some(start)) if position - start < width) {
                    return true;
                }
            }
        }
        clauses.is_empty()
    }

    /// Returns the terms of a field that match any of the leaves.
    pub(super) fn terms(
        &self,
        leaves: &[usize],
        field: FieldId,
        document: &Candidate<'_>,
    ) -> BTreeSet<TermId> {
        document
            .record
            .terms(field)
            .filter(self.test_for(leaves, field, document))
            .collect()
    }

    fn test_for(
        &self,
        leaves: &[usize],
        field: FieldId,
        document: &Candidate<'_>,
    ) -> impl Fn(&TermId) -> bool {
        let wanted = Vec::from_iter(
            leaves
                .iter()
                .filter_map(|leaf| Some((*leaf, self.expansion(*leaf, field)?))),
        );
        move |term| {
            wanted
                .iter()
                .any(|(leaf, expansion)| self.matches(*leaf, expansion, *term, document))
        }
    }
}
