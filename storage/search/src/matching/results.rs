//! Turns matches into rows. If only the first few are wanted, they are chosen before anything else is loaded.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::reader::{Access, CONTINUE, Candidate};
use super::scorer::Scorer;
use super::{Reader, Selection, Statistics, marks};
use crate::error::Result;
use crate::id::{DocId, DocSet};
use crate::memory::Held;
use crate::pipeline::{Pipeline, Rank, Role, Rows};
use crate::plan::{Arrangement, Direction, KEY, Origin, Plan, SCORE, Step};
use crate::value::{Row, Value};

/// Further documents are chosen in case some stop matching before they are loaded.
const SPARES: usize = 2;

/// A document with its key.
type Hit = (Rank, Vec<u8>, DocId);

pub(crate) struct Results<'a> {
    reader: &'a Reader<'a>,
    scorer: Scorer<'a>,
    plan: &'a Plan,
    branch: usize,
    /// The origin of each column. Those that are not needed count as computed.
    origins: Vec<&'a Origin>,
}

/// How much of each match a row holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Detail {
    Complete,
    /// The key, the score and what later steps read. [`Results::complete`] loads the rest.
    Brief,
}

/// What makes the scores of all shards comparable.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Ranking {
    /// Without them, scores depend only on this node.
    pub(crate) statistics: Option<Statistics>,
    pub(crate) best_score: Option<f64>,
}

fn size(hit: &Hit) -> usize {
    size_of::<Hit>() + hit.0.0.size() + hit.1.capacity()
}

impl<'a> Results<'a> {
    /// Selects the matches of a branch, and prepares to score them.
    pub(crate) async fn select(
        mut selection: Selection<'a>,
        plan: &'a Plan,
        branch: usize,
        keys: Option<&[Vec<u8>]>,
        ranking: Ranking,
    ) -> Result<(Results<'a>, DocSet)> {
        let matches = selection.matches(keys).await?;
        if let Some(scoring) = plan.branches[branch].scoring {
            let statistics = ranking.statistics.unwrap_or_else(|| selection.statistics());
            selection.scorer.set_scoring(scoring, &statistics);
            selection.scorer.best_score = ranking.best_score.unwrap_or(0.0);
        }
        let results = Results {
            reader: selection.reader,
            scorer: selection.scorer,
            plan,
            branch,
            origins: plan.origins.iter().collect(),
        };
        Ok((results, matches))
    }

    pub(crate) async fn best_score(&self, matches: &DocSet) -> Result<f64> {
        let mut best = 0.0;
        let mut visitor = |document: &Candidate<'_>| {
            best = self.scorer.score(document).max(best);
            CONTINUE
        };
        self.reader
            .visit(
                &mut matches.iter(),
                Access::Records(self.scorer.passes()),
                &mut visitor,
            )
            .await?;
        Ok(best)
    }

    /// Returns complete rows for earlier brief ones, in any order. Each keeps its score, and passes the filters again.
    pub(crate) async fn complete(
        mut self,
        matches: &DocSet,
        score_of: &dyn Fn(&[u8]) -> Value,
    ) -> Result<Rows> {
        let space = self.reader.space;
        let mut pipeline =
            Pipeline::for_single_rows(&self.plan.branches[self.branch].steps, &space.host.pool);
        self.origins[SCORE] = &Origin::Computed;
        let mut visitor = |document: &Candidate<'_>| {
            if self.scorer.still_matches(document) {
                let mut row = self.row(document)?;
                row[SCORE] = score_of(document.key);
                pipeline.push(row)?;
            }
            CONTINUE
        };
        self.reader
            .visit(&mut matches.iter(), Access::Values, &mut visitor)
            .await?;
        pipeline.finish(0, &space.pace).await
    }

    /// Runs the steps of the branch.
    pub(crate) async fn collect(
        mut self,
        mut matches: DocSet,
        role: Role,
        detail: Detail,
    ) -> Result<Rows> {
        let reader = self.reader;
        let wanted = &self.plan.branches[self.branch];
        let mut pipeline = Pipeline::new(&wanted.steps, role, &reader.space.host.pool);
        if detail == Detail::Brief {
            pipeline.shorten_output();
            for (column, origin) in self.origins.iter_mut().enumerate() {
                if ![KEY, SCORE].contains(&column) && !self.plan.inputs.contains(&column) {
                    *origin = &Origin::Computed;
                }
            }
        }
        let mut total = matches.len();
        match (wanted.query.nearest, wanted.steps.first()) {
            (Some((target, count)), _) => {
                let (target, mut missing) = (&wanted.query.targets[target], count);
                let mut is_first = true;
                while missing > 0 && !matches.is_empty() {
                    reader.with(|it| {
                        let present = &it.fields[target.field].present;
                        let is_universal = present.len() == it.documents.len() as u64;
                        if !(std::mem::take(&mut is_first) && is_universal) {
                            matches &= present;
                        }
                    });
                    let nearest = reader.nearest(target, missing, &matches).await?;
                    missing -= self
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
                self.load_first(
                    matches,
                    order.first().copied(),
                    offset + count,
                    &mut pipeline,
                )
                .await?;
            }
            _ => drop(
                self.load(&mut matches.iter(), usize::MAX, &mut pipeline)
                    .await?,
            ),
        }
        pipeline.finish(total, &reader.space.pace).await
    }

    #[inline]
    fn value(&self, origin: &Origin, candidate: &Candidate<'_>) -> Result<Value> {
        Ok(match (origin, &candidate.document) {
            (Origin::Key, _) => candidate.key.into(),
            (Origin::Score, _) if self.plan.branches[self.branch].scoring.is_some() => {
                Value::Number(self.scorer.score(candidate))
            }
            (Origin::Distance { branch, target }, _) if *branch == self.branch => self
                .scorer
                .distance(*target, candidate)
                .map(f64::from)
                .into(),
            (Origin::Number(field), _) => candidate.record.numbers(*field).next().into(),
            (Origin::Copy(field), _) => candidate
                .record
                .copy(*field)
                .map(Value::from)
                .unwrap_or_default(),
            (Origin::Selected(selector, rendering), Some(document)) => {
                document.value(selector, *rendering)?
            }
            (Origin::Everything(rendering), Some(document)) => {
                document.everything(*rendering, self.scorer.definition)
            }
            (Origin::MatchedTerms, _) => marks::matched_terms(&self.scorer, candidate),
            _ => Value::Missing,
        })
    }

    fn row(&self, document: &Candidate<'_>) -> Result<Row> {
        let pool = &self.reader.space.host.pool;
        let mut row = Vec::with_capacity(self.origins.len());
        let mut bytes = 0;
        for origin in &self.origins {
            let value = self.value(origin, document)?;
            bytes += value.size();
            pool.check(bytes)?;
            row.push(value);
        }
        if !self.plan.markup.is_empty() {
            marks::mark_up(self.plan, &self.scorer, document, &mut row, pool)?;
        }
        Ok(row)
    }

    /// Whether a row costs so little that the clock need not be read after each.
    fn has_small_rows(&self) -> bool {
        let is_small = |it: &&Origin| matches!(it, Origin::Key | Origin::Score | Origin::Computed);
        self.origins.iter().all(is_small)
            && self.plan.markup.is_empty()
            && matches!(
                self.plan.branches[self.branch].steps[..],
                [Step::Arrange(_)]
            )
    }

    /// Passes up to `limit` rows to the pipeline, and returns their number.
    async fn load(
        &self,
        ids: &mut dyn Iterator<Item = DocId>,
        limit: usize,
        pipeline: &mut Pipeline<'_>,
    ) -> Result<usize> {
        let mut count = 0;
        let access = if self.origins.iter().any(|origin| origin.needs_value()) {
            Access::Values
        } else if self.has_small_rows() {
            Access::Records(2 * self.scorer.passes())
        } else {
            Access::Rows
        };
        self.reader
            .visit(ids, access, &mut |it| {
                if !self.scorer.still_matches(it) {
                    return CONTINUE;
                }
                pipeline.push(self.row(it)?)?;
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
        mut matches: DocSet,
        order: Option<(usize, Direction)>,
        count: usize,
        pipeline: &mut Pipeline<'_>,
    ) -> Result<()> {
        let mut offset = pipeline.take_offset();
        let mut missing = count - offset;
        while missing > 0 {
            let capacity = (offset + missing).saturating_add(SPARES);
            let (mut hits, mut ids) = (self.first(&matches, order, capacity).await?, Vec::new());
            while let Some(hit) = hits.pop() {
                hits.refund(size(&hit));
                ids.push(hit.2);
                self.reader.space.pace.pause_after(4 * size(&hit)).await;
            }
            missing -= self
                .load(
                    &mut ids.iter().rev().copied().skip(std::mem::take(&mut offset)),
                    missing,
                    pipeline,
                )
                .await?;
            if missing == 0 || ids.len() < capacity {
                break;
            }
            for id in ids {
                matches.remove(id);
                self.reader.space.pace.pause_after(size_of::<Hit>()).await;
            }
        }
        Ok(())
    }

    async fn first(
        &self,
        matches: &DocSet,
        order: Option<(usize, Direction)>,
        capacity: usize,
    ) -> Result<Held<BinaryHeap<Hit>>> {
        let (origin, direction) = order.map_or((&Origin::Computed, Direction::Ascending), |it| {
            (&self.plan.origins[it.0], it.1)
        });
        let access = if origin.needs_value() {
            Access::Values
        } else {
            Access::Records(self.scorer.passes())
        };
        let mut hits: Held<BinaryHeap<Hit>> = Held::new(&self.reader.space.host.pool);
        // Growing a large heap would copy it in one step.
        let most = capacity.min(matches.len() as usize);
        self.reader.space.host.pool.check(most * size_of::<Hit>())?;
        hits.reserve_exact(most);
        self.reader
            .visit(&mut matches.iter(), access, &mut |it| {
                let rank = Rank(self.value(origin, it)?, direction);
                let precedes = |last: &Hit| {
                    rank.cmp(&last.0).then_with(|| it.key.cmp(&last.1)) == Ordering::Less
                };
                if (hits.len() < capacity || hits.peek().is_some_and(precedes))
                    && self.scorer.still_matches(it)
                {
                    let mut key = Vec::new();
                    if hits.len() == capacity
                        && let Some(last) = hits.pop()
                    {
                        hits.refund(size(&last));
                        key = last.1;
                    }
                    it.key.clone_into(&mut key);
                    let hit = (rank, key, it.id);
                    hits.charge(size(&hit))?;
                    hits.push(hit);
                }
                CONTINUE
            })
            .await?;
        Ok(hits)
    }
}
