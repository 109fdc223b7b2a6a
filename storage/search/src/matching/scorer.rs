//! Tests and scores one document from its record.

use serde::{Deserialize, Serialize};

use super::matcher::Matcher;
use super::reader::Candidate;
use crate::id::FieldId;
use crate::index::GAP;
use crate::place::Point;
use crate::plan::Scoring;
use crate::query::{Node, Proximity, Query};
use crate::schema::{Definition, Type};

/// The parameters of BM25.
const K1: f64 = 1.2;
const B: f64 = 0.75;

/// What scores depend on, apart from the document. Messages have it as a list, which can be added up over the shards.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Vec<f64>", into = "Vec<f64>")]
pub(crate) struct Statistics {
    pub(super) documents: f64,
    pub(super) total_length: f64,
    /// The number of documents of each leaf.
    pub(super) frequencies: Vec<f64>,
}

impl From<Vec<f64>> for Statistics {
    fn from(list: Vec<f64>) -> Self {
        let mut numbers = list.into_iter();
        Statistics {
            documents: numbers.next().unwrap_or(0.0),
            total_length: numbers.next().unwrap_or(0.0),
            frequencies: numbers.collect(),
        }
    }
}

impl From<Statistics> for Vec<f64> {
    fn from(statistics: Statistics) -> Self {
        [
            vec![statistics.documents, statistics.total_length],
            statistics.frequencies,
        ]
        .concat()
    }
}

pub(super) struct Scorer<'a> {
    pub(super) query: &'a Query,
    pub(super) definition: &'a Definition,
    pub(super) matcher: Matcher<'a>,
    scoring: Scoring,
    /// The inverse document frequency of each leaf.
    idf: Vec<f64>,
    mean_length: f64,
    /// The divisor of [`Scoring::Bm25Relative`].
    pub(super) best_score: f64,
}

impl<'a> Scorer<'a> {
    pub(super) fn new(query: &'a Query, definition: &'a Definition) -> Self {
        Scorer {
            query,
            definition,
            matcher: Matcher::new(query, definition),
            scoring: Scoring::Constant,
            idf: vec![1.0; query.leaves.len()],
            mean_length: 1.0,
            best_score: 0.0,
        }
    }

    pub(super) fn set_scoring(&mut self, scoring: Scoring, statistics: &Statistics) {
        let all = statistics.documents;
        self.scoring = scoring;
        self.mean_length = statistics.total_length.max(1.0) / all.max(1.0);
        for (idf, count) in self.idf.iter_mut().zip(&statistics.frequencies) {
            *idf = match scoring {
                Scoring::Bm25 | Scoring::Bm25Tanh | Scoring::Bm25Relative => {
                    (((all - count).max(0.0) + 0.5) / (count + 0.5)).ln_1p()
                }
                Scoring::TfIdf | Scoring::TfIdfByLength => {
                    (1.0 + (all + 1.0) / count.max(1.0)).log2().floor()
                }
                Scoring::DisMax | Scoring::Constant => 1.0,
            };
        }
    }

    /// Estimates the passes over a record that a test takes.
    pub(super) fn passes(&self) -> usize {
        1 + self.query.leaves.len() + 8 * self.query.targets.len() + self.query.shape_bytes
    }

    /// Whether a document that was selected is still a match.
    #[inline]
    pub(super) fn still_matches(&self, document: &Candidate<'_>) -> bool {
        !document.has_changed || self.test(&self.query.root, document).is_some()
    }

    pub(super) fn score(&self, document: &Candidate<'_>) -> f64 {
        let own = self
            .definition
            .score_field
            .as_ref()
            .and_then(|_| document.record.score())
            .unwrap_or(self.definition.score);
        let sum = || own * self.test(&self.query.root, document).unwrap_or(0.0);
        match self.scoring {
            // A document may have improved since the best score was determined.
            Scoring::Bm25Relative if self.best_score > 0.0 => (sum() / self.best_score).min(1.0),
            Scoring::Bm25 | Scoring::Bm25Relative | Scoring::DisMax => sum(),
            Scoring::Bm25Tanh => (sum() / 4.0).tanh(),
            Scoring::TfIdf => sum() / self.highest_frequency(document),
            Scoring::TfIdfByLength => sum() / f64::from(document.length.max(1)),
            Scoring::Constant => own,
        }
    }

    /// Returns the node's share of the score, or `None` if the document does not match it.
    pub(super) fn test(&self, node: &Node, document: &Candidate<'_>) -> Option<f64> {
        self.evaluate(node, document, &mut ())
    }

    /// Returns the leaves that contribute to the match.
    pub(super) fn matched_leaves(&self, document: &Candidate<'_>) -> Vec<usize> {
        let mut leaves = Vec::new();
        self.evaluate(&self.query.root, document, &mut leaves);
        leaves
    }

    /// Like [`Scorer::test`]. If the node matches, its matching leaves are added to `found`.
    fn evaluate<L>(&self, node: &Node, document: &Candidate<'_>, found: &mut L) -> Option<f64>
    where
        L: Leaves,
    {
        let holds = match node {
            Node::All => return Some(1.0),
            Node::And(nodes) => {
                let mut own = L::default();
                let sum = nodes.iter().try_fold(0.0, |sum, node| {
                    Some(sum + self.evaluate(node, document, &mut own)?)
                })?;
                found.add(own.list());
                return Some(sum);
            }
            Node::Near(nodes, proximity) => {
                let (sum, leaves) = self.evaluate_near(nodes, *proximity, document)?;
                found.add(&leaves);
                return Some(sum);
            }
            Node::Or(nodes) => {
                let scores = nodes
                    .iter()
                    .filter_map(|node| self.evaluate(node, document, found));
                return scores.reduce(|one, other| match self.scoring {
                    Scoring::DisMax => one.max(other),
                    _ => one + other,
                });
            }
            Node::Optional(node) => return self.evaluate(node, document, found).or(Some(0.0)),
            Node::Weighted(weight, node) => {
                return Some(weight * self.evaluate(node, document, found)?);
            }
            Node::Leaf(leaf) => {
                return self
                    .test_leaf(*leaf, document)
                    .inspect(|_| found.add(&[*leaf]));
            }
            Node::Phrase(leaves) => {
                self.matcher
                    .has_phrase(leaves, document)
                    .then(|| found.add(leaves))?;
                return leaves
                    .iter()
                    .map(|leaf| self.test_leaf(*leaf, document))
                    .sum();
            }
            Node::Nothing => false,
            Node::Not(node) => self.test(node, document).is_none(),
            Node::Range(field, range) => document
                .record
                .numbers(*field)
                .any(|number| range.contains(&number)),
            Node::Circle(field, circle) => {
                let mut numbers = document.record.numbers(*field);
                let mut points = std::iter::from_fn(|| {
                    Some(Point {
                        latitude: numbers.next()?,
                        longitude: numbers.next()?,
                    })
                });
                points.any(|point| circle.centre.metres_to(point) <= circle.metres)
            }
            Node::Shape(field, region) => region.matches(document.record.numbers(*field)),
            Node::Missing(field) => document.record.section(*field).is_none(),
            Node::Within(target, radius) => self
                .distance(*target, document)
                .is_some_and(|distance| distance <= *radius),
        };
        holds.then_some(0.0)
    }

    fn evaluate_near(
        &self,
        nodes: &[Node],
        proximity: Proximity,
        document: &Candidate<'_>,
    ) -> Option<(f64, Vec<usize>)> {
        let mut sum = 0.0;
        let mut leaves = Vec::new();
        let mut clauses = Vec::new();
        for node in nodes {
            let first = leaves.len();
            sum += self.evaluate(node, document, &mut leaves)?;
            // Tags, numbers and exclusions have no position.
            let has_words = leaves[first..]
                .iter()
                .any(|leaf| self.query.leaves[*leaf].is_text);
            if has_words && !matches!(node, Node::Optional(_)) {
                clauses.push(first..leaves.len());
            }
        }
        let clauses = Vec::from_iter(clauses.into_iter().map(|range| &leaves[range]));
        self.matcher
            .are_close(&clauses, proximity, document)
            .then_some((sum, leaves))
    }

    pub(super) fn distance(&self, target: usize, document: &Candidate<'_>) -> Option<f32> {
        let target = &self.query.targets[target];
        let vectors = document.contents.fields[target.field].vectors();
        Some(
            vectors
                .distances(&target.probe, &[document.id], f32::INFINITY)
                .first()?
                .1,
        )
    }

    fn weight(&self, field: FieldId) -> f64 {
        match self.definition.fields[field].kind {
            Type::Text { weight } => weight,
            _ => 0.0,
        }
    }

    fn test_leaf(&self, leaf: usize, document: &Candidate<'_>) -> Option<f64> {
        let mut count = 0;
        let mut frequency = 0.0;
        for expansion in &self.matcher.expansions[leaf] {
            let found = self.matcher.count(leaf, expansion, document);
            count += found;
            frequency += self.weight(expansion.field) * found as f64;
        }
        let factor = match self.scoring {
            _ if count == 0 => return None,
            _ if !self.query.leaves[leaf].is_text => 1.0,
            Scoring::Bm25 | Scoring::Bm25Tanh | Scoring::Bm25Relative => {
                frequency * (K1 + 1.0)
                    / (frequency
                        + K1 * (1.0 - B + B * f64::from(document.length) / self.mean_length))
            }
            _ => frequency,
        };
        Some(self.idf[leaf] * factor)
    }

    fn highest_frequency(&self, document: &Candidate<'_>) -> f64 {
        let of_field = |field| {
            let mut terms =
                Vec::from_iter(document.record.terms(field).filter(|term| *term != GAP));
            terms.sort_unstable();
            self.weight(field)
                * terms
                    .chunk_by(PartialEq::eq)
                    .map(<[_]>::len)
                    .max()
                    .unwrap_or(0) as f64
        };
        self.definition
            .text_fields()
            .map(of_field)
            .fold(1.0, f64::max)
    }
}

/// Collects matching leaves. `()` does not, and costs nothing.
trait Leaves: Default {
    fn add(&mut self, leaves: &[usize]);
    fn list(&self) -> &[usize];
}

impl Leaves for () {
    fn add(&mut self, _: &[usize]) {}

    fn list(&self) -> &[usize] {
        &[]
    }
}

impl Leaves for Vec<usize> {
    fn add(&mut self, leaves: &[usize]) {
        self.extend(leaves);
    }

    fn list(&self) -> &[usize] {
        self
    }
}
