//! Runs a command on the node that has received it: gathers a part from each shard, and merges the parts.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_protocol::{Reply, Version};
use serde::{Deserialize, Serialize};

use super::cursors::{Cursor, Cursors};
use super::part::{Part, Question};
use super::task::GRACE;
use super::{Chunks, Indexes, Pending, Task, fusion, info, reply};
use crate::error::{Error, Result, ensure, error, shown};
use crate::index::Index;
use crate::matching::{Statistics, Workspace};
use crate::memory::Held;
use crate::pipeline::{Pipeline, Role, Rows};
use crate::plan::Plan;
use crate::schema::Definition;
use crate::value::Value;
use crate::words::Words;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Search,
    Aggregate,
    Hybrid,
    Explain,
    Info,
    TagValues,
    DeleteDocuments,
}

pub struct Request {
    pub operation: Operation,
    /// The arguments, starting with the index.
    pub words: Vec<Vec<u8>>,
    /// Applies unless the arguments set one. Zero means none.
    pub timeout: Duration,
    /// `None` outside a cluster.
    pub shards: Option<Rc<dyn Shards>>,
}

/// The shards of a cluster, including that of this node.
pub trait Shards {
    /// Returns the result of [`Indexes::answer`] on each shard. Together, they must cover every key exactly once.
    fn ask(&self, question: Vec<u8>, deadline: Option<Instant>) -> Pending<Vec<Chunks>>;
}

pub(super) struct Job {
    pub(super) operation: Operation,
    pub(super) words: Vec<Vec<u8>>,
    pub(super) definition: Rc<Definition>,
    pub(super) plan: Option<Plan>,
    pub(super) index: Rc<RefCell<Index>>,
    pub(super) space: Rc<Workspace>,
    pub(super) shards: Option<Rc<dyn Shards>>,
    pub(super) deadline: Option<Instant>,
    /// Present if the job deletes keys on this node.
    pub(super) doomed: Option<RefCell<Vec<Vec<u8>>>>,
}

impl Operation {
    /// Returns RediSearch's error for a missing index.
    pub fn unknown_index(self, name: &[u8]) -> Error {
        match self {
            Operation::Info | Operation::TagValues => error!("Unknown index name"),
            Operation::DeleteDocuments => error!("Unknown Index name"),
            _ => error!("{}: no such index", shown(name)),
        }
    }
}

impl Indexes {
    pub(super) fn job(
        &self,
        Request {
            operation,
            mut words,
            timeout,
            shards,
        }: Request,
    ) -> Result<Job> {
        let mut rest = Words(&words);
        let name = rest.value("the index")?;
        let index = self
            .catalog
            .find(name)
            .and_then(|it| self.index(it.name()))
            .ok_or_else(|| operation.unknown_index(name))?
            .clone();
        let definition = index.borrow().definition.clone();
        let plan = match operation {
            Operation::Search | Operation::Explain => Some(Plan::search(rest, &definition)?),
            Operation::Aggregate => Some(Plan::aggregate(rest, &definition)?),
            Operation::Hybrid => Some(Plan::hybrid(rest, &definition)?),
            Operation::Info | Operation::TagValues | Operation::DeleteDocuments => None,
        };
        // An alias may change while the shards are asked.
        words[0] = definition.name().to_vec();
        let timeout = plan.as_ref().and_then(|it| it.timeout).unwrap_or(timeout);
        let deletes = operation == Operation::DeleteDocuments;
        let deadline = Instant::now()
            .checked_add(timeout)
            .filter(|_| !timeout.is_zero() && !deletes);
        let doomed = (deletes && shards.is_none()).then(RefCell::default);
        Ok(Job {
            operation,
            words,
            definition,
            plan,
            index,
            space: self.space.clone(),
            shards,
            deadline,
            doomed,
        })
    }

    /// Starts a command. The task yields the reply as one chunk. A cursor gets the ID `cursor`, or the next free one.
    pub fn start(&self, request: Request, version: Version, cursor: u64) -> Result<Task> {
        let (job, cursors) = (Rc::new(self.job(request)?), self.cursors.clone());
        Ok(Task::of(
            job.clone(),
            Box::pin(async move {
                let mut out = Vec::new();
                job.reply(&mut out, version, &cursors, cursor).await?;
                Ok(vec![out])
            }),
        ))
    }
}

impl Job {
    async fn reply(
        &self,
        out: &mut Vec<u8>,
        version: Version,
        cursors: &Cursors,
        cursor: u64,
    ) -> Result<()> {
        let (mut reply, started) = (Reply::new(out, version), Instant::now());
        match (self.operation, &self.plan) {
            (Operation::Explain, Some(plan)) => {
                reply.bulk(plan.branches[0].query.explain(&self.definition).as_bytes())
            }
            (_, Some(plan)) => {
                let mut rows = self.branch(plan, 0).await?;
                if let Some(fusion) = &plan.fusion {
                    rows = fusion::fuse(fusion, [rows, self.branch(plan, 1).await?], &self.space)
                        .await?;
                }
                let Some(paging) = plan.paging else {
                    return reply::Page {
                        layout: &plan.layout,
                        version,
                        started,
                    }
                    .write(&mut rows, usize::MAX, out, &self.space)
                    .await;
                };
                let first = Cursor {
                    index: self.definition.clone(),
                    layout: plan.layout.clone(),
                    rows,
                    paging,
                };
                cursors
                    .write_page(cursor, first, out, version, &self.space)
                    .await?;
            }
            (Operation::Info, _) => info::write(
                &self.definition,
                &self.sum(Part::Figures).await?,
                &mut reply,
            ),
            (Operation::TagValues, _) => self.tag_values(&mut reply).await?,
            _ => self.gather(Part::Deletion).await.map(|_| reply.ok())?,
        }
        Ok(())
    }

    async fn gather(&self, part: Part) -> Result<Vec<Rows>> {
        let Some(shards) = &self.shards else {
            return Ok(vec![Box::pin(self.compute(part, Role::Whole)).await?]);
        };
        let answers = shards
            .ask(
                Question::encode(self, part),
                self.deadline.map(|it| it + GRACE),
            )
            .await?;
        answers
            .into_iter()
            .map(|it| Rows::from_chunks(it, &self.space.host.pool))
            .collect()
    }

    /// Gathers one row from each shard, adds up the numbers, and keeps the first of other values.
    async fn sum(&self, part: Part) -> Result<Vec<Value>> {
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

    async fn branch(&self, plan: &Plan, branch: usize) -> Result<Rows> {
        if self.shards.is_none() {
            return Box::pin(self.compute(Part::Rows(branch, None), Role::Whole)).await;
        }
        let (wanted, mut statistics) = (&plan.branches[branch], None);
        if wanted.scorer.is_some() && !wanted.query.leaves.is_empty() {
            statistics = Some(Statistics(
                self.sum(Part::Statistics(branch))
                    .await?
                    .iter()
                    .filter_map(Value::number)
                    .collect(),
            ));
        }
        let (mut pipeline, mut total) = (
            Pipeline::new(&wanted.steps, Role::Merge, &self.space.host.pool),
            0,
        );
        for mut rows in self.gather(Part::Rows(branch, statistics)).await? {
            total = rows.total.saturating_add(total);
            while let Some(row) = rows.pop()? {
                ensure!(
                    row.len() == plan.origins.len(),
                    "ERR invalid row from another node"
                );
                pipeline.push(row)?;
                self.space.pace.pause().await;
            }
        }
        pipeline
            .finish(
                wanted
                    .query
                    .nearest
                    .map_or(total, |it| total.min(it.1 as u64)),
                &self.space.pace,
            )
            .await
    }

    async fn tag_values(&self, reply: &mut Reply<'_>) -> Result<()> {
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
