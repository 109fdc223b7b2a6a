//! The command line.

use std::sync::atomic::Ordering;
use std::time::Instant;

use almandine_cluster::planted::{Bug, PLANTED};
use clap::Parser;

use crate::os::forks::{TOTALS, print};
use crate::programs;
use crate::trials::contract::Layout;
use crate::trials::{self, Options, Selection, Subject};

/// Runs whole nodes on a simulated operating system
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
    #[command(flatten)]
    options: Options,
    /// Switch on a bug, which the run must then report
    #[arg(long, global = true, value_parser = |name: &str| Bug::parse(name, Bug::WHOLE_NODE))]
    plant: Option<Bug>,
}

#[derive(clap::Subcommand)]
enum Task {
    /// Crash each long operation at each of its steps
    CrashPoints(Selection),
    /// Check the promises of each mode, in every layout and with every kind of persistence
    Contract {
        #[command(flatten)]
        selection: Selection,
        /// Seeds for each case, from --seed on
        #[arg(long, default_value_t = 1)]
        count: u64,
        /// Run a group and a cluster across three regions, with the stories of regions too
        #[arg(long)]
        regions: bool,
    },
    /// Check the promise of the defaults under random faults, one trial for each seed from --seed on
    Promise {
        /// Only the seeds whose first fault and layout, such as powercut/pair, start with this
        #[arg(long, default_value = "")]
        only: String,
        /// The number of trials
        #[arg(long, default_value_t = 1)]
        count: usize,
    },
    /// Run random faults and operator actions, one schedule for each seed from --seed on
    Schedules {
        #[arg(long, default_value_t = 1)]
        count: u64,
        /// Run an active site and its standby
        #[arg(long)]
        sites: bool,
        /// Compare what the endpoint's clients see with one server
        #[arg(long, conflicts_with = "sites")]
        endpoint: bool,
        /// Lose, restart and promote both sites in any order
        #[arg(long, conflicts_with_all = ["sites", "endpoint"])]
        promotions: bool,
    },
}

pub(crate) fn run() -> i32 {
    let Arguments {
        task,
        options,
        plant,
    } = Arguments::parse();
    PLANTED.set(plant);
    let started = Instant::now();
    programs::initialise();
    match task {
        Task::CrashPoints(selection) => trials::crash_points(options, &selection),
        Task::Contract {
            selection,
            count,
            regions,
        } => {
            let layouts = if regions {
                Layout::REGIONAL
            } else {
                Layout::LOCAL
            };
            trials::contract::run(options, &selection, layouts, count);
        }
        Task::Promise { only, count } => trials::contract::promise::run(options, &only, count),
        Task::Schedules {
            count,
            sites,
            endpoint,
            promotions,
        } => {
            let subject = match (sites, endpoint) {
                (true, _) => Subject::TwoSites,
                (_, true) => Subject::Endpoint,
                _ if promotions => Subject::Promotions,
                _ => Subject::OneSite,
            };
            trials::schedules(options, count, subject);
        }
    }
    let passed = TOTALS.passed.load(Ordering::Relaxed);
    let failed = TOTALS.failed.load(Ordering::Relaxed);
    print(&format!(
        "{passed} passed, {failed} failed in {:.1?}",
        started.elapsed()
    ));
    (failed > 0 || passed == 0).into()
}
