//! `history`: client histories under faults and operator actions, checked for linearizability.
//!
//! A history lists the start, end and result of every client operation; Porcupine is an external checker for them.

use std::process::ExitCode;
use std::time::Duration;

use almandine_cluster::topology::AckMode;
use almandine_tests::failovers::history::{self, Action, Checker, Plan};
use clap::Args;

use super::{Failure, Seed, ack_mode, cluster_mode};

/// Records client histories under faults, and checks them with Porcupine
///
/// It exits with 0 only if every history is linearizable, which async mode does not promise. `HISTORY_CHECKER` must
/// name the program that tests/data/porcupine/install builds.
#[derive(Args)]
pub(super) struct History {
    /// Uses a replication group instead of a cluster
    #[arg(long)]
    group: bool,
    /// The default is 3 for a cluster
    #[arg(long)]
    shards: Option<usize>,
    /// `async` or `durable`
    #[arg(long, default_value = "durable", value_parser = ack_mode)]
    ack_mode: AckMode,
    #[arg(long, default_value_t = 30.0)]
    minutes: f64,
    #[command(flatten)]
    seed: Seed,
    /// Each round applies one of these. The default is all: kill, pause, partition, flap, failover, restart,
    /// stale-restart, outage, wipe, replace, add-replica, lose-tail, clone, diverge, migrate, layout
    #[arg(long, value_delimiter = ',')]
    actions: Vec<Action>,
}

pub(super) fn run(args: History) -> Result<ExitCode, Failure> {
    let default_shards = if args.group { 1 } else { 3 };
    let plan = Plan {
        mode: cluster_mode(args.group),
        shards: args.shards.unwrap_or(default_shards),
        ack_mode: args.ack_mode,
        time: Duration::try_from_secs_f64(60.0 * args.minutes)
            .map_err(|error| format!("--minutes {}: {error}", args.minutes))?,
        seed: args.seed.get(),
        actions: if args.actions.is_empty() {
            Action::all()
        } else {
            args.actions
        },
    };
    let checker = Checker::find();
    eprintln!("seed {}", plan.seed);
    let report = history::run(&plan, &checker, |line| eprintln!("{line}"));
    eprintln!("{report}");
    Ok(match report.is_linearizable() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}
