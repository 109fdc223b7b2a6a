//! What one node shows to one viewer. On the bus it is a JSON object in which unknown fields are ignored and missing
//! fields have defaults.

use std::cmp::Reverse;
use std::io;

use almandine_acl::User;
use almandine_engine::report::diagnosis::{self, Diagnosis};
use almandine_engine::stats::{big_keys, key_sampler};
use serde::{Deserialize, Serialize};

use crate::console::status::{SlowCommand, SlowLogAccess, quoted, truncated};
use crate::console::summary::decode;

/// Rows in each list. Together with the limits on text, this keeps a message below the limit of the bus.
const ROWS_MAX: usize = 10;
/// Characters shown of a key.
const KEY_MAX: usize = 160;
/// Characters shown of an error code or a name.
const LABEL_MAX: usize = 64;

/// Whether a node's findings are available.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Shown,
    /// The node does not accept the viewer.
    Denied,
    /// The node or its command thread has not replied in time.
    #[default]
    #[serde(other)]
    NoReply,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    pub(super) coverage: Coverage,
    pub(super) slow: Vec<SlowCommand>,
    pub(super) hot_keys: Vec<HotKey>,
    pub(super) big_keys: Vec<BigKey>,
    pub(super) clients: Vec<SlowClient>,
    pub(super) errors: Vec<ErrorCount>,
}

/// What a node's findings leave out.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Coverage {
    outcome: Outcome,
    age_ms: u64,
    /// The progress of the scan for big keys, or `None` if the node does not scan.
    scanned_percent: Option<usize>,
    hides_keys: bool,
    hides_clients: bool,
    hides_commands: bool,
    hides_arguments: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HotKey {
    key: String,
    db: usize,
    calls_per_s: u64,
    pub(super) micros_per_s: u64,
    bytes_per_s: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BigKey {
    key: String,
    db: usize,
    kind: String,
    pub(super) bytes: u64,
    elements: Option<usize>,
    is_cold: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SlowClient {
    id: u64,
    address: String,
    name: String,
    user: String,
    kind: String,
    pub(super) output_bytes: u64,
    pub(super) input_bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ErrorCount {
    code: String,
    pub(super) count: u64,
}

impl Findings {
    /// Returns no findings, for the given reason.
    pub fn missing(outcome: Outcome) -> Findings {
        let mut findings = Findings::default();
        findings.coverage.outcome = outcome;
        findings
    }

    /// Selects what `user` may see. The user must be authorized for the console.
    pub fn new(all: &Diagnosis, user: &User) -> Findings {
        let mut hides_keys = false;
        let mut is_readable = |db, name: &[u8]| {
            let is_readable = user.may_read_in(db, name);
            hides_keys |= !is_readable;
            is_readable
        };
        let hot = all.hot_keys.iter();
        let hot_keys = rows(hot.filter(|it| is_readable(it.db, &it.name)), HotKey::new);
        let big = all.big_keys.iter().flat_map(|(keys, _)| keys);
        let big_keys = rows(big.filter(|it| is_readable(it.db, &it.name)), BigKey::new);
        let hides_clients = !user.may_call(&[b"client", b"list"]);
        let slow_log = SlowLogAccess::of(user);
        let mut errors = Vec::from_iter(all.errors.0.iter());
        errors.sort_by_key(|(_, count)| Reverse(*count));
        Findings {
            coverage: Coverage {
                outcome: Outcome::Shown,
                age_ms: u64::try_from(all.taken.elapsed().as_millis()).unwrap_or(u64::MAX),
                scanned_percent: all.big_keys.as_ref().map(|(_, percent)| *percent),
                hides_keys,
                hides_clients,
                hides_commands: slow_log == SlowLogAccess::Denied,
                hides_arguments: slow_log == SlowLogAccess::Names,
            },
            slow: rows(slow_log.select(&all.slow).into_iter(), |it| it),
            hot_keys,
            big_keys,
            clients: rows(
                all.clients.iter().filter(|_| !hides_clients),
                SlowClient::new,
            ),
            errors: rows(errors.into_iter(), |(code, count)| ErrorCount {
                code: label(code.as_bytes()),
                count,
            }),
        }
    }

    pub fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    /// # Errors
    /// Fails if the message is malformed or too long.
    pub fn decode(bytes: &[u8]) -> io::Result<Findings> {
        decode(bytes)
    }
}

fn rows<T, R>(items: impl Iterator<Item = T>, convert: impl FnMut(T) -> R) -> Vec<R> {
    items.take(ROWS_MAX).map(convert).collect()
}

fn label(name: &[u8]) -> String {
    match name {
        [] => String::new(),
        name => truncated(quoted(name), LABEL_MAX),
    }
}

impl HotKey {
    fn new(key: &key_sampler::HotKey) -> HotKey {
        HotKey {
            key: truncated(quoted(&key.name), KEY_MAX),
            db: key.db,
            calls_per_s: key.per_second.calls.ceil() as u64,
            micros_per_s: key.per_second.micros.ceil() as u64,
            bytes_per_s: key.per_second.bytes.ceil() as u64,
        }
    }
}

impl BigKey {
    fn new(key: &big_keys::BigKey) -> BigKey {
        BigKey {
            key: truncated(quoted(&key.name), KEY_MAX),
            db: key.db,
            kind: key.size.kind.name().to_owned(),
            bytes: key.size.bytes as u64,
            elements: key.size.elements,
            is_cold: key.size.is_cold,
        }
    }
}

impl SlowClient {
    fn new(client: &diagnosis::SlowClient) -> SlowClient {
        SlowClient {
            id: client.id,
            address: label(client.address.as_bytes()),
            name: label(&client.name),
            user: label(&client.user),
            kind: client.kind.to_owned(),
            output_bytes: client.output_bytes,
            input_bytes: client.input_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use almandine_storage::{KeySize, Kind};

    use super::*;
    use almandine_acl::{AclSnapshot, DEFAULT_USER};
    use almandine_engine::commands::table;
    use almandine_engine::report::commands::{Errors, SlowLog};
    use almandine_engine::stats::commandlog::Entry;

    #[test]
    fn the_largest_findings_fit_in_a_message() {
        let text = "😀".repeat(1000);
        let (db, name) = (0, text.as_bytes().to_vec());
        let mut errors = Errors::default();
        (0..100).for_each(|n| errors.0.count(&format!("{n}{text}")));
        let slow = Entry {
            id: 0,
            time_s: i64::MAX,
            value: u64::MAX,
            args: vec![name.clone(); 32],
            peer: text.clone(),
            name: name.clone(),
        };
        let client = diagnosis::SlowClient {
            id: u64::MAX,
            address: text,
            name: name.clone(),
            user: name.clone(),
            kind: "normal",
            output_bytes: u64::MAX,
            input_bytes: u64::MAX,
        };
        let size = KeySize {
            kind: Kind::String,
            bytes: usize::MAX,
            elements: Some(usize::MAX),
            is_cold: false,
        };
        let hot = key_sampler::HotKey {
            db,
            name: name.clone(),
            per_second: Default::default(),
        };
        let all = Diagnosis {
            taken: Instant::now(),
            slow: SlowLog {
                len: 64,
                newest: vec![slow; 64],
            },
            hot_keys: vec![hot; 64],
            big_keys: Some((vec![big_keys::BigKey { db, name, size }; 64], 100)),
            clients: vec![client; 64],
            errors,
        };
        let acl = AclSnapshot::new(&Default::default(), table::index());
        let findings = Findings::new(&all, acl.user(DEFAULT_USER).unwrap());
        let received = Findings::decode(&findings.encode().unwrap()).unwrap();
        assert_eq!(received.big_keys.len(), ROWS_MAX);
    }

    #[test]
    fn unknown_fields_and_outcomes_are_understood() {
        let later = Findings::decode(br#"{"coverage":{"outcome":"new"},"locks":[]}"#).unwrap();
        assert_eq!(later.coverage.outcome, Outcome::NoReply);
    }
}
