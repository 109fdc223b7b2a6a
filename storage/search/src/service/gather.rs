//! Gathers a part from each shard, and merges the parts. Outside a cluster, this node is the only shard.

use std::collections::{BTreeMap, BTreeSet};

use almandine_protocol::Reply;

use super::job::Job;
use super::part::{Part, Question};
use super::task::GRACE;
use super::{fusion, reply};
use crate::error::{Error, Result};
use crate::matching::{Detail, Ranking, Statistics};
use crate::memory::Held;
use crate::pipeline::{Pipeline, Role, Rows};
use crate::plan::{KEY, Plan, SCORE, Scoring};
use crate::value::{Row, Value, size_of_row};

/// From this offset on, a second request to the shards costs less than sending the skipped documents.
const DEEP_OFFSET: usize = 100;
/// How often such a page is selected, if its documents stop matching before they are loaded.
const PAGE_ATTEMPTS: usize = 3;
/// The limits on the keys in one request for complete rows.
const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 256 << 10;

fn pop_checked(rows: &mut Rows, plan: &Plan) -> Result<Option<Row>> {
    match rows.pop()? {
        Some(row) if row.len() != plan.origins.len() => {
            let reason = "a row has other columns. If the shards run different releases, finish the upgrade and retry";
            Err(Error::InvalidMessage(reason.into()))
        }
        row => Ok(row),
    }
}

impl Job {
    pub(super) async fn gather(&self, part: Part) -> Result<Vec<Rows>> {
        let Some(shards) = &self.shards else {
            return Ok(vec![Box::pin(self.compute(part, Role::Whole)).await?]);
        };
        let deadline = self.deadline.map(|deadline| deadline + GRACE);
        let answers = shards.ask(Question::encode(self, part), deadline).await?;
        answers
            .into_iter()
            .map(|chunks| Rows::from_chunks(chunks, &self.space.host.pool))
            .collect()
    }

    /// Gathers one row from each shard, adds up the numbers, and keeps the first of other values.
    pub(super) async fn sum(&self, part: Part) -> Result<Vec<Value>> {
        let mut sums = Vec::new();
        for mut rows in self.gather(part).await? {
            let row = rows.pop()?.unwrap_or_default();
            sums.resize(row.len().max(sums.len()), Value::Missing);
            for pair in sums.iter_mut().zip(row) {
                match pair {
                    (Value::Number(sum), Value::Number(number)) => *sum += number,
                    (sum @ Value::Missing, value) => *sum = value,
                    _ => {}
                }
            }
        }
        Ok(sums)
    }

    /// Returns the complete result of a plan.
    pub(super) async fn results(&self, plan: &Plan) -> Result<Rows> {
        if self.shards.is_some() && plan.offset() >= DEEP_OFFSET && plan.can_load_late() {
            for _ in 0..PAGE_ATTEMPTS {
                let mut brief = self.branch(plan, 0, Detail::Brief).await?;
                let count = brief.count;
                let rows = Box::pin(self.complete(plan, &mut brief, count)).await?;
                if rows.count == count {
                    return Ok(rows);
                }
            }
        }
        let rows = self.branch(plan, 0, Detail::Complete).await?;
        let Some(method) = &plan.fusion else {
            return Ok(rows);
        };
        let nearest = self.branch(plan, 1, Detail::Complete).await?;
        fusion::fuse(method, [rows, nearest], &self.space).await
    }

    async fn ranking(&self, plan: &Plan, branch: usize) -> Result<Ranking> {
        let wanted = &plan.branches[branch];
        let mut ranking = Ranking::default();
        if self.shards.is_some() && wanted.scoring.is_some() && !wanted.query.leaves.is_empty() {
            let sums = self.sum(Part::Statistics(branch)).await?;
            ranking.statistics = Some(Statistics::from(Vec::from_iter(
                sums.iter().filter_map(Value::number),
            )));
        }
        if wanted.scoring == Some(Scoring::Bm25Relative) {
            for mut rows in self
                .gather(Part::BestScore(branch, ranking.clone()))
                .await?
            {
                let best = rows.pop()?.and_then(|row| row.first()?.number());
                ranking.best_score = best.into_iter().chain(ranking.best_score).reduce(f64::max);
            }
        }
        Ok(ranking)
    }

    pub(super) async fn branch(&self, plan: &Plan, branch: usize, detail: Detail) -> Result<Rows> {
        let part = match (self.ranking(plan, branch).await?, detail) {
            (
                Ranking {
                    statistics,
                    best_score: None,
                },
                Detail::Complete,
            ) => Part::Rows(branch, statistics),
            (ranking, _) => Part::Matches(branch, ranking, detail),
        };
        if self.shards.is_none() {
            return Box::pin(self.compute(part, Role::Whole)).await;
        }
        let wanted = &plan.branches[branch];
        let mut pipeline = Pipeline::new(&wanted.steps, Role::Merge, &self.space.host.pool);
        if detail == Detail::Brief {
            pipeline.shorten_output();
        }
        let mut total = 0;
        for mut rows in self.gather(part).await? {
            total = rows.total.saturating_add(total);
            while let Some(row) = pop_checked(&mut rows, plan)? {
                pipeline.push(row)?;
                self.space.pace.pause().await;
            }
        }
        let total = wanted
            .query
            .nearest
            .map_or(total, |(_, count)| total.min(count as u64));
        pipeline.finish(total, &self.space.pace).await
    }

    /// Takes brief rows until it has `count` complete ones. It skips the documents that no longer match.
    pub(super) async fn complete(
        &self,
        plan: &Plan,
        brief: &mut Rows,
        count: usize,
    ) -> Result<Rows> {
        let pool = &self.space.host.pool;
        let mut page = Rows::new(pool);
        page.total = brief.total;
        while page.count < count && brief.count > 0 {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while batch.len() < BATCH_KEYS.min(count - page.count)
                && bytes < BATCH_BYTES
                && let Some(row) = brief.pop()?
            {
                bytes += row[KEY].size();
                batch.push((row[KEY].clone(), row[SCORE].clone()));
            }
            let mut by_key: Held<BTreeMap<Value, Row>> = Held::new(pool);
            for mut rows in self.gather(Part::Documents(batch.clone())).await? {
                while let Some(row) = pop_checked(&mut rows, plan)? {
                    by_key.charge(size_of_row(&row))?;
                    by_key.insert(row[KEY].clone(), row);
                    self.space.pace.pause().await;
                }
            }
            for (key, _) in batch {
                if let Some(row) = by_key.remove(&key) {
                    by_key.refund(size_of_row(&row));
                    page.push(row)?;
                }
                self.space.pace.pause().await;
            }
        }
        Ok(page)
    }

    pub(super) async fn tag_values(&self, reply: &mut Reply<'_>) -> Result<()> {
        let mut tags: Held<BTreeSet<Value>> = Held::new(&self.space.host.pool);
        for mut rows in self.gather(Part::Tags).await? {
            while let Some(tag) = rows.pop()?.and_then(|mut it| it.pop()) {
                tags.charge(2 * tag.size())?;
                tags.insert(tag);
                self.space.pace.pause().await;
            }
        }
        reply.set(tags.len());
        for tag in tags.iter() {
            reply::write_value(tag, reply);
            self.space.pace.pause().await;
        }
        Ok(())
    }
}
