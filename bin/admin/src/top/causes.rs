//! Reads the causes of slowness from one node: hot keys, big keys and slow clients with DIAGNOSE, and errors from INFO.

use std::collections::BTreeMap;

use almandine_protocol::Value;
use anyhow::Result;

use super::hot_keys::HotKey;
use crate::client::{Connection, ErrorReply, Fields, Wording, field};
use crate::output;

#[derive(Debug, Clone)]
pub(super) struct BigKey {
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) bytes: u64,
    pub(super) elements: Option<u64>,
}

#[derive(Debug, Clone)]
pub(super) struct SlowClient {
    /// The client's name, or else its address.
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) output_bytes: u64,
    pub(super) input_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ErrorCount {
    pub(super) total: u64,
    /// Since the previous reading, if there is one.
    pub(super) per_second: Option<f64>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Causes {
    pub(super) big_keys: Vec<BigKey>,
    /// The progress of the scan for big keys, if the node scans.
    pub(super) scanned_percent: Option<u64>,
    pub(super) clients: Vec<SlowClient>,
    pub(super) errors: BTreeMap<String, ErrorCount>,
    /// The node's time at which `errors` was read.
    errors_at_micros: Option<u64>,
    /// The subcommands that the node lacks or denies, with a short reason. They are not repeated, because each refusal
    /// would appear among the errors.
    pub(super) refused: BTreeMap<&'static str, &'static str>,
}

pub(super) const BIG_KEYS: &str = "BIGKEYS";
pub(super) const CLIENTS: &str = "CLIENTS";
const HOT_KEYS: &str = "HOTKEYS";

fn number(row: &Value, name: &str) -> Option<u64> {
    Some(field(row, name)?.integer()?.unsigned_abs())
}

fn text(row: &Value, name: &str) -> String {
    field(row, name).and_then(Value::text).unwrap_or_default()
}

fn key_name(row: &Value) -> String {
    let name = output::word(field(row, "key").and_then(Value::bytes).unwrap_or_default());
    match number(row, "db") {
        None | Some(0) => name,
        Some(db) => format!("{name} (db {db})"),
    }
}

fn rows<T>(list: Option<Value>, parse: impl Fn(&Value) -> T) -> Vec<T> {
    let rows = list.and_then(Value::elements).unwrap_or_default();
    rows.iter().map(parse).collect()
}

impl Causes {
    /// Reads the slow clients and, if `scans` is set, the big keys.
    pub(super) fn poll(&mut self, connection: &mut Connection, scans: bool) -> Result<()> {
        let scan = match scans {
            true => self.diagnose(connection, BIG_KEYS)?,
            false => None,
        };
        self.scanned_percent = scan.as_ref().and_then(|it| number(it, "scanned-percent"));
        let keys = scan.as_ref().and_then(|it| field(it, "keys"));
        self.big_keys = rows(keys.cloned(), |row| BigKey {
            name: key_name(row),
            kind: text(row, "type"),
            bytes: number(row, "bytes").unwrap_or(0),
            elements: number(row, "elements"),
        });
        self.clients = rows(self.diagnose(connection, CLIENTS)?, |row| SlowClient {
            name: match text(row, "name") {
                name if name.is_empty() => text(row, "addr"),
                name => name,
            },
            kind: text(row, "type"),
            output_bytes: number(row, "output-bytes").unwrap_or(0),
            input_bytes: number(row, "input-bytes").unwrap_or(0),
        });
        Ok(())
    }

    /// Returns the hot keys, or `None` if the node refuses to sample them.
    pub(super) fn hot_keys(&mut self, connection: &mut Connection) -> Result<Option<Vec<HotKey>>> {
        let parse = |row: &Value| {
            let rate = |name| number(row, name).map(|rate| rate as f64);
            HotKey {
                name: key_name(row),
                cpu: rate("cpu-us-per-second").map(|micros| micros / 1e6),
                calls_per_second: rate("calls-per-second"),
                bytes_per_second: rate("bytes-per-second"),
            }
        };
        let reply = self.diagnose(connection, HOT_KEYS)?;
        Ok(reply.map(|list| rows(Some(list), parse)))
    }

    /// Reads the sections `server` and `errorstats` of INFO.
    pub(super) fn count_errors(&mut self, info: &Fields) {
        let now = info.number("server_time_usec");
        let elapsed = now
            .zip(self.errors_at_micros)
            .filter(|(now, then)| now > then);
        let seconds = elapsed.map(|(now, then)| (now - then) as f64 / 1e6);
        let errors = info.iter().filter_map(|(name, value)| {
            let code = name.strip_prefix("errorstat_")?;
            let total = Fields::parse_list(value).number("count")?;
            let before = self.errors.get(code).map_or(0, |it| it.total);
            let per_second = seconds.map(|it| total.saturating_sub(before) as f64 / it);
            Some((code.to_owned(), ErrorCount { total, per_second }))
        });
        (self.errors, self.errors_at_micros) = (errors.collect(), now);
    }

    fn diagnose(
        &mut self,
        connection: &mut Connection,
        subcommand: &'static str,
    ) -> Result<Option<Value>> {
        if self.refused.contains_key(subcommand) {
            return Ok(None);
        }
        let error = match connection.call(&["DIAGNOSE", subcommand]) {
            Ok(reply) => return Ok(Some(reply)),
            Err(error) => error,
        };
        let reason = match ErrorReply::code_of(&error) {
            Some("NOPERM") => "no permission",
            _ if Wording::UnknownCommand.caused(&error) => "no DIAGNOSE",
            _ => return Err(error),
        };
        self.refused.insert(subcommand, reason);
        Ok(None)
    }
}
