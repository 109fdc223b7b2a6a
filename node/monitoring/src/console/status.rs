//! The JSON data of the console. User-supplied keys, names and commands are always encoded as text.

use std::time::{Duration, Instant};

use almandine_acl::User;
use almandine_catalog::VERSION;
use almandine_catalog::params::kind::Keywords;
use almandine_engine::cluster::announced;
use almandine_engine::report::commands::SlowLog;
use almandine_engine::report::members::Members;
use almandine_engine::report::{CommandThreadReport, NodeReport};
use almandine_engine::stats::commandlog::Entry;
use serde::{Deserialize, Serialize};

use super::shards::{MemberStatus, Shard, name, shards, witnesses};
use super::summary::Summary;
use super::usage::{Keys, Load, Memory, keys, load, memory};
use super::{Console, Deployment};
use crate::chart_samples::ChartSamples;
use crate::health::{HealthCheck, HealthResult, Phase};

/// Maximum number of failovers shown.
const FAILOVERS: usize = 8;
/// Maximum number of characters shown of a slow command.
const COMMAND_MAX: usize = 240;
/// Maximum number of characters shown of a client's address or name.
const CLIENT_MAX: usize = 128;

#[derive(Serialize)]
struct Status {
    node: Identity,
    /// Result of the readiness check.
    ready: HealthResult,
    /// Age of `load`, `memory`, `keys` and `slow`, or `None` before the first report.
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
    deployment: Deployment,
}

#[derive(Serialize)]
struct Identity {
    version: &'static str,
    redis_version: String,
    mode: &'static str,
    /// Name of the replication group: a primary and its replicas that fail over through Raft, without cluster mode.
    group: Option<String>,
    ack_mode: &'static str,
    /// Client address. The host part is empty if the node does not know it; the browser fills it in.
    address: String,
    uptime_s: u64,
    time_ms: u64,
}

#[derive(Serialize)]
struct Failover {
    at_ms: u64,
    cause: &'static str,
    from: String,
    to: String,
    took_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SlowCommand {
    pub(super) at_s: i64,
    micros: u64,
    command: String,
    client: String,
    name: String,
}

/// How much of the slow log a viewer sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlowLogAccess {
    Denied,
    /// The commands without their arguments.
    Names,
    Complete,
}

/// Samples for the charts, oldest first.
#[derive(Serialize)]
struct TimeSeries {
    step_ms: u64,
    commands: Vec<u64>,
    memory: Vec<u64>,
}

/// Renders the JSON document. `shard` is the command thread's latest report and its age, if there is
/// one yet. `viewer` decides how much of the slow log is shown.
pub fn render(
    now: Instant,
    phase: Phase,
    node: &NodeReport,
    shard: Option<(&CommandThreadReport, Duration)>,
    console: &Console,
    viewer: Option<&User>,
) -> String {
    let history = &console.history.recent;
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
        slow: report
            .zip(viewer)
            .map(|(report, user)| SlowLogAccess::of(user).select(&report.slow))
            .unwrap_or_default(),
        history: TimeSeries {
            step_ms: u64::try_from(ChartSamples::INTERVAL.as_millis()).unwrap_or(u64::MAX),
            commands: history.samples().map(|sample| sample.commands).collect(),
            memory: history.samples().map(|sample| sample.memory).collect(),
        },
        deployment: console.deployment(now, node, &Summary::new(phase, node, shard)),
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
        address: own.map_or_else(|| format!(":{}", server.port), announced::display),
        ack_mode: node.params.ack_mode.keyword(),
        uptime_s: server.uptime.as_secs(),
        time_ms: u64::try_from(server.time.as_millis()).unwrap_or(u64::MAX),
    }
}

fn failovers(members: &Members) -> Vec<Failover> {
    let last = members.last_failovers().take(FAILOVERS);
    last.map(|(_, last)| Failover {
        at_ms: last.at_ms,
        cause: last.cause.name(),
        from: name(members, last.from),
        to: name(members, last.to),
        took_ms: last.took_ms,
    })
    .collect()
}

impl SlowLogAccess {
    /// Any argument can hold any data, as those of a script do. A command's declared keys therefore do not decide which
    /// viewers see it.
    pub(super) fn of(user: &User) -> SlowLogAccess {
        if !user.may_call(&[b"slowlog", b"get"]) {
            SlowLogAccess::Denied
        } else if user.may_read_all_databases() {
            SlowLogAccess::Complete
        } else {
            SlowLogAccess::Names
        }
    }

    pub(super) fn select(self, log: &SlowLog) -> Vec<SlowCommand> {
        let words_max = match self {
            SlowLogAccess::Denied => return Vec::new(),
            SlowLogAccess::Names => 1,
            SlowLogAccess::Complete => usize::MAX,
        };
        let entries = log.newest.iter();
        entries.map(|it| SlowCommand::new(it, words_max)).collect()
    }
}

impl SlowCommand {
    fn new(entry: &Entry, words_max: usize) -> SlowCommand {
        let name = String::from_utf8_lossy(&entry.name).into_owned();
        SlowCommand {
            at_s: entry.time_s,
            micros: entry.value,
            command: command(&entry.args[..entry.args.len().min(words_max)]),
            client: truncated(entry.peer.clone(), CLIENT_MAX),
            name: truncated(name, CLIENT_MAX),
        }
    }
}

fn command(args: &[Vec<u8>]) -> String {
    let words: Vec<_> = args.iter().map(|arg| quoted(arg)).collect();
    truncated(words.join(" "), COMMAND_MAX)
}

/// Formats an argument, in quotes if it would otherwise be ambiguous.
pub(super) fn quoted(arg: &[u8]) -> String {
    match std::str::from_utf8(arg) {
        Ok(text) if is_plain(text) => text.to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", arg.escape_ascii()),
    }
}

/// Replaces all but the first `max` characters with an ellipsis.
pub(super) fn truncated(text: String, max: usize) -> String {
    match text.char_indices().nth(max) {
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
