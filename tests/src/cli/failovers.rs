//! `failovers`: repeated failovers and switchovers (planned failovers) under load.

use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use almandine_cluster::topology::AckMode;
use almandine_tests::failovers::{ClusterMode, Plan, Scenario, losses, run as run_plan};

use super::Failure;
use almandine_tests::flags::Flags;

pub(super) const HELP: &str = "\
failovers [--scenario NAME] [--ack-mode async|durable] [--times 20] [--seed N] [--shards 1|3] [--writers 8] [--rest-ms 0] [--group] [--tls]
    Injects faults into a cluster (with --group, a replication group) under load, at least --rest-ms apart. Every
    acknowledged and replicated write must be present exactly once; in durable mode, every acknowledged write. Two
    nodes must never serve a shard at once. --tls enables TLS between nodes. --writers is per shard. The default
    seed is the current time. Scenarios:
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
                    fills or slows a disk, and may kill the primary meanwhile
losses [--scenario NAME,NAME...] [--times 10] [--seed N] [--writers 8]
    Runs the named scenarios (default: all) in both ack modes and prints a table of lost writes. With all scenarios,
    --times 16 injects more than 500 faults.
";

pub(super) fn now() -> u64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    time.map_or(0, |time| time.as_secs())
}

/// Parses `--ack-mode`.
pub(super) fn ack_mode(flags: &mut Flags, default: &str) -> Result<AckMode, Failure> {
    match flags.value("ack-mode", default.to_owned())?.as_str() {
        "async" => Ok(AckMode::Async),
        "durable" => Ok(AckMode::Durable),
        other => Err(format!(
            "unknown ack-mode {other}: expected async or durable"
        )),
    }
}

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &["group", "tls"])?;
    let plan = Plan {
        mode: match flags.switch("group") {
            true => ClusterMode::Group,
            false => ClusterMode::Cluster,
        },
        scenario: flags
            .value("scenario", "automatic".to_owned())?
            .parse::<Scenario>()?,
        shards: flags.value("shards", 1)?,
        times: flags.value("times", 20)?,
        seed: flags.value("seed", now())?,
        writers: flags.value("writers", 8)?,
        ack_mode: ack_mode(&mut flags, "async")?,
        min_interval: Duration::from_millis(flags.value("rest-ms", 0)?),
        has_tls: flags.switch("tls"),
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}")).into_result()?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_losses(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let named: Vec<Scenario> = flags.list("scenario", "")?;
    let scenarios = match named.is_empty() {
        true => &Scenario::ALL[..],
        false => &named,
    };
    let times = flags.value("times", 10)?;
    let seed = flags.value("seed", now())?;
    let writers = flags.value("writers", 8)?;
    flags.finish()?;
    let losses = losses::run_all(scenarios, times, seed, writers, |line| eprintln!("{line}"));
    eprintln!("{losses}");
    match losses.violation() {
        None => Ok(ExitCode::SUCCESS),
        Some(_) => Err("a check failed; see the report above".to_owned()),
    }
}
