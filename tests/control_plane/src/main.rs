//! Runs schedules, or measures the traffic of a large cluster.
//!
//! In the summary, "forced generations" counts the times that a failover forced without a quorum restarted Raft with a
//! single voter.

use std::process::ExitCode;
use std::time::{Instant, SystemTime};

use almandine_cluster::switches::RULES;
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
    /// Disable this safety rule
    #[arg(long, value_name = "RULE", default_value = "")]
    without: String,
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
        without,
        reshaping,
        nodes,
        grow,
    }: Options,
) -> Result<ExitCode, String> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let seed = seed.unwrap_or(now.as_secs() << 20);
    let stride = if reshaping { RESHAPING_STRIDE } else { 1 };
    let disabled = RULES
        .into_iter()
        .find(|rule| format!("{rule:?}") == without);
    if disabled.is_none() && !without.is_empty() {
        return Err(format!("unknown rule: expected one of {RULES:?}"));
    }
    if disabled.is_some() && !cfg!(debug_assertions) {
        return Err("--without needs a debug build".to_owned());
    }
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
        disabled,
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
