//! Command-line flags of `almandine drill`, which tests failover on a temporary cluster.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

use super::scenario::Scenario;

#[derive(Debug)]
pub(super) struct Options {
    /// Scenarios to run, in order.
    pub(super) scenarios: Vec<Scenario>,
    pub(super) rounds: usize,
    pub(super) writers: usize,
    /// Replaces one of the two replicas with a witness (a voter without data) in the automatic scenario.
    pub(super) has_witness: bool,
    pub(super) keep_dir: bool,
    /// Seeds the number of writes before each kill.
    pub(super) seed: u64,
}

const SCENARIO: &str = "scenario";
const ROUNDS: &str = "rounds";
const WRITERS: &str = "writers";
const WITNESS: &str = "witness";
const KEEP: &str = "keep";
const SEED: &str = "seed";

/// Parses the arguments after `drill`.
pub(super) fn parse(args: impl Iterator<Item = OsString>) -> Result<Options, clap::Error> {
    let matches = command().try_get_matches_from(args)?;
    let number = |name: &str| matches.get_one::<u64>(name).copied();
    let size = |name: &str| number(name).map_or(1, |number| number as usize);
    Ok(Options {
        scenarios: scenarios(&matches),
        rounds: size(ROUNDS),
        writers: size(WRITERS),
        has_witness: matches.get_flag(WITNESS),
        keep_dir: matches.get_flag(KEEP),
        seed: number(SEED).unwrap_or_else(|| RandomState::new().hash_one(std::process::id())),
    })
}

fn scenarios(matches: &ArgMatches) -> Vec<Scenario> {
    match matches.get_one::<String>(SCENARIO).map(String::as_str) {
        Some("reverse") => vec![Scenario::Reverse],
        Some("automatic") => vec![Scenario::Automatic],
        _ => vec![Scenario::Reverse, Scenario::Automatic],
    }
}

fn command() -> Command {
    let number = |name: &'static str| {
        Arg::new(name)
            .long(name)
            .value_name("N")
            .value_parser(value_parser!(u64))
    };
    let switch = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    Command::new("almandine drill")
        .no_binary_name(true)
        .about(
            "Test failover: start a temporary local cluster, kill its primaries under load and check for lost writes.",
        )
        .after_help(
            "reverse: kills the primary of two nodes, promotes the replica with CLUSTER FAILOVER FORCE and restarts \
             the old primary, which rejoins as a replica. Then repeats with the roles reversed.\nautomatic: kills the \
             primary of three nodes and waits for automatic failover.\nExits with 0 if no confirmed write was lost or \
             duplicated and no step timed out. Otherwise exits with 1 and keeps the logs.",
        )
        .arg(
            Arg::new(SCENARIO)
                .long(SCENARIO).alias("story")
                .value_parser(["reverse", "automatic", "all"])
                .default_value("all")
                .help("Scenario to run"),
        )
        .arg(
            number(ROUNDS)
                .value_parser(value_parser!(u64).range(1..=100_000))
                .default_value("1")
                .help("Number of times to run each scenario"),
        )
        .arg(
            number(WRITERS)
                .value_parser(value_parser!(u64).range(1..=1000))
                .default_value("4")
                .help("Number of clients that write continuously"),
        )
        .arg(switch(WITNESS).help("Use one replica and a witness instead of two replicas in the automatic scenario"))
        .arg(switch(KEEP).help("Keep logs and data after a successful run"))
        .arg(number(SEED).help("Seed for the number of writes before each kill [default: random]"))
}
