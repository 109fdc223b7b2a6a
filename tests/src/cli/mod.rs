//! The command line of the tools.

mod clients;
mod cluster_kills;
mod corpus;
mod crash_images;
mod differential;
mod failovers;
mod history;
mod interrupt_resyncs;
mod kills;
mod maintenance;
mod pods;
mod pressure;
mod replacements;
mod scaling;
mod scrapes;
mod soak;
mod tier;
mod transcripts;
mod verification;

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_cluster::topology::AckMode;
use almandine_tests::cluster::ClusterMode;
use clap::{Args, Parser};

/// An error message for the user.
type Failure = String;

/// Longer runs of Almandine's tests. `cargo bench -p almandine-tests -- help` lists the benchmarks.
#[derive(Parser)]
#[command(args_override_self = true)]
enum Tool {
    Transcripts(transcripts::Transcripts),
    Differential(differential::Differential),
    Corpus(corpus::Corpus),
    Kills(kills::Kills),
    InterruptResyncs(interrupt_resyncs::InterruptResyncs),
    Maintenance(maintenance::Maintenance),
    Replacements(replacements::Replacements),
    Reshape(scaling::Reshape),
    MigrationFaults(scaling::MigrationFaults),
    MigrationSpeed(scaling::MigrationSpeed),
    LargeValue(scaling::LargeValue),
    Formation(scaling::Formation),
    Upgrade(scaling::Upgrade),
    VerifyChurn(verification::VerifyChurn),
    VerifyScale(verification::VerifyScale),
    Tier(tier::Tier),
    Pods(pods::Pods),
    Pressure(pressure::Pressure),
    ClusterKills(cluster_kills::ClusterKills),
    Failovers(failovers::Failovers),
    Losses(failovers::Losses),
    History(history::History),
    Clients(clients::Clients),
    Scrapes(scrapes::Scrapes),
    Soak(soak::Soak),
    CrashImages(crash_images::CrashImages),
    MetaStoreKills(crash_images::MetaStoreKills),
    MetaStoreWriter(crash_images::MetaStoreWriter),
}

/// Runs the tool that the command line names.
pub(crate) fn run() -> Result<ExitCode, Failure> {
    match Tool::parse() {
        Tool::Transcripts(args) => transcripts::run(args),
        Tool::Differential(args) => differential::run(args),
        Tool::Corpus(args) => corpus::run(args),
        Tool::Kills(args) => kills::run(args),
        Tool::InterruptResyncs(args) => interrupt_resyncs::run(args),
        Tool::Maintenance(args) => maintenance::run(args),
        Tool::Replacements(args) => replacements::run(args),
        Tool::Reshape(args) => scaling::run_reshape(args),
        Tool::MigrationFaults(args) => scaling::run_faults(args),
        Tool::MigrationSpeed(args) => scaling::run_speed(args),
        Tool::LargeValue(args) => scaling::run_large_value(args),
        Tool::Formation(args) => scaling::run_formation(args),
        Tool::Upgrade(args) => scaling::run_upgrade(args),
        Tool::VerifyChurn(args) => verification::run_churn(args),
        Tool::VerifyScale(args) => verification::run_scale(args),
        Tool::Tier(args) => tier::run(args),
        Tool::Pods(args) => pods::run(args),
        Tool::Pressure(args) => pressure::run(args),
        Tool::ClusterKills(args) => cluster_kills::run(args),
        Tool::Failovers(args) => failovers::run(args),
        Tool::Losses(args) => failovers::run_losses(args),
        Tool::History(args) => history::run(args),
        Tool::Clients(args) => clients::run(args),
        Tool::Scrapes(args) => scrapes::run(args),
        Tool::Soak(args) => soak::run(args),
        Tool::CrashImages(args) => crash_images::run(args),
        Tool::MetaStoreKills(args) => crash_images::run_kills(args),
        Tool::MetaStoreWriter(args) => crash_images::run_writer(args),
    }
}

#[derive(Args)]
struct Seed {
    /// The default is the current time
    #[arg(long)]
    seed: Option<u64>,
}

impl Seed {
    fn get(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        self.seed.unwrap_or(now.map_or(0, |now| now.as_secs()))
    }
}

fn ack_mode(name: &str) -> Result<AckMode, Failure> {
    match name {
        "async" => Ok(AckMode::Async),
        "durable" => Ok(AckMode::Durable),
        _ => Err("expected async or durable".to_owned()),
    }
}

fn cluster_mode(is_group: bool) -> ClusterMode {
    if is_group {
        ClusterMode::Group
    } else {
        ClusterMode::Cluster
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        Tool::command().debug_assert();
    }
}
