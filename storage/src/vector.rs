//! Vector sets: named vectors with similarity search.
//!
//! ```text
//!   sorted names ── index ──┬── vectors.rs  normalized, quantised vectors    kernels.rs  distance kernels
//!                           ├── graph.rs    HNSW graph    search.rs  searches    rows.rs  chunked storage
//!                           └── name, attributes, norm    loader.rs  RDB loading    projection.rs  REDUCE
//! ```
//! Element indexes are dense: a removal moves the last element into the gap.

mod graph;
mod kernels;
mod loading;
mod projection;
mod rows;
#[cfg(test)]
mod tests;
mod vectors;
mod walk;

use std::ops::RangeInclusive;

use self::graph::Graph;
use self::rows::Rows;
use self::vectors::Vectors;
use self::walk::{LinearScan, Neighbour, Walk};
use crate::tree::Tree;
use crate::{Member, Rng};

pub(crate) use self::loading::{LoadedElement, Loading};
pub use self::projection::MATRIX_MAX;
pub(crate) use self::projection::Projection;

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
pub struct VectorSet(Box<Parts>);

#[derive(Debug, Clone)]
struct Parts {
    shape: Shape,
    projection: Option<Projection>,
    elements: Rows<Element>,
    vectors: Vectors,
    graph: Graph,
    /// Element indexes, sorted by name.
    sorted: Tree<u32>,
    with_attributes: usize,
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
    length: f32,
}

/// A search result.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Found<'a> {
    pub name: &'a [u8],
    pub attributes: Option<&'a [u8]>,
    /// Cosine distance, from 0 (same direction) to 2 (opposite).
    pub distance: f32,
}

/// A resumable search; see [`VectorSet::search`].
#[derive(Debug)]
pub struct Search {
    /// Holds only the query vector.
    wanted: Vectors,
    way: Way,
    /// The set's change count when the search started.
    changes: u64,
}

#[derive(Debug)]
enum Way {
    Graph(Option<Walk>),
    All(LinearScan),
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
    pub fn new(shape: Shape, input: Option<usize>, id: u64) -> Self {
        let projection = input.map(|input| Projection::new(input, shape.dimensions));
        VectorSet::with_projection(shape, projection, id)
    }

    pub(crate) fn with_projection(shape: Shape, projection: Option<Projection>, id: u64) -> Self {
        VectorSet(Box::new(Parts {
            shape,
            projection,
            elements: Rows::new(1),
            vectors: Vectors::new(shape),
            graph: Graph::new(shape.links),
            sorted: Tree::default(),
            with_attributes: 0,
            added: 0,
            changes: 0,
            id,
        }))
    }

    pub fn shape(&self) -> Shape {
        self.0.shape
    }

    /// Returns the input dimension, if the set uses a projection.
    pub fn input(&self) -> Option<usize> {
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
    pub fn with_attributes(&self) -> usize {
        self.0.with_attributes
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
        let known = self.take(name);
        let is_new = known.is_none();
        let parts = &mut *self.0;
        let number = parts.elements.len();
        let length = parts.vectors.push(vector);
        let element = Element {
            name: Member::new(name),
            attributes: known.and_then(|element| element.attributes),
            length,
        };
        parts.with_attributes += usize::from(element.attributes.is_some());
        parts.graph.insert(&parts.vectors, effort, rng);
        parts.elements.push([element]);
        (parts.added, parts.changes) = (parts.added + 1, parts.changes + 1);
        let elements = &parts.elements;
        let before = |other: &u32| elements.get(*other)[0].name.bytes() < name;
        parts.sorted.insert(number, before);
        is_new
    }

    /// Removes an element. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        self.take(name).is_some()
    }

    fn take(&mut self, name: &[u8]) -> Option<Element> {
        let rank = self.rank(name, false);
        let number = self.0.sorted.get(rank)?;
        if self.element(number).name.bytes() != name {
            return None;
        }
        let parts = &mut *self.0;
        parts.sorted.remove_at(rank);
        parts.changes += 1;
        let last = parts.elements.len() - 1;
        if number != last {
            // The last element moves to this index, so update its entry in the name order.
            let elements = &parts.elements;
            let moved = elements.get(last)[0].name.bytes();
            let before = |other: &u32| elements.get(*other)[0].name.bytes() < moved;
            parts.sorted.remove(before);
            parts.sorted.insert(number, before);
        }
        parts.graph.swap_remove(&parts.vectors, number);
        parts.vectors.swap_remove(number);
        let element = parts.elements.swap_remove(number).pop()?;
        parts.with_attributes -= usize::from(element.attributes.is_some());
        Some(element)
    }

    /// Counts the names before `name`, and `name` itself if `inclusive`.
    fn rank(&self, name: &[u8], with_it: bool) -> usize {
        self.0.sorted.rank(|other| {
            let other = self.element(*other).name.bytes();
            other < name || (with_it && other == name)
        })
    }

    fn find(&self, name: &[u8]) -> Option<u32> {
        let number = self.0.sorted.get(self.rank(name, false))?;
        (self.element(number).name.bytes() == name).then_some(number)
    }

    fn element(&self, number: u32) -> &Element {
        &self.0.elements.get(number)[0]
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
        let Some(number) = self.find(name) else {
            return false;
        };
        let element = &mut self.0.elements.get_mut(number)[0];
        let had_some = element.attributes.is_some();
        element.attributes = attributes.map(Member::new);
        self.0.with_attributes -= usize::from(had_some);
        self.0.with_attributes += usize::from(attributes.is_some());
        true
    }

    /// Reconstructs an element's approximate vector, after any projection.
    pub fn vector(&self, name: &[u8]) -> Option<Vec<f32>> {
        let number = self.find(name)?;
        Some(
            self.0
                .vectors
                .components(number, self.element(number).length),
        )
    }

    /// Returns an element's stored bytes, its original norm and, for int8, its quantization range.
    pub fn raw(&self, name: &[u8]) -> Option<(Vec<u8>, f32, Option<f32>)> {
        self.find(name).map(|number| self.raw_of(number))
    }

    /// Starts a search for the `limit` nearest elements; run it with [`VectorSet::resume_search`]. `vector` must have
    /// the set's dimension. `effort` limits the nodes expanded; `None` selects an exact linear scan.
    pub fn search(&self, vector: &[f32], most: usize, effort: Option<usize>) -> Search {
        let parts = &*self.0;
        let (most, mut wanted) = (most.min(self.len()), Vectors::new(parts.shape));
        wanted.push(vector);
        let (vectors, from) = (&parts.vectors, wanted.get(0));
        let way = match effort {
            Some(effort) => Way::Graph(parts.graph.walk(vectors, from, most, effort)),
            None => Way::All(LinearScan::new(vectors, most)),
        };
        Search {
            wanted,
            way,
            changes: parts.changes,
        }
    }

    /// Advances a search by up to `budget` bytes and returns `true` when it is done. The set may change between calls.
    /// `accepts` filters on attributes and also returns the bytes it examined.
    pub fn go_on(
        &self,
        search: &mut Search,
        work: &mut usize,
        mut accepts: impl FnMut(Option<&[u8]>) -> (bool, usize),
    ) -> bool {
        let parts = &*self.0;
        let (vectors, from) = (&parts.vectors, search.wanted.get(0));
        // Elements may have been removed while the search was paused.
        let mut accepts = |number| match number < parts.elements.len() {
            true => accepts(self.attributes_of(number)),
            false => (false, 0),
        };
        match &mut search.way {
            Way::Graph(None) => true,
            Way::Graph(Some(walk)) => {
                walk.go_on(&parts.graph, vectors, from, 0, work, &mut accepts)
            }
            Way::All(tour) => tour.go_on(vectors, from, work, &mut accepts),
        }
    }

    /// Returns a search's results, nearest first.
    pub fn found(&self, search: Search) -> impl Iterator<Item = Found<'_>> {
        let (parts, from) = (&*self.0, search.wanted.get(0));
        let mut found = match search.way {
            Way::Graph(walk) => walk.map_or(Vec::new(), Walk::end),
            Way::All(tour) => tour.end(),
        };
        if search.changes != parts.changes {
            // Indexes may now refer to other elements, so recompute the distances.
            let numbers = found.iter().map(|near| near.number());
            let mut numbers: Vec<u32> = numbers.filter(|at| *at < parts.elements.len()).collect();
            numbers.sort_unstable();
            numbers.dedup();
            found.clear();
            parts.vectors.distances(from, &numbers, &mut found);
            found.sort_unstable();
        }
        self.shown(found)
    }

    fn attributes_of(&self, number: u32) -> Option<&[u8]> {
        self.element(number).attributes.as_ref().map(Member::bytes)
    }

    fn shown(&self, found: Vec<Neighbour>) -> impl Iterator<Item = Found<'_>> {
        found.into_iter().map(|near| Found {
            name: self.element(near.number()).name.bytes(),
            attributes: self.attributes_of(near.number()),
            distance: near.distance(),
        })
    }

    /// Returns an element's neighbours with their distances, from its highest level down to level 0.
    pub fn links(&self, name: &[u8]) -> Option<impl Iterator<Item = Vec<Found<'_>>>> {
        let number = self.find(name)?;
        let node = self.0.graph.node(number);
        let levels = (0..=node.level()).rev();
        Some(levels.map(move |level| {
            let (vectors, mut found) = (&self.0.vectors, Vec::new());
            vectors.distances(vectors.get(number), node.links(level), &mut found);
            self.shown(found).collect()
        }))
    }

    /// Returns the name and attributes of the element at `index`.
    pub(crate) fn texts(&self, number: u32) -> (&[u8], Option<&[u8]>) {
        (
            self.element(number).name.bytes(),
            self.attributes_of(number),
        )
    }

    /// Like [`VectorSet::raw`], by element index.
    pub(crate) fn raw_of(&self, number: u32) -> (Vec<u8>, f32, Option<f32>) {
        let (bytes, range) = self.0.vectors.raw(number);
        (bytes, self.element(number).length, range)
    }

    /// Iterates over an element's neighbour indexes per level, from level 0 up.
    pub(crate) fn neighbours(&self, number: u32) -> impl Iterator<Item = &[u32]> {
        let node = self.0.graph.node(number);
        (0..=node.level()).map(|level| node.links(level))
    }

    /// Returns the link limit for a level. It may be exceeded to keep a node reachable.
    pub(crate) fn room(&self, level: usize) -> usize {
        self.0.graph.room(level)
    }

    pub(crate) fn projection(&self) -> Option<&Projection> {
        self.0.projection.as_ref()
    }

    /// Returns the name at `rank` in lexicographic order.
    pub fn name(&self, rank: usize) -> Option<&[u8]> {
        let number = self.0.sorted.get(rank)?;
        Some(self.element(number).name.bytes())
    }

    /// Iterates over the names from `start` in order.
    pub fn names_from(&self, start: &[u8], with_it: bool) -> impl Iterator<Item = &[u8]> {
        let rank = self.rank(start, !with_it);
        let numbers = self.0.sorted.iter_from(rank);
        numbers.map(|number| self.element(number).name.bytes())
    }

    /// Returns heap usage in bytes. Names and attributes are estimated from at most `samples` elements (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        let parts = &*self.0;
        let projection = parts.projection.as_ref().map_or(0, Projection::memory);
        let fixed = size_of::<Parts>() + projection + parts.elements.memory();
        let fixed = fixed + parts.vectors.memory() + parts.sorted.memory();
        let (len, most) = (
            parts.elements.len(),
            u32::try_from(samples).unwrap_or(u32::MAX),
        );
        let looked_at = if most == 0 { len } else { len.min(most) };
        let sampled = (0..looked_at).map(|number| {
            let element = self.element(number);
            let attributes = element.attributes.as_ref().map_or(0, Member::memory);
            element.name.memory() + attributes + parts.graph.node(number).memory()
        });
        let sampled = sampled.sum::<usize>() as u128;
        let all = sampled * u128::from(len) / u128::from(looked_at.max(1));
        fixed + parts.graph.memory() + usize::try_from(all).unwrap_or(usize::MAX)
    }
}
