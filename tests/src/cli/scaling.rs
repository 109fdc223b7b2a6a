//! Tools that change a cluster under load.
//!
//! A 3+3 cluster has three primaries and three replicas. CLUSTER LAYOUT SET declares how many shards and replicas the
//! cluster should have.

use std::num::NonZeroUsize;
use std::process::ExitCode;

use almandine_tests::cluster::ClusterMode;
use almandine_tests::flags::Flags;
use almandine_tests::process::Server;
use almandine_tests::scaling::{faults, formation, large_value, reshape, speed, upgrade};

use super::Failure;
use super::failovers::{ack_mode, now};

pub(super) const HELP: &str = "\
reshape [--megabytes 2048] [--ack-mode async|durable] [--clients redis-py,ioredis,go-redis,lettuce] [--node-arg ARG]...
    Grows a 3+3 cluster to 5+5 and shrinks it to 2+2 with CLUSTER LAYOUT SET, while client libraries write. Fails if a
    write is lost or duplicated, or a client sees an error. tests/README.md explains how to install the clients.
migration-faults [--times 200] [--megabytes 16] [--seed N]
    Kills or partitions the source, the target or the Raft leader during each migration of a durable 3+3 cluster.
migration-speed [--peer PATH] [--megabytes 1024] [--value-bytes 512] [--replicas 0] [--aof] [--moves 4] [--pauses 100]
    [--writers 0]
    Times --moves migrations of all data between two primaries, the longest write during each of --pauses migrations of
    16 slots, and a full resync. --peer repeats this with the Redis server (8.4 or later) at that absolute path.
large-value [--megabytes 1024] [--type hash|set|zset|list|stream|array] [--node-arg ARG]...
    Moves one collection of each type while a client adds to it. Fails if a write takes more than a second.
formation [--shards 50]
    Forms a cluster with one replica per shard from a seed, and kills a primary.
upgrade OLD_BINARY [--group] [--megabytes 64] [--ack-mode durable|async]
    Upgrades a 3+3 cluster or a group of three under load from any release, rolls it back and upgrades it again. While
    releases are mixed, primaries switch over and, in durable mode, are killed, and new features must be refused.
";

fn log(line: &str) {
    eprintln!("{line}");
}

pub(super) fn run_reshape(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let options = reshape::Options {
        megabytes: flags.value("megabytes", 2048)?,
        ack_mode: ack_mode(&mut flags, "async")?,
        libraries: flags.list("clients", "redis-py,ioredis,go-redis,lettuce")?,
        args: flags.all("node-arg"),
    };
    flags.finish()?;
    reshape::run(&options, log);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_faults(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let (times, megabytes) = (flags.value("times", 200)?, flags.value("megabytes", 16)?);
    let seed = flags.value("seed", now())?;
    flags.finish()?;
    faults::run(times, megabytes, seed, log);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_upgrade(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &["group"])?;
    let mode = if flags.switch("group") {
        ClusterMode::Group
    } else {
        ClusterMode::Cluster
    };
    let (megabytes, ack_mode) = (
        flags.value("megabytes", 64)?,
        ack_mode(&mut flags, "durable")?,
    );
    let [path] = &flags.finish()?[..] else {
        return Err("upgrade needs the path of the old binary".to_owned());
    };
    // The path must be absolute, because each node's working directory is its data directory.
    let old_binary = std::fs::canonicalize(path).map_err(|error| format!("{path}: {error}"))?;
    let options = upgrade::Options {
        old_binary,
        mode,
        ack_mode,
        megabytes,
    };
    upgrade::run(&options, log);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_speed(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &["aof"])?;
    let options = speed::Options {
        megabytes: flags.value("megabytes", 1024)?,
        value_bytes: flags
            .optional("value-bytes")?
            .map_or(512, NonZeroUsize::get),
        replicas: flags.value("replicas", 0)?,
        has_aof: flags.switch("aof"),
        writers: flags.value("writers", 0)?,
        moves: flags.value("moves", 4)?,
        pauses: flags.value("pauses", 100)?,
    };
    let peer = flags.optional("peer")?.map(Server::Reference);
    flags.finish()?;
    for server in [Server::Almandine].into_iter().chain(peer) {
        speed::run(server, &options, log);
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn run_large_value(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let (megabytes, args) = (flags.value("megabytes", 1024)?, flags.all("node-arg"));
    let only: Option<String> = flags.optional("type")?;
    flags.finish()?;
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let types = large_value::TYPES
        .into_iter()
        .filter(|it| only.as_ref().is_none_or(|only| only == it.0));
    match types
        .map(|it| large_value::run(it, megabytes, &args).as_secs())
        .max()
    {
        Some(0) => Ok(ExitCode::SUCCESS),
        Some(_) => Err("a write took more than a second".to_owned()),
        None => Err("unknown --type".to_owned()),
    }
}

pub(super) fn run_formation(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let shards = flags.value("shards", 50)?;
    flags.finish()?;
    formation::run(shards);
    Ok(ExitCode::SUCCESS)
}
