//! Parses a command, and replies to it on the node that has received it.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use almandine_protocol::{Reply, Version};
use serde::{Deserialize, Serialize};

use super::cursors::{Cursor, Cursors};
use super::info::{self, Usage};
use super::part::Part;
use super::reply::Page;
use super::spelling::Spelling;
use super::{Chunks, Indexes, Pending, Task, profile};
use crate::error::{Error, Result, ensure, error, shown};
use crate::index::Index;
use crate::matching::Workspace;
use crate::plan::Plan;
use crate::schema::Definition;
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
    Profile,
    SpellCheck,
    /// FT.EXPLAINCLI.
    ExplainLines,
}

#[derive(Clone)]
pub struct Request {
    pub operation: Operation,
    /// The arguments, starting with the index.
    pub words: Vec<Vec<u8>>,
    /// Applies unless the arguments set one. Zero means none.
    pub timeout: Duration,
    /// The limit on each number of FT.SEARCH's LIMIT.
    pub results_max: usize,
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
    pub(super) spelling: Option<Spelling>,
    pub(super) timeout: Duration,
    pub(super) parsing_time: Duration,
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
            Operation::DeleteDocuments | Operation::SpellCheck => error!("Unknown Index name"),
            _ => error!("{}: no such index", shown(name)),
        }
    }
}

impl Request {
    /// Names the dialect that applies without a DIALECT option, so that all shards use the same.
    pub fn set_default_dialect(&mut self, dialect: u8) {
        let mut rest = Words(self.words.get(1..).unwrap_or_default());
        let operation = match self.operation {
            Operation::Profile => profile::parse_subject(&mut rest).ok(),
            other => Some(other),
        };
        let has_dialect = matches!(
            operation,
            Some(
                Operation::Search
                    | Operation::Aggregate
                    | Operation::Explain
                    | Operation::ExplainLines
                    | Operation::SpellCheck
            )
        );
        if has_dialect && dialect != 1 && !rest.is_empty() {
            // A later option overrides this one.
            let after_query = self.words.len() - rest.0.len() + 1;
            self.words.splice(
                after_query..after_query,
                ["DIALECT".into(), dialect.to_string().into()],
            );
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
            results_max,
            shards,
        }: Request,
    ) -> Result<Job> {
        let started = Instant::now();
        let mut rest = Words(&words);
        let name = rest.value("the index")?;
        let index = self
            .catalog
            .find(name)
            .and_then(|it| self.roster.get(it.name()))
            .ok_or_else(|| operation.unknown_index(name))?
            .clone();
        let definition = index.borrow().definition.clone();
        let synonyms = self.catalog.synonyms(definition.name());
        let subject = match operation {
            Operation::Profile => profile::parse_subject(&mut rest)?,
            other => other,
        };
        let plan = match subject {
            Operation::Search | Operation::Explain | Operation::ExplainLines => {
                Some(Plan::search(rest, &definition, synonyms, results_max)?)
            }
            Operation::Aggregate => Some(Plan::aggregate(rest, &definition, synonyms)?),
            Operation::Hybrid => Some(Plan::hybrid(rest, &definition, synonyms)?),
            _ => None,
        };
        let spelling = (operation == Operation::SpellCheck)
            .then(|| Spelling::parse(rest, &definition, &self.catalog))
            .transpose()?;
        // An alias may change while the shards are asked.
        words[0] = definition.name().to_vec();
        let timeout = plan.as_ref().and_then(|it| it.timeout).unwrap_or(timeout);
        let deletes = operation == Operation::DeleteDocuments;
        let deadline = started
            .checked_add(timeout)
            .filter(|_| !timeout.is_zero() && !deletes);
        let doomed = (deletes && shards.is_none()).then(RefCell::default);
        Ok(Job {
            operation,
            words,
            definition,
            plan,
            spelling,
            timeout,
            parsing_time: started.elapsed(),
            index,
            space: self.space.clone(),
            shards,
            deadline,
            doomed,
        })
    }

    /// Starts a command. The task yields the reply as one chunk. A cursor gets the ID `cursor`, or the next free one.
    pub fn start(&self, request: Request, version: Version, cursor: u64) -> Result<Task> {
        let job = Rc::new(self.job(request)?);
        let cursors = self.cursors.clone();
        if let Some(plan) = &job.plan {
            job.index.borrow_mut().uses[plan.dialect as usize] += 1;
        }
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
    /// Returns how many fields of the schema must cover all keys before the job reads the index.
    pub(super) fn needed_fields(&self) -> usize {
        match (self.operation, &self.plan) {
            // FT.INFO reports on a first build. During a rebuild, the number of documents would seem to have dropped.
            (Operation::Info, _) => self.index.borrow().is_rebuilding().into(),
            (Operation::TagValues, _) => self
                .words
                .get(1)
                .and_then(|name| self.definition.field(name))
                .map_or(1, |field| field.0 + 1),
            (_, Some(plan)) => plan.last_field().map_or(1, |field| field.0 + 1),
            (_, None) => self.definition.fields.len(),
        }
    }

    async fn reply(
        &self,
        out: &mut Vec<u8>,
        version: Version,
        cursors: &Cursors,
        cursor: u64,
    ) -> Result<()> {
        let mut reply = Reply::new(out, version);
        let explain = |plan: &Plan| plan.branches[0].query.explain(&self.definition);
        match (self.operation, &self.plan) {
            (Operation::Explain, Some(plan)) => reply.bulk(explain(plan).as_bytes()),
            (Operation::ExplainLines, Some(plan)) => {
                let text = explain(plan).replace('\r', " ");
                reply.array(text.split('\n').count());
                text.split('\n').for_each(|line| reply.simple(line));
            }
            (Operation::Profile, Some(plan)) => {
                ensure!(plan.paging.is_none(), "FT.PROFILE does not support cursor");
                Box::pin(self.write_profile(plan, out, version)).await?;
            }
            (_, Some(plan)) if let Some(paging) = plan.paging => {
                let opened = Box::pin(Cursor::open(self, plan, paging)).await?;
                Box::pin(cursors.write_page(cursor, opened, self, out, version)).await?;
            }
            (_, Some(plan)) => self.write_results(plan, out, version).await?,
            (Operation::Info, _) => {
                let figures = self.sum(Part::Figures).await?;
                let usage = Usage {
                    queries: self.index.borrow().uses,
                    cursors: cursors.count_of(self.definition.name()),
                    all_cursors: cursors.count(),
                };
                info::write(&self.definition, &figures, &usage, &mut reply);
            }
            (Operation::TagValues, _) => self.tag_values(&mut reply).await?,
            _ if let Some(spelling) = &self.spelling => {
                let parts = self.gather(Part::Spelling).await?;
                Box::pin(spelling.write(parts, &mut reply, &self.space)).await?;
            }
            _ => self.gather(Part::Deletion).await.map(|_| reply.ok())?,
        }
        Ok(())
    }

    pub(super) async fn write_results(
        &self,
        plan: &Plan,
        out: &mut Vec<u8>,
        version: Version,
    ) -> Result<()> {
        let page = Page {
            layout: &plan.layout,
            version,
            started: Instant::now(),
        };
        page.write(&mut self.results(plan).await?, usize::MAX, out, &self.space)
            .await
    }
}
