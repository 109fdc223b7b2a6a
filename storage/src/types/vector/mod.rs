//! Vector sets: named vectors with similarity search.
//!
//! ```text
//!   sorted names ── index ──┬── vectors.rs  normalized, quantised vectors    kernels.rs  distance kernels
//!                           ├── graph.rs    HNSW graph    search.rs  searches    rows.rs  chunked storage
//!                           └── name, attributes, norm    loader.rs  RDB loading    projection.rs  REDUCE
//! ```
//! Element indexes are dense: a removal moves the last element into the gap.
//!
//! HNSW is a layered graph that links each vector to its near neighbours, for approximate searches.

mod bridges;
mod byte_dot;
mod graph;
mod index;
mod kernels;
mod loader;
mod projection;
mod rows;
mod search;
mod sketch;
#[cfg(test)]
mod tests;
mod vectors;
mod walk;

use std::ops::RangeInclusive;

use self::graph::Graph;
use self::search::{GraphSearch, LinearScan};
use self::vectors::Vectors;
use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::primitives::tree::Tree;
use crate::{Member, Rng};

pub use self::index::{GraphShape, Metric, Probe, VectorIndex};
pub(crate) use self::loader::{LoadedElement, Loader};
pub use self::projection::MATRIX_MAX;
pub(crate) use self::projection::Projection;
pub use self::rows::Rows;
pub use self::search::Neighbour;
pub use self::walk::{Walk, WalkStep};

/// Maximum number of dimensions.
pub const DIMENSIONS_MAX: usize = 1 << 16;
/// The valid range of [`Shape::links`].
pub const LINKS: RangeInclusive<usize> = 4..=4096;

/// The storage format of vector components.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantization {
    /// 32-bit floats.
    None,
    /// 8-bit integers.
    Int8,
    /// One sign bit per component.
    Binary,
}

/// Parameters shared by all vectors of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// Number of stored dimensions.
    pub dimensions: usize,
    pub quantization: Quantization,
    /// HNSW `M`: links per new element. Higher values improve recall but cost time.
    pub links: usize,
}

/// A vector set value, one pointer wide.
#[derive(Debug, Clone)]
pub struct VectorSet(Box<Inner>);

#[derive(Debug, Clone)]
struct Inner {
    shape: Shape,
    projection: Option<Projection>,
    elements: Rows<Element>,
    vectors: Vectors,
    graph: Graph,
    /// Element indexes, sorted by name.
    sorted: Tree<u32>,
    count_with_attributes: usize,
    /// Total number of insertions.
    added: u64,
    /// Total number of insertions and removals.
    changes: u64,
    id: u64,
}

#[derive(Debug, Clone)]
struct Element {
    name: Member,
    attributes: Option<Member>,
    /// The L2 norm of the original vector.
    norm: f32,
}

/// A search result.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Hit<'a> {
    pub name: &'a [u8],
    pub attributes: Option<&'a [u8]>,
    /// Cosine distance, from 0 (same direction) to 2 (opposite).
    pub distance: f32,
}

/// A resumable search; see [`VectorSet::search`].
#[derive(Debug)]
pub struct Search {
    /// Holds only the query vector.
    query: Vectors,
    strategy: Strategy,
    /// The set's change count when the search started.
    changes: u64,
}

#[derive(Debug)]
enum Strategy {
    Graph(Option<GraphSearch>),
    Linear(LinearScan),
}

impl Default for VectorSet {
    /// Creates a one-dimensional placeholder; real sets use [`VectorSet::new`].
    fn default() -> Self {
        let shape = Shape {
            dimensions: 1,
            quantization: Quantization::Int8,
            links: *LINKS.start(),
        };
        VectorSet::new(shape, None, 0)
    }
}

impl VectorSet {
    /// Creates an empty set with a unique `id`. If `input` is set, vectors of that dimension are projected down to the
    /// shape's.
    ///
    /// # Panics
    /// If the shape has no dimensions.
    pub fn new(shape: Shape, input_dimensions: Option<usize>, id: u64) -> Self {
        let projection = input_dimensions
            .map(|input_dimensions| Projection::new(input_dimensions, shape.dimensions));
        VectorSet::with_projection(shape, projection, id)
    }

    pub(crate) fn with_projection(shape: Shape, projection: Option<Projection>, id: u64) -> Self {
        VectorSet(Box::new(Inner {
            shape,
            projection,
            elements: Rows::new(1),
            vectors: Vectors::new(shape),
            graph: Graph::new(shape.links),
            sorted: Tree::default(),
            count_with_attributes: 0,
            added: 0,
            changes: 0,
            id,
        }))
    }

    pub fn shape(&self) -> Shape {
        self.0.shape
    }

    /// Returns the input dimension, if the set uses a projection.
    pub fn input_dimensions(&self) -> Option<usize> {
        self.0.projection.as_ref().map(Projection::input)
    }

    /// Returns the set's unique ID.
    pub fn id(&self) -> u64 {
        self.0.id
    }

    pub fn len(&self) -> usize {
        self.0.elements.len() as usize
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of elements with attributes.
    pub fn count_with_attributes(&self) -> usize {
        self.0.count_with_attributes
    }

    /// Returns the total number of insertions.
    pub fn added(&self) -> u64 {
        self.0.added
    }

    /// Returns the highest level of the graph.
    pub fn level(&self) -> usize {
        self.0.graph.level()
    }

    /// Applies the set's projection, if any.
    pub fn reduce(&self, vector: Vec<f32>) -> Vec<f32> {
        match &self.0.projection {
            Some(projection) => projection.apply(&vector),
            None => vector,
        }
    }

    /// Inserts an element or replaces its vector, and returns whether it is new. `vector` must have the set's
    /// dimension; `effort` is the number of neighbour candidates (EF).
    pub fn add(&mut self, name: &[u8], vector: &[f32], effort: usize, rng: &mut Rng) -> bool {
        let previous = self.take(name);
        let is_new = previous.is_none();
        let inner = &mut *self.0;
        let index = inner.elements.len();
        let norm = inner.vectors.push(vector);
        let element = Element {
            name: Member::new(name),
            attributes: previous.and_then(|element| element.attributes),
            norm,
        };
        inner.count_with_attributes += usize::from(element.attributes.is_some());
        inner.graph.insert(&inner.vectors, effort, rng);
        inner.elements.push([element]);
        (inner.added, inner.changes) = (inner.added + 1, inner.changes + 1);
        let elements = &inner.elements;
        let before = |other: &u32| elements.get(*other)[0].name.bytes() < name;
        inner.sorted.insert(index, before);
        is_new
    }

    /// Removes an element. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.take(name).is_some()
    }

    fn take(&mut self, name: &[u8]) -> Option<Element> {
        let rank = self.rank(name, false);
        let index = self.0.sorted.get(rank)?;
        if self.element(index).name.bytes() != name {
            return None;
        }
        let inner = &mut *self.0;
        inner.sorted.remove_at(rank);
        inner.changes += 1;
        let last = inner.elements.len() - 1;
        if index != last {
            // The last element moves to this index, so update its entry in the name order.
            let elements = &inner.elements;
            let moved = elements.get(last)[0].name.bytes();
            let before = |other: &u32| elements.get(*other)[0].name.bytes() < moved;
            inner.sorted.remove(before);
            inner.sorted.insert(index, before);
        }
        inner.graph.swap_remove(&inner.vectors, index);
        inner.vectors.swap_remove(index);
        let element = inner.elements.swap_remove(index).pop()?;
        inner.count_with_attributes -= usize::from(element.attributes.is_some());
        Some(element)
    }

    /// Counts the names before `name`, and `name` itself if `inclusive`.
    fn rank(&self, name: &[u8], inclusive: bool) -> usize {
        self.0.sorted.rank(|other| {
            let other = self.element(*other).name.bytes();
            other < name || (inclusive && other == name)
        })
    }

    fn find(&self, name: &[u8]) -> Option<u32> {
        let index = self.0.sorted.get(self.rank(name, false))?;
        (self.element(index).name.bytes() == name).then_some(index)
    }

    fn element(&self, index: u32) -> &Element {
        &self.0.elements.get(index)[0]
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.find(name).is_some()
    }

    /// Returns an element's attributes, `Some(None)` if it has none, or `None` if it is missing.
    pub fn attributes(&self, name: &[u8]) -> Option<Option<&[u8]>> {
        let element = self.element(self.find(name)?);
        Some(element.attributes.as_ref().map(Member::bytes))
    }

    /// Sets or clears an element's attributes. Returns whether the element exists.
    pub fn set_attributes(&mut self, name: &[u8], attributes: Option<&[u8]>) -> bool {
        let Some(index) = self.find(name) else {
            return false;
        };
        let element = &mut self.0.elements.get_mut(index)[0];
        let had_attributes = element.attributes.is_some();
        element.attributes = attributes.map(Member::new);
        self.0.count_with_attributes -= usize::from(had_attributes);
        self.0.count_with_attributes += usize::from(attributes.is_some());
        true
    }

    /// Reconstructs an element's approximate vector, after any projection.
    pub fn vector(&self, name: &[u8]) -> Option<Vec<f32>> {
        let index = self.find(name)?;
        Some(self.0.vectors.components(index, self.element(index).norm))
    }

    /// Returns an element's stored bytes, its original norm and, for int8, its quantization range.
    pub fn raw(&self, name: &[u8]) -> Option<(Vec<u8>, f32, Option<f32>)> {
        self.find(name).map(|index| self.raw_of(index))
    }

    /// Starts a search for the `limit` nearest elements; run it with [`VectorSet::resume_search`]. `vector` must have
    /// the set's dimension. `effort` limits the nodes expanded; `None` selects an exact linear scan.
    pub fn search(&self, vector: &[f32], limit: usize, effort: Option<usize>) -> Search {
        let inner = &*self.0;
        let (limit, mut query) = (limit.min(self.len()), Vectors::new(inner.shape));
        query.push(vector);
        let (vectors, from) = (&inner.vectors, query.get(0));
        let strategy = match effort {
            Some(effort) => Strategy::Graph(inner.graph.start_search(vectors, from, limit, effort)),
            None => Strategy::Linear(LinearScan::new(vectors, limit)),
        };
        Search {
            query,
            strategy,
            changes: inner.changes,
        }
    }

    /// Continues a search until it has read about `budget` bytes of vectors and attributes, and returns `true` when it
    /// is done. The set may change between calls. `accepts` filters on attributes and also returns the bytes it read.
    pub fn resume_search(
        &self,
        search: &mut Search,
        budget: &mut usize,
        mut accepts: impl FnMut(Option<&[u8]>) -> (bool, usize),
    ) -> bool {
        let inner = &*self.0;
        let (vectors, from) = (&inner.vectors, search.query.get(0));
        // Elements may have been removed while the search was paused.
        let mut accepts = |index| match index < inner.elements.len() {
            true => accepts(self.attributes_of(index)),
            false => (false, 0),
        };
        match &mut search.strategy {
            Strategy::Graph(None) => true,
            Strategy::Graph(Some(walk)) => {
                walk.resume(&inner.graph, vectors, from, 0, budget, &mut accepts)
            }
            Strategy::Linear(scan) => scan.resume(vectors, from, budget, &mut accepts),
        }
    }

    /// Returns a search's results, nearest first.
    pub fn results(&self, search: Search) -> impl Iterator<Item = Hit<'_>> {
        let (inner, from) = (&*self.0, search.query.get(0));
        let mut results = match search.strategy {
            Strategy::Graph(walk) => walk.map_or(Vec::new(), GraphSearch::finish),
            Strategy::Linear(scan) => scan.finish(),
        };
        if search.changes != inner.changes {
            // Indexes may now refer to other elements, so recompute the distances.
            let indexes = results.iter().map(|neighbour| neighbour.index());
            let mut indexes: Vec<u32> = indexes.filter(|at| *at < inner.elements.len()).collect();
            indexes.sort_unstable();
            indexes.dedup();
            results.clear();
            inner.vectors.distances(from, &indexes, &mut results);
            results.sort_unstable();
        }
        self.to_hits(results)
    }

    fn attributes_of(&self, index: u32) -> Option<&[u8]> {
        self.element(index).attributes.as_ref().map(Member::bytes)
    }

    fn to_hits(&self, found: Vec<Neighbour>) -> impl Iterator<Item = Hit<'_>> {
        found.into_iter().map(|neighbour| Hit {
            name: self.element(neighbour.index()).name.bytes(),
            attributes: self.attributes_of(neighbour.index()),
            distance: neighbour.distance(),
        })
    }

    /// Returns an element's neighbours with their distances, from its highest level down to level 0.
    pub fn links(&self, name: &[u8]) -> Option<impl Iterator<Item = Vec<Hit<'_>>>> {
        let index = self.find(name)?;
        let node = self.0.graph.node(index);
        let levels = (0..=node.level()).rev();
        Some(levels.map(move |level| {
            let (vectors, mut found) = (&self.0.vectors, Vec::new());
            vectors.distances(vectors.get(index), node.links(level), &mut found);
            self.to_hits(found).collect()
        }))
    }

    /// Returns the name and attributes of the element at `index`.
    pub(crate) fn name_and_attributes(&self, index: u32) -> (&[u8], Option<&[u8]>) {
        (self.element(index).name.bytes(), self.attributes_of(index))
    }

    /// Like [`VectorSet::raw`], by element index.
    pub(crate) fn raw_of(&self, index: u32) -> (Vec<u8>, f32, Option<f32>) {
        let (bytes, range) = self.0.vectors.raw(index);
        (bytes, self.element(index).norm, range)
    }

    /// Iterates over an element's neighbour indexes per level, from level 0 up.
    pub(crate) fn neighbours(&self, index: u32) -> impl Iterator<Item = &[u32]> {
        let node = self.0.graph.node(index);
        (0..=node.level()).map(|level| node.links(level))
    }

    /// Returns the link limit for a level. It may be exceeded to keep a node reachable.
    pub(crate) fn max_links(&self, level: usize) -> usize {
        self.0.graph.max_links(level)
    }

    pub(crate) fn projection(&self) -> Option<&Projection> {
        self.0.projection.as_ref()
    }

    /// Returns the name at `rank` in lexicographic order.
    pub fn name(&self, rank: usize) -> Option<&[u8]> {
        let index = self.0.sorted.get(rank)?;
        Some(self.element(index).name.bytes())
    }

    /// Iterates over the names from `start` in order.
    pub fn names_from(&self, start: &[u8], inclusive: bool) -> impl Iterator<Item = &[u8]> {
        let rank = self.rank(start, !inclusive);
        let indexes = self.0.sorted.iter_from(rank);
        indexes.map(|index| self.element(index).name.bytes())
    }

    /// Returns heap usage in bytes. Names and attributes are estimated from at most `samples` elements (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        let inner = &*self.0;
        let projection = inner.projection.as_ref().map_or(0, Projection::memory);
        let fixed = size_of::<Inner>() + projection + inner.elements.memory();
        let fixed = fixed + inner.vectors.memory() + inner.sorted.memory();
        let (len, limit) = (
            inner.elements.len(),
            u32::try_from(samples).unwrap_or(u32::MAX),
        );
        let sample_count = if limit == 0 { len } else { len.min(limit) };
        let sampled = (0..sample_count).map(|index| {
            let element = self.element(index);
            let attributes = element.attributes.as_ref().map_or(0, Member::memory);
            element.name.memory() + attributes + inner.graph.node(index).memory()
        });
        let sampled = sampled.sum::<usize>() as u128;
        let all = sampled * u128::from(len) / u128::from(sample_count.max(1));
        fixed + inner.graph.memory() + usize::try_from(all).unwrap_or(usize::MAX)
    }
}

impl CompactInSteps for VectorSet {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        compactor.boxed(&mut self.0);
        let inner = &mut *self.0;
        if at.stage > 0 {
            return inner.sorted.compact_step(at, compactor);
        }
        let Some(row) = at.next_index(inner.elements.len()) else {
            return at.advance_if(true);
        };
        for element in inner.elements.compact_row(row, compactor) {
            element.name.compact(compactor);
            if let Some(attributes) = &mut element.attributes {
                attributes.compact(compactor);
            }
        }
        inner.vectors.compact_row(row, compactor);
        inner.graph.compact_row(row, compactor);
        false
    }
}
