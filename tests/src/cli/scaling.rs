//! Tools that change a cluster under load.
//!
//! A 3+3 cluster has three primaries and three replicas. CLUSTER LAYOUT SET declares how many shards and replicas the
//! cluster should have.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use almandine_cluster::topology::AckMode;
use almandine_tests::process::Server;
use almandine_tests::scaling::{faults, formation, large_value, reshape, speed, upgrade};
use clap::Args;

use super::{Failure, Seed, ack_mode, cluster_mode};

fn log(line: &str) {
    eprintln!("{line}");
}

/// Grows a 3+3 cluster to 5+5 and shrinks it to 2+2, while client libraries write
///
/// It fails if a write is lost or duplicated, or a client sees an error. tests/README.md explains how to install the
/// clients.
#[derive(Args)]
pub(super) struct Reshape {
    #[arg(long, default_value_t = 2048)]
    megabytes: usize,
    /// `async` or `durable`
    #[arg(long, default_value = "async", value_parser = ack_mode)]
    ack_mode: AckMode,
    /// An empty value leaves out all libraries
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "redis-py,ioredis,go-redis,lettuce"
    )]
    clients: Vec<String>,
    /// An argument for every node; may be repeated
    #[arg(long, allow_hyphen_values = true)]
    node_arg: Vec<String>,
}

pub(super) fn run_reshape(args: Reshape) -> Result<ExitCode, Failure> {
    let libraries = args.clients.iter().filter(|name| !name.is_empty());
    let options = reshape::Options {
        megabytes: args.megabytes,
        ack_mode: args.ack_mode,
        libraries: libraries
            .map(|name| name.parse())
            .collect::<Result<_, _>>()?,
        args: args.node_arg,
    };
    reshape::run(&options, log);
    Ok(ExitCode::SUCCESS)
}

/// Kills or partitions the source, the target or the Raft leader during each migration of a durable 3+3 cluster
///
/// Every node must report one owner for each slot, and every job must succeed or give a reason.
#[derive(Args)]
pub(super) struct MigrationFaults {
    #[arg(long, default_value_t = 200)]
    times: usize,
    #[arg(long, default_value_t = 16)]
    megabytes: usize,
    #[command(flatten)]
    seed: Seed,
}

pub(super) fn run_faults(args: MigrationFaults) -> Result<ExitCode, Failure> {
    faults::run(args.times, args.megabytes, args.seed.get(), log);
    Ok(ExitCode::SUCCESS)
}

/// Upgrades a 3+3 cluster or a group of three under load from the previous release, rolls it back and upgrades it again
///
/// While releases are mixed, primaries switch over and, with `--ack-mode durable`, are killed.
#[derive(Args)]
pub(super) struct Upgrade {
    old_binary: PathBuf,
    /// Upgrades an older release: first one node, which must refuse its peers, and then all nodes at once
    #[arg(long)]
    stop_all: bool,
    /// Uses a replication group instead of a cluster
    #[arg(long)]
    group: bool,
    #[arg(long, default_value_t = 64)]
    megabytes: usize,
    /// `async` or `durable`, with an AOF. Without it, the nodes have no settings, and must end up durable with an AOF
    #[arg(long, value_parser = ack_mode)]
    ack_mode: Option<AckMode>,
}

pub(super) fn run_upgrade(args: Upgrade) -> Result<ExitCode, Failure> {
    // The path must be absolute, because each node's working directory is its data directory.
    let old_binary = args.old_binary.canonicalize();
    let old_binary =
        old_binary.map_err(|error| format!("{}: {error}", args.old_binary.display()))?;
    let options = upgrade::Options {
        old_binary,
        mode: cluster_mode(args.group),
        ack_mode: args.ack_mode,
        megabytes: args.megabytes,
        method: match args.stop_all {
            true => upgrade::Method::StopAll,
            false => upgrade::Method::Rolling,
        },
    };
    upgrade::run(&options, log);
    Ok(ExitCode::SUCCESS)
}

/// Times migrations between two primaries, their write pauses, and a full resync
///
/// It also reports the longest write without a migration, which shows the host's noise. Use a release build on an idle
/// host.
#[derive(Args)]
pub(super) struct MigrationSpeed {
    /// Repeats the run with the Redis server (8.4 or later) at this absolute path
    #[arg(long)]
    peer: Option<PathBuf>,
    #[arg(long, default_value_t = 1024)]
    megabytes: usize,
    #[arg(long, default_value = "512")]
    value_bytes: NonZeroUsize,
    #[arg(long, default_value_t = 0)]
    replicas: usize,
    #[arg(long)]
    aof: bool,
    /// The number of migrations of all data
    #[arg(long, default_value_t = 4)]
    moves: usize,
    /// The number of migrations of 16 slots, in each of which the longest write is measured
    #[arg(long, default_value_t = 100)]
    pauses: usize,
    #[arg(long, default_value_t = 0)]
    writers: usize,
}

pub(super) fn run_speed(args: MigrationSpeed) -> Result<ExitCode, Failure> {
    let options = speed::Options {
        megabytes: args.megabytes,
        value_bytes: args.value_bytes.get(),
        replicas: args.replicas,
        has_aof: args.aof,
        writers: args.writers,
        moves: args.moves,
        pauses: args.pauses,
    };
    let peer = args.peer.map(Server::Reference);
    for server in [Server::Almandine].into_iter().chain(peer) {
        speed::run(server, &options, log);
    }
    Ok(ExitCode::SUCCESS)
}

/// Moves one collection of each type while a client adds to it
///
/// It fails if a write takes more than a second. Use a release build on an idle host.
#[derive(Args)]
pub(super) struct LargeValue {
    #[arg(long, default_value_t = 1024)]
    megabytes: usize,
    /// hash, set, zset, list, stream or array
    #[arg(long = "type")]
    only: Option<String>,
    /// An argument for every node; may be repeated
    #[arg(long, allow_hyphen_values = true)]
    node_arg: Vec<String>,
}

pub(super) fn run_large_value(args: LargeValue) -> Result<ExitCode, Failure> {
    let node_args: Vec<&str> = args.node_arg.iter().map(String::as_str).collect();
    let types = large_value::TYPES
        .into_iter()
        .filter(|it| args.only.as_ref().is_none_or(|only| only == it.0));
    match types
        .map(|it| large_value::run(it, args.megabytes, &node_args).as_secs())
        .max()
    {
        Some(0) => Ok(ExitCode::SUCCESS),
        Some(_) => Err("a write took more than a second".to_owned()),
        None => Err("unknown --type".to_owned()),
    }
}

/// Forms a cluster with one replica for each shard from a seed, and kills a primary
///
/// Use a release build on an idle host.
#[derive(Args)]
pub(super) struct Formation {
    #[arg(long, default_value_t = 50)]
    shards: usize,
}

pub(super) fn run_formation(args: Formation) -> Result<ExitCode, Failure> {
    formation::run(args.shards);
    Ok(ExitCode::SUCCESS)
}
