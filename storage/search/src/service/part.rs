//! One shard's part in a command.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::job::Job;
use super::{Indexes, Operation, Request, Task, info};
use crate::error::{Error, Result, ensure, error};
use crate::id::DocSet;
use crate::matching::{Detail, Ranking, Reader, Results, Selection, Statistics};
use crate::pace::yield_if;
use crate::pipeline::{Role, Rows, decode, encode};
use crate::plan::Plan;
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
    /// The general form of `Rows`.
    Matches(usize, Ranking, Detail),
    BestScore(usize, Ranking),
    /// The complete rows for these keys and scores.
    Documents(Vec<(Value, Value)>),
    Spelling,
    /// The shard's section of FT.PROFILE's reply.
    Profile {
        is_resp3: bool,
    },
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

fn invalid_question() -> Error {
    Error::InvalidMessage("the command has no such part".into())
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
            // The node that asks has applied its limit.
            results_max: usize::MAX,
            shards: None,
        })?;
        if job.definition.words.get(..definition.0).map(digest) != Some(definition.1) {
            return Err(Error::Replaced);
        }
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
        // FT.INFO also works while a value is unreadable.
        if let Part::Figures = part {
            Reader::catch_up(&self.space, &self.index, self.needed_fields()).await;
            rows.push(info::figures(
                &self.index.borrow(),
                self.space.db.borrow().len(),
            ))?;
            return Ok(rows);
        }
        let reader = &Reader::open(&self.space, &self.index, self.needed_fields()).await?;
        match part {
            Part::Rows(branch, statistics) => {
                let ranking = Ranking {
                    statistics,
                    best_score: None,
                };
                let (results, matches) = self.select(reader, branch, ranking).await?;
                return results.collect(matches, role, Detail::Complete).await;
            }
            Part::Matches(branch, ranking, detail) => {
                let (results, matches) = self.select(reader, branch, ranking).await?;
                return results.collect(matches, role, detail).await;
            }
            Part::BestScore(branch, ranking) => {
                let (results, matches) = self.select(reader, branch, ranking).await?;
                rows.push([Value::Number(results.best_score(&matches).await?)])?;
            }
            Part::Documents(scores) => return Box::pin(self.load_documents(reader, scores)).await,
            Part::Statistics(branch) => {
                let numbers = Vec::from(self.selection(reader, branch)?.survey().await?);
                rows.push(Vec::from_iter(numbers.into_iter().map(Value::Number)))?;
            }
            Part::Profile { is_resp3 } => rows.push([Value::Text(
                Box::pin(self.profile_shard(reader, role, is_resp3)).await?,
            )])?,
            Part::Spelling => {
                let spelling = self.spelling.as_ref().ok_or_else(invalid_question)?;
                spelling
                    .look_up(reader, &self.definition, &mut rows)
                    .await?;
            }
            Part::Tags => self.list_tags(reader, &mut rows).await?,
            Part::Deletion => self.delete_documents(reader).await,
            Part::Figures => {}
        }
        Ok(rows)
    }

    /// Returns the plan, if it has this branch.
    pub(super) fn plan_with(&self, branch: usize) -> Result<&Plan> {
        self.plan
            .as_ref()
            .filter(|plan| branch < plan.branches.len())
            .ok_or_else(invalid_question)
    }

    pub(super) fn selection<'a>(
        &'a self,
        reader: &'a Reader<'a>,
        branch: usize,
    ) -> Result<Selection<'a>> {
        Ok(Selection::new(
            reader,
            &self.plan_with(branch)?.branches[branch].query,
            &self.definition,
        ))
    }

    pub(super) async fn select<'a>(
        &'a self,
        reader: &'a Reader<'a>,
        branch: usize,
        ranking: Ranking,
    ) -> Result<(Results<'a>, DocSet)> {
        let plan = self.plan_with(branch)?;
        let keys = plan.branches[branch].keys.as_deref();
        Results::select(self.selection(reader, branch)?, plan, branch, keys, ranking).await
    }

    async fn load_documents(
        &self,
        reader: &Reader<'_>,
        scores: Vec<(Value, Value)>,
    ) -> Result<Rows> {
        let scores = BTreeMap::from_iter(
            scores
                .into_iter()
                .filter_map(|(key, score)| Some((key.text()?.into_owned(), score))),
        );
        let keys = Vec::from_iter(scores.keys().cloned());
        let mut selection = self.selection(reader, 0)?;
        selection.needs_counts = false;
        let (results, matches) = Results::select(
            selection,
            self.plan_with(0)?,
            0,
            Some(&keys),
            Ranking::default(),
        )
        .await?;
        results
            .complete(&matches, &|key| {
                scores.get(key).cloned().unwrap_or_default()
            })
            .await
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
                    .intersects(&contents.visible.0)
                {
                    true => rows.push([terms.text(term).into()]),
                    false => Ok(()),
                },
            )
            .await
    }

    async fn delete_documents(&self, reader: &Reader<'_>) {
        let visible = reader.with(|contents| contents.visible.clone());
        let mut ids = visible.iter();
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
