//! Cursors. Each holds the remaining rows of an aggregation. For rows that show stored values it holds only the keys,
//! and loads one page at a time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use almandine_protocol::{Reply, Version};

use super::job::Job;
use super::reply::Page;
use super::{Indexes, Request, Task};
use crate::error::{Error, Result, ensure, error};
use crate::matching::Detail;
use crate::memory::Held;
use crate::pipeline::Rows;
use crate::plan::{Layout, Paging, Plan};
use crate::schema::{Catalog, Definition};
use crate::words::Words;

pub(super) const CURSORS_MAX: usize = 1024;

pub(super) struct Cursor {
    index: Rc<Definition>,
    /// Each page starts a new job, because the index may have been rebuilt.
    request: Request,
    _request_memory: Held<()>,
    /// That of `rows`, if they are complete.
    layout: Rc<Layout>,
    rows: Rows,
    detail: Detail,
    paging: Paging,
}

impl Cursor {
    pub(super) async fn open(job: &Job, plan: &Plan, paging: Paging) -> Result<Cursor> {
        let detail = if plan.can_load_late() {
            Detail::Brief
        } else {
            Detail::Complete
        };
        let mut memory = Held::<()>::new(&job.space.host.pool);
        memory.charge(
            job.words
                .iter()
                .map(|word| size_of_val(word) + word.len())
                .sum(),
        )?;
        Ok(Cursor {
            index: job.definition.clone(),
            request: Request {
                operation: job.operation,
                words: job.words.clone(),
                timeout: job.timeout,
                results_max: usize::MAX,
                shards: job.shards.clone(),
            },
            _request_memory: memory,
            layout: plan.layout.clone(),
            rows: job.branch(plan, 0, detail).await?,
            detail,
            paging,
        })
    }

    /// Returns the number of rows on the page.
    async fn write_page(
        &mut self,
        job: &Job,
        out: &mut Vec<u8>,
        version: Version,
    ) -> Result<usize> {
        let limit = self.paging.count;
        let (rows, layout) = match self.detail {
            Detail::Complete => (&mut self.rows, &self.layout),
            Detail::Brief => {
                let plan = job.plan_with(0)?;
                (
                    &mut job.complete(plan, &mut self.rows, limit).await?,
                    &plan.layout,
                )
            }
        };
        let count = rows.count.min(limit);
        let page = Page {
            layout,
            version,
            started: Instant::now(),
        };
        page.write(rows, limit, out, &job.space)
            .await
            .map(|()| count)
    }
}

/// The cursors that are not being read, with the times at which they close.
#[derive(Default)]
pub(super) struct Cursors(RefCell<BTreeMap<u64, (Cursor, Instant)>>);

impl Cursors {
    pub(super) fn count(&self) -> usize {
        self.0.borrow().len()
    }

    pub(super) fn count_of(&self, index: &[u8]) -> usize {
        self.0
            .borrow()
            .values()
            .filter(|(cursor, _)| cursor.index.name() == index)
            .count()
    }

    /// Closes the cursors that are idle, or whose index has been dropped.
    pub(super) fn close_stale(&self, catalog: &Catalog) {
        let (now, exists) = (Instant::now(), |index: &Rc<Definition>| {
            catalog
                .find(index.name())
                .is_some_and(|it| Rc::ptr_eq(it, index) || it.extends(index))
        });
        self.0
            .borrow_mut()
            .retain(|_, it| it.1 > now && exists(&it.0.index));
    }

    /// Writes the next rows. As in Redis, the cursor closes with the first page that is not full.
    pub(super) async fn write_page(
        &self,
        mut id: u64,
        mut cursor: Cursor,
        job: &Job,
        out: &mut Vec<u8>,
        version: Version,
    ) -> Result<()> {
        ensure!(
            self.count() < CURSORS_MAX,
            "Too many cursors: a node is limited to {CURSORS_MAX}"
        );
        Reply::new(out, version).array(2);
        if cursor.write_page(job, out, version).await? < cursor.paging.count {
            Reply::new(out, version).integer(0);
            return Ok(());
        }
        let mut open = self.0.borrow_mut();
        while id == 0 || open.contains_key(&id) {
            id += 1;
        }
        Reply::new(out, version).integer(id.cast_signed());
        let end = Instant::now() + cursor.paging.idle;
        open.insert(id, (cursor, end));
        Ok(())
    }
}

impl Indexes {
    /// Starts FT.CURSOR, given its arguments with the index's own name.
    pub fn continue_cursor(&self, words: &[Vec<u8>], version: Version) -> Result<Task> {
        let mut words = Words(words);
        let reads = words.choice("FT.CURSOR", &[("READ", true), ("DEL", false)])?;
        let (index, id) = (words.value("the index")?, words.count("the cursor")? as u64);
        let count = words
            .take("COUNT")
            .then(|| words.count("COUNT"))
            .transpose()?;
        words.finish()?;
        self.close_stale_cursors();
        let found = self
            .cursors
            .0
            .borrow_mut()
            .extract_if(id..=id, |_, it| it.0.index.name() == index)
            .next();
        if !reads {
            found.ok_or_else(|| error!("Cursor does not exist"))?;
            return Ok(Task::new(Box::pin(async { Ok(vec![b"+OK\r\n".to_vec()]) })));
        }
        let (_, (mut cursor, _)) = found.ok_or(Error::CursorNotFound)?;
        cursor.paging.count = count
            .filter(|count| *count > 0)
            .unwrap_or(cursor.paging.count);
        let job = Rc::new(self.job(cursor.request.clone())?);
        let cursors = self.cursors.clone();
        Ok(Task::of(
            job.clone(),
            Box::pin(async move {
                let mut out = Vec::new();
                cursors
                    .write_page(id, cursor, &job, &mut out, version)
                    .await?;
                Ok(vec![out])
            }),
        ))
    }
}
