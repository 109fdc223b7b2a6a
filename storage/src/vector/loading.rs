//! Builds a vector set from RDB data, in which links may refer to later elements.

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
pub(crate) struct Loading {
    set: VectorSet,
    /// Maps the file's element IDs to temporary IDs, assigned on first mention.
    heard: HashMap<u64, u32, RandomState>,
    /// Maps each temporary ID to the element's index, once it is loaded.
    places: Vec<Option<u32>>,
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
    pub(crate) length: f32,
    pub(crate) range: f32,
}

impl Loading {
    pub(crate) fn new(shape: Shape, projection: Option<Projection>, id: u64) -> Self {
        Loading {
            set: VectorSet::with_projection(shape, projection, id),
            heard: HashMap::default(),
            places: Vec::new(),
            levels: Vec::new(),
            last_id: 0,
        }
    }

    fn number_of(&mut self, id: u64) -> Option<u32> {
        let next = u32::try_from(self.places.len()).ok()?;
        let number = *self.heard.entry(id).or_insert(next);
        if number == next {
            self.places.push(None);
        }
        Some(number)
    }

    /// Starts the next level of the current element.
    pub(crate) fn level(&mut self) -> bool {
        self.levels.push(Vec::new());
        self.levels.len() <= LEVEL_MAX + 1
    }

    /// Adds a link on the current level.
    pub(crate) fn link(&mut self, id: u64) -> bool {
        let number = self.number_of(id);
        match (number, self.levels.last_mut()) {
            (Some(number), Some(links)) if links.len() < LINKS_MAX => {
                links.push(number);
                true
            }
            _ => false,
        }
    }

    /// Completes the current element.
    pub(crate) fn add(&mut self, arrival: &LoadedElement) -> bool {
        let Some(number) = self.number_of(arrival.id) else {
            return false;
        };
        let levels = std::mem::take(&mut self.levels);
        let parts = &mut *self.set.0;
        let place = parts.elements.len();
        let is_known = self.places[number as usize].replace(place).is_some();
        let mut levels = levels.into_iter();
        let Some(ground) = levels.next() else {
            return false;
        };
        if is_known || !parts.vectors.push_raw(&arrival.vector, arrival.range) {
            return false;
        }
        parts.graph.push(Node::with_links(ground, levels.collect()));
        let attributes = Some(&arrival.attributes).filter(|attributes| !attributes.is_empty());
        parts.with_attributes += usize::from(attributes.is_some());
        parts.elements.push([Element {
            name: Member::new(&arrival.name),
            attributes: attributes.map(|attributes| Member::new(attributes)),
            length: arrival.length,
        }]);
        self.last_id = self.last_id.max(arrival.id);
        true
    }

    /// Returns the set, or `None` if a link is dangling or one-way, or a name is duplicated.
    pub(crate) fn finish(mut self, rng: &mut Rng) -> Option<VectorSet> {
        let parts = &mut *self.set.0;
        parts.added = self.last_id;
        if !parts.graph.settle(&self.places, rng) {
            return None;
        }
        let mut numbers: Vec<u32> = (0..parts.elements.len()).collect();
        let name = |number: u32| parts.elements.get(number)[0].name.bytes();
        numbers.sort_unstable_by(|one, other| name(*one).cmp(name(*other)));
        if numbers
            .windows(2)
            .any(|pair| name(pair[0]) == name(pair[1]))
        {
            return None;
        }
        for number in numbers {
            parts.sorted.insert(number, |_| true);
        }
        Some(self.set)
    }
}

impl Vectors {
    /// Appends a vector in its stored form. Returns `false` if its size is wrong.
    fn push_raw(&mut self, bytes: &[u8], range: f32) -> bool {
        match self {
            Vectors::Floats(rows) => {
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
    fn push(&mut self, node: Node) {
        let number = self.nodes.len();
        if number == 0 || node.level() > self.level() {
            self.entry = number;
        }
        self.nodes.push([node]);
    }

    /// Replaces temporary IDs in links with element indexes. Returns `false` for a dangling, duplicate or one-way link.
    fn settle(&mut self, places: &[Option<u32>], rng: &mut Rng) -> bool {
        // Each link adds a hash of its endpoints and its reverse subtracts it, so symmetric links sum to zero.
        let (seed, mut balance) = (rng.bits(), 0_u64);
        for number in 0..self.nodes.len() {
            for level in 0..=self.node(number).level() {
                let mut links = std::mem::take(self.links_mut(number, level));
                for link in &mut links {
                    let place = places[*link as usize];
                    let Some(other) = place.filter(|place| self.node(*place).level() >= level)
                    else {
                        return false;
                    };
                    *link = other;
                    let ends = u64::from(number.min(other)) << 32 | u64::from(number.max(other));
                    let mark = Rng::new(Rng::new(seed ^ ends).bits() ^ level as u64).bits();
                    balance = match number < other {
                        true => balance.wrapping_add(mark),
                        false => balance.wrapping_sub(mark),
                    };
                }
                links.sort_unstable();
                let is_double = links.windows(2).any(|pair| pair[0] == pair[1]);
                if is_double || links.binary_search(&number).is_ok() {
                    return false;
                }
                *self.links_mut(number, level) = links;
            }
        }
        balance == 0
    }
}
