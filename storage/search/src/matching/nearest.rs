//! Vector searches among a set of documents.
//!
//! A graph search cannot pause, because removals renumber the graph. One that would take long becomes an exact scan.

use std::collections::BTreeSet;

use almandine_storage::vector::Neighbour;
use roaring::RoaringBitmap;

use super::Reader;
use crate::query::Target;

/// The components that one graph search may compare, and one step of a scan.
const GRAPH_COMPONENTS: usize = 8 << 20;
const STEP_COMPONENTS: usize = 128 << 10;
/// Visiting a vector costs as much as this many more components.
const OVERHEAD: usize = 128;
/// About how many vectors a graph search compares for each candidate that it keeps.
const FANOUT: usize = 16;

/// What a graph search has found, nearest first, and the documents that remain to be scanned.
type Approximation = (Vec<(u32, f32)>, RoaringBitmap);

impl Reader<'_> {
    /// Returns `None` if a scan is cheaper or necessary. All of `scope` must have the field.
    fn approximate(
        &self,
        target: &Target,
        count: usize,
        scope: &RoaringBitmap,
    ) -> Option<Approximation> {
        target.settings.graph?;
        self.with(|contents| {
            let (field, size) = (&contents.fields[target.field], scope.len() as usize);
            let (vectors, budget) = (
                field.vectors(),
                size.min(GRAPH_COMPONENTS / (target.settings.dimensions + OVERHEAD)),
            );
            let expected = count
                .checked_mul(FANOUT * vectors.linked())?
                .checked_div(size)?;
            (expected < budget).then_some(())?;
            let found = vectors.search(
                &target.probe,
                count,
                budget,
                (!field.present.is_subset(scope)).then_some(scope),
            )?;
            (found.len() == count).then(|| (found, &vectors.unlinked & scope))
        })
    }

    async fn scan(
        &self,
        target: &Target,
        scope: &RoaringBitmap,
        take: &mut dyn FnMut(Vec<(u32, f32)>),
    ) {
        let mut ids = scope.iter();
        while ids.len() > 0 {
            let batch = Vec::from_iter(
                ids.by_ref()
                    .take(STEP_COMPONENTS / (target.settings.dimensions + OVERHEAD)),
            );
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
        scope: &RoaringBitmap,
    ) -> RoaringBitmap {
        let (mut best, mut chosen) = (BTreeSet::new(), RoaringBitmap::new());
        let mut take = |found: Vec<(u32, f32)>| {
            for (id, distance) in found {
                let neighbour = Neighbour::new(distance, id);
                if (best.len() < count || Some(&neighbour) < best.last()) && chosen.insert(id) {
                    best.insert(neighbour);
                }
                if best.len() > count
                    && let Some(farthest) = best.pop_last()
                {
                    chosen.remove(farthest.index());
                }
            }
        };
        // The vectors may belong to too few documents.
        let is_enough =
            |it: &Approximation| BTreeSet::from_iter(it.0.iter().map(|it| it.0)).len() >= count;
        match self
            .approximate(target, count.max(target.settings.effort), scope)
            .filter(is_enough)
        {
            Some((found, rest)) => {
                self.scan(target, &rest, &mut take).await;
                take(found);
            }
            None => self.scan(target, scope, &mut take).await,
        }
        chosen
    }

    pub(super) async fn within(
        &self,
        target: &Target,
        radius: f32,
        scope: &RoaringBitmap,
    ) -> RoaringBitmap {
        let (mut scope, mut inside) = (
            self.with(|it| scope & &it.fields[target.field].present),
            RoaringBitmap::new(),
        );
        let mut take = |found: Vec<(u32, f32)>| {
            inside.extend(found.iter().filter(|it| it.1 <= radius).map(|it| it.0))
        };
        let mut count = target.settings.effort.max(FANOUT);
        while let Some((found, rest)) = self.approximate(target, count, &scope) {
            // The farther half of a graph search is less reliable.
            if found[count / 2].1 > radius * (1.0 + target.settings.epsilon as f32) {
                take(found);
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
