//! Write outcomes, and verification of a counter against its acknowledged increments.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use almandine_protocol::Value;

use crate::client::Client;
use crate::watch::Watch;

/// The result of checking a node's data against a writer's history.
#[derive(Debug, Default)]
pub struct Found {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Acknowledged writes that are known to have reached a replica.
    pub replicated: u64,
    /// Missing writes that a killed node acknowledged but had not replicated. This loss is permitted.
    pub gone: u64,
    /// Lower bound on the time between the first such write and the killed node's last acknowledgement.
    pub gone_span: Duration,
    /// Missing writes that should have survived.
    pub lost: u64,
    /// Writes that are duplicated or out of order.
    pub duplicates: u64,
    /// Unacknowledged writes that were applied.
    pub unheard: u64,
    /// Unacknowledged writes that were not applied.
    pub unheard_gone: u64,
    /// Description of the first consistency violation.
    pub fault: Option<String>,
}

impl Found {
    pub(super) fn fault(&mut self, what: impl FnOnce() -> String) {
        if self.fault.is_none() {
            self.fault = Some(what());
        }
    }
}

/// The outcome of a write, as observed by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Unknown,
    /// Acknowledged by a node. `at` is a [`WriteProgress`] timestamp.
    Acknowledged {
        by: SocketAddr,
        at: u64,
    },
    Replicated,
}

/// The killed nodes, whose unreplicated writes may be lost.
pub(super) struct Killed<'a> {
    pub(super) addresses: &'a [SocketAddr],
    pub(super) watch: &'a Watch,
    pub(super) shard: usize,
}

impl Killed<'_> {
    pub(super) fn has(&self, address: SocketAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Returns a lower bound on the time from `at` to the last acknowledgement from `by`.
    pub(super) fn span(&self, by: SocketAddr, at: u64) -> Duration {
        let last = self.watch.last_sent(self.shard, by);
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
    kept: u64,
    /// The last value returned by each node.
    heard: BTreeMap<SocketAddr, u64>,
    /// The last value returned by any node.
    last: u64,
    /// Acknowledged increments that were rolled back, detected by a value being returned twice.
    gone: u64,
}

impl Counter {
    pub(super) fn new(tag: &str) -> Counter {
        Counter {
            key: format!("counter:{{{tag}}}"),
            ..Counter::default()
        }
    }

    /// Records an increment with an unknown outcome.
    pub(super) fn unheard(&mut self) {
        self.sent += 1;
    }

    /// Records an acknowledged increment.
    ///
    /// # Errors
    /// Fails if the reply contradicts the history.
    pub(super) fn heard(
        &mut self,
        by: SocketAddr,
        reply: &Value,
        is_replicated: bool,
    ) -> Result<(), String> {
        self.sent += 1;
        let Counter {
            key, sent, kept, ..
        } = &*self;
        let value = reply.integer().and_then(|value| u64::try_from(value).ok());
        let value = value
            .filter(|value| value > kept && value <= sent)
            .ok_or_else(|| format!("{key}: {reply:?}, but {kept} were kept of {sent} sent"))?;
        self.acknowledged += 1;
        self.heard.insert(by, value);
        self.gone += (self.last + 1).saturating_sub(value);
        self.last = value;
        if is_replicated {
            self.replicated += 1;
            self.kept = value;
        }
        Ok(())
    }

    /// Checks the stored value against the acknowledged increments.
    ///
    /// # Errors
    /// Fails if the value cannot be read.
    pub(super) fn compare(
        &self,
        client: &mut Client,
        killed: &Killed<'_>,
        found: &mut Found,
    ) -> Result<(), String> {
        let Counter { key, sent, .. } = self;
        let value = call(client, &["GET", key])?.text();
        let value = value.map_or(Ok(0), |text| text.parse::<u64>());
        let value = value.map_err(|error| format!("{key}: {error}"))?;
        let heard = self.heard.iter().filter(|(by, _)| !killed.has(**by));
        let kept = heard.map(|(_, value)| *value).fold(self.kept, u64::max);
        found.acknowledged += self.acknowledged;
        found.replicated += self.replicated;
        let lost = kept.saturating_sub(value);
        found.lost += lost;
        found.gone += self.gone + self.last.saturating_sub(value.max(kept));
        found.duplicates += value.saturating_sub(*sent);
        if !(kept..=*sent).contains(&value) {
            found.fault(|| format!("{key}: {value}, but {kept} were kept of {sent} sent"));
        }
        Ok(())
    }

    /// Clears the history and deletes the key.
    ///
    /// # Errors
    /// Fails if DEL fails.
    pub(super) fn forget(&mut self, client: &mut Client) -> Result<(), String> {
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
