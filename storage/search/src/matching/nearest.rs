//! Vector searches among a set of documents.
//!
//! Graph searches and exact scans both run in short steps, so only their total cost decides between them.

use std::collections::BTreeSet;

use almandine_storage::vector::{Neighbour, WalkStep};

use super::Reader;
use crate::error::Result;
use crate::id::{DocId, DocSet};
use crate::index::Approximation;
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
/// The results of a graph search that one step ranks.
const STEP_RESULTS: usize = 512;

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
                !field.present.is_subset(scope),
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
                        .retain(|(id, _)| !has_changed || scope.contains(*id));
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

    async fn scan(&self, target: &Target, scope: &DocSet, take: &mut dyn FnMut(Vec<(DocId, f32)>)) {
        let mut ids = scope.iter();
        while ids.len() > 0 {
            let batch = Vec::from_iter(ids.by_ref().take(comparisons_per_step(target)));
            take(self.with(|it| {
                it.fields[target.field]
                    .vectors()
                    .distances(&target.probe, &batch)
            }));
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
        let mut best: Held<BTreeSet<Choice>> = Held::new(&self.space.host.pool);
        best.charge(CHOICE_BYTES * count.min(scope.len() as usize))?;
        let mut chosen = DocSet::default();
        let mut take = |found: Vec<(DocId, f32)>| {
            for (id, distance) in found {
                // Keys decide between equal distances.
                let rank = Neighbour::new(distance, 0);
                if (best.len() < count || best.last().is_some_and(|it| rank <= it.0))
                    && chosen.insert(id)
                {
                    best.insert((
                        rank,
                        self.with(|it| it.documents.entry(id).name.clone()),
                        id,
                    ));
                }
                if best.len() > count
                    && let Some(farthest) = best.pop_last()
                {
                    chosen.remove(farthest.2);
                }
            }
        };
        // The vectors may belong to too few documents.
        let is_enough = |it: &Approximation| {
            it.sharing
                .union_len(&it.found.iter().map(|it| it.0).collect())
                >= count as u64
        };
        match self
            .approximate(target, count.max(target.settings.effort), scope)
            .await
            .filter(|it| is_enough(&it.0))
        {
            Some((approximation, rest)) => {
                self.scan(target, &rest, &mut take).await;
                for found in approximation.found.chunks(STEP_RESULTS) {
                    take(found.to_vec());
                    self.pause().await;
                }
            }
            None => self.scan(target, scope, &mut take).await,
        }
        Ok(chosen)
    }

    pub(super) async fn within(&self, target: &Target, radius: f32, scope: &DocSet) -> DocSet {
        let (mut scope, mut inside) = (
            self.with(|it| scope & &it.fields[target.field].present),
            DocSet::default(),
        );
        let mut take = |found: Vec<(DocId, f32)>| {
            inside.extend(found.iter().filter(|it| it.1 <= radius).map(|it| it.0))
        };
        let mut count = target.settings.effort.max(FANOUT);
        while let Some((it, rest)) = self.approximate(target, count, &scope).await {
            // The farther half of a graph search is less reliable.
            if it.distances[count / 2] > radius * (1.0 + target.settings.epsilon as f32) {
                take(it.found);
                scope = rest;
                break;
            }
            count *= 4;
            self.pause().await;
        }
        self.scan(target, &scope, &mut take).await;
        inside
    }
}
