//! Computes the set of matches from the inverted indexes.

use std::ops::RangeInclusive;

use roaring::RoaringBitmap;

use super::judge::Judge;
use super::{Reader, Statistics};
use crate::error::{Result, ensure};
use crate::index::Union;
use crate::plan::Branch;
use crate::query::{Node, Query};
use crate::schema::Definition;

const TERMS_MAX: usize = 200_000;
/// Testing a record costs about as much as walking this many numbers.
const TEST_COST: u64 = 8;

pub(crate) struct Selection<'a> {
    pub(super) reader: &'a Reader<'a>,
    pub(super) judge: Judge<'a>,
    /// The number of documents of each leaf.
    counts: Vec<f64>,
    terms: usize,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(
        reader: &'a Reader<'a>,
        query: &'a Query,
        definition: &'a Definition,
    ) -> Self {
        Selection {
            reader,
            judge: Judge::new(query, definition),
            counts: vec![0.0; query.leaves.len()],
            terms: 0,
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
        let totals = self
            .reader
            .with(|it| [it.visible.len() as f64, it.total_length as f64]);
        Statistics([&totals[..], &self.counts].concat())
    }

    pub(super) async fn matches(&mut self, branch: &Branch) -> Result<RoaringBitmap> {
        let scope = self.reader.with(|it| match &branch.keys {
            Some(keys) => {
                RoaringBitmap::from_iter(keys.iter().filter_map(|key| it.documents.find(key)))
                    & &it.visible
            }
            None => it.visible.clone(),
        });
        let selected = self.select(&branch.query.root, &scope).await?;
        let changed = &*self.reader.changed.borrow() & &scope;
        Ok((selected - &changed) | self.verify(&branch.query.root, &changed).await?)
    }

    async fn expand(&mut self, leaf: usize) -> Result<RoaringBitmap> {
        let (mut union, wanted) = (Union::default(), &self.judge.query.leaves[leaf]);
        for &field in &wanted.fields {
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
            self.judge.terms[leaf].extend((!found.is_empty()).then_some((field, found)));
        }
        let documents = union.finish();
        self.counts[leaf] = self
            .reader
            .with(|it| documents.intersection_len(&it.visible)) as f64;
        Ok(documents)
    }

    async fn verify(&self, node: &Node, ids: &RoaringBitmap) -> Result<RoaringBitmap> {
        self.reader
            .filter(ids, self.judge.passes(), &|it| {
                self.judge.test(node, it).is_some()
            })
            .await
    }

    /// Returns the documents with a number in the range, unless testing those of `scope` is cheaper.
    async fn narrow(
        &self,
        field: usize,
        range: &RangeInclusive<f64>,
        scope: &RoaringBitmap,
    ) -> Option<RoaringBitmap> {
        (self.reader.count_in_range(field, range) < TEST_COST * scope.len()).then_some(())?;
        Some(self.reader.in_range(field, range).await & scope)
    }

    /// Returns the documents of `scope` that match. Expands each leaf exactly once.
    async fn select(&mut self, node: &Node, scope: &RoaringBitmap) -> Result<RoaringBitmap> {
        self.reader.pause().await;
        Ok(match node {
            Node::All => scope.clone(),
            Node::Nothing => RoaringBitmap::new(),
            Node::And(nodes) => {
                let (mut nodes, mut rest) = (Vec::from_iter(nodes), None);
                nodes.sort_by_key(|it| cost(it));
                for node in nodes {
                    rest = Some(Box::pin(self.select(node, rest.as_ref().unwrap_or(scope))).await?);
                }
                rest.unwrap_or_default()
            }
            Node::Or(nodes) => {
                let mut all = RoaringBitmap::new();
                for node in nodes {
                    all |= Box::pin(self.select(node, scope)).await?;
                }
                all
            }
            Node::Not(node) => scope - Box::pin(self.select(node, scope)).await?,
            Node::Optional(node) => Box::pin(self.select(node, &RoaringBitmap::new()))
                .await
                .map(|_| scope.clone())?,
            Node::Weighted(_, node) => Box::pin(self.select(node, scope)).await?,
            Node::Leaf(leaf) => self.expand(*leaf).await? & scope,
            Node::Phrase(leaves, _) => {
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
            Node::Missing(field) => self.reader.with(|it| scope - &it.fields[*field].present),
            Node::Within(target, radius) => {
                self.reader
                    .within(&self.judge.query.targets[*target], *radius, scope)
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
        Node::Phrase(..) | Node::Circle(..) => 3,
        Node::Within(..) => 4,
        _ => 1,
    }
}
