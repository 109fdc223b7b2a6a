//! Vector searches among a set of documents.
//!
//! Graph searches and exact scans both run in short steps, so only their total cost decides between them.

use std::collections::BTreeSet;

use almandine_storage::types::vector::{Neighbour, WalkStep};

use super::Reader;
use crate::error::Result;
use crate::id::{DocId, DocSet};
use crate::index::{Approximation, Contents};
use crate::memory::Held;
use crate::query::Target;

/// The components that one step compares.
const STEP_COMPONENTS: usize = 128 << 10;
/// Visiting a vector costs as much as this many more components.
const OVERHEAD: usize = 128;
/// About how many vectors a graph search compares for each candidate that it keeps.
const FANOUT: usize = 16;

/// The distance, the key and the number of a document.
type Choice = (Neighbour, Box<[u8]>, DocId);
/// Its estimated memory.
const CHOICE_BYTES: usize = 96;
/// The estimated memory of a graph search for each candidate that it keeps.
const CANDIDATE_BYTES: usize = 64;
/// With a filter, Redis widens its search in batches, so applications expect good results even at its EF_RUNTIME of 10.
const FILTERED_EFFORT_MIN: usize = 100;

fn comparisons_per_step(target: &Target) -> usize {
    STEP_COMPONENTS / (target.settings.dimensions + OVERHEAD)
}

impl Reader<'_> {
    /// Also returns the documents that remain to be scanned, or `None` if a scan of all is cheaper or necessary.
    /// All of `scope` must have the field.
    async fn approximate(
        &self,
        target: &Target,
        count: usize,
        scope: &DocSet,
    ) -> Option<(Approximation, DocSet)> {
        target.settings.graph?;
        let size = scope.len() as usize;
        let mut memory: Held<()> = Held::new(&self.space.host.pool);
        let (mut walk, unlinked, is_filtered) = self.with(|contents| {
            let field = &contents.fields[target.field];
            let vectors = field.vectors();
            let unlinked = &vectors.unlinked & scope;
            let linked = size - unlinked.len() as usize;
            let expected = count
                .checked_mul(FANOUT * vectors.linked())?
                .checked_div(linked)?;
            (expected < linked).then_some(())?;
            memory
                .charge(expected / FANOUT * CANDIDATE_BYTES + vectors.linked() / 8)
                .ok()?;
            Some((
                vectors.start_walk(&target.probe, count)?,
                unlinked,
                field.present.len() != scope.len(),
            ))
        })?;
        let comparisons = comparisons_per_step(target).max(FANOUT);
        // A walk that has cost as much as a scan is given up.
        for _ in 0..size.div_ceil(comparisons) {
            let has_changed = !self.changed.borrow().is_empty();
            let allowed = (is_filtered || has_changed).then_some(scope);
            let step = self.with(|contents| {
                contents.fields[target.field].vectors().continue_walk(
                    walk,
                    &target.probe,
                    comparisons,
                    allowed,
                )
            });
            match step {
                WalkStep::Paused(paused) => walk = paused,
                WalkStep::Done(mut result) if result.distances.len() == count => {
                    // A vector may have changed its document since the walk accepted it.
                    result
                        .found
                        .retain(|id| !has_changed || scope.contains(*id));
                    result.sharing &= scope;
                    let rest = unlinked | &result.sharing | (&*self.changed.borrow() & scope);
                    return Some((result, rest));
                }
                WalkStep::Done(_) | WalkStep::Lost => break,
            }
            self.pause().await;
        }
        None
    }

    /// Offers `sink` the documents that are within its limit.
    async fn scan(
        &self,
        target: &Target,
        mut ids: impl Iterator<Item = DocId>,
        sink: &mut dyn Sink,
    ) {
        // Most comparisons are cheap once the first, short batch has set a limit.
        let mut size = FANOUT;
        let mut batch = Vec::new();
        loop {
            batch.clear();
            batch.extend(ids.by_ref().take(size.min(comparisons_per_step(target))));
            if batch.is_empty() {
                return;
            }
            self.with(|contents| {
                let vectors = contents.fields[target.field].vectors();
                for (id, distance) in vectors.distances(&target.probe, &batch, sink.limit()) {
                    sink.take(id, distance, contents);
                }
            });
            size = size.saturating_mul(2);
            self.pause().await;
        }
    }

    /// Returns the `count` nearest documents. All of `scope` must have the field.
    pub(super) async fn nearest(
        &self,
        target: &Target,
        count: usize,
        scope: &DocSet,
    ) -> Result<DocSet> {
        let mut nearest = Nearest {
            best: Held::new(&self.space.host.pool),
            chosen: DocSet::default(),
            count,
        };
        nearest
            .best
            .charge(CHOICE_BYTES * count.min(scope.len() as usize))?;
        let is_filtered = self.with(|it| {
            let present = &it.fields[target.field].present;
            present.len() > scope.len() && present.intersection_len(&it.visible) > scope.len()
        });
        let effort = target
            .settings
            .effort
            .max(if is_filtered { FILTERED_EFFORT_MIN } else { 0 });
        // The vectors may belong to too few documents.
        let is_enough = |it: &Approximation| {
            it.sharing.union_len(&it.found.iter().copied().collect()) >= count as u64
        };
        match self
            .approximate(target, count.max(effort), scope)
            .await
            .filter(|it| is_enough(&it.0))
        {
            Some((approximation, rest)) => {
                let ids = approximation.found.into_iter().chain(rest.iter());
                self.scan(target, ids, &mut nearest).await;
            }
            None => self.scan(target, scope.iter(), &mut nearest).await,
        }
        Ok(nearest.chosen)
    }

    pub(super) async fn within(&self, target: &Target, radius: f32, scope: &DocSet) -> DocSet {
        let mut scope = self.with(|it| scope & &it.fields[target.field].present);
        let mut count = target.settings.effort.max(FANOUT);
        while let Some((it, rest)) = self.approximate(target, count, &scope).await {
            // The farther half of a graph search is less reliable.
            if it.distances[count / 2] > radius * (1.0 + target.settings.epsilon as f32) {
                scope = rest;
                scope.extend(it.found);
                break;
            }
            count *= 4;
            self.pause().await;
        }
        let mut ball = Ball {
            radius,
            inside: DocSet::default(),
        };
        self.scan(target, scope.iter(), &mut ball).await;
        ball.inside
    }
}

/// Receives the results of a scan.
trait Sink {
    /// Returns the greatest distance that is still of interest.
    fn limit(&self) -> f32;
    fn take(&mut self, id: DocId, distance: f32, contents: &Contents);
}

struct Nearest {
    best: Held<BTreeSet<Choice>>,
    chosen: DocSet,
    count: usize,
}

impl Sink for Nearest {
    fn limit(&self) -> f32 {
        let farthest = self.best.last().filter(|_| self.best.len() == self.count);
        farthest.map_or(f32::INFINITY, |it| it.0.distance())
    }

    fn take(&mut self, id: DocId, distance: f32, contents: &Contents) {
        if distance <= self.limit() && self.chosen.insert(id) {
            // Keys decide between equal distances.
            let key = contents.documents.entry(id).name.clone();
            self.best.insert((Neighbour::new(distance, 0), key, id));
        }
        if self.best.len() > self.count
            && let Some(farthest) = self.best.pop_last()
        {
            self.chosen.remove(farthest.2);
        }
    }
}

struct Ball {
    radius: f32,
    inside: DocSet,
}

impl Sink for Ball {
    fn limit(&self) -> f32 {
        self.radius
    }

    fn take(&mut self, id: DocId, _: f32, _: &Contents) {
        self.inside.insert(id);
    }
}
