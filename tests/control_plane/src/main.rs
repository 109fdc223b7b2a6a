//! Runs schedules, or measures the traffic of a large cluster.
//!
//! In the summary, "forced generations" counts the times that a failover forced without a quorum restarted Raft with a
//! single voter.

use std::process::ExitCode;
use std::time::{Instant, SystemTime};

use almandine_cluster::planted::Bug;
use almandine_control_plane::{RESHAPING_STRIDE, Summary, grow_and_lose_zone, idle, run_multiples};
use clap::Parser;

/// Runs simulated cluster schedules with consecutive seeds. A violation prints the seed that reproduces it
#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 1000)]
    schedules: u64,
    /// The first seed [default: derived from the time]
    #[arg(long)]
    seed: Option<u64>,
    /// Switch on a bug, which the run must then report
    #[arg(long, value_parser = |name: &str| Bug::parse(name, Bug::CONTROL_PLANE))]
    plant: Option<Bug>,
    /// Run only the seeds with slot migrations and the planner
    #[arg(long)]
    reshaping: bool,
    /// Instead measure the idle bus traffic of a cluster of this size
    #[arg(long, default_value_t = 0)]
    nodes: usize,
    /// Instead grow a cluster to this size in three zones, measure its bus traffic and stop one zone
    #[arg(long, default_value_t = 0)]
    grow: usize,
}

fn main() -> ExitCode {
    run(Options::parse()).unwrap_or_else(|reason| {
        eprintln!("{reason}");
        ExitCode::FAILURE
    })
}

fn run(
    Options {
        schedules,
        seed,
        plant,
        reshaping,
        nodes,
        grow,
    }: Options,
) -> Result<ExitCode, String> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let seed = seed.unwrap_or(now.as_secs() << 20);
    let stride = if reshaping { RESHAPING_STRIDE } else { 1 };
    eprintln!("seed {seed}");
    if grow > 0 {
        eprintln!("{}", grow_and_lose_zone(grow, seed)?);
        return Ok(ExitCode::SUCCESS);
    }
    if nodes > 0 {
        let idle = idle(nodes, seed)?;
        eprintln!(
            "{} nodes, per node and second: {:.1} frames, {:.0} bytes; busiest node {:.1} frames",
            idle.members, idle.frames, idle.bytes, idle.max_frames
        );
        return Ok(ExitCode::SUCCESS);
    }
    let started = Instant::now();
    let Summary {
        stats: seen,
        failures: broken,
    } = run_multiples(
        stride,
        seed..seed.saturating_add(schedules.saturating_mul(stride)),
        plant,
    );
    for (seed, reason) in &broken {
        eprintln!("seed {seed}: {reason}");
    }
    let seconds = started.elapsed().as_secs_f64();
    eprintln!(
        "{schedules} schedules in {seconds:.1} s, {} failed: {} events, {} frames, {} crashes, {} requests done, {} forced generations; {} failovers, {} writes acknowledged, {} lost; {} operator actions, {} migrations",
        broken.len(),
        seen.events,
        seen.frames,
        seen.crashes,
        seen.done,
        seen.generations,
        seen.failovers,
        seen.acknowledged,
        seen.lost,
        seen.operations,
        seen.migrations
    );
    Ok(if broken.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
