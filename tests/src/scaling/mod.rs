//! Atomic slot migrations, CLUSTER LAYOUT changes and upgrades of real clusters under load.
//!
//! ```text
//!   reshape.rs    grows and shrinks a cluster under client libraries
//!   faults.rs     kills and partitions nodes during migrations
//!   upgrade.rs    upgrades a group or cluster, one node at a time or all at once
//!   speed.rs      measures migrations and their write pauses
//!   large_value.rs  moves a large collection under writes
//!   formation.rs  forms a large cluster
//!   shards.rs     starts shards, finds slot owners and waits for health
//!   jobs.rs       starts and follows migrations and layout changes
//!   holds.rs      holds a migration in its snapshot or its final pause
//!   libraries.rs  writers that use client libraries
//!   writers.rs    writers that retry only after MOVED
//!   ledger.rs     checks the outcomes of writes against the stored data
//!   dataset.rs    bulk data that can be verified
//!   router.rs     a pipelining cluster client
//! ```
//!
//! In `reshape`, `migration-faults` and `upgrade`, clients append unique numbers to keys in many slots. An acknowledged
//! number must be stored exactly once, at the offset that its reply gave, and a refused one must be absent.
//! `ALMANDINE_BIN` selects the binary under test.
//!
//! `reshape` finds redis-py and ioredis through `PYTHONPATH` and `NODE_PATH`, and go-redis and Lettuce through
//! `CLIENT_PROGRAMS`.
//!
//! `.ci/nightly SEED releases` builds two releases from the Git history and runs `upgrade` against them. The previous
//! one is the last commit before the version in `Cargo.toml` was raised. The other is 0.9.1, which needs `--stop-all`.

mod dataset;
pub mod faults;
pub mod formation;
mod holds;
mod jobs;
pub mod large_value;
mod ledger;
mod libraries;
pub mod reshape;
mod router;
mod shards;
pub mod speed;
pub mod upgrade;
mod writers;

use std::time::Duration;

pub use dataset::Dataset;
pub use holds::{Stage, ends_with_final_request};
pub use jobs::Job;
pub use ledger::Tally;
pub use libraries::Library;
pub use router::Router;
pub use writers::Writers;

use crate::cluster::Cluster;
use crate::process::retry;

/// Generous, because tests share the host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Sleeps between requests, between polls, or until a fault is due.
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

impl Cluster {
    /// Repeats `attempt` until it succeeds.
    ///
    /// # Panics
    /// On timeout, with the last error and the logs of all nodes.
    #[track_caller]
    fn retry<T>(&self, attempt: impl FnMut() -> Result<T, String>) -> T {
        retry(attempt).unwrap_or_else(|error| panic!("{error}\n{}", self.logs()))
    }

    /// Calls `write` until the running nodes send no MOVED during a call: all writers have then read the new slot owners.
    pub(crate) fn write_until_not_redirected(&self, mut write: impl FnMut() -> Result<(), String>) {
        let redirects = || {
            Vec::from_iter(self.running().into_iter().map(|number| {
                let info = self
                    .call_ok(number, "INFO errorstats")
                    .text()
                    .unwrap_or_default();
                crate::resp::info_field(&info, "errorstat_MOVED").map(str::to_owned)
            }))
        };
        self.retry(|| {
            let before = redirects();
            write()?;
            (redirects() == before)
                .then_some(())
                .ok_or("a client is still redirected".to_owned())
        });
    }
}
