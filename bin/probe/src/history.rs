//! Write outcomes, and verification of a counter against its acknowledged increments.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use almandine_protocol::Value;

use crate::client::Client;
use crate::progress::WriteProgress;

/// The result of checking a node's data against a writer's history.
#[derive(Debug, Default)]
pub struct Verification {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Acknowledged writes that are known to have reached a replica.
    pub replicated: u64,
    /// Missing writes that a killed node acknowledged but had not replicated. This loss is permitted.
    pub unreplicated_lost: u64,
    /// Lower bound on the time between the first such write and the killed node's last acknowledgement.
    pub loss_window: Duration,
    /// Missing writes that should have survived.
    pub lost: u64,
    /// Writes that are duplicated or out of order.
    pub duplicates: u64,
    /// Unacknowledged writes that were applied.
    pub unacked_present: u64,
    /// Unacknowledged writes that were not applied.
    pub unacked_absent: u64,
    /// Description of the first consistency violation.
    pub violation: Option<String>,
}

impl Verification {
    pub(super) fn record_violation(&mut self, describe: impl FnOnce() -> String) {
        if self.violation.is_none() {
            self.violation = Some(describe());
        }
    }
}

/// The outcome of a write, as observed by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Unknown,
    /// Acknowledged by a node. `at` is a [`WriteProgress`] timestamp.
    Acknowledged {
        by: SocketAddr,
        at: u64,
    },
    Replicated,
}

/// The killed nodes, whose unreplicated writes may be lost.
pub(super) struct KilledNodes<'a> {
    pub(super) addresses: &'a [SocketAddr],
    pub(super) progress: &'a WriteProgress,
    pub(super) shard: usize,
}

impl KilledNodes<'_> {
    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Returns a lower bound on the time from `at` to the last acknowledgement from `by`.
    pub(super) fn loss_window(&self, by: SocketAddr, at: u64) -> Duration {
        let last = self.progress.last_sent(self.shard, by);
        Duration::from_nanos(last.saturating_sub(at))
    }
}

/// The history of increments to a counter key.
#[derive(Debug, Default)]
pub(super) struct Counter {
    pub(super) key: String,
    sent: u64,
    acknowledged: u64,
    replicated: u64,
    /// The highest replicated value. The counter must never drop below it.
    floor: u64,
    /// The last value returned by each node.
    last_by_node: BTreeMap<SocketAddr, u64>,
    /// The last value returned by any node.
    last: u64,
    /// Acknowledged increments that were rolled back, detected by a value being returned twice.
    unreplicated_lost: u64,
}

impl Counter {
    pub(super) fn new(tag: &str) -> Counter {
        Counter {
            key: format!("counter:{{{tag}}}"),
            ..Counter::default()
        }
    }

    /// Records an increment with an unknown outcome.
    pub(super) fn record_unknown(&mut self) {
        self.sent += 1;
    }

    /// Records an acknowledged increment.
    ///
    /// # Errors
    /// Fails if the reply contradicts the history.
    pub(super) fn record_ack(
        &mut self,
        by: SocketAddr,
        reply: &Value,
        is_replicated: bool,
    ) -> Result<(), String> {
        self.sent += 1;
        let Counter {
            key, sent, floor, ..
        } = &*self;
        let value = reply.integer().and_then(|value| u64::try_from(value).ok());
        let value = value
            .filter(|value| value > floor && value <= sent)
            .ok_or_else(|| {
                format!(
                    "{key}: INCR returned {reply:?}, expected more than {floor} and at most {sent}"
                )
            })?;
        self.acknowledged += 1;
        self.last_by_node.insert(by, value);
        self.unreplicated_lost += (self.last + 1).saturating_sub(value);
        self.last = value;
        if is_replicated {
            self.replicated += 1;
            self.floor = value;
        }
        Ok(())
    }

    /// Checks the stored value against the acknowledged increments.
    ///
    /// # Errors
    /// Fails if the value cannot be read.
    pub(super) fn verify(
        &self,
        client: &mut Client,
        killed: &KilledNodes<'_>,
        result: &mut Verification,
    ) -> Result<(), String> {
        let Counter { key, sent, .. } = self;
        let value = call(client, &["GET", key])?.text();
        let value = value.map_or(Ok(0), |text| text.parse::<u64>());
        let value = value.map_err(|error| format!("{key}: {error}"))?;
        let last_by_node = self
            .last_by_node
            .iter()
            .filter(|(by, _)| !killed.contains(**by));
        let floor = last_by_node
            .map(|(_, value)| *value)
            .fold(self.floor, u64::max);
        result.acknowledged += self.acknowledged;
        result.replicated += self.replicated;
        let lost = floor.saturating_sub(value);
        result.lost += lost;
        result.unreplicated_lost +=
            self.unreplicated_lost + self.last.saturating_sub(value.max(floor));
        result.duplicates += value.saturating_sub(*sent);
        if !(floor..=*sent).contains(&value) {
            result.record_violation(|| {
                format!("{key}: value is {value}, expected between {floor} and {sent}")
            });
        }
        Ok(())
    }

    /// Clears the history and deletes the key.
    ///
    /// # Errors
    /// Fails if DEL fails.
    pub(super) fn reset(&mut self, client: &mut Client) -> Result<(), String> {
        *self = Counter {
            key: std::mem::take(&mut self.key),
            ..Counter::default()
        };
        call(client, &["DEL", &self.key]).map(drop)
    }
}

/// Runs a command, converting an error reply to `Err`.
pub(super) fn call(client: &mut Client, request: &[&str]) -> Result<Value, String> {
    let reply = client.call(request);
    match reply.map_err(|error| format!("{request:?}: {error}"))? {
        Value::Error(reason) => Err(format!("{request:?}: {}", String::from_utf8_lossy(&reason))),
        reply => Ok(reply),
    }
}
