//! An HNSW graph for approximate nearest neighbour search (Malkov and Yashunin, 2016).
//!
//! ```text
//!   level 2     o ────────────────── o          few nodes, long links: searches start here
//!   level 1     o ─────── o ──────── o ── o
//!   level 0     o ─ o ─ o ─ o ─ o ─ o ─ o ─ o   all nodes, each linked to its nearest neighbours
//! ```
//! All links are bidirectional, as Redis requires in RDB files, so a removal can find every incoming link.

use super::bridges::Need;
use super::rows::Rows;
use super::search::{GraphSearch, Neighbour, accept_all};
use super::vectors::{VectorRef, Vectors};
use crate::Rng;
use crate::primitives::compaction::Compactor;

/// The highest level that a node can have.
pub(super) const LEVEL_MAX: usize = 16;
/// Caps the client's `M` (links per node); more links only slow searches down.
const LINKS_MAX: usize = 256;
/// Caps the client's EF (candidates considered per level) for insertion, for the same reason.
const EFFORT_MAX: usize = 4096;
/// A candidate neighbour is "diverse" if it is no closer to an already chosen neighbour than to the new node. It is
/// compared with at most this many chosen neighbours, in batches of `BATCH`.
const DIVERSITY_CHECKS: usize = 64;
const BATCH: usize = 4;
/// Budget of pairs compared when repairing links after a removal, and the minimum per node.
const REPAIR_PAIRS: usize = 1 << 14;
const PARTNERS_MIN: usize = 8;
/// With [`Linking::Bridged`], the candidates kept on each level of a descent. A single one gets stuck in the wrong
/// cluster. An insertion takes more care, because its mistake lasts.
const SEARCH_BEAM: usize = 8;
const INSERTION_BEAM: usize = 32;

/// How a graph chooses and follows its links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Linking {
    /// A full node keeps its nearest links. Vector sets use this, and clients can see their links.
    Nearest,
    /// A full node also keeps its links to other clusters.
    Bridged,
}

/// The links of a vector.
#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    /// Links on level 0.
    base: Vec<u32>,
    /// Links on the higher levels.
    upper: Vec<Vec<u32>>,
}

impl Node {
    pub(super) fn new(level: usize) -> Self {
        Node {
            base: Vec::new(),
            upper: vec![Vec::new(); level],
        }
    }

    pub(super) fn with_links(base: Vec<u32>, upper: Vec<Vec<u32>>) -> Self {
        Node { base, upper }
    }

    /// Returns the node's highest level.
    pub(super) fn level(&self) -> usize {
        self.upper.len()
    }

    pub(super) fn links(&self, level: usize) -> &[u32] {
        match level {
            0 => &self.base,
            _ => self.upper.get(level - 1).map_or(&[], Vec::as_slice),
        }
    }

    pub(super) fn links_mut(&mut self, level: usize) -> &mut Vec<u32> {
        match level {
            0 => &mut self.base,
            _ => &mut self.upper[level - 1],
        }
    }

    /// Returns heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        let upper = self
            .upper
            .iter()
            .map(|links| links.capacity() * 4 + size_of::<Vec<u32>>());
        self.base.capacity() * 4 + upper.sum::<usize>()
    }
}

/// The HNSW graph. A node has the same index as its vector.
#[derive(Debug, Clone)]
pub(super) struct Graph {
    pub(super) nodes: Rows<Node>,
    /// The entry point, a node on the highest level.
    pub(super) entry: u32,
    /// `M`: links per new node and level. Level 0 allows twice as many.
    links: usize,
    linking: Linking,
}

impl Graph {
    pub(super) fn new(links: usize) -> Self {
        Graph {
            nodes: Rows::new(1),
            entry: 0,
            links: links.min(LINKS_MAX),
            linking: Linking::Nearest,
        }
    }

    /// Creates a graph that keeps tight clusters connected.
    pub(super) fn bridged(links: usize) -> Self {
        Graph {
            linking: Linking::Bridged,
            ..Graph::new(links)
        }
    }

    /// Whether a node stays well connected without one of its links.
    pub(super) fn can_spare_link(&self, index: u32, level: usize) -> bool {
        self.node(index).links(level).len() > self.links / 2
    }

    pub(super) fn len(&self) -> u32 {
        self.nodes.len()
    }

    pub(super) fn node(&self, index: u32) -> &Node {
        &self.nodes.get(index)[0]
    }

    pub(super) fn links_mut(&mut self, index: u32, level: usize) -> &mut Vec<u32> {
        self.nodes.get_mut(index)[0].links_mut(level)
    }

    /// Returns the level of the entry point.
    pub(super) fn level(&self) -> usize {
        match self.nodes.len() {
            0 => 0,
            _ => self.node(self.entry).level(),
        }
    }

    /// Returns the link limit for a level. It may be exceeded to keep a node reachable.
    pub(super) fn max_links(&self, level: usize) -> usize {
        if level == 0 {
            self.links * 2
        } else {
            self.links
        }
    }

    /// Returns heap usage in bytes, excluding the link lists.
    pub(super) fn memory(&self) -> usize {
        self.nodes.memory()
    }

    /// Starts a level 0 search for the `limit` nearest vectors. Returns `None` if the graph is empty.
    pub(super) fn start_search(
        &self,
        vectors: &Vectors,
        from: VectorRef<'_>,
        limit: usize,
        effort: usize,
    ) -> Option<GraphSearch> {
        let count = self.nodes.len();
        (count > 0).then(|| {
            GraphSearch::new(
                self.descend(vectors, from, 0, SEARCH_BEAM),
                count,
                limit,
                effort,
            )
        })
    }

    /// Descends from the entry point through the levels above `level`, and returns the nearest node found.
    fn descend(
        &self,
        vectors: &Vectors,
        from: VectorRef<'_>,
        level: usize,
        beam: usize,
    ) -> Neighbour {
        let mut found = Vec::new();
        vectors.distances(from, &[self.entry], &mut found);
        let mut nearest = found[0];
        for level in (level + 1..=self.level()).rev() {
            if self.linking == Linking::Bridged {
                nearest = self.search(vectors, from, nearest, level, beam)[0];
                continue;
            }
            loop {
                found.clear();
                vectors.distances(from, self.node(nearest.index()).links(level), &mut found);
                match found.iter().min() {
                    Some(nearer) if *nearer < nearest => nearest = *nearer,
                    _ => break,
                }
            }
        }
        nearest
    }

    fn search(
        &self,
        vectors: &Vectors,
        from: VectorRef<'_>,
        start: Neighbour,
        level: usize,
        limit: usize,
    ) -> Vec<Neighbour> {
        let mut walk = GraphSearch::new(start, self.nodes.len(), limit, usize::MAX);
        let mut budget = usize::MAX;
        while !walk.resume(self, vectors, from, level, &mut budget, &mut accept_all) {
            budget = usize::MAX;
        }
        walk.finish()
    }

    /// Links the most recently added vector, considering `effort` candidates per level.
    pub(super) fn insert(&mut self, vectors: &Vectors, effort: usize, rng: &mut Rng) {
        let (index, top) = (self.nodes.len(), self.level());
        let mut level = 0;
        while level < LEVEL_MAX && rng.below(self.links) == 0 {
            level += 1;
        }
        self.nodes.push([Node::new(level)]);
        if index == 0 {
            return;
        }
        self.link_node(vectors, index, effort);
        if level > top {
            self.entry = index;
        }
    }

    /// Links a node to its neighbours on each of its levels. It may have links already.
    pub(super) fn link_node(&mut self, vectors: &Vectors, index: u32, effort: usize) {
        let level = self.node(index).level();
        let from = vectors.get(index);
        let mut start = self.descend(vectors, from, level, INSERTION_BEAM.min(effort));
        for level in (0..=level.min(self.level())).rev() {
            let mut found = self.search(vectors, from, start, level, effort.min(EFFORT_MAX));
            found.retain(|candidate| candidate.index() != index);
            start = found.first().copied().unwrap_or(start);
            self.connect(vectors, index, &found, level);
        }
    }

    /// Links a node to a diverse subset of its nearest candidates.
    fn connect(&mut self, vectors: &Vectors, index: u32, found: &[Neighbour], level: usize) {
        let (mut chosen, mut indexes, mut rest) = (Vec::new(), Vec::new(), Vec::new());
        let mut distances = Vec::new();
        for candidate in found {
            if chosen.len() == self.links {
                break;
            }
            let from = vectors.get(candidate.index());
            // A candidate that is closer to an already chosen neighbour is reachable through it.
            let is_diverse = indexes
                .chunks(BATCH)
                .take(DIVERSITY_CHECKS / BATCH)
                .all(|batch| {
                    distances.clear();
                    vectors.distances(from, batch, &mut distances);
                    let mut distances = distances.iter().map(|other| other.distance());
                    distances.all(|distance| distance >= candidate.distance())
                });
            if is_diverse {
                indexes.push(candidate.index());
                chosen.push(*candidate);
            } else {
                rest.push(*candidate);
            }
        }
        let missing = self.links - chosen.len();
        chosen.extend(rest.iter().take(missing));
        for (rank, candidate) in chosen.into_iter().enumerate() {
            let need = if rank < indexes.len() {
                Need::Bridge
            } else {
                Need::Shortcut
            };
            let other = candidate.index();
            let is_admitted = match self.linking {
                Linking::Nearest => self.admit_nearer_link(vectors, candidate, level),
                Linking::Bridged => {
                    !self.node(index).links(level).contains(&other)
                        && [other, index].into_iter().all(|end| {
                            self.admit_link(vectors, end, level, candidate.distance(), need)
                        })
                }
            };
            if is_admitted {
                self.add_link(index, other, level);
            }
        }
        if self.node(index).links(level).is_empty() {
            self.force_link(index, found, level);
        }
    }

    /// Links an isolated node to the candidate with the fewest links, ignoring the limit, so that it is reachable.
    fn force_link(&mut self, index: u32, found: &[Neighbour], level: usize) {
        let rest = found.iter().map(|candidate| candidate.index());
        let rest = rest.filter(|other| *other != index);
        if let Some(other) = rest.min_by_key(|other| self.node(*other).links(level).len()) {
            self.add_link(index, other, level);
        }
    }

    /// Returns whether a new node may link to `candidate`, which may drop its farthest link to stay within the limit.
    fn admit_nearer_link(&mut self, vectors: &Vectors, candidate: Neighbour, level: usize) -> bool {
        let other = candidate.index();
        let links = self.node(other).links(level);
        if links.len() >= self.max_links(level) {
            let mut distances = Vec::new();
            vectors.distances(vectors.get(other), links, &mut distances);
            let is_droppable = |link: &&Neighbour| {
                link.distance() > candidate.distance() && self.can_spare_link(link.index(), level)
            };
            let Some(farthest) = distances.iter().filter(is_droppable).max().copied() else {
                return false;
            };
            self.remove_link(other, farthest.index(), level);
        }
        true
    }

    pub(super) fn add_link(&mut self, one: u32, other: u32, level: usize) {
        self.links_mut(one, level).push(other);
        self.links_mut(other, level).push(one);
    }

    pub(super) fn remove_link(&mut self, one: u32, other: u32, level: usize) {
        self.links_mut(one, level).retain(|link| *link != other);
        self.links_mut(other, level).retain(|link| *link != one);
    }

    /// Removes a node and reconnects its neighbours. The last node takes its index. Call before removing the vector.
    pub(super) fn swap_remove(&mut self, vectors: &Vectors, index: u32) {
        let node = std::mem::take(&mut self.nodes.get_mut(index)[0]);
        for level in 0..=node.level() {
            for neighbour in node.links(level) {
                self.links_mut(*neighbour, level)
                    .retain(|link| *link != index);
            }
        }
        let last = self.nodes.len() - 1;
        if self.entry == index {
            self.entry = self.next_entry_point(&node, index);
        }
        for level in 0..=node.level() {
            self.repair(vectors, node.links(level), level);
        }
        self.nodes.swap_remove(index);
        if index == last {
            return;
        }
        if self.entry == last {
            self.entry = index;
        }
        for level in 0..=self.node(index).level() {
            for neighbour in self.node(index).links(level).to_vec() {
                let links = self.links_mut(neighbour, level).iter_mut();
                links
                    .filter(|link| **link == last)
                    .for_each(|link| *link = index);
            }
        }
    }

    /// Picks the entry point that replaces a removed one.
    fn next_entry_point(&self, entry: &Node, index: u32) -> u32 {
        let levels = (0..=entry.level()).rev();
        let neighbours = levels.flat_map(|level| entry.links(level));
        let highest = neighbours.copied().next();
        // If the old entry point had no neighbours, use node 0, or node 1 if node 0 is the one being removed.
        highest.unwrap_or_else(|| u32::from(index == 0 && self.nodes.len() > 1))
    }

    /// Links the former neighbours of a removed node to each other, nearest pairs first.
    fn repair(&mut self, vectors: &Vectors, nodes: &[u32], level: usize) {
        let partners = (REPAIR_PAIRS / nodes.len().max(1)).max(PARTNERS_MIN);
        let (mut pairs, mut distances) = (Vec::new(), Vec::new());
        for (one, node) in nodes.iter().enumerate() {
            let rest = &nodes[one + 1..];
            let rest = &rest[..rest.len().min(partners)];
            distances.clear();
            vectors.distances(vectors.get(*node), rest, &mut distances);
            let positions = (one + 1..).zip(&distances);
            pairs.extend(positions.map(|(other, candidate)| (*candidate, one, other)));
        }
        pairs.sort_unstable();
        let mut is_repaired = match self.linking {
            Linking::Nearest => vec![false; nodes.len()],
            Linking::Bridged => self.bridge_gap(vectors, nodes, &pairs, level),
        };
        for (_, one, other) in pairs {
            let [a, b] = [one, other].map(|position| nodes[position]);
            let is_full = |node| self.node(node).links(level).len() >= self.max_links(level);
            let is_done = is_repaired[one] && is_repaired[other];
            if !is_done && !is_full(a) && !is_full(b) && !self.node(a).links(level).contains(&b) {
                self.add_link(a, b, level);
                (is_repaired[one], is_repaired[other]) = (true, true);
            }
        }
        for node in nodes {
            if level == 0 && self.node(*node).links(0).is_empty() {
                self.reconnect(vectors, *node);
            }
        }
    }

    /// Links an isolated node to a reachable one.
    fn reconnect(&mut self, vectors: &Vectors, index: u32) {
        if self.entry == index {
            // An isolated entry point reaches nothing, so pick another.
            let is_linked = |other: &u32| !self.node(*other).links(0).is_empty();
            self.entry = (0..self.nodes.len()).find(is_linked).unwrap_or(index);
        }
        let from = vectors.get(index);
        let start = self.descend(vectors, from, 0, SEARCH_BEAM);
        let found = self.search(vectors, from, start, 0, self.links);
        self.force_link(index, &found, 0);
    }
}

impl Graph {
    pub(super) fn compact_row(&mut self, row: u32, compactor: &mut Compactor) {
        for node in self.nodes.compact_row(row, compactor) {
            compactor.vec(&mut node.base);
            compactor.vec(&mut node.upper);
            node.upper.iter_mut().for_each(|links| compactor.vec(links));
        }
    }
}
