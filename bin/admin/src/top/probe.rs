//! Polls one node.

use std::collections::{BTreeSet, VecDeque};

use almandine_protocol::Value;
use anyhow::Result;

use super::activity::{Activity, Counters};
use super::causes::Causes;
use super::hot_keys::Tracker;
use crate::client::{Address, Connection, Connector, ErrorReply};
use crate::deployment::Node;

/// Commands that monitoring tools, including this one, and replicas send. They would dominate an idle node's metrics.
const OVERHEAD: [&str; 11] = [
    "acl", "auth", "cluster", "config", "diagnose", "hotkeys", "info", "latency", "psync",
    "replconf", "slowlog",
];
const INFO: [&str; 6] = [
    "INFO",
    "server",
    "stats",
    "cpu",
    "commandstats",
    "errorstats",
];
const SLOWLOG: [&str; 3] = ["SLOWLOG", "GET", "64"];
/// The commands in a replication stream, apart from writes.
const REPLICATED: [&str; 4] = ["exec", "multi", "ping", "select"];
const HISTORY_MAX: usize = 256;

fn is_overhead(command: &str) -> bool {
    OVERHEAD.contains(&command.split('|').next().unwrap_or(command))
}

/// Recent values of a metric, newest first.
#[derive(Debug, Clone, Default)]
pub(super) struct History(pub(super) VecDeque<u64>);

impl History {
    pub(super) fn push(&mut self, value: f64) {
        self.0.push_front(value.ceil() as u64);
        self.0.truncate(HISTORY_MAX);
    }
}

#[derive(Debug, Clone)]
pub(super) struct SlowCommand {
    pub(super) age_seconds: u64,
    pub(super) micros: u64,
    pub(super) text: String,
}

impl SlowCommand {
    /// Whether it is one of the requests that this program repeats. On a slow host they would displace the others.
    fn is_poll(&self) -> bool {
        let starts = ["LATENCY HISTOGRAM ", "DIAGNOSE ", "HOTKEYS GET"];
        let is = |request: &[&str]| self.text.split(' ').eq(request.iter().copied());
        is(&INFO) || is(&SLOWLOG) || starts.iter().any(|it| self.text.starts_with(it))
    }

    fn parse(entry: Value, now_seconds: u64) -> Option<SlowCommand> {
        let [
            _,
            Value::Integer(time),
            Value::Integer(micros),
            Value::Array(args),
            ..,
        ] = &entry.elements()?[..]
        else {
            return None;
        };
        Some(SlowCommand {
            age_seconds: now_seconds.saturating_sub(time.unsigned_abs()),
            micros: micros.unsigned_abs(),
            text: args
                .iter()
                .filter_map(Value::text)
                .collect::<Vec<_>>()
                .join(" "),
        })
    }
}

/// The latest measurements of one node.
#[derive(Debug, Clone, Default)]
pub(super) struct Reading {
    pub(super) activity: Option<Activity>,
    pub(super) rates: History,
    pub(super) slow: Vec<SlowCommand>,
    pub(super) denies_slow_log: bool,
    pub(super) hot: Tracker,
    pub(super) causes: Causes,
    /// Why a measurement is missing although the node is reachable.
    pub(super) problem: Option<String>,
}

#[derive(Default)]
pub(super) struct Probe {
    connection: Option<Connection>,
    counters: Counters,
    write_commands: BTreeSet<String>,
    pub(super) reading: Reading,
}

impl Probe {
    pub(super) fn poll(&mut self, connector: &Connector, node: &Node, wants_hot_keys: bool) {
        (self.reading.activity, self.reading.problem) = (None, None);
        self.reading.hot.keys.clear();
        if node.info.is_err() {
            (self.connection, self.counters) = (None, Counters::default());
            self.reading.slow.clear();
            self.reading.causes = Causes::default();
        } else if let Err(error) = self.measure(connector, node, wants_hot_keys) {
            self.reading.problem = Some(format!("{error:#}"));
        }
        let activity = self.reading.activity.as_ref();
        self.reading
            .rates
            .push(activity.map_or(0.0, |it| it.all.per_second));
    }

    /// Removes this probe's HOTKEYS session.
    pub(super) fn close(&mut self, connector: &Connector, address: &Address) -> Result<()> {
        if self.reading.hot.has_session() {
            self.reading
                .hot
                .poll(&mut connector.connect(address)?, false)?;
        }
        Ok(())
    }

    fn measure(&mut self, connector: &Connector, node: &Node, wants_hot_keys: bool) -> Result<()> {
        if self.connection.is_none() {
            // The node may have restarted with other permissions.
            self.reading.causes.refused.clear();
        }
        let mut connection = self
            .connection
            .take()
            .map_or_else(|| connector.connect(&node.address), Ok)?;
        let is_replica = node.primary.is_some();
        if is_replica && self.write_commands.is_empty() {
            let names = self.unless_refused(connection.call(&["ACL", "CAT", "write"]))?;
            self.write_commands = names
                .and_then(Value::elements)
                .iter()
                .flatten()
                .filter_map(Value::text)
                .collect();
        }
        let info = connection.fields(&INFO)?;
        self.reading.causes.count_errors(&info);
        let now_seconds = info.number("server_time_usec").unwrap_or(0) / 1_000_000;
        // Each histogram occupies the command thread for tens of microseconds, so unchanged ones are not requested.
        let changed: Vec<&str> = self
            .counters
            .changed(&info)
            .filter(|command| !is_overhead(command))
            .collect();
        let histograms = match changed.is_empty() {
            true => None,
            false => self.unless_refused(
                connection.call(&[&["LATENCY", "HISTOGRAM"], &changed[..]].concat()),
            )?,
        };
        let counters = self.counters.updated(
            info,
            &histograms.and_then(Value::elements).unwrap_or_default(),
        );
        self.reading.activity = counters.since(&self.counters, |command| {
            let is_replicated = is_replica
                && (REPLICATED.contains(&command) || self.write_commands.contains(command));
            !is_replicated && !is_overhead(command)
        });
        self.counters = counters;

        let slow = self.unless_refused(connection.call(&SLOWLOG))?;
        self.reading.denies_slow_log = slow.is_none();
        self.reading.slow = slow
            .and_then(Value::elements)
            .into_iter()
            .flatten()
            .filter_map(|entry| SlowCommand::parse(entry, now_seconds))
            .filter(|it| !it.is_poll())
            .take(10)
            .collect();
        let causes = self.poll_causes(&mut connection, !is_replica, wants_hot_keys);
        self.unless_refused(causes)?;
        self.connection = Some(connection);
        Ok(())
    }

    fn poll_causes(
        &mut self,
        connection: &mut Connection,
        is_primary: bool,
        wants_hot_keys: bool,
    ) -> Result<()> {
        let Reading { causes, hot, .. } = &mut self.reading;
        causes.poll(connection, is_primary)?;
        let sampled = match wants_hot_keys {
            true => causes.hot_keys(connection)?,
            false => None,
        };
        let wants_session = wants_hot_keys && sampled.is_none();
        // Polling is also what removes a session that is no longer wanted.
        if wants_session || hot.has_session() {
            hot.poll(connection, wants_session)?;
        }
        if let Some(keys) = sampled {
            (hot.keys, hot.is_foreign) = (keys, false);
        }
        Ok(())
    }

    /// Records an error reply, so that a command that an ACL denies leaves only its own panel empty.
    fn unless_refused<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if ErrorReply::of(&error).is_some() => {
                self.reading.problem = Some(format!("{error:#}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
