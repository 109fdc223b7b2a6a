//! The settings of a target that decide which keys it accepts.

use anyhow::{Context, Result, ensure};

use super::Job;
use crate::client::Connector;
use crate::deployment::{Deployment, Mode};

/// Space in the query buffer for the rest of a request that has one long argument.
const REQUEST_OVERHEAD: usize = 64 << 10;

/// The lowest limits among the primaries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) databases: usize,
    /// The longest argument of a request, in bytes.
    pub(crate) argument_max: usize,
    /// The database that replaces that of every job.
    pub(super) only_database: Option<u32>,
}

impl Limits {
    #[cfg(test)]
    pub(crate) fn new(databases: usize, argument_max: usize) -> Limits {
        Limits {
            databases,
            argument_max,
            only_database: None,
        }
    }

    pub(super) fn read(connector: &Connector, deployment: &Deployment) -> Result<Limits> {
        let mut limits = Limits {
            databases: usize::MAX,
            argument_max: usize::MAX,
            only_database: None,
        };
        for primary in deployment.primaries() {
            let mut connection = connector.connect(&primary.address)?;
            let mut number = |name: &str| {
                connection
                    .parameter(name)?
                    .parse::<usize>()
                    .with_context(|| format!("{} has an invalid {name}", primary.address))
            };
            limits.databases = limits.databases.min(match deployment.mode {
                Mode::Cluster => deployment.database_count(),
                Mode::Group | Mode::Standalone => number("databases")?,
            });
            limits.argument_max = limits
                .argument_max
                .min(number("proto-max-bulk-len")?)
                .min(number("client-query-buffer-limit")?.saturating_sub(REQUEST_OVERHEAD));
        }
        Ok(limits)
    }

    /// Returns where the keys of a source's database go.
    pub(crate) fn database_for(&self, db: u32) -> usize {
        self.only_database.unwrap_or(db) as usize
    }

    /// Fails if the target cannot accept `job`.
    pub(crate) fn check(&self, job: &Job) -> Result<()> {
        ensure!(
            self.database_for(job.db) < self.databases,
            "cannot write {}: the last database of the target is {} (see databases, or cluster-databases in a cluster)",
            job.label(),
            self.databases.saturating_sub(1)
        );
        ensure!(
            job.longest_argument() <= self.argument_max,
            "{} is too large for the target; raise proto-max-bulk-len and \
             client-query-buffer-limit to at least {}",
            job.label(),
            job.longest_argument() + REQUEST_OVERHEAD
        );
        Ok(())
    }
}
