//! The JSON data of the status page. User-supplied keys, names and commands are always encoded as text.

use std::time::Duration;

use almandine_catalog::VERSION;
use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use serde::Serialize;

use super::health::{self, HealthCheck, HealthResult, Phase};
use super::history::History;
use crate::replication::{LinkState, ReplicaState, Upstream};
use crate::report::members::{Member, Members, ShardMembers};
use crate::report::replication::ReplicaInfo;
use crate::report::{CommandThreadReport, NodeReport};
use crate::stats::commandlog::Entry;

/// Maximum number of failovers shown.
const FAILOVERS: usize = 8;
/// Maximum number of characters shown of a slow command.
const COMMAND_MAX: usize = 240;

#[derive(Serialize)]
struct Status {
    node: Identity,
    /// Result of the readiness check.
    ready: HealthResult,
    /// Age of `load`, `memory`, `keys` and `slow`, or `None` before the first command thread report.
    age_ms: Option<u64>,
    load: Option<Load>,
    memory: Option<Memory>,
    keys: Option<Keys>,
    shards: Vec<Shard>,
    /// Nodes that vote but hold no data.
    witnesses: Vec<MemberStatus>,
    /// `None` on a standalone node.
    failovers: Option<Vec<Failover>>,
    slow: Vec<SlowCommand>,
    history: TimeSeries,
}

#[derive(Serialize)]
struct Identity {
    version: &'static str,
    redis_version: String,
    mode: &'static str,
    /// Name of the replication group: a primary and its replicas that fail over through Raft, without cluster mode.
    group: Option<String>,
    /// Client address. The host part is empty if the node does not know it; the browser fills it in.
    address: String,
    uptime_s: u64,
    time_ms: u64,
}

#[derive(Serialize)]
struct Load {
    clients: u64,
    clients_max: u64,
    blocked: u64,
    bytes_in: u64,
    bytes_out: u64,
    /// Keyspace hit ratio since startup, or `None` if there were no lookups.
    hits: Option<f64>,
    errors: u64,
}

#[derive(Serialize)]
struct Memory {
    used: u64,
    peak: u64,
    /// `maxmemory`, or `None` if unlimited.
    limit: Option<u64>,
    resident: u64,
    /// Physical memory of the host.
    machine: u64,
}

#[derive(Serialize)]
struct Keys {
    all: u64,
    expiring: u64,
    evicted: u64,
}

/// A primary and its replicas.
#[derive(Serialize)]
struct Shard {
    /// Number of slots, or `None` outside cluster mode.
    slots: Option<u64>,
    is_own: bool,
    members: Vec<MemberStatus>,
}

#[derive(Serialize)]
struct MemberStatus {
    address: String,
    id: Option<String>,
    is_self: bool,
    is_primary: bool,
    /// `up`, `copying` (resyncing), `suspected` or `down`.
    state: &'static str,
    /// Replication lag in bytes; `None` if unknown or for the primary.
    lag: Option<u64>,
    /// Whether the member is in the in-sync set: the replicas that have every acknowledged write.
    is_awaited: bool,
}

#[derive(Serialize)]
struct Failover {
    at_ms: u64,
    cause: &'static str,
    from: String,
    to: String,
    took_ms: u64,
}

#[derive(Serialize)]
struct SlowCommand {
    at_s: i64,
    micros: u64,
    command: String,
    client: String,
    name: String,
}

/// Samples for the charts, oldest first.
#[derive(Serialize)]
struct TimeSeries {
    step_ms: u64,
    commands: Vec<u64>,
    memory: Vec<u64>,
}

/// Renders the JSON document. The third argument is the first command thread's latest report and its age, if there is
/// one yet.
pub fn render(
    phase: Phase,
    node: &NodeReport,
    shard: Option<(&CommandThreadReport, Duration)>,
    history: &History,
) -> String {
    let report = shard.map(|(report, _)| report);
    let status = Status {
        node: identity(node),
        ready: HealthCheck::Ready.evaluate(phase, node),
        age_ms: shard.map(|(_, age)| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        load: report.map(load),
        memory: report.map(memory),
        keys: report.map(keys),
        shards: shards(node),
        witnesses: witnesses(node),
        failovers: node.members.as_ref().map(failovers),
        slow: report.map(slow).unwrap_or_default(),
        history: TimeSeries {
            step_ms: u64::try_from(History::INTERVAL.as_millis()).unwrap_or(u64::MAX),
            commands: history.samples().map(|sample| sample.commands).collect(),
            memory: history.samples().map(|sample| sample.memory).collect(),
        },
    };
    serde_json::to_string(&status).expect("the status serializes to JSON")
}

fn identity(node: &NodeReport) -> Identity {
    let own = node.members.as_ref();
    let own = own.and_then(|members| members.address(members.myself));
    let server = &node.server;
    Identity {
        version: VERSION,
        redis_version: server.redis_version.clone(),
        mode: server.mode,
        group: server.group.clone(),
        address: own.map_or_else(|| format!(":{}", server.port), health::address),
        uptime_s: server.uptime.as_secs(),
        time_ms: u64::try_from(server.time.as_millis()).unwrap_or(u64::MAX),
    }
}

fn load(shard: &CommandThreadReport) -> Load {
    let (clients, counters) = (&shard.clients, &shard.counters);
    let (hits, misses) = (counters.keyspace.hits, counters.keyspace.misses);
    let bytes = |kilobytes: f64| (kilobytes * 1024.0).round() as u64;
    Load {
        clients: clients.connected,
        clients_max: clients.limit,
        blocked: clients.blocked,
        bytes_in: bytes(counters.rates.kilobytes_in()),
        bytes_out: bytes(counters.rates.kilobytes_out()),
        hits: (hits + misses > 0).then(|| hits as f64 / (hits + misses) as f64),
        errors: counters.errors,
    }
}

fn memory(shard: &CommandThreadReport) -> Memory {
    let memory = &shard.memory;
    Memory {
        used: memory.used,
        peak: memory.peak,
        limit: Some(memory.limit).filter(|limit| *limit > 0),
        resident: memory.resident,
        machine: memory.system_total,
    }
}

fn keys(shard: &CommandThreadReport) -> Keys {
    let databases = &shard.keyspace.0;
    Keys {
        all: databases.iter().map(|db| db.keys).sum(),
        expiring: databases.iter().map(|db| db.expires).sum(),
        evicted: shard.counters.keyspace.evicted,
    }
}

/// Returns the cluster's shards or, for a standalone node, one shard made of the node, its primary and its replicas.
fn shards(node: &NodeReport) -> Vec<Shard> {
    match &node.members {
        Some(members) => {
            let shards = members.shards.iter();
            let slots = |shard: &ShardMembers| Some(shard.slots).filter(|_| node.server.is_cluster);
            let shards = shards.map(|shard| Shard {
                slots: slots(shard),
                ..cluster_shard(shard, members)
            });
            shards.collect()
        }
        None => vec![standalone_shard(node)],
    }
}

fn cluster_shard(shard: &ShardMembers, members: &Members) -> Shard {
    let statuses = shard.members.iter().enumerate().map(|(index, member)| {
        let is_primary = index == 0;
        MemberStatus {
            is_primary,
            lag: shard.lag(member).filter(|_| !is_primary),
            ..member_status(member, members)
        }
    });
    Shard {
        slots: None,
        is_own: shard
            .members
            .iter()
            .any(|member| member.id == members.myself),
        members: statuses.collect(),
    }
}

fn witnesses(node: &NodeReport) -> Vec<MemberStatus> {
    let members = node.members.iter();
    let witnesses =
        members.flat_map(|members| members.witnesses.iter().map(move |it| (it, members)));
    witnesses
        .map(|(it, members)| member_status(it, members))
        .collect()
}

fn member_status(member: &Member, members: &Members) -> MemberStatus {
    MemberStatus {
        address: health::address(&member.address),
        id: Some(member.id.to_hex()),
        is_self: member.id == members.myself,
        is_primary: false,
        state: match member.verdict {
            Verdict::Reachable => "up",
            Verdict::Suspected => "suspected",
            Verdict::Failed => "down",
        },
        lag: None,
        is_awaited: member.is_in_sync,
    }
}

fn standalone_shard(node: &NodeReport) -> Shard {
    let replication = &node.replication;
    let upstream = replication.upstream.as_ref();
    let link = upstream.map_or(LinkState::Connected, |upstream| upstream.state);
    let own = MemberStatus {
        address: format!(":{}", node.server.port),
        id: None,
        is_self: true,
        is_primary: upstream.is_none(),
        state: match link {
            LinkState::Connected => "up",
            LinkState::Sync => "copying",
            _ => "suspected",
        },
        lag: None,
        is_awaited: false,
    };
    let replicas = replication.replicas.iter();
    let replicas = replicas.map(|replica| replica_status(replica, replication.stream.offset));
    Shard {
        slots: None,
        is_own: true,
        members: upstream
            .map(primary)
            .into_iter()
            .chain([own])
            .chain(replicas)
            .collect(),
    }
}

fn primary(upstream: &Upstream) -> MemberStatus {
    let is_up = matches!(upstream.state, LinkState::Connected | LinkState::Sync);
    MemberStatus {
        address: format!("{}:{}", upstream.host, upstream.port),
        id: None,
        is_self: false,
        is_primary: true,
        state: if is_up { "up" } else { "suspected" },
        lag: None,
        is_awaited: false,
    }
}

fn replica_status(replica: &ReplicaInfo, offset: u64) -> MemberStatus {
    let is_online = replica.state == ReplicaState::Online;
    MemberStatus {
        address: match replica.port {
            0 => replica.ip.clone(),
            port => format!("{}:{port}", replica.ip),
        },
        id: None,
        is_self: false,
        is_primary: false,
        state: if is_online { "up" } else { "copying" },
        lag: is_online.then(|| offset.saturating_sub(replica.offset)),
        is_awaited: false,
    }
}

fn failovers(members: &Members) -> Vec<Failover> {
    let name = |node: NodeId| {
        let short = || format!("{}…", node.short());
        members.address(node).map_or_else(short, health::address)
    };
    let last = members.last_failovers().take(FAILOVERS);
    last.map(|(_, last)| Failover {
        at_ms: last.at_ms,
        cause: last.cause.name(),
        from: name(last.from),
        to: name(last.to),
        took_ms: last.took_ms,
    })
    .collect()
}

fn slow(shard: &CommandThreadReport) -> Vec<SlowCommand> {
    let convert = |entry: &Entry| SlowCommand {
        at_s: entry.time_s,
        micros: entry.value,
        command: command(&entry.args),
        client: entry.peer.clone(),
        name: String::from_utf8_lossy(&entry.name).into_owned(),
    };
    shard.slow.newest.iter().map(convert).collect()
}

/// Formats a command, quoting arguments that would otherwise be ambiguous.
fn command(args: &[Vec<u8>]) -> String {
    let word = |arg: &Vec<u8>| match std::str::from_utf8(arg) {
        Ok(text) if is_plain(text) => text.to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", arg.escape_ascii()),
    };
    let text = args.iter().map(word).collect::<Vec<_>>().join(" ");
    match text.char_indices().nth(COMMAND_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn is_plain(text: &str) -> bool {
    let needs_quotes = |c: char| c.is_whitespace() || c.is_control() || c == '"';
    !text.is_empty() && !text.contains(needs_quotes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_ambiguous_arguments() {
        let shown =
            |args: &[&[u8]]| command(&args.iter().map(|arg| arg.to_vec()).collect::<Vec<_>>());
        assert_eq!(shown(&[b"SET", b"k", b"<b>x</b>"]), "SET k <b>x</b>");
        assert_eq!(
            shown(&[b"SET", "ä".as_bytes(), b"a \"b\"\n", b"", b"\xff\x00"]),
            r#"SET ä "a \"b\"\n" "" "\xff\x00""#
        );
        let long = shown(&["ä".repeat(300).as_bytes()]);
        assert_eq!(long.chars().count(), COMMAND_MAX + 1);
    }
}
