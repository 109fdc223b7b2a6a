//! A command in progress.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use almandine_storage::Db;

use super::job::Job;
use super::{Chunks, Indexes, Operation};
use crate::error::{Error, Result};

/// A node that waits for shards times out later than they do, because their errors say more.
pub(super) const GRACE: Duration = Duration::from_millis(50);

pub type Pending<T> = Pin<Box<dyn Future<Output = Result<T>>>>;

/// Dropping a task cancels it.
pub struct Task {
    future: Pending<Chunks>,
    job: Option<Rc<Job>>,
}

/// What a task may use until it yields.
pub struct Turn<'a> {
    pub db: &'a mut Db,
    /// Unix time in milliseconds.
    pub now_ms: i64,
    pub until: Instant,
    /// The bytes that all queries and cursors may hold.
    pub memory: usize,
}

impl Task {
    /// Creates a task that reads no index, and has no timeout.
    pub fn new(future: Pending<Chunks>) -> Task {
        Task { future, job: None }
    }

    pub(super) fn of(job: Rc<Job>, future: Pending<Chunks>) -> Task {
        Task {
            future,
            job: Some(job),
        }
    }

    /// Whether the task's turns yield keys for [`Task::take_doomed`].
    pub fn deletes_keys(&self) -> bool {
        self.job.as_ref().is_some_and(|it| it.doomed.is_some())
    }

    /// Returns the keys that the caller must delete before anything else runs.
    pub fn take_doomed(&self) -> Vec<Vec<u8>> {
        self.job
            .as_ref()
            .and_then(|it| it.doomed.as_ref())
            .map(RefCell::take)
            .unwrap_or_default()
    }
}

impl Job {
    fn check(&self) -> Result<()> {
        let index = self.index.borrow();
        let grace = match self.shards {
            Some(_) => 2 * GRACE,
            None => Duration::ZERO,
        };
        let is_building = index.is_scanning() && index.ready_fields() < self.needed_fields();
        if (index.has_failed() && self.operation != Operation::Info)
            || (is_building && self.space.host.lacks_memory.get())
        {
            Err(Error::IndexMemory)
        } else if index.is_closed && self.shards.is_none() {
            Err(Error::Closed)
        } else if self
            .deadline
            .is_none_or(|deadline| Instant::now() < deadline + grace)
        {
            Ok(())
        } else if is_building {
            Err(Error::Building)
        } else {
            Err(Error::Timeout)
        }
    }
}

impl Indexes {
    /// Gives a task one turn.
    pub fn run(&self, task: &mut Task, turn: Turn<'_>) -> Poll<Result<Chunks>> {
        task.job.as_ref().map_or(Ok(()), |it| it.check())?;
        let space = &self.space;
        space.host.now_ms.set(turn.now_ms);
        space.host.pool.limit.set(turn.memory);
        space.pace.slice_end.set(turn.until);
        // A future cannot borrow for a single poll, so the database moves instead.
        std::mem::swap(turn.db, &mut space.db.borrow_mut());
        let outcome = task
            .future
            .as_mut()
            .poll(&mut Context::from_waker(&space.host.waker.borrow()));
        std::mem::swap(turn.db, &mut space.db.borrow_mut());
        outcome
    }
}
