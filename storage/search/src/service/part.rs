//! One shard's part in a command.

use std::rc::Rc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::job::Job;
use super::{Indexes, Operation, Request, Task, info};
use crate::error::{Result, ensure, error};
use crate::matching::{Reader, Results, Selection, Statistics};
use crate::pace::yield_if;
use crate::pipeline::{Role, Rows, decode, encode};
use crate::query::Pattern;
use crate::schema::Type;
use crate::value::Value;

/// Keys that are deleted in one turn.
const DELETIONS: usize = 64;

/// The numbers are branches of the plan.
#[derive(Serialize, Deserialize)]
pub(super) enum Part {
    Statistics(usize),
    Rows(usize, Option<Statistics>),
    Figures,
    Tags,
    Deletion,
}

/// A shard parses the command again, so it must have the same definition.
#[derive(Serialize, Deserialize)]
pub(super) struct Question {
    operation: Operation,
    words: Vec<ByteBuf>,
    /// The length and the digest of the definition, which the shard's may extend.
    definition: (usize, u64),
    timeout: Option<Duration>,
    part: Part,
}

fn digest(words: &[Vec<u8>]) -> u64 {
    words
        .iter()
        .fold(0, |seed, word| xxh3_64_with_seed(word, seed))
}

impl Question {
    pub(super) fn encode(job: &Job, part: Part) -> Vec<u8> {
        let question = Question {
            operation: job.operation,
            words: job.words.iter().cloned().map(ByteBuf::from).collect(),
            definition: (job.definition.words.len(), digest(&job.definition.words)),
            timeout: job
                .deadline
                .map(|it| it.saturating_duration_since(Instant::now())),
            part,
        };
        let mut out = Vec::new();
        encode(&question, &mut out);
        out
    }
}

impl Indexes {
    /// Starts to answer a question from [`super::Shards::ask`]. The catalog must be as recent as the sender's.
    pub fn answer(&self, mut question: &[u8]) -> Result<Task> {
        let Question {
            operation,
            words,
            definition,
            timeout,
            part,
        } = decode(&mut question)?;
        let words = words.into_iter().map(ByteBuf::into_vec).collect();
        let job = self.job(Request {
            operation,
            words,
            timeout: Duration::ZERO,
            shards: None,
        })?;
        ensure!(
            job.definition.words.get(..definition.0).map(digest) == Some(definition.1),
            "TRYAGAIN the index was replaced"
        );
        let job = Rc::new(Job {
            deadline: timeout.and_then(|it| Instant::now().checked_add(it)),
            ..job
        });
        Ok(Task::of(
            job.clone(),
            Box::pin(async move { Ok(job.compute(part, Role::Shard).await?.into_chunks()) }),
        ))
    }
}

impl Job {
    pub(super) async fn compute(&self, part: Part, role: Role) -> Result<Rows> {
        let mut rows = Rows::new(&self.space.host.pool);
        // FT.INFO reports on a build instead of waiting for it.
        if let Part::Figures = part {
            Reader::catch_up_briefly(&self.space, &self.index);
            return rows
                .push(&info::figures(
                    &self.index.borrow(),
                    self.space.db.borrow().len(),
                ))
                .map(|()| rows);
        }
        let reader = Reader::open(&self.space, &self.index).await?;
        let select = |branch: usize| {
            let plan = self
                .plan
                .as_ref()
                .filter(|it| branch < it.branches.len())
                .ok_or_else(|| error!("ERR invalid question"))?;
            Result::<_>::Ok((
                plan,
                Selection::new(&reader, &plan.branches[branch].query, &self.definition),
            ))
        };
        match part {
            Part::Rows(branch, statistics) => {
                let (plan, selection) = select(branch)?;
                return Results::collect(selection, plan, branch, role, statistics).await;
            }
            Part::Statistics(branch) => rows.push(&Vec::from_iter(
                select(branch)?
                    .1
                    .survey()
                    .await?
                    .0
                    .into_iter()
                    .map(Value::Number),
            ))?,
            Part::Tags => self.list_tags(&reader, &mut rows).await?,
            Part::Deletion => self.delete_documents(&reader).await,
            Part::Figures => {}
        }
        Ok(rows)
    }

    async fn list_tags(&self, reader: &Reader<'_>, rows: &mut Rows) -> Result<()> {
        let field = self
            .words
            .get(1)
            .and_then(|it| self.definition.field(it))
            .ok_or_else(|| error!("No such field"))?;
        ensure!(
            matches!(self.definition.fields[field].kind, Type::Tag { .. }),
            "Not a tag field"
        );
        reader
            .visit_terms(
                field,
                &Pattern::Prefix(Vec::new()),
                &mut |contents, terms, term| match terms
                    .dictionary
                    .entry(term)
                    .value
                    .intersects(&contents.visible)
                {
                    true => rows.push(&[terms.text(term).into()]),
                    false => Ok(()),
                },
            )
            .await
    }

    async fn delete_documents(&self, reader: &Reader<'_>) {
        let mut ids = reader.with(|it| it.visible.clone()).into_iter();
        while let (1.., Some(doomed)) = (ids.len(), &self.doomed) {
            let batch = Vec::from_iter(ids.by_ref().take(DELETIONS));
            // A key that has changed may no longer be a document.
            for &id in &batch {
                while !reader.refresh(id) {}
            }
            doomed.replace(reader.with(|it| {
                let batch = batch.into_iter().filter(|id| it.visible.contains(*id));
                batch
                    .map(|id| it.documents.entry(id).name.to_vec())
                    .collect()
            }));
            yield_if(true).await;
        }
    }
}
