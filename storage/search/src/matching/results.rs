//! Turns matches into rows. If only the first few are wanted, they are chosen before anything else is loaded.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use roaring::RoaringBitmap;

use super::judge::Judge;
use super::reader::{Access, CONTINUE, Candidate};
use super::{Reader, Selection, Statistics};
use crate::error::Result;
use crate::memory::Held;
use crate::pipeline::{Pipeline, Rank, Role, Rows};
use crate::plan::{Arrangement, Direction, Origin, Plan, Step};
use crate::value::Value;

/// Further documents are chosen in case some stop matching before they are loaded.
const SPARES: usize = 8;

/// A document with its key.
type Hit = (Rank, Box<[u8]>, u32);

pub(crate) struct Results<'a> {
    reader: &'a Reader<'a>,
    judge: Judge<'a>,
    plan: &'a Plan,
    branch: usize,
}

fn size(hit: &Hit) -> usize {
    size_of::<Hit>() + hit.0.0.size() + hit.1.len()
}

impl<'a> Results<'a> {
    /// Runs a branch of a plan. Without `statistics`, scores depend only on this node.
    pub(crate) async fn collect(
        mut selection: Selection<'a>,
        plan: &'a Plan,
        branch: usize,
        role: Role,
        statistics: Option<Statistics>,
    ) -> Result<Rows> {
        let (reader, wanted) = (selection.reader, &plan.branches[branch]);
        let mut matches = selection.matches(wanted).await?;
        if let Some(scorer) = wanted.scorer {
            let statistics = statistics.unwrap_or_else(|| selection.statistics());
            selection.judge.set_scorer(scorer, &statistics);
        }
        let results = Results {
            reader,
            judge: selection.judge,
            plan,
            branch,
        };
        let (mut pipeline, mut total) = (
            Pipeline::new(&wanted.steps, role, &reader.space.host.pool),
            matches.len(),
        );
        match (wanted.query.nearest, wanted.steps.first()) {
            (Some((target, count)), _) => {
                let (target, mut missing) = (&wanted.query.targets[target], count);
                while missing > 0 && !matches.is_empty() {
                    reader.with(|it| matches &= &it.fields[target.field].present);
                    let nearest = reader.nearest(target, missing, &matches).await?;
                    missing -= results
                        .load(&mut nearest.iter(), missing, &mut pipeline)
                        .await?;
                    matches -= nearest;
                }
                total = (count - missing) as u64;
            }
            _ if pipeline.is_saturated() => {}
            (
                _,
                Some(Step::Arrange(Arrangement {
                    order: Some(order),
                    offset,
                    count,
                })),
            ) if order.len() <= 1 && total > *count as u64 => {
                results
                    .load_first(
                        matches,
                        order.first().copied(),
                        offset + count,
                        &mut pipeline,
                    )
                    .await?;
            }
            _ => drop(
                results
                    .load(&mut matches.iter(), usize::MAX, &mut pipeline)
                    .await?,
            ),
        }
        pipeline.finish(total, &reader.space.pace).await
    }

    #[inline]
    fn value(&self, origin: &Origin, it: &Candidate<'_>) -> Result<Value> {
        Ok(match (origin, &it.document) {
            (Origin::Key, _) => it.key.into(),
            (Origin::Score, _) if self.plan.branches[self.branch].scorer.is_some() => {
                Value::Number(self.judge.score(it))
            }
            (Origin::Distance { branch, target }, _) if *branch == self.branch => {
                self.judge.distance(*target, it).map(f64::from).into()
            }
            (Origin::Number(field), _) => it.record.numbers(*field).next().into(),
            (Origin::Copy(field), _) => it.record.copy(*field).map(Value::from).unwrap_or_default(),
            (Origin::Selected(selector, rendering), Some(document)) => {
                document.value(selector, *rendering)?
            }
            (Origin::Everything(rendering), Some(document)) => document.everything(*rendering),
            _ => Value::Missing,
        })
    }

    /// Passes up to `limit` rows to the pipeline, and returns their number.
    async fn load(
        &self,
        ids: &mut dyn Iterator<Item = u32>,
        limit: usize,
        pipeline: &mut Pipeline<'_>,
    ) -> Result<usize> {
        let (origins, mut count) = (&self.plan.origins, 0);
        let access = if origins.iter().any(Origin::needs_value) {
            Access::Values
        } else {
            Access::Rows
        };
        self.reader
            .visit(ids, access, &mut |it| {
                if !self.judge.still_matches(it) {
                    return CONTINUE;
                }
                let (mut row, mut bytes) = (Vec::with_capacity(origins.len()), 0);
                for origin in origins {
                    let value = self.value(origin, it)?;
                    bytes += value.size();
                    self.reader.space.host.pool.check(bytes)?;
                    row.push(value);
                }
                pipeline.push(row)?;
                count += 1;
                if count == limit || pipeline.is_saturated() {
                    Ok(ControlFlow::Break(()))
                } else {
                    CONTINUE
                }
            })
            .await?;
        Ok(count)
    }

    async fn load_first(
        &self,
        mut matches: RoaringBitmap,
        order: Option<(usize, Direction)>,
        count: usize,
        pipeline: &mut Pipeline<'_>,
    ) -> Result<()> {
        let mut offset = pipeline.take_offset();
        let mut missing = count - offset;
        while missing > 0 {
            let capacity = (offset + missing).saturating_add(SPARES);
            let (mut hits, mut ids) = (self.first(&matches, order, capacity).await?, Vec::new());
            while let Some(hit) = hits.pop_first() {
                hits.refund(size(&hit));
                matches.remove(hit.2);
                ids.push(hit.2);
                self.reader.pause().await;
            }
            missing -= self
                .load(
                    &mut ids.iter().copied().skip(std::mem::take(&mut offset)),
                    missing,
                    pipeline,
                )
                .await?;
            if ids.len() < capacity {
                break;
            }
        }
        Ok(())
    }

    async fn first(
        &self,
        matches: &RoaringBitmap,
        order: Option<(usize, Direction)>,
        capacity: usize,
    ) -> Result<Held<BTreeSet<Hit>>> {
        let (origin, direction) = order.map_or((&Origin::Computed, Direction::Ascending), |it| {
            (&self.plan.origins[it.0], it.1)
        });
        let access = if origin.needs_value() {
            Access::Values
        } else {
            Access::Records(self.judge.passes())
        };
        let mut hits: Held<BTreeSet<Hit>> = Held::new(&self.reader.space.host.pool);
        self.reader
            .visit(&mut matches.iter(), access, &mut |it| {
                let rank = Rank(self.value(origin, it)?, direction);
                let precedes = |last: &Hit| {
                    rank.cmp(&last.0).then_with(|| it.key.cmp(&last.1)) == Ordering::Less
                };
                if (hits.len() < capacity || hits.last().is_some_and(precedes))
                    && self.judge.still_matches(it)
                {
                    if hits.len() == capacity
                        && let Some(last) = hits.pop_last()
                    {
                        hits.refund(size(&last));
                    }
                    let hit = (rank, it.key.into(), it.id);
                    hits.charge(size(&hit))?;
                    hits.insert(hit);
                }
                CONTINUE
            })
            .await?;
        Ok(hits)
    }
}
