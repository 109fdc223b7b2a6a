//! Writes recorded commands with BACKUP REPLAY, in order and exactly once.
//!
//! They are not idempotent, so nothing is retried: a failover or a migration in the target fails the restore.

use std::mem;

use almandine_cluster::slot::Slot;
use anyhow::{Context, Result, bail, ensure};

use super::link::Link;
use super::{BATCH_BYTES, Job, Loader, first_error};
use crate::client::{Connector, in_parallel};
use crate::deployment::Mode;
use crate::deployment::Ownership;

const REPLAY: [&str; 2] = ["BACKUP", "REPLAY"];

struct Shard {
    link: Link,
    ownership: Ownership,
    queue: Vec<Job>,
}

/// While this exists, the target expires no keys and refuses the writes of other clients.
pub(crate) struct Replayer {
    connector: Connector,
    mode: Mode,
    shards: Vec<Shard>,
    queued_bytes: usize,
}

impl Replayer {
    pub(crate) fn start(loader: &Loader) -> Result<Self> {
        let mut shards = Vec::new();
        for primary in loader.deployment.primaries() {
            let ownership =
                Ownership::read(&loader.connector, &primary.address, loader.deployment.mode)?;
            ensure!(
                ownership.slots == primary.slots,
                "the slots of {primary} are changing"
            );
            let mut link = Link::open(&loader.connector, &primary.address)?;
            link.connection
                .call(&REPLAY)
                .context("the target refuses BACKUP REPLAY")?;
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
        })
    }

    pub(crate) fn write(&mut self, job: &Job) -> Result<()> {
        let slot = Slot::of(&job.key);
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
            let jobs = mem::take(&mut shard.queue);
            for (job, replies) in jobs
                .iter()
                .zip(shard.link.execute(&Vec::from_iter(&jobs), None)?)
            {
                if let Some(reply) = first_error(&replies) {
                    bail!("cannot write {}: {reply}", job.label());
                }
            }
            Ok(())
        };
        in_parallel(&mut self.shards, send).into_iter().collect()
    }

    pub(crate) fn finish(mut self) -> Result<()> {
        self.flush()?;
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
