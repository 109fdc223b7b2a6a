//! A pipelined connection to one primary.

use std::time::{Duration, Instant};

use almandine_protocol::Value;
use anyhow::{Result, ensure};

use super::Job;
use crate::client::{Address, Connection, Connector};

/// Replies are read after this many bytes of requests, so that neither side has to buffer much.
const WINDOW_BYTES: usize = 256 << 10;
/// Allows for a large RESTORE, and still leaves time to retry after the failover of a hung primary.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// A replica that has been silent for longer does not delay a batch.
const SILENCE_MAX_S: u64 = 10;

pub(super) struct Link {
    pub(super) connection: Connection,
    db: u32,
}

impl Link {
    pub(super) fn open(connector: &Connector, address: &Address) -> Result<Link> {
        let mut connection = connector.connect(address)?;
        connection.set_timeout(REPLY_TIMEOUT)?;
        Ok(Link { connection, db: 0 })
    }

    /// SELECT is not pipelined: if it failed, the requests after it would change the wrong database.
    pub(super) fn select(&mut self, db: u32) -> Result<()> {
        if self.db != db {
            self.connection.call(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }

    /// Returns the replies to each job, once the connected replicas have its writes. Jobs should be sorted by database.
    pub(super) fn execute(
        &mut self,
        jobs: &[&Job],
        only_db: Option<u32>,
    ) -> Result<Vec<Vec<Value>>> {
        let mut replies = Vec::with_capacity(jobs.len());
        for jobs in jobs.chunk_by(|a, b| a.db == b.db) {
            self.select(only_db.unwrap_or(jobs[0].db))?;
            let mut all = self
                .connection
                .pipeline(jobs.iter().flat_map(|job| job.requests()), WINDOW_BYTES)?
                .into_iter();
            replies.extend(
                jobs.iter()
                    .map(|job| all.by_ref().take(job.requests().count()).collect()),
            );
        }
        self.await_replicas()?;
        Ok(replies)
    }

    /// Waits until the connected replicas have this connection's writes, so that a failover keeps them in async mode too.
    pub(super) fn await_replicas(&mut self) -> Result<()> {
        let started = Instant::now();
        loop {
            let info = self.connection.fields(&["INFO", "replication"])?;
            let address = self.connection.address();
            ensure!(
                info.get("role") == Some("master"),
                "{address} is no longer a primary"
            );
            ensure!(
                started.elapsed() < REPLY_TIMEOUT,
                "the replicas of {address} do not confirm its writes"
            );
            let connected = info
                .numbered("slave")
                .filter(|(_, link)| {
                    link.get("state") == Some("online") && link.number("lag") <= Some(SILENCE_MAX_S)
                })
                .count();
            let confirmed = self
                .connection
                .call(&["WAIT", &connected.to_string(), "1000"])?;
            if confirmed.integer() >= Some(connected as i64) {
                return Ok(());
            }
        }
    }
}
