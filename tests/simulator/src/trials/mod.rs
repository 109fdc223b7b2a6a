//! Trials: a deployment is set up, suffers faults, recovers, and must have the keys that its configuration promises.
//!
//! ```text
//!   operations.rs, reshapes.rs   the long operations that have crash points; a new one is one more row
//!   databases.rs                 sharded and whole databases in a cluster
//!   steps.rs, tripwire.rs        name the steps, and crash at them
//!   releases.rs                  rolling upgrades, and nodes of different releases
//!   schedule.rs                  random faults and operator actions
//!   trial.rs, host.rs            the deployment and its hosts
//!   shards.rs                    waits for the nodes to settle, and checks each shard
//!   last_write.rs                the end of every trial: one more write, and one more kill
//!   eviction.rs, clocks.rs       memory limits, and wall clocks that jump
//!   addresses.rs                 nodes that restart at another address
//!   keys.rs, churn.rs            the clients and the promises
//!   endpoint.rs                  an application that must notice no fault
//!   pair.rs                      two nodes that lose one another during a switchover
//!   healing.rs                   a replica with a key that its primary lacks
//!   search.rs                    replaces a search index
//!   verdict.rs                   checks the verdict of `almandine status`
//!   report.rs                    reports the result of a trial
//!   contract/                    stories that check the promises of each mode, with their bounds
//!   contract/promise/            random faults on nodes without any setting
//!   one_server/                  schedules that compare the endpoint with one server
//!   sites/                       operations and schedules for an active site and its standby
//! ```
//!
//! After each trial the deployment must converge, and the digests of all copies must be equal. Every key that the
//! setting promises must be on every copy, exactly once and in its database:
//!
//! | setting | promised after a kill | promised after a power loss |
//! |---|---|---|
//! | no persistence | replicated keys; in durable mode every acknowledged write | nothing |
//! | snapshots | saved keys; in durable mode every acknowledged write | saved keys |
//! | AOF, async mode (`everysec`) | fsynced keys | fsynced keys |
//! | AOF, durable mode or standalone (`always`) | every acknowledged write | every acknowledged write |
//!
//! Every shard must then acknowledge one more write, which must reach all replicas. Finally all nodes are killed once
//! more, or only the primaries if there are no files, and the keys are checked again.

mod addresses;
mod churn;
mod clocks;
pub(crate) mod contract;
mod databases;
mod endpoint;
mod eviction;
mod healing;
mod host;
mod keys;
mod last_write;
mod one_server;
mod operations;
mod pair;
mod releases;
mod report;
mod reshapes;
mod schedule;
mod search;
mod shards;
mod sites;
mod steps;
mod trial;
mod tripwire;
mod verdict;

use std::cell::RefCell;
use std::collections::BTreeSet;

use self::operations::{OPERATIONS, Operation};
use self::trial::{Done, Setting, Trial};
use self::tripwire::{Fault, Trigger};
use crate::os::forks::{Children, Side};
use crate::os::{self, Survivors};
use crate::programs;

/// This many schedules continue from the same deployment, which saves setting it up.
const SCHEDULES_PER_DEPLOYMENT: u64 = 10;

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Options {
    /// The same seed and build give exactly the same run
    #[arg(long, global = true, default_value_t = 0)]
    seed: u64,
    /// Simulations that run at the same time
    #[arg(long, global = true, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// Keep all values in the tier
    #[arg(long, global = true)]
    tier: bool,
    /// Compress all values in memory
    #[arg(long, global = true)]
    compress: bool,
    /// Print each trial that passes; twice, also the logs of all trials
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    verbose: u8,
}

impl Options {
    /// Returns the arguments that repeat a case of `crash-points`.
    fn repeat_case(self, case: &str) -> String {
        let (storage, seed) = (self.storage_flags(), self.seed);
        format!("crash-points{storage} --seed {seed} --only {case}")
    }

    /// Returns the arguments that repeat a schedule.
    fn repeat_schedule(self, subject: Subject, seed: u64) -> String {
        let (subject, storage) = (subject.flag(), self.storage_flags());
        format!("schedules{subject}{storage} --seed {seed}")
    }

    fn storage_flags(self) -> &'static str {
        match (self.tier, self.compress) {
            (false, false) => "",
            (true, false) => " --tier",
            (false, true) => " --compress",
            (true, true) => " --tier --compress",
        }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Selection {
    /// Only the cases whose name, such as rewrite-aof/aof/durable, starts with one of these
    #[arg(long, value_delimiter = ',', default_value = "")]
    only: Vec<String>,
    /// Only the points whose description contains this
    #[arg(long, default_value = "")]
    points: String,
    /// Only one in so many points; the seed selects the first
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// The entries of `only` that have selected a case.
    #[arg(skip)]
    used: RefCell<BTreeSet<String>>,
}

impl Selection {
    fn has(&self, case: &str) -> bool {
        let matches = Vec::from_iter(self.only.iter().filter(|it| case.starts_with(*it)).cloned());
        let is_selected = !matches.is_empty();
        self.used.borrow_mut().extend(matches);
        is_selected
    }

    /// A renamed operation must not drop out of a list unnoticed.
    fn report_unused(&self) {
        let used = self.used.borrow();
        for entry in self.only.iter().filter(|it| !used.contains(*it)) {
            report::fail(&format!("--only {entry}"), "it selects no case");
        }
    }

    fn trigger(&self, fault: Fault, options: Options) -> Trigger {
        Trigger::EveryStep {
            fault,
            filter: self.points.clone(),
            every: self.every,
            first: options.seed % self.every,
        }
    }
}

/// Runs `test` in a new world, in a child process.
fn simulate(
    children: &mut Children,
    options: Options,
    name: String,
    test: impl FnOnce() -> Done + 'static,
) {
    children.wait_until(usize::from(options.jobs) - 1);
    if children.fork(name.clone()) == Side::Child {
        report::start(name, options.verbose);
        os::run(options.seed, tripwire::observe, || {
            programs::start_shared_services();
            if let Err(error) = test() {
                report::finish(Err(error));
            }
        });
    }
}

pub(crate) fn crash_points(options: Options, selection: &Selection) {
    let mut children = Children::default();
    for operation in OPERATIONS {
        for setting in Setting::all().filter(|&setting| (operation.applies)(setting)) {
            let case = format!("{}/{setting}", operation.name);
            if !selection.has(&case) {
                continue;
            }
            for fault in [Fault::Kill, Fault::PowerLoss(Survivors::Nothing)] {
                let trigger = selection.trigger(fault, options);
                let name = options.repeat_case(&case);
                simulate(&mut children, options, name, move || {
                    crash_at_each_step(Trial::new(setting, fault, options), operation, trigger)
                });
            }
        }
    }
    pair::crash_points(&mut children, options, selection);
    sites::operations::crash_points(&mut children, options, selection);
    children.wait_until(0);
    selection.report_unused();
}

/// Runs the operation once. At each step the world forks, and the copy crashes there and goes on to the checks.
fn crash_at_each_step(mut trial: Trial, operation: &Operation, trigger: Trigger) -> Done {
    (operation.prepare)(&mut trial).map_err(|error| format!("while setting up: {error}"))?;
    tripwire::lock().arm(trigger);
    let result = (operation.run)(&mut trial);
    trial.has_succeeded |= result.is_ok();
    if !trial.has_crashed() {
        result?;
        os::outside(|| tripwire::lock().pass_last_step(trial.nodes[0].id));
    }
    if trial.has_crashed() {
        trial.stop_writer();
        trial.restart();
        trial.settle()?;
        (operation.finish)(&mut trial)?;
        report::finish(trial.check());
    }
    Ok(())
}

/// What a schedule runs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject {
    OneSite,
    TwoSites,
    Promotions,
    Endpoint,
}

impl Subject {
    fn flag(self) -> &'static str {
        match self {
            Subject::OneSite => "",
            Subject::TwoSites => " --sites",
            Subject::Promotions => " --promotions",
            Subject::Endpoint => " --endpoint",
        }
    }
}

pub(crate) fn schedules(options: Options, count: u64, subject: Subject) {
    let mut children = Children::default();
    let end = options.seed.saturating_add(count);
    let mut first = options.seed;
    while first < end {
        let seed = first / SCHEDULES_PER_DEPLOYMENT;
        let seeds = first..end.min((seed + 1).saturating_mul(SCHEDULES_PER_DEPLOYMENT));
        let name = options.repeat_schedule(subject, first);
        first = seeds.end;
        let options = Options { seed, ..options };
        simulate(&mut children, options, name, move || match subject {
            Subject::OneSite => schedule::run_all(options, seeds),
            Subject::TwoSites | Subject::Promotions => {
                sites::schedule::run_all(options, seeds, subject)
            }
            Subject::Endpoint => one_server::run_all(options, seeds),
        });
    }
    children.wait_until(0);
}
