//! A search of a [`VectorIndex`]'s graph that can pause while vectors come and go.

use std::collections::{BTreeMap, VecDeque};

use super::index::{Probe, VectorIndex, pairs};
use super::search::GraphSearch;

/// A walk is lost if more nodes are removed during one pause.
const REMOVALS_KEPT: usize = 1024;

/// The latest removals from a graph.
#[derive(Debug, Default)]
pub(super) struct Removals {
    total: u64,
    /// The position of each removed node, and that of the last node, which took its place.
    latest: VecDeque<(u32, u32)>,
}

impl Removals {
    pub(super) fn record(&mut self, removed: u32, last: u32) {
        if self.latest.len() == REMOVALS_KEPT {
            self.latest.pop_front();
        }
        self.latest.push_back((removed, last));
        self.total += 1;
    }

    /// Makes all paused walks lose their way.
    pub(super) fn record_clearing(&mut self) {
        self.latest.clear();
        self.total += 1;
    }

    /// Maps the positions that have changed since `total` removals to the present ones, or to `None` for removed nodes.
    fn moves_since(&self, total: u64) -> Option<BTreeMap<u32, Option<u32>>> {
        let missed = usize::try_from(self.total - total).ok()?;
        let mut origins = BTreeMap::new();
        for &(removed, last) in self.latest.range(self.latest.len().checked_sub(missed)?..) {
            let origin = origins.insert(last, None).unwrap_or(Some(last));
            if removed != last {
                origins.insert(removed, origin);
            }
        }
        let mut moves = BTreeMap::from_iter(origins.keys().map(|position| (*position, None)));
        moves.extend(
            origins
                .into_iter()
                .filter_map(|(now, origin)| Some((origin?, Some(now)))),
        );
        Some(moves)
    }
}

/// A graph search. It may miss vectors that are linked after its start.
#[derive(Debug)]
pub struct Walk {
    search: GraphSearch,
    /// The number of removals that its positions reflect.
    removals: u64,
}

/// The outcome of a step of a [`Walk`].
#[derive(Debug)]
pub enum WalkStep<T> {
    Paused(Walk),
    Done(T),
    /// The graph has changed too much during a pause.
    Lost,
}

impl VectorIndex {
    /// Starts a search for up to `count` vectors. Returns `None` if no vector is linked.
    pub fn start_walk(&self, probe: &Probe, count: usize) -> Option<Walk> {
        let (graph, _) = self.graph.as_ref()?;
        Some(Walk {
            search: graph.start_search(&self.vectors, probe.0.get(0), count, usize::MAX)?,
            removals: self.removals.total,
        })
    }

    /// Makes about `comparisons` more. The result has the positions and estimated distances of accepted vectors, nearest first.
    pub fn continue_walk(
        &self,
        mut walk: Walk,
        probe: &Probe,
        comparisons: usize,
        accepts: &dyn Fn(u32) -> bool,
    ) -> WalkStep<Vec<(u32, f32)>> {
        let (Some((graph, _)), Some(moves)) =
            (&self.graph, self.removals.moves_since(walk.removals))
        else {
            return WalkStep::Lost;
        };
        walk.search.renumber(moves);
        walk.removals = self.removals.total;
        let mut bytes = comparisons.saturating_mul(self.vectors.width());
        let mut filter = |position| (accepts(position), 0);
        if walk.search.resume(
            graph,
            &self.vectors,
            probe.0.get(0),
            0,
            &mut bytes,
            &mut filter,
        ) {
            WalkStep::Done(pairs(walk.search.finish()).collect())
        } else {
            WalkStep::Paused(walk)
        }
    }
}
