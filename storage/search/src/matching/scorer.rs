//! Tests and scores one document from its record.

use serde::{Deserialize, Serialize};

use super::reader::Candidate;
use crate::geo::Point;
use crate::index::GAP;
use crate::plan::Scorer;
use crate::query::{Node, Proximity, Query};
use crate::schema::{Definition, Type};

/// The parameters of BM25.
const K1: f64 = 1.2;
const B: f64 = 0.75;
/// Up to this many terms are counted in one pass each.
const PASSES_MAX: usize = 8;

/// What scores depend on: the number of documents, the sum of their lengths, and the documents of each leaf.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Statistics(pub(crate) Vec<f64>);

pub(super) struct Judge<'a> {
    pub(super) query: &'a Query,
    definition: &'a Definition,
    /// For each leaf, the fields that had fitting terms, and their sorted numbers.
    pub(super) terms: Vec<Vec<(usize, Vec<u32>)>>,
    scorer: Scorer,
    /// The inverse document frequency of each leaf.
    rarities: Vec<f64>,
    mean_length: f64,
}

impl<'a> Judge<'a> {
    pub(super) fn new(query: &'a Query, definition: &'a Definition) -> Self {
        let leaves = query.leaves.len();
        Judge {
            query,
            definition,
            terms: vec![Vec::new(); leaves],
            scorer: Scorer::Constant,
            rarities: vec![1.0; leaves],
            mean_length: 1.0,
        }
    }

    pub(super) fn set_scorer(&mut self, scorer: Scorer, statistics: &Statistics) {
        let [all, length, ref leaves @ ..] = statistics.0[..] else {
            return;
        };
        (self.scorer, self.mean_length) = (scorer, length.max(1.0) / all.max(1.0));
        for (rarity, count) in self.rarities.iter_mut().zip(leaves) {
            *rarity = match scorer {
                Scorer::Bm25 | Scorer::Bm25Tanh => {
                    (((all - count).max(0.0) + 0.5) / (count + 0.5)).ln_1p()
                }
                Scorer::TfIdf | Scorer::TfIdfByLength => {
                    (1.0 + (all + 1.0) / count.max(1.0)).log2().floor()
                }
                Scorer::DisMax | Scorer::Constant => 1.0,
            };
        }
    }

    /// Estimates the passes over a record that a test takes.
    pub(super) fn passes(&self) -> usize {
        1 + self.query.leaves.len() + 8 * self.query.targets.len()
    }

    /// Whether a document that was selected is still a match.
    #[inline]
    pub(super) fn still_matches(&self, it: &Candidate<'_>) -> bool {
        !it.has_changed || self.test(&self.query.root, it).is_some()
    }

    pub(super) fn score(&self, it: &Candidate<'_>) -> f64 {
        let sum = || self.definition.score * self.test(&self.query.root, it).unwrap_or(0.0);
        match self.scorer {
            Scorer::Bm25 | Scorer::DisMax => sum(),
            Scorer::Bm25Tanh => (sum() / 4.0).tanh(),
            Scorer::TfIdf => sum() / self.highest_frequency(it),
            Scorer::TfIdfByLength => sum() / f64::from(it.length.max(1)),
            Scorer::Constant => self.definition.score,
        }
    }

    /// Returns the node's share of the score, or `None` if the document does not match it.
    pub(super) fn test(&self, node: &Node, it: &Candidate<'_>) -> Option<f64> {
        let holds = match node {
            Node::All => return Some(1.0),
            Node::And(nodes) => {
                return nodes
                    .iter()
                    .try_fold(0.0, |sum, node| Some(sum + self.test(node, it)?));
            }
            Node::Or(nodes) => {
                let scores = nodes.iter().filter_map(|node| self.test(node, it));
                return scores.reduce(|one, other| {
                    if self.scorer == Scorer::DisMax {
                        one.max(other)
                    } else {
                        one + other
                    }
                });
            }
            Node::Optional(node) => return self.test(node, it).or(Some(0.0)),
            Node::Weighted(weight, node) => return self.test(node, it).map(|score| weight * score),
            Node::Leaf(leaf) => return self.test_leaf(*leaf, it),
            Node::Phrase(leaves, proximity) => {
                self.query.leaves[leaves[0]]
                    .fields
                    .iter()
                    .find(|field| self.has_phrase(leaves, *proximity, **field, it))?;
                return leaves.iter().map(|leaf| self.test_leaf(*leaf, it)).sum();
            }
            Node::Nothing => false,
            Node::Not(node) => self.test(node, it).is_none(),
            Node::Range(field, range) => it
                .record
                .numbers(*field)
                .any(|number| range.contains(&number)),
            Node::Circle(field, circle) => {
                let mut numbers = it.record.numbers(*field);
                let mut points = std::iter::from_fn(|| {
                    Some(Point {
                        latitude: numbers.next()?,
                        longitude: numbers.next()?,
                    })
                });
                points.any(|point| circle.centre.metres_to(point) <= circle.metres)
            }
            Node::Missing(field) => it.record.section(*field).is_none(),
            Node::Within(target, radius) => self
                .distance(*target, it)
                .is_some_and(|distance| distance <= *radius),
        };
        holds.then_some(0.0)
    }

    pub(super) fn distance(&self, target: usize, it: &Candidate<'_>) -> Option<f32> {
        let target = &self.query.targets[target];
        Some(
            it.contents.fields[target.field]
                .vectors()
                .distances(&target.probe, &[it.id])
                .first()?
                .1,
        )
    }

    fn weight(&self, field: usize) -> f64 {
        if let Type::Text { weight } = self.definition.fields[field].kind {
            weight
        } else {
            0.0
        }
    }

    #[inline]
    fn fits(&self, leaf: usize, field: usize, term: u32, it: &Candidate<'_>) -> bool {
        if !it.has_changed {
            return self.terms[leaf]
                .iter()
                .any(|known| known.0 == field && known.1.binary_search(&term).is_ok());
        }
        // The term may be new, or have the number of one that is gone.
        let terms = it.contents.fields[field].terms();
        term != GAP
            && self.query.leaves[leaf]
                .patterns
                .iter()
                .any(|pattern| pattern.matches(terms.text(term), terms.language))
    }

    fn test_leaf(&self, leaf: usize, it: &Candidate<'_>) -> Option<f64> {
        let (mut count, mut frequency) = (0, 0.0);
        let mut add = |field, found: usize| {
            (count, frequency) = (count + found, frequency + self.weight(field) * found as f64)
        };
        let fitting = |field| {
            it.record
                .terms(field)
                .filter(|term| self.fits(leaf, field, *term, it))
                .count()
        };
        if it.has_changed {
            self.query.leaves[leaf]
                .fields
                .iter()
                .for_each(|field| add(*field, fitting(*field)));
        } else {
            for (field, wanted) in &self.terms[leaf] {
                let terms = it.record.terms(*field);
                let occurrences = |wanted: &u32| {
                    terms.clone().fold(0_u32, |sum, term| {
                        sum.wrapping_add((term == *wanted).into())
                    }) as usize
                };
                add(
                    *field,
                    if wanted.len() <= PASSES_MAX {
                        wanted.iter().map(occurrences).sum()
                    } else {
                        fitting(*field)
                    },
                );
            }
        }
        (count > 0).then(|| {
            self.rarities[leaf]
                * match self.scorer {
                    _ if !self.query.leaves[leaf].is_text => 1.0,
                    Scorer::Bm25 | Scorer::Bm25Tanh => {
                        frequency * (K1 + 1.0)
                            / (frequency
                                + K1 * (1.0 - B + B * f64::from(it.length) / self.mean_length))
                    }
                    _ => frequency,
                }
        })
    }

    fn has_phrase(
        &self,
        leaves: &[usize],
        proximity: Proximity,
        field: usize,
        it: &Candidate<'_>,
    ) -> bool {
        let width = proximity
            .slop
            .map_or(usize::MAX, |slop| leaves.len() + slop);
        let only_term =
            |leaf: &usize| match &self.terms[*leaf].iter().find(|known| known.0 == field)?.1[..] {
                [term] if !it.has_changed => Some(*term),
                _ => None,
            };
        // Most candidates for an exact phrase lack even its first two words in a row.
        if proximity.is_ordered
            && width == leaves.len()
            && let [first, second, ..] = leaves
            && let Some(pair) = only_term(first).zip(only_term(second))
        {
            let terms = it.record.terms(field);
            if !terms.clone().zip(terms.skip(1)).any(|it| it == pair) {
                return false;
            }
        }
        let only_terms = Vec::from_iter(leaves.iter().map(only_term));
        // For each leaf, where it occurred last. With an order, where the last series that ends with it started.
        let mut marks = vec![None; leaves.len()];
        it.record.terms(field).enumerate().any(|(position, term)| {
            if term == GAP {
                marks.fill(None);
            }
            for at in (0..leaves.len()).rev() {
                if only_terms[at].map_or_else(
                    || self.fits(leaves[at], field, term, it),
                    |only| only == term,
                ) {
                    marks[at] = if proximity.is_ordered && at > 0 {
                        marks[at - 1]
                    } else {
                        Some(position)
                    };
                }
            }
            let start = if proximity.is_ordered {
                marks.last()
            } else {
                marks.iter().min()
            };
            matches!(start, Some(Some(start)) if position - start < width)
        })
    }

    fn highest_frequency(&self, it: &Candidate<'_>) -> f64 {
        let of_field = |field| {
            let mut terms = Vec::from_iter(it.record.terms(field).filter(|term| *term != GAP));
            terms.sort_unstable();
            self.weight(field) * terms.chunk_by(u32::eq).map(<[u32]>::len).max().unwrap_or(0) as f64
        };
        (0..self.definition.fields.len())
            .filter(|field| self.weight(*field) > 0.0)
            .map(of_field)
            .fold(1.0, f64::max)
    }
}
