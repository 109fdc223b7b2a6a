//! A connection that writes consecutive numbers and verifies them after a restart.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_storage::Rng;

use crate::resp::{Client, Value, encode_request};

/// Maximum requests in flight.
const PIPELINE_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Writer {
    number: usize,
    /// In the order of [`KINDS`].
    histories: [History; 5],
}

/// The write counts of one key.
#[derive(Debug, Clone, Copy, Default)]
struct History {
    acknowledged: u64,
    sent: u64,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    List,
    Set,
    Counter,
    Stream,
    /// A list and a counter that a script writes together.
    Script,
}

const KINDS: [Kind; 5] = [
    Kind::List,
    Kind::Set,
    Kind::Counter,
    Kind::Stream,
    Kind::Script,
];

const SCRIPT: &str = "redis.call('INCR', KEYS[2]) return redis.call('RPUSH', KEYS[1], ARGV[1])";

/// The result of checking a writer's keys after a restart.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    /// Writes beyond those acknowledged.
    pub(super) in_flight: u64,
}

impl Writer {
    pub(super) fn new(number: usize) -> Writer {
        Writer {
            number,
            histories: Default::default(),
        }
    }

    fn key(&self, kind: Kind) -> String {
        format!("{kind:?}:{}", self.number)
    }

    /// Writes until the connection breaks. Fails on an unexpected reply.
    pub(super) fn write(
        &mut self,
        address: SocketAddr,
        mut rng: Rng,
        acknowledged: &AtomicU64,
    ) -> Result<(), String> {
        let Ok(mut client) = Client::connect(address) else {
            return Ok(());
        };
        loop {
            let kinds: Vec<usize> = (0..1 + rng.below(PIPELINE_MAX))
                .map(|_| rng.below(KINDS.len()))
                .collect();
            let mut bytes = Vec::new();
            for kind in &kinds {
                self.encode(*kind, &mut bytes);
            }
            if client.send_raw(&bytes).is_err() {
                return Ok(());
            }
            for kind in kinds {
                let Ok(reply) = client.receive() else {
                    return Ok(());
                };
                self.acknowledge(kind, &reply)?;
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn encode(&mut self, kind: usize, bytes: &mut Vec<u8>) {
        let key = self.key(KINDS[kind]);
        let history = &mut self.histories[kind];
        let number = history.sent.to_string();
        history.sent += 1;
        match KINDS[kind] {
            Kind::List => encode_request(&["RPUSH", &key, &number], bytes),
            Kind::Set => encode_request(&["SADD", &key, &number], bytes),
            Kind::Counter => encode_request(&["INCR", &key], bytes),
            Kind::Stream => encode_request(&["XADD", &key, "*", "number", &number], bytes),
            Kind::Script => {
                let request = ["EVAL", SCRIPT, "2", &key, &counter_of(&key), &number];
                encode_request(&request, bytes);
            }
        }
    }

    fn acknowledge(&mut self, kind: usize, reply: &Value) -> Result<(), String> {
        let history = &mut self.histories[kind];
        history.acknowledged += 1;
        let expected = match KINDS[kind] {
            Kind::Set => 1,
            Kind::List | Kind::Counter | Kind::Script => history.acknowledged as i64,
            // The entry's ID.
            Kind::Stream if matches!(reply, Value::Bulk(_)) => return Ok(()),
            Kind::Stream => 0,
        };
        match reply {
            Value::Integer(number) if *number == expected => Ok(()),
            other => Err(format!(
                "{}: {other:?} instead of {expected}",
                self.key(KINDS[kind])
            )),
        }
    }

    /// Checks the stored counts against the acknowledged and sent ones, then resumes from the stored counts.
    pub(super) fn compare(&mut self, client: &mut Client) -> Result<Recovered, String> {
        let mut found = Recovered::default();
        for (index, kind) in KINDS.into_iter().enumerate() {
            let key = self.key(kind);
            let count = count(client, kind, &key)?;
            let History { acknowledged, sent } = self.histories[index];
            if count < acknowledged || count > sent {
                return Err(format!(
                    "{key} holds {count} writes, of {acknowledged} acknowledged and {sent} sent"
                ));
            }
            found.in_flight += count - acknowledged;
            self.histories[index] = History {
                acknowledged: count,
                sent: count,
            };
        }
        Ok(found)
    }
}

/// The counter that a script writes with the list `key`.
fn counter_of(key: &str) -> String {
    format!("{key}:count")
}

/// How many writes a key holds; an error if they are not 0, 1, 2, ... without gap or repetition.
fn count(client: &mut Client, kind: Kind, key: &str) -> Result<u64, String> {
    let mut query = |args: &[&str]| client.call(args).map_err(|error| format!("{key}: {error}"));
    let elements = match kind {
        Kind::List => query(&["LRANGE", key, "0", "-1"])?,
        Kind::Script => {
            let counted = query(&["GET", &counter_of(key)])?.text();
            let elements = query(&["LRANGE", key, "0", "-1"])?.elements();
            let elements = elements.unwrap_or_default();
            let length = elements.len().to_string();
            if counted.as_deref().unwrap_or("0") != length {
                return Err(format!("{key}: {length} elements, {counted:?} counted"));
            }
            Value::Array(elements)
        }
        Kind::Stream => {
            // [[ID, ["number", N]], ...]
            let entries = query(&["XRANGE", key, "-", "+"])?.elements();
            let last = |value: Value| value.elements().and_then(|mut parts| parts.pop());
            let number = |entry: Value| last(entry).and_then(last).unwrap_or(Value::ok());
            Value::Array(
                entries
                    .unwrap_or_default()
                    .into_iter()
                    .map(number)
                    .collect(),
            )
        }
        Kind::Set => query(&["SMEMBERS", key])?,
        Kind::Counter => {
            let value = query(&["GET", key])?.text().unwrap_or_default();
            return Ok(value.parse().unwrap_or(0));
        }
    };
    let Value::Array(elements) = elements else {
        return Err(format!("{key}: {elements:?}"));
    };
    let number = |element: &Value| element.text().and_then(|text| text.parse::<u64>().ok());
    let mut numbers: Vec<Option<u64>> = elements.iter().map(number).collect();
    if let Kind::Set = kind {
        numbers.sort_unstable();
    }
    match (0..).zip(&numbers).find(|(n, found)| **found != Some(*n)) {
        Some((n, found)) => Err(format!("{key}: expected {n}, found {found:?}")),
        None => Ok(numbers.len() as u64),
    }
}
