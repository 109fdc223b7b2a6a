//! Unnamed, unquantised vectors for search indexes.

#[cfg(test)]
mod tests;

use super::graph::{Graph, LEVEL_MAX, Node};
use super::search::Neighbour;
use super::vectors::Vectors;
use super::walk::Removals;
use crate::Rng;
use crate::primitives::compaction::Compactor;
use crate::primitives::table::prefetch;

/// How a distance is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    /// 1 minus the cosine.
    Cosine,
    SquaredEuclidean,
    /// 1 minus the dot product.
    InnerProduct,
}

#[derive(Debug, Clone, Copy)]
pub struct GraphShape {
    /// `M`, at least 2.
    pub links: usize,
    /// `EF_CONSTRUCTION`.
    pub effort: usize,
}

/// A query vector.
#[derive(Debug)]
pub struct Probe(pub(super) Vectors);

/// Vectors at dense positions. Those that are linked into the graph come first.
#[derive(Debug)]
pub struct VectorIndex {
    pub(super) vectors: Vectors,
    /// The graph, and the effort of an insertion.
    pub(super) graph: Option<(Graph, usize)>,
    pub(super) removals: Removals,
}

impl Probe {
    pub fn new(vector: &[f32], metric: Metric) -> Probe {
        let mut vectors = Vectors::sketched(vector.len(), metric);
        vectors.push(vector);
        Probe(vectors)
    }
}

pub(super) fn pairs(found: Vec<Neighbour>) -> impl Iterator<Item = (u32, f32)> {
    found.into_iter().map(|it| (it.index(), it.distance()))
}

impl VectorIndex {
    pub fn new(dimensions: usize, metric: Metric, graph: Option<GraphShape>) -> VectorIndex {
        VectorIndex {
            vectors: Vectors::sketched(dimensions, metric),
            graph: graph.map(|it| (Graph::bridged(it.links), it.effort.max(it.links))),
            removals: Removals::default(),
        }
    }

    pub fn linked(&self) -> u32 {
        self.graph.as_ref().map_or(0, |it| it.0.len())
    }

    /// Returns the number of vectors that wait for [`VectorIndex::link_next`].
    pub fn backlog(&self) -> u32 {
        self.graph
            .as_ref()
            .map_or(0, |it| self.vectors.len() - it.0.len())
    }

    /// Returns heap usage in bytes, without the graph.
    pub fn memory(&self) -> usize {
        self.vectors.memory()
    }

    /// Appends a vector without linking it.
    pub fn push(&mut self, vector: &[f32]) {
        self.vectors.push(vector);
    }

    /// Links one vector into the graph, and returns its position.
    pub fn link_next(&mut self, rng: &mut Rng) -> Option<u32> {
        let (graph, effort) = self
            .graph
            .as_mut()
            .filter(|it| it.0.len() < self.vectors.len())?;
        graph.insert(&self.vectors, *effort, rng);
        Some(graph.len() - 1)
    }

    /// Removes a vector. Returns the old and new positions of those that have moved, in the order of the moves.
    pub fn remove(&mut self, position: u32) -> impl Iterator<Item = (u32, u32)> + use<> {
        let mut gap = position;
        if let Some((graph, _)) = self.graph.as_mut().filter(|it| position < it.0.len()) {
            graph.swap_remove(&self.vectors, position);
            gap = graph.len();
            self.removals.record(position, gap);
        }
        self.vectors.swap(position, gap);
        self.vectors.swap_remove(gap);
        [(gap, position), (self.vectors.len(), gap)]
            .into_iter()
            .filter(|(from, to)| from != to)
    }

    /// Returns each position with its distance. That is exact unless it exceeds `limit`, which may be infinite.
    pub fn distances(
        &self,
        probe: &Probe,
        positions: &[u32],
        limit: f32,
    ) -> impl Iterator<Item = (u32, f32)> + use<> {
        let mut found = Vec::with_capacity(positions.len());
        self.vectors
            .distances_up_to(limit, probe.0.get(0), positions, &mut found);
        pairs(found)
    }

    /// Returns the neighbours of a linked vector on each of its levels, from level 0 up.
    pub fn links(&self, position: u32) -> impl Iterator<Item = &[u32]> {
        let node = self
            .graph
            .iter()
            .map(move |(graph, _)| graph.node(position));
        node.flat_map(|node| (0..=node.level()).map(|level| node.links(level)))
    }

    /// Searches for further neighbours of a linked vector.
    pub fn relink(&mut self, position: u32) {
        if let Some((graph, effort)) = &mut self.graph {
            graph.link_node(&self.vectors, position, *effort);
        }
    }

    /// Drops up to `count` nodes from the end of the graph, without repairing the rest.
    pub fn unlink_last(&mut self, count: usize) {
        let Some((graph, _)) = &mut self.graph else {
            return;
        };
        self.removals.record_clearing();
        graph.entry = 0;
        for last in (0..graph.len()).rev().take(count) {
            for level in 0..=graph.node(last).level() {
                for link in std::mem::take(graph.links_mut(last, level)) {
                    graph.remove_link(last, link, level);
                }
            }
            graph.nodes.swap_remove(last);
        }
    }

    /// Exchanges an unlinked vector with the first unlinked one, and links it to the given neighbours, which are in
    /// ascending order on each level. Returns its new position, or `None` without a change if the links are invalid.
    pub fn link_to(&mut self, position: u32, base: Vec<u32>, upper: Vec<Vec<u32>>) -> Option<u32> {
        let (graph, _) = self.graph.as_mut()?;
        let node = Node::with_links(base, upper);
        let next = graph.len();
        let is_valid = |level| {
            let exists =
                |link: &u32| *link < next && (level == 0 || graph.node(*link).level() >= level);
            node.links(level).is_sorted_by(|one, other| one < other)
                && node.links(level).iter().all(exists)
        };
        if node.level() > LEVEL_MAX
            || !(next..self.vectors.len()).contains(&position)
            || !(0..=node.level()).all(is_valid)
        {
            return None;
        }
        // The cache misses of the neighbours overlap with each other and with the exchange.
        for link in node.links(0) {
            prefetch(std::ptr::from_ref(graph.node(*link)).cast::<u8>());
        }
        self.vectors.swap(position, next);
        for link in node.links(0) {
            prefetch(graph.node(*link).links(0).as_ptr_range().end.cast::<u8>());
        }
        for level in 0..=node.level() {
            for link in node.links(level) {
                graph.links_mut(*link, level).push(next);
            }
        }
        graph.push(node);
        Some(next)
    }

    /// Prefetches a vector that [`VectorIndex::link_to`] will move.
    pub fn prefetch(&self, position: u32) {
        if let Vectors::Floats(rows, ..) = &self.vectors {
            crate::primitives::prefetch::read_all(rows.get(position));
        }
    }

    /// Moves a vector and its links off sparse pages.
    pub fn compact_row(&mut self, row: u32, compactor: &mut Compactor) {
        self.vectors.compact_row(row, compactor);
        if let Some((graph, _)) = &mut self.graph {
            graph.compact_row(row, compactor);
        }
    }
}
