//! `almandine verify`. Each replica compares itself with its primary; this module starts those runs, repeats the ones
//! that a failover or a resync interrupts, and collects the results.

mod report;
mod run;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use self::report::{Comparison, Outcome, Report, Unverified};
use crate::client::{Connector, ErrorReply, Target, in_parallel};
use crate::deployment::{Deployment, Node, POLL_INTERVAL, Retry};
use crate::output::{self, Unit};

/// Bounds the threads and connections.
const PARALLEL_MAX: usize = 128;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit code: 0 all replicas are equal, 1 a replica differs, 3 not all could be compared."
)]
pub struct Flags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// How long to wait for a replica that is down, syncing or making no progress
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    timeout: u32,
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> ExitCode {
    let result = verify(flags);
    match (&result, flags.json) {
        (Ok(report), false) => report.print(),
        (Ok(report), true) => output::json(report),
        (Err(error), false) => output::error(error),
        (Err(error), true) => output::json(
            &serde_json::json!({ "result": Outcome::Incomplete, "summary": format!("{error:#}") }),
        ),
    }
    ExitCode::from(result.map_or(Outcome::Incomplete, |report| report.result) as u8)
}

fn verify(flags: &Flags) -> Result<Report> {
    let connector = flags.target.connector()?;
    let mut deployment = Deployment::survey(&connector, &connector.seed)?;
    let mut attempts = Attempts {
        timeout: Duration::from_secs(flags.timeout.into()),
        by_pair: BTreeMap::new(),
    };
    loop {
        let due: Vec<_> = pairs(&deployment)
            .filter(|it| attempts.is_due(*it))
            .collect();
        if due.is_empty() {
            return Ok(attempts.into_report(&deployment));
        }
        if !attempts.compare(&connector, &due) {
            thread::sleep(POLL_INTERVAL);
        }
        // After a failover there are new pairs. While no node replies, the attempts at the old ones fail and time out.
        deployment = deployment.refresh(&connector).unwrap_or(deployment);
    }
}

/// A replica and its primary.
#[derive(Debug, Clone, Copy)]
struct Pair<'a> {
    replica: &'a Node,
    /// `None` if `replica` is a standby's primary, which replicates from the active site.
    primary: Option<&'a Node>,
}

impl Pair<'_> {
    /// Returns a key that stays the same if the two nodes swap roles.
    fn key(self) -> [String; 2] {
        let primary = self.primary.map(|it| it.id.clone());
        let mut ids = [self.replica.id.clone(), primary.unwrap_or_default()];
        ids.sort();
        ids
    }
}

fn pairs(deployment: &Deployment) -> impl Iterator<Item = Pair<'_>> {
    let crosses_sites = deployment.standby().is_some_and(|site| !site.is_foreign());
    deployment.nodes.iter().filter_map(move |replica| {
        let primary = deployment.primary_of(replica);
        let is_mirror = crosses_sites && !replica.slots.is_empty();
        (primary.is_some() || is_mirror).then_some(Pair { replica, primary })
    })
}

/// The result of the latest attempt at a pair.
enum Attempt {
    Done(Comparison),
    Failed {
        error: Error,
        /// When the first attempt failed.
        since: Instant,
        is_final: bool,
    },
}

struct Attempts {
    timeout: Duration,
    by_pair: BTreeMap<[String; 2], Attempt>,
}

impl Attempts {
    fn is_due(&self, pair: Pair<'_>) -> bool {
        matches!(
            self.by_pair.get(&pair.key()),
            None | Some(Attempt::Failed {
                is_final: false,
                ..
            })
        )
    }

    /// Makes one attempt at each pair. Returns whether all of them succeeded.
    fn compare(&mut self, connector: &Connector, pairs: &[Pair<'_>]) -> bool {
        let keys = pairs
            .iter()
            .filter_map(|pair| pair.primary.unwrap_or(pair.replica).keys())
            .sum();
        let bar = output::progress("Verifying", keys, Unit::Keys);
        let (timeout, mut is_complete) = (self.timeout, true);
        for chunk in pairs.chunks(PARALLEL_MAX) {
            let results = in_parallel(chunk, |pair| run::compare(connector, *pair, timeout, &bar));
            for (pair, result) in chunk.iter().zip(results) {
                is_complete &= result.is_ok();
                let attempt = result.map_or_else(|error| self.failed(*pair, error), Attempt::Done);
                self.by_pair.insert(pair.key(), attempt);
            }
        }
        is_complete
    }

    fn failed(&self, pair: Pair<'_>, error: Error) -> Attempt {
        let since = match self.by_pair.get(&pair.key()) {
            Some(Attempt::Failed { since, .. }) => *since,
            _ => Instant::now(),
        };
        let is_permanent = ErrorReply::of(&error).is_some_and(|it| !Retry::is_transient(it));
        Attempt::Failed {
            error,
            since,
            is_final: is_permanent || since.elapsed() >= self.timeout,
        }
    }

    /// Reports all comparisons, and the failures of the pairs that still exist.
    fn into_report(self, deployment: &Deployment) -> Report {
        let unverified =
            pairs(deployment).filter_map(|pair| match self.by_pair.get(&pair.key())? {
                Attempt::Done(_) => None,
                Attempt::Failed { error, .. } => Some(Unverified {
                    replica: pair.replica.address.clone(),
                    reason: format!("{error:#}"),
                }),
            });
        let unverified = unverified.collect();
        let comparisons = self.by_pair.into_values().filter_map(|it| match it {
            Attempt::Done(comparison) => Some(comparison),
            Attempt::Failed { .. } => None,
        });
        Report::new(deployment, comparisons.collect(), unverified)
    }
}
