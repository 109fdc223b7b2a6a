//! Resumable nearest neighbour searches: HNSW traversal and linear scan.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::graph::Graph;
use super::vectors::{Direction, Vectors};

/// Vectors compared per batch.
const TOGETHER: usize = 64;

/// A vector and its distance, ordered by the distance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Neighbour(u64);

impl Neighbour {
    const SIGN: u32 = 1 << 31;

    pub(super) fn new(distance: f32, number: u32) -> Self {
        // Map the float to an integer with the same ordering.
        let bits = distance.to_bits();
        let ordered = match bits & Neighbour::SIGN {
            0 => bits | Neighbour::SIGN,
            _ => !bits,
        };
        Neighbour(u64::from(ordered) << 32 | u64::from(number))
    }

    pub(super) fn number(self) -> u32 {
        self.0 as u32
    }

    pub(super) fn distance(self) -> f32 {
        let ordered = (self.0 >> 32) as u32;
        f32::from_bits(match ordered & Neighbour::SIGN {
            0 => !ordered,
            _ => ordered & !Neighbour::SIGN,
        })
    }
}

/// A bitmap of visited nodes.
#[derive(Debug)]
struct Seen(Vec<u64>);

impl Seen {
    fn new(count: u32) -> Self {
        Seen(vec![0; count as usize / 64 + 1])
    }

    /// Marks a node as visited. Returns whether it is the first visit.
    fn note(&mut self, number: u32) -> bool {
        let (word, bit) = (number as usize / 64, 1 << (number % 64));
        if word >= self.0.len() {
            // The node was added while the search was paused.
            self.0.resize(word + 1, 0);
        }
        let is_new = self.0[word] & bit == 0;
        self.0[word] |= bit;
        is_new
    }
}

/// A resumable graph search. Elements added during a pause may be missed, and removed ones may be returned.
#[derive(Debug)]
pub(super) struct Walk {
    seen: Seen,
    /// Newly scored nodes that have yet to be filtered.
    found: Vec<Neighbour>,
    /// Candidates that have yet to be expanded.
    open: BinaryHeap<Reverse<Neighbour>>,
    /// The nearest accepted nodes so far.
    best: BinaryHeap<Neighbour>,
    /// Number of results wanted.
    most: usize,
    /// Remaining number of nodes that may be expanded.
    effort: usize,
}

/// A filter that returns whether it accepts an element and how many bytes it examined.
pub(super) trait SearchFilter: FnMut(u32) -> (bool, usize) {}

impl<F: FnMut(u32) -> (bool, usize)> SearchFilter for F {}

pub(super) fn anyone(_: u32) -> (bool, usize) {
    (true, 0)
}

impl Walk {
    pub(super) fn new(start: Neighbour, count: u32, most: usize, effort: usize) -> Self {
        let mut seen = Seen::new(count);
        seen.note(start.number());
        Walk {
            seen,
            found: vec![start],
            open: BinaryHeap::new(),
            best: BinaryHeap::new(),
            most,
            effort,
        }
    }

    /// Returns whether `candidate` is too far to improve a full result set.
    fn is_far(&self, near: Neighbour) -> bool {
        self.best.len() >= self.most && self.best.peek().is_some_and(|farthest| near > *farthest)
    }

    fn take_found(&mut self, accepts: &mut impl SearchFilter, work: &mut usize) {
        while *work > 0
            && let Some(near) = self.found.pop()
        {
            if self.is_far(near) {
                continue;
            }
            self.open.push(Reverse(near));
            let (is_accepted, bytes) = accepts(near.number());
            *work = work.saturating_sub(bytes);
            if is_accepted {
                self.best.push(near);
                if self.best.len() > self.most {
                    self.best.pop();
                }
            }
        }
    }

    /// Advances the search by up to `budget` bytes. Returns `true` when done.
    pub(super) fn go_on(
        &mut self,
        graph: &Graph,
        vectors: &Vectors,
        from: Direction<'_>,
        level: usize,
        work: &mut usize,
        accepts: &mut impl SearchFilter,
    ) -> bool {
        let mut fresh = Vec::new();
        loop {
            self.take_found(accepts, work);
            if *work == 0 {
                return false;
            }
            let Some(Reverse(next)) = self.open.pop() else {
                return true;
            };
            if self.is_far(next) || self.effort == 0 {
                return true;
            }
            self.effort -= 1;
            if next.number() >= graph.len() {
                continue;
            }
            let links = graph.node(next.number()).links(level).iter();
            fresh.clear();
            fresh.extend(links.copied().filter(|number| self.seen.note(*number)));
            vectors.distances(from, &fresh, &mut self.found);
            *work = work.saturating_sub(fresh.len() * vectors.width());
        }
    }

    /// Returns the results, nearest first.
    pub(super) fn end(self) -> Vec<Neighbour> {
        self.best.into_sorted_vec()
    }
}

/// A resumable exact search. It scans backwards because a removal only moves an element to a lower index, so none is
/// missed.
#[derive(Debug)]
pub(super) struct LinearScan {
    /// Indexes below this have yet to be scanned.
    next: u32,
    best: BinaryHeap<Neighbour>,
    most: usize,
}

impl LinearScan {
    pub(super) fn new(vectors: &Vectors, most: usize) -> Self {
        LinearScan {
            next: vectors.len(),
            best: BinaryHeap::new(),
            most,
        }
    }

    /// Advances the scan by up to `budget` bytes. Returns `true` when done.
    pub(super) fn go_on(
        &mut self,
        vectors: &Vectors,
        from: Direction<'_>,
        work: &mut usize,
        accepts: &mut impl SearchFilter,
    ) -> bool {
        let (mut some, mut found) = (Vec::new(), Vec::new());
        self.next = self.next.min(vectors.len());
        while self.next > 0 && *work > 0 {
            some.clear();
            while self.next > 0 && *work > 0 && some.len() < TOGETHER {
                self.next -= 1;
                let (is_accepted, bytes) = accepts(self.next);
                *work = work.saturating_sub(bytes + 1);
                some.extend(is_accepted.then_some(self.next));
            }
            vectors.distances(from, &some, &mut found);
            *work = work.saturating_sub(some.len() * vectors.width());
            for near in found.drain(..) {
                if self.best.len() < self.most {
                    self.best.push(near);
                } else if let Some(mut farthest) = self.best.peek_mut()
                    && near < *farthest
                {
                    *farthest = near;
                }
            }
        }
        self.next == 0
    }

    /// Returns the results, nearest first.
    pub(super) fn end(self) -> Vec<Neighbour> {
        self.best.into_sorted_vec()
    }
}
