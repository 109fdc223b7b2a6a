//! `failovers`: repeated failovers and switchovers under load.

use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use almandine_cluster::topology::AckMode;
use almandine_tests::failovers::{ClusterMode, Plan, Scenario, losses, run as run_plan};

use super::Failure;
use almandine_tests::flags::Flags;

pub(super) const HELP: &str = "\
failovers [--scenario NAME] [--ack-mode async|durable] [--times 20] [--seed N] [--shards 1|3] [--writers 8] [--rest-ms 0] [--group] [--tls]
    A cluster of our nodes under load, or with --group a replication group, with at least --rest-ms between two faults.
    reverse: of two nodes the primary is killed, CLUSTER FAILOVER FORCE, it comes back and follows, and the other way round. automatic: primaries are killed, three nodes (or three shards of two) heal themselves;
    witness: the same with two nodes and a witness. planned: CLUSTER FAILOVER. frozen: a primary stands still until another
    one leads. frozen-replica: a replica stands still while its primary is killed. partition: only clients reach the primary.
    restart-empty: a killed primary starts at once without its data. full-sync, snapshot, rewrite: a primary is killed while a
    replica copies it, or while it saves. double: two primaries are killed one after the other and return together.
    full-primary, full-replica, slow-primary, slow-replica: a disk is full or slow, the primary is killed meanwhile or not.
    Whatever was acknowledged and replicated must be there once, with --ack-mode durable whatever was acknowledged; no two
    nodes may answer for a shard at once. With --tls nodes speak it with each other. --writers is for each shard. The seed is the time if none is given.
losses [--scenario NAME,NAME...] [--times 10] [--seed N] [--writers 8]
    Every story (or those named) in both modes, and a table of what was lost. --times 16 are more than 500 faults.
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
