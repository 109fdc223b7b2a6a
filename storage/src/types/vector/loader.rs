//! Builds a vector set from RDB data, in which links (edges of the layered nearest neighbour graph, HNSW) may refer to
//! later elements.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::graph::{Graph, LEVEL_MAX, Node};
use super::projection::Projection;
use super::vectors::Vectors;
use super::{Element, Shape, VectorSet};
use crate::{Member, Rng};

/// Maximum links per node and level, as in Redis.
const LINKS_MAX: usize = 1 << 14;

/// A partially loaded set. A method that returns `false` has found corruption, and the set must be discarded.
pub(crate) struct Loader {
    set: VectorSet,
    /// Maps the file's element IDs to temporary IDs, assigned on first mention.
    temp_ids: HashMap<u64, u32, RandomState>,
    /// Maps each temporary ID to the element's index, once it is loaded.
    indexes: Vec<Option<u32>>,
    /// The links of the element being loaded, from level 0 up.
    levels: Vec<Vec<u32>>,
    last_id: u64,
}

/// An element as read from an RDB file.
#[derive(Debug, Default)]
pub(crate) struct LoadedElement {
    /// The ID by which links refer to it.
    pub(crate) id: u64,
    pub(crate) name: Vec<u8>,
    /// Empty if there are no attributes.
    pub(crate) attributes: Vec<u8>,
    /// The stored bytes, as from [`VectorSet::raw`].
    pub(crate) vector: Vec<u8>,
    /// The vector's length before it was normalized.
    pub(crate) norm: f32,
    /// For 8-bit quantization, the component value that 127 represents.
    pub(crate) range: f32,
}

impl Loader {
    pub(crate) fn new(shape: Shape, projection: Option<Projection>, id: u64) -> Self {
        Loader {
            set: VectorSet::with_projection(shape, projection, id),
            temp_ids: HashMap::default(),
            indexes: Vec::new(),
            levels: Vec::new(),
            last_id: 0,
        }
    }

    fn temp_id(&mut self, id: u64) -> Option<u32> {
        let next = u32::try_from(self.indexes.len()).ok()?;
        let temp_id = *self.temp_ids.entry(id).or_insert(next);
        if temp_id == next {
            self.indexes.push(None);
        }
        Some(temp_id)
    }

    /// Starts the next level of the current element.
    pub(crate) fn start_level(&mut self) -> bool {
        self.levels.push(Vec::new());
        self.levels.len() <= LEVEL_MAX + 1
    }

    /// Adds a link on the current level.
    pub(crate) fn add_link(&mut self, id: u64) -> bool {
        let temp_id = self.temp_id(id);
        match (temp_id, self.levels.last_mut()) {
            (Some(temp_id), Some(links)) if links.len() < LINKS_MAX => {
                links.push(temp_id);
                true
            }
            _ => false,
        }
    }

    /// Completes the current element.
    pub(crate) fn add(&mut self, element: &LoadedElement) -> bool {
        let Some(temp_id) = self.temp_id(element.id) else {
            return false;
        };
        let levels = std::mem::take(&mut self.levels);
        let inner = &mut *self.set.0;
        let index = inner.elements.len();
        let is_duplicate = self.indexes[temp_id as usize].replace(index).is_some();
        let mut levels = levels.into_iter();
        let Some(base) = levels.next() else {
            return false;
        };
        if is_duplicate || !inner.vectors.push_raw(&element.vector, element.range) {
            return false;
        }
        inner.graph.push(Node::with_links(base, levels.collect()));
        let attributes = Some(&element.attributes).filter(|attributes| !attributes.is_empty());
        inner.count_with_attributes += usize::from(attributes.is_some());
        inner.elements.push([Element {
            name: Member::new(&element.name),
            attributes: attributes.map(|attributes| Member::new(attributes)),
            norm: element.norm,
        }]);
        self.last_id = self.last_id.max(element.id);
        true
    }

    /// Returns the set, or `None` if a link is dangling or one-way, or a name is duplicated.
    pub(crate) fn finish(mut self, rng: &mut Rng) -> Option<VectorSet> {
        let inner = &mut *self.set.0;
        inner.added = self.last_id;
        if !inner.graph.resolve_links(&self.indexes, rng) {
            return None;
        }
        let mut node_ids: Vec<u32> = (0..inner.elements.len()).collect();
        let name = |node_id: u32| inner.elements.get(node_id)[0].name.bytes();
        node_ids.sort_unstable_by(|one, other| name(*one).cmp(name(*other)));
        if node_ids
            .windows(2)
            .any(|pair| name(pair[0]) == name(pair[1]))
        {
            return None;
        }
        for node_id in node_ids {
            inner.sorted.insert(node_id, |_| true);
        }
        Some(self.set)
    }
}

impl Vectors {
    /// Appends a vector in its stored form. Returns `false` if its size is wrong.
    fn push_raw(&mut self, bytes: &[u8], range: f32) -> bool {
        match self {
            Vectors::Floats(rows, ..) => {
                let (floats, rest) = bytes.as_chunks::<4>();
                let fits = floats.len() == rows.width() && rest.is_empty();
                if fits {
                    rows.push(floats.iter().map(|float| f32::from_le_bytes(*float)));
                }
                fits
            }
            Vectors::Bytes(rows, ranges) => {
                let fits = bytes.len() == rows.width();
                if fits {
                    rows.push(bytes.iter().map(|byte| *byte as i8));
                    ranges.push([range]);
                }
                fits
            }
            Vectors::Bits(rows, _) => {
                let (words, rest) = bytes.as_chunks::<8>();
                let fits = words.len() == rows.width() && rest.is_empty();
                if fits {
                    rows.push(words.iter().map(|word| u64::from_le_bytes(*word)));
                }
                fits
            }
        }
    }
}

impl Graph {
    pub(super) fn push(&mut self, node: Node) {
        let node_id = self.nodes.len();
        if node_id == 0 || node.level() > self.level() {
            self.entry = node_id;
        }
        self.nodes.push([node]);
    }

    /// Replaces temporary IDs in links with element indexes. Returns `false` for a dangling, duplicate or one-way link.
    fn resolve_links(&mut self, indexes: &[Option<u32>], rng: &mut Rng) -> bool {
        // Each link adds a hash of its endpoints and its reverse subtracts it, so symmetric links sum to zero.
        let (seed, mut balance) = (rng.bits(), 0_u64);
        for node_id in 0..self.nodes.len() {
            for level in 0..=self.node(node_id).level() {
                let mut links = std::mem::take(self.links_mut(node_id, level));
                for link in &mut links {
                    let index = indexes[*link as usize];
                    let Some(other) = index.filter(|index| self.node(*index).level() >= level)
                    else {
                        return false;
                    };
                    *link = other;
                    let ends = u64::from(node_id.min(other)) << 32 | u64::from(node_id.max(other));
                    let hash = Rng::new(Rng::new(seed ^ ends).bits() ^ level as u64).bits();
                    balance = match node_id < other {
                        true => balance.wrapping_add(hash),
                        false => balance.wrapping_sub(hash),
                    };
                }
                links.sort_unstable();
                let has_duplicate = links.windows(2).any(|pair| pair[0] == pair[1]);
                if has_duplicate || links.binary_search(&node_id).is_ok() {
                    return false;
                }
                *self.links_mut(node_id, level) = links;
            }
        }
        balance == 0
    }
}
