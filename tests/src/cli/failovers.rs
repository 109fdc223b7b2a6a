//! `failovers`: repeated failovers and switchovers (planned failovers) under load.

use std::process::ExitCode;
use std::time::Duration;

use almandine_cluster::topology::AckMode;
use almandine_tests::failovers::{Plan, Scenario, losses, run as run_plan};
use clap::Args;

use super::{Failure, Seed, ack_mode, cluster_mode};

const SCENARIOS: &str = "\
Scenarios:
    automatic       kills primaries of three nodes, or of three shards of two (the default)
    witness         the same with two nodes and a witness
    reverse-failover
                    kills the primary of a pair, forces the other node, restarts the first, and forces it in turn
    planned         runs CLUSTER FAILOVER
    frozen          freezes a primary until a replica is promoted
    frozen-replica  freezes a replica and kills its primary
    partition       isolates a primary from its peers, but not from clients
    restart-empty   kills a primary and restarts it at once without its data
    double          kills two primaries in a row and restarts them together
    full-sync, snapshot, rewrite
                    kills a primary during a full resync, a snapshot or an AOF rewrite
    full-primary, full-replica, slow-primary, slow-replica
                    fills or slows a disk, and may kill the primary meanwhile";

/// Injects faults under load, and reports how long writes were unavailable
///
/// Every acknowledged and replicated write must be present exactly once, and in durable mode every acknowledged write.
/// Two nodes must never serve a shard at once.
#[derive(Args)]
#[command(after_help = SCENARIOS)]
pub(super) struct Failovers {
    #[arg(long, default_value_t = Scenario::Automatic)]
    scenario: Scenario,
    /// `async` or `durable`
    #[arg(long, default_value = "async", value_parser = ack_mode)]
    ack_mode: AckMode,
    #[arg(long, default_value_t = 20)]
    times: usize,
    #[command(flatten)]
    seed: Seed,
    /// 1 or 3
    #[arg(long, default_value_t = 1)]
    shards: usize,
    /// For each shard
    #[arg(long, default_value_t = 8)]
    writers: usize,
    /// The least time between faults
    #[arg(long, default_value_t = 0)]
    rest_ms: u64,
    /// Uses a replication group instead of a cluster
    #[arg(long)]
    group: bool,
    /// Enables TLS between nodes
    #[arg(long)]
    tls: bool,
}

pub(super) fn run(args: Failovers) -> Result<ExitCode, Failure> {
    let plan = Plan {
        mode: cluster_mode(args.group),
        scenario: args.scenario,
        shards: args.shards,
        times: args.times,
        seed: args.seed.get(),
        writers: args.writers,
        ack_mode: args.ack_mode,
        min_interval: Duration::from_millis(args.rest_ms),
        has_tls: args.tls,
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}")).into_result()?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}

/// Runs the scenarios of `failovers` in both ack modes, and prints a table of lost writes
#[derive(Args)]
pub(super) struct Losses {
    /// The default is all
    #[arg(long, value_delimiter = ',')]
    scenario: Vec<Scenario>,
    /// With all scenarios, 16 injects more than 500 faults
    #[arg(long, default_value_t = 10)]
    times: usize,
    #[command(flatten)]
    seed: Seed,
    #[arg(long, default_value_t = 8)]
    writers: usize,
}

pub(super) fn run_losses(args: Losses) -> Result<ExitCode, Failure> {
    let scenarios = if args.scenario.is_empty() {
        &Scenario::ALL[..]
    } else {
        &args.scenario
    };
    let losses = losses::run_all(
        scenarios,
        args.times,
        args.seed.get(),
        args.writers,
        |line| eprintln!("{line}"),
    );
    eprintln!("{losses}");
    match losses.violation() {
        None => Ok(ExitCode::SUCCESS),
        Some(_) => Err("a check failed; see the report above".to_owned()),
    }
}
