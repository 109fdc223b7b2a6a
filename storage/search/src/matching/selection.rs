//! Computes the set of matches from the inverted indexes.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use super::matcher::Expansion;
use super::scorer::Scorer;
use super::{Reader, Statistics};
use crate::error::{Result, ensure};
use crate::id::{DocSet, FieldId};
use crate::index::Union;
use crate::query::{Node, Pattern, Query};
use crate::schema::Definition;

const TERMS_MAX: usize = 200_000;
/// Testing a record costs about as much as walking this many numbers.
const TEST_COST: u64 = 8;

pub(crate) struct Selection<'a> {
    pub(super) reader: &'a Reader<'a>,
    pub(super) scorer: Scorer<'a>,
    /// The number of documents of each leaf.
    counts: Vec<f64>,
    /// Whether scores will be computed from `counts`.
    pub(crate) needs_counts: bool,
    terms: usize,
    /// For FT.PROFILE: the finished nodes whose parent is not finished.
    measurements: Option<Vec<Measurement<'a>>>,
}

/// How one node of a query was selected.
pub(crate) struct Measurement<'a> {
    pub(crate) node: &'a Node,
    pub(crate) time: Duration,
    /// The matches among the documents that earlier nodes have left.
    pub(crate) matches: u64,
    pub(crate) children: Vec<Measurement<'a>>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(
        reader: &'a Reader<'a>,
        query: &'a Query,
        definition: &'a Definition,
    ) -> Self {
        Selection {
            reader,
            scorer: Scorer::new(query, definition),
            counts: vec![0.0; query.leaves.len()],
            needs_counts: true,
            terms: 0,
            measurements: None,
        }
    }

    /// Returns this node's share of the statistics, without selecting anything.
    pub(crate) async fn survey(mut self) -> Result<Statistics> {
        for leaf in 0..self.counts.len() {
            self.expand(leaf).await?;
        }
        Ok(self.statistics())
    }

    pub(super) fn statistics(&self) -> Statistics {
        self.reader.with(|contents| Statistics {
            documents: contents.visible.len() as f64,
            total_length: contents.total_length as f64,
            frequencies: self.counts.clone(),
        })
    }

    pub(crate) async fn measure(
        mut self,
        keys: Option<&[Vec<u8>]>,
    ) -> Result<Vec<Measurement<'a>>> {
        self.measurements = Some(Vec::new());
        self.matches(keys).await?;
        Ok(self.measurements.unwrap_or_default())
    }

    /// Returns the matches among `keys`, or among all documents.
    pub(super) async fn matches(&mut self, keys: Option<&[Vec<u8>]>) -> Result<DocSet> {
        let root = &self.scorer.query.root;
        let is_plain = keys.is_none()
            && self.measurements.is_none()
            && self.scorer.definition.language_field.is_none();
        // A copy of all documents would cost more than finding a rare word.
        if let (Node::Leaf(leaf), true) = (root, is_plain) {
            let found = self.expand(*leaf).await?;
            let changed = self.reader.changed.borrow().clone();
            let (found, changed) = self
                .reader
                .with(|it| (found & &it.visible, changed & &it.visible));
            return self.revise(found, &changed).await;
        }
        let scope = self.reader.with(|contents| match keys {
            Some(keys) => {
                DocSet::from_iter(keys.iter().filter_map(|key| contents.documents.find(key)))
                    & &contents.visible
            }
            None => contents.visible.clone(),
        });
        // Testing a few records is cheaper than walking a field's terms. Only scores need the walk.
        if !self.needs_counts
            && keys.is_some()
            && self
                .scorer
                .query
                .leaves
                .iter()
                .flat_map(|leaf| &leaf.patterns)
                .any(Pattern::needs_walk)
        {
            return self.test_records(&scope).await;
        }
        let selected = self.select(root, &scope).await?;
        let changed = &*self.reader.changed.borrow() & &scope;
        self.revise(selected, &changed).await
    }

    /// Tests the documents that have changed during the selection by their records.
    async fn revise(&self, selected: DocSet, changed: &DocSet) -> Result<DocSet> {
        if changed.is_empty() {
            return Ok(selected);
        }
        Ok((selected - changed) | self.verify(&self.scorer.query.root, changed).await?)
    }

    /// Treats the documents like changed ones, for which the patterns decide instead of their expansions.
    async fn test_records(&mut self, scope: &DocSet) -> Result<DocSet> {
        for (leaf, expansions) in self
            .scorer
            .query
            .leaves
            .iter()
            .zip(&mut self.scorer.matcher.expansions)
        {
            let fields = leaf
                .fields
                .iter()
                .filter(|field| field.0 < self.reader.ready_fields);
            expansions.extend(fields.map(|&field| Expansion {
                field,
                terms: Vec::new(),
            }));
        }
        *self.reader.changed.borrow_mut() |= scope;
        self.verify(&self.scorer.query.root, scope).await
    }

    async fn expand(&mut self, leaf: usize) -> Result<DocSet> {
        let (mut union, wanted) = (Union::default(), &self.scorer.query.leaves[leaf]);
        for &field in wanted
            .fields
            .iter()
            .filter(|field| field.0 < self.reader.ready_fields)
        {
            let mut found = Vec::new();
            for pattern in &wanted.patterns {
                self.reader
                    .visit_terms(field, pattern, &mut |_, terms, term| {
                        self.terms += 1;
                        ensure!(
                            self.terms <= TERMS_MAX,
                            "A query is limited to {TERMS_MAX} matching terms; use a longer prefix"
                        );
                        union.add(&terms.dictionary.entry(term).value);
                        found.push(term);
                        Ok(())
                    })
                    .await?;
                self.reader.pause().await;
            }
            found.sort_unstable();
            found.dedup();
            self.scorer.matcher.expansions[leaf].push(Expansion {
                field,
                terms: found,
            });
        }
        let documents = union.finish();
        self.counts[leaf] = self
            .reader
            .with(|it| documents.intersection_len(&it.visible)) as f64;
        Ok(documents)
    }

    async fn verify(&self, node: &Node, ids: &DocSet) -> Result<DocSet> {
        self.reader
            .filter(ids, self.scorer.passes(), &|it| {
                self.scorer.test(node, it).is_some()
            })
            .await
    }

    /// Returns the documents with a number in the range, unless testing those of `scope` is cheaper.
    async fn narrow(
        &self,
        field: FieldId,
        range: &RangeInclusive<f64>,
        scope: &DocSet,
    ) -> Option<DocSet> {
        (self.reader.count_in_range(field, range) < TEST_COST * scope.len()).then_some(())?;
        Some(self.reader.in_range(field, range).await & scope)
    }

    /// Returns the documents of `scope` that match. Expands each leaf exactly once.
    async fn select(&mut self, node: &'a Node, scope: &DocSet) -> Result<DocSet> {
        self.reader.pause().await;
        let start = self
            .measurements
            .as_ref()
            .map(|earlier| (earlier.len(), Instant::now()));
        let selected = self.select_unmeasured(node, scope).await?;
        if let Some(((first_child, started), all)) = start.zip(self.measurements.as_mut()) {
            let children = all.split_off(first_child);
            all.push(Measurement {
                node,
                time: started.elapsed(),
                matches: selected.len(),
                children,
            });
        }
        Ok(selected)
    }

    async fn intersect(&mut self, nodes: &'a [Node], scope: &DocSet) -> Result<DocSet> {
        let mut nodes = Vec::from_iter(nodes);
        nodes.sort_by_key(|node| cost(node));
        let mut rest = None;
        for node in nodes {
            rest = Some(Box::pin(self.select(node, rest.as_ref().unwrap_or(scope))).await?);
        }
        Ok(rest.unwrap_or_default())
    }

    async fn select_unmeasured(&mut self, node: &'a Node, scope: &DocSet) -> Result<DocSet> {
        Ok(match node {
            Node::All => scope.clone(),
            Node::Nothing => DocSet::default(),
            Node::And(nodes) => self.intersect(nodes, scope).await?,
            Node::Near(nodes, _) => {
                let candidates = self.intersect(nodes, scope).await?;
                self.verify(node, &candidates).await?
            }
            Node::Or(nodes) => {
                let mut all = DocSet::default();
                for node in nodes {
                    all |= Box::pin(self.select(node, scope)).await?;
                }
                all
            }
            Node::Not(node) => scope - Box::pin(self.select(node, scope)).await?,
            Node::Optional(node) => Box::pin(self.select(node, &DocSet::default()))
                .await
                .map(|_| scope.clone())?,
            Node::Weighted(_, node) => Box::pin(self.select(node, scope)).await?,
            Node::Leaf(leaf)
                if self.scorer.definition.language_field.is_some()
                    && self.scorer.query.leaves[*leaf].is_text =>
            {
                let candidates = self.expand(*leaf).await? & scope;
                self.verify(node, &candidates).await?
            }
            Node::Leaf(leaf) => self.expand(*leaf).await? & scope,
            Node::Phrase(leaves) => {
                let mut rest = None;
                for leaf in leaves {
                    rest = Some(self.expand(*leaf).await? & rest.as_ref().unwrap_or(scope));
                }
                self.verify(node, &rest.unwrap_or_default()).await?
            }
            Node::Range(field, range) => match self.narrow(*field, range, scope).await {
                Some(documents) => documents,
                None => self.verify(node, scope).await?,
            },
            Node::Circle(field, circle) => {
                let band = self.narrow(*field, &circle.latitudes(), scope).await;
                self.verify(node, band.as_ref().unwrap_or(scope)).await?
            }
            Node::Shape(field, region) => {
                let tallest = self.reader.with(|contents| contents.fields[*field].tallest);
                let band = self.narrow(*field, &region.bottoms(tallest), scope).await;
                self.verify(node, band.as_ref().unwrap_or(scope)).await?
            }
            Node::Missing(field) => self.reader.with(|it| scope - &it.fields[*field].present),
            Node::Within(target, radius) => {
                self.reader
                    .within(&self.scorer.query.targets[*target], *radius, scope)
                    .await
            }
        })
    }
}

/// Orders a conjunction, so that the clauses that gain most from a small scope come last.
fn cost(node: &Node) -> u8 {
    match node {
        Node::Leaf(_) | Node::Missing(_) | Node::Nothing => 0,
        Node::Range(..) => 2,
        Node::Phrase(..) | Node::Near(..) | Node::Circle(..) => 3,
        Node::Shape(..) | Node::Within(..) => 4,
        _ => 1,
    }
}
