//! Writes recorded commands with BACKUP REPLAY, in order and exactly once.
//!
//! They are not idempotent, so nothing is retried: a failover or a migration in the target fails the restore.

use std::mem;

use almandine_catalog::migrations::is_data_error;
use almandine_cluster::topology::Homes;
use anyhow::{Context, Result, bail, ensure};

use super::link::Link;
use super::{BATCH_BYTES, Job, Loader, first_error, holds_database};
use crate::client::{Connector, in_parallel};
use crate::deployment::Mode;
use crate::deployment::Ownership;
use crate::output;

const REPLAY: [&str; 2] = ["BACKUP", "REPLAY"];
const LOCK: [&str; 2] = ["BACKUP", "LOCK"];
/// Further conflicts are only counted.
const NAMED_CONFLICTS_MAX: u64 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnConflict {
    Fail,
    Skip,
}

struct Shard {
    link: Link,
    ownership: Ownership,
    queue: Vec<Job>,
}

/// While this exists, the target expires no keys and refuses the writes of other clients. After
/// [`Loader::use_database`], that applies to the one database only.
pub(crate) struct Replayer {
    connector: Connector,
    mode: Mode,
    shards: Vec<Shard>,
    queued_bytes: usize,
    on_conflict: OnConflict,
    /// The number of writes that have conflicted with the data.
    skipped: u64,
}

impl Replayer {
    pub(crate) fn start(loader: &Loader) -> Result<Self> {
        let (mut shards, db) = (Vec::new(), loader.only_database());
        let primaries = loader.deployment.primaries();
        for primary in primaries.filter(|it| holds_database(&loader.deployment, it, db)) {
            let ownership =
                Ownership::read(&loader.connector, &primary.address, loader.deployment.mode)?;
            ensure!(
                ownership.slots == primary.slots,
                "the slots of {primary} are changing"
            );
            let mut link = Link::open(&loader.connector, &primary.address)?;
            link.select(db.unwrap_or(0))?;
            let lock = db.map_or(REPLAY, |_| LOCK);
            link.connection
                .call(&lock)
                .with_context(|| format!("the target refuses {}", lock.join(" ")))?;
            shards.push(Shard {
                link,
                ownership,
                queue: Vec::new(),
            });
        }
        Ok(Replayer {
            connector: loader.connector.clone(),
            mode: loader.deployment.mode,
            shards,
            queued_bytes: 0,
            on_conflict: OnConflict::Fail,
            skipped: 0,
        })
    }

    pub(crate) fn write(&mut self, job: &Job, homes: &Homes) -> Result<()> {
        let slot = homes.slot(job.db as usize, &job.key);
        let owner = self
            .shards
            .iter_mut()
            .find(|it| it.ownership.slots.contains(slot));
        owner
            .context("a slot has no primary")?
            .queue
            .push(job.prefixed(&REPLAY));
        self.queued_bytes += job.size();
        if self.queued_bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Like [`Loader::delete_keys`], which the lock would refuse.
    pub(crate) fn delete_keys(&mut self, loader: &Loader) -> Result<()> {
        let mut job = Job::new(loader.only_database().unwrap_or(0), b"");
        job.push(&loader.deletion());
        self.broadcast(&job)
    }

    /// Runs a command without keys on every shard.
    pub(crate) fn broadcast(&mut self, job: &Job) -> Result<()> {
        self.shards
            .iter_mut()
            .for_each(|it| it.queue.push(job.prefixed(&REPLAY)));
        self.flush()
    }

    fn flush(&mut self) -> Result<()> {
        self.queued_bytes = 0;
        let send = |shard: &mut Shard| {
            let mut skipped = Vec::new();
            let jobs = mem::take(&mut shard.queue);
            for (job, replies) in jobs
                .iter()
                .zip(shard.link.execute(&Vec::from_iter(&jobs), None)?)
            {
                match first_error(&replies) {
                    Some(reply)
                        if self.on_conflict == OnConflict::Skip && is_data_error(&reply) =>
                    {
                        skipped.push(format!("{}: {reply}", job.label()));
                    }
                    Some(reply) => bail!("cannot write {}: {reply}", job.label()),
                    None => {}
                }
            }
            Ok(skipped)
        };
        for skipped in in_parallel(&mut self.shards, send) {
            for conflict in skipped? {
                self.skipped += 1;
                if self.skipped <= NAMED_CONFLICTS_MAX {
                    output::notice(format!("warning: skipped a recorded write to {conflict}"));
                }
            }
        }
        Ok(())
    }

    /// Ends the snapshots. A later command that conflicts with the data is skipped, as in an AOF.
    pub(crate) fn start_commands(&mut self) -> Result<()> {
        self.flush()?;
        self.on_conflict = OnConflict::Skip;
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<()> {
        self.flush()?;
        if self.skipped > 0 {
            output::notice(format!(
                "warning: skipped {} in conflict with the data; check those keys",
                output::count(self.skipped, "write")
            ));
        }
        for Shard {
            link, ownership, ..
        } in &self.shards
        {
            let address = link.connection.address();
            let now = Ownership::read(&self.connector, address, self.mode)?;
            ensure!(
                now == *ownership,
                "the role or the slots of {address} have changed"
            );
        }
        Ok(())
    }
}
