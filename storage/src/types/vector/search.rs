//! Resumable nearest neighbour searches: HNSW traversal and linear scan.
//!
//! HNSW is a layered graph that links each vector to its near neighbours; expanding a node means computing the
//! distances of its neighbours. A `budget` is the bytes of vectors and attributes that a search may read before
//! pausing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::graph::Graph;
use super::vectors::{VectorRef, Vectors};
use crate::primitives::prefetch;

/// Vectors compared per batch.
const BATCH: usize = 64;

/// A vector and its distance, ordered by the distance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour(u64);

impl Neighbour {
    const SIGN: u32 = 1 << 31;

    pub fn new(distance: f32, index: u32) -> Self {
        // Map the float to an integer with the same ordering.
        let bits = distance.to_bits();
        let ordered = match bits & Neighbour::SIGN {
            0 => bits | Neighbour::SIGN,
            _ => !bits,
        };
        Neighbour(u64::from(ordered) << 32 | u64::from(index))
    }

    pub fn index(self) -> u32 {
        self.0 as u32
    }

    pub fn distance(self) -> f32 {
        let ordered = (self.0 >> 32) as u32;
        f32::from_bits(match ordered & Neighbour::SIGN {
            0 => !ordered,
            _ => ordered & !Neighbour::SIGN,
        })
    }
}

/// Adds `candidate` to `best` if it is among the `limit` nearest.
#[inline]
fn keep_nearest(best: &mut BinaryHeap<Neighbour>, limit: usize, candidate: Neighbour) {
    if best.len() < limit {
        best.push(candidate);
    } else if let Some(mut farthest) = best.peek_mut()
        && candidate < *farthest
    {
        *farthest = candidate;
    }
}

/// Faster than the heapsort of `into_sorted_vec`.
fn nearest_first(best: BinaryHeap<Neighbour>) -> Vec<Neighbour> {
    let mut sorted = best.into_vec();
    sorted.sort_unstable();
    sorted
}

/// A bitmap of visited nodes.
#[derive(Debug)]
struct Visited(Vec<u64>);

impl Visited {
    fn new(count: u32) -> Self {
        Visited(vec![0; count as usize / 64 + 1])
    }

    /// Marks a node as visited. Returns whether it is the first visit.
    #[inline]
    fn insert(&mut self, index: u32) -> bool {
        let (word, bit) = (index as usize / 64, 1 << (index % 64));
        if word >= self.0.len() {
            // The node was added while the search was paused.
            self.0.resize(word + 1, 0);
        }
        let is_new = self.0[word] & bit == 0;
        self.0[word] |= bit;
        is_new
    }

    /// Unmarks a node. Returns whether it had been visited.
    fn remove(&mut self, index: u32) -> bool {
        let was_visited = !self.insert(index);
        self.0[index as usize / 64] &= !(1 << (index % 64));
        was_visited
    }

    /// Marks nodes as visited, and replaces `fresh` with those that were not.
    fn insert_all(&mut self, indexes: &[u32], fresh: &mut Vec<u32>) {
        // Whether a node is new is unpredictable, so find the new ones without branching.
        fresh.clear();
        for chunk in indexes.chunks(64) {
            let mut new = 0_u64;
            for index in chunk.iter().rev() {
                let word = self.0.get(*index as usize / 64).copied().unwrap_or(0);
                new = new << 1 | !word >> (index % 64) & 1;
            }
            while new != 0 {
                let index = chunk[new.trailing_zeros() as usize];
                if self.insert(index) {
                    fresh.push(index);
                }
                new &= new - 1;
            }
        }
    }
}

/// A resumable graph search. Elements added during a pause may be missed, and removed ones may be returned.
#[derive(Debug)]
pub(super) struct GraphSearch {
    visited: Visited,
    /// Newly scored nodes that have yet to be filtered.
    found: Vec<Neighbour>,
    /// Candidates that have yet to be expanded.
    open: BinaryHeap<Reverse<Neighbour>>,
    /// The nearest accepted nodes so far.
    best: BinaryHeap<Neighbour>,
    /// Number of results wanted.
    limit: usize,
    /// Remaining number of nodes that may be expanded.
    effort: usize,
}

/// A filter that returns whether it accepts an element and how many bytes it examined.
pub(super) trait SearchFilter: FnMut(u32) -> (bool, usize) {}

impl<F: FnMut(u32) -> (bool, usize)> SearchFilter for F {}

pub(super) fn accept_all(_: u32) -> (bool, usize) {
    (true, 0)
}

impl GraphSearch {
    pub(super) fn new(start: Neighbour, count: u32, limit: usize, effort: usize) -> Self {
        let mut visited = Visited::new(count);
        visited.insert(start.index());
        GraphSearch {
            visited,
            found: vec![start],
            open: BinaryHeap::new(),
            best: BinaryHeap::new(),
            limit,
            effort,
        }
    }

    /// Follows nodes to their new indexes, and forgets those that have none.
    pub(super) fn renumber(&mut self, mut moves: BTreeMap<u32, Option<u32>>) {
        moves.retain(|from, _| self.visited.remove(*from));
        if moves.is_empty() {
            return;
        }
        for to in moves.values().flatten() {
            self.visited.insert(*to);
        }
        let follow = |node: Neighbour| match moves.get(&node.index()) {
            Some(to) => to.map(|to| Neighbour::new(node.distance(), to)),
            None => Some(node),
        };
        self.found = self.found.drain(..).filter_map(follow).collect();
        self.best = self.best.drain().filter_map(follow).collect();
        self.open = self
            .open
            .drain()
            .filter_map(|node| follow(node.0).map(Reverse))
            .collect();
    }

    /// Returns whether `candidate` is too far to improve a full result set.
    fn is_far(&self, candidate: Neighbour) -> bool {
        self.best.len() >= self.limit
            && self
                .best
                .peek()
                .is_some_and(|farthest| candidate > *farthest)
    }

    fn filter_found(&mut self, accepts: &mut impl SearchFilter, budget: &mut usize) {
        while *budget > 0
            && let Some(candidate) = self.found.pop()
        {
            if self.is_far(candidate) {
                continue;
            }
            self.open.push(Reverse(candidate));
            let (is_accepted, bytes) = accepts(candidate.index());
            *budget = budget.saturating_sub(bytes);
            if is_accepted {
                keep_nearest(&mut self.best, self.limit, candidate);
            }
        }
    }

    /// Advances the search by up to `budget` bytes. Returns `true` when done.
    pub(super) fn resume(
        &mut self,
        graph: &Graph,
        vectors: &Vectors,
        from: VectorRef<'_>,
        level: usize,
        budget: &mut usize,
        accepts: &mut impl SearchFilter,
    ) -> bool {
        let mut fresh = Vec::new();
        loop {
            self.filter_found(accepts, budget);
            if *budget == 0 {
                return false;
            }
            let Some(Reverse(next)) = self.open.pop() else {
                return true;
            };
            if self.is_far(next) || self.effort == 0 {
                return true;
            }
            self.effort -= 1;
            if next.index() >= graph.len() {
                continue;
            }
            let links = graph.node(next.index()).links(level);
            self.visited.insert_all(links, &mut fresh);
            // The nearest open node is usually next, and reaching its links takes two reads from memory.
            if let Some(Reverse(later)) = self.open.peek().filter(|it| it.0.index() < graph.len()) {
                prefetch::read_all(graph.node(later.index()).links(level));
            }
            vectors.distances(from, &fresh, &mut self.found);
            *budget = budget.saturating_sub(fresh.len() * vectors.width());
        }
    }

    /// Returns the results, nearest first.
    pub(super) fn finish(self) -> Vec<Neighbour> {
        nearest_first(self.best)
    }
}

/// A resumable exact search. It scans backwards because a removal only moves an element to a lower index, so none is
/// missed.
#[derive(Debug)]
pub(super) struct LinearScan {
    /// Indexes below this have yet to be scanned.
    next: u32,
    best: BinaryHeap<Neighbour>,
    limit: usize,
}

impl LinearScan {
    pub(super) fn new(vectors: &Vectors, limit: usize) -> Self {
        LinearScan {
            next: vectors.len(),
            best: BinaryHeap::new(),
            limit,
        }
    }

    /// Advances the scan by up to `budget` bytes. Returns `true` when done.
    pub(super) fn resume(
        &mut self,
        vectors: &Vectors,
        from: VectorRef<'_>,
        budget: &mut usize,
        accepts: &mut impl SearchFilter,
    ) -> bool {
        let (mut batch, mut found) = (Vec::new(), Vec::new());
        self.next = self.next.min(vectors.len());
        while self.next > 0 && *budget > 0 {
            batch.clear();
            while self.next > 0 && *budget > 0 && batch.len() < BATCH {
                self.next -= 1;
                let (is_accepted, bytes) = accepts(self.next);
                *budget = budget.saturating_sub(bytes + 1);
                batch.extend(is_accepted.then_some(self.next));
            }
            vectors.distances(from, &batch, &mut found);
            *budget = budget.saturating_sub(batch.len() * vectors.width());
            for candidate in found.drain(..) {
                keep_nearest(&mut self.best, self.limit, candidate);
            }
        }
        self.next == 0
    }

    /// Returns the results, nearest first.
    pub(super) fn finish(self) -> Vec<Neighbour> {
        nearest_first(self.best)
    }
}
