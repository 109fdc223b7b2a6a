//! Unnamed, unquantised vectors for search indexes.

use super::graph::Graph;
use super::rows::Rows;
use super::search::Neighbour;
use super::vectors::Vectors;
use crate::Rng;
use crate::compaction::Compactor;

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
pub struct Probe(Vectors);

/// Vectors at dense positions. Those that are linked into the graph come first.
#[derive(Debug)]
pub struct VectorIndex {
    vectors: Vectors,
    /// The graph, and the effort of an insertion.
    graph: Option<(Graph, usize)>,
}

impl Probe {
    pub fn new(vector: &[f32], metric: Metric) -> Probe {
        let mut vectors = Vectors::Floats(Rows::new(vector.len()), metric);
        vectors.push(vector);
        Probe(vectors)
    }
}

fn pairs(found: Vec<Neighbour>) -> impl Iterator<Item = (u32, f32)> {
    found.into_iter().map(|it| (it.index(), it.distance()))
}

impl VectorIndex {
    pub fn new(dimensions: usize, metric: Metric, graph: Option<GraphShape>) -> VectorIndex {
        VectorIndex {
            vectors: Vectors::Floats(Rows::new(dimensions), metric),
            graph: graph.map(|it| (Graph::new(it.links), it.effort.max(it.links))),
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
        }
        if let Vectors::Floats(rows, _) = &mut self.vectors {
            let moved = rows.swap_remove(gap);
            if gap != position {
                rows.get_mut(position).copy_from_slice(&moved);
            }
        }
        [(gap, position), (self.vectors.len(), gap)]
            .into_iter()
            .filter(|(from, to)| from != to)
    }

    pub fn distances(
        &self,
        probe: &Probe,
        positions: &[u32],
    ) -> impl Iterator<Item = (u32, f32)> + use<> {
        let mut found = Vec::with_capacity(positions.len());
        self.vectors
            .distances(probe.0.get(0), positions, &mut found);
        pairs(found)
    }

    /// Searches the graph for up to `count` accepted vectors, nearest first. Gives up after `budget` comparisons.
    pub fn search(
        &self,
        probe: &Probe,
        count: usize,
        budget: usize,
        accepts: &dyn Fn(u32) -> bool,
    ) -> Option<impl Iterator<Item = (u32, f32)> + use<>> {
        let ((graph, _), from, mut bytes) = (
            self.graph.as_ref()?,
            probe.0.get(0),
            budget * self.vectors.width(),
        );
        let mut search = graph.start_search(&self.vectors, from, count, usize::MAX)?;
        search
            .resume(graph, &self.vectors, from, 0, &mut bytes, &mut |position| {
                (accepts(position), 0)
            })
            .then(|| pairs(search.finish()))
    }
}

impl VectorIndex {
    /// Moves a vector and its links off sparse pages.
    pub fn compact_row(&mut self, row: u32, compactor: &mut Compactor) {
        self.vectors.compact_row(row, compactor);
        if let Some((graph, _)) = &mut self.graph {
            graph.compact_row(row, compactor);
        }
    }
}
