//! A workload client that writes to its shard's current primary and later verifies its writes.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_protocol::Value;

use crate::client::{Client, ClientError};
use crate::history::{Counter, KilledNodes, Verification, WriteOutcome};
use crate::progress::WriteProgress;
use crate::sequence::{Sequence, Workload};
use crate::wait::wait_until;

/// Exceeds the longest write pause during a failover.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts while no node accepts writes.
const RETRY_DELAY: Duration = Duration::from_millis(4);
/// Timeout passed to WAIT, in milliseconds.
const WAIT_TIMEOUT_MS: &str = "100";

/// Writes continuously to one shard and records the outcome of each write.
pub struct Writer {
    sequences: [Sequence; 4],
    counter: Counter,
    route: Route,
}

/// The connection to a shard's current primary.
struct Route {
    shard: usize,
    /// The nodes of the shard.
    addresses: Vec<SocketAddr>,
    /// The node to try next.
    target: SocketAddr,
    client: Option<Client>,
    /// Whether each write is followed by WAIT.
    uses_wait: bool,
    /// Whether acknowledged but unreplicated writes may be lost.
    may_lose: bool,
}

/// The result of one write attempt.
enum Attempt {
    Done {
        is_replicated: bool,
        reply: Value,
    },
    /// The write was definitely not applied.
    Refused(Vec<u8>),
    /// The write may or may not have been applied.
    Indeterminate,
}

impl Writer {
    /// Creates a writer for the shard whose nodes are at `addresses`. The hash tag `tag` must map to one of its slots.
    /// `uses_wait` follows each write with WAIT. Unless `may_lose` is set, every acknowledged write must survive.
    pub fn new(
        shard: usize,
        tag: &str,
        addresses: Vec<SocketAddr>,
        uses_wait: bool,
        may_lose: bool,
    ) -> Writer {
        let workloads = [
            Workload::List,
            Workload::Set,
            Workload::Stream,
            Workload::Script,
        ];
        Writer {
            sequences: workloads.map(|workload| Sequence::new(workload, tag)),
            counter: Counter::new(tag),
            route: Route {
                shard,
                target: addresses[0],
                addresses,
                client: None,
                uses_wait,
                may_lose,
            },
        }
    }

    /// Returns the index of the target shard.
    pub fn shard(&self) -> usize {
        self.route.shard
    }

    /// Writes until `progress` is stopped.
    ///
    /// # Errors
    /// Fails if a reply contradicts an earlier one.
    pub fn write(&mut self, progress: &WriteProgress) -> Result<(), String> {
        while !progress.is_stopped() {
            for sequence in &mut self.sequences {
                self.route.write_next(sequence, progress)?;
            }
            self.route.increment(&mut self.counter, progress)?;
        }
        Ok(())
    }

    /// Checks the node's data against the recorded writes, then clears both. Unreplicated writes acknowledged by a
    /// `killed` node may be missing.
    ///
    /// # Errors
    /// Fails if the data cannot be read or deleted.
    pub fn verify(
        &mut self,
        client: &mut Client,
        progress: &WriteProgress,
        killed: &[SocketAddr],
    ) -> Result<Verification, String> {
        let mut result = Verification::default();
        let killed = KilledNodes {
            addresses: killed,
            progress,
            shard: self.route.shard,
        };
        for sequence in &mut self.sequences {
            sequence.verify(client, &killed, &mut result)?;
            sequence.reset(client)?;
        }
        self.counter.verify(client, &killed, &mut result)?;
        self.counter.reset(client)?;
        Ok(result)
    }
}

impl Route {
    fn write_next(
        &mut self,
        sequence: &mut Sequence,
        progress: &WriteProgress,
    ) -> Result<(), String> {
        let number = sequence.next.to_string();
        while !progress.is_stopped() {
            let by = self.target;
            let request = sequence.request(&number);
            match self.attempt(&request, progress) {
                Attempt::Refused(_) => {}
                Attempt::Indeterminate => return sequence.record(WriteOutcome::Unknown, None),
                Attempt::Done {
                    is_replicated,
                    reply,
                } => {
                    let at = progress.now();
                    let outcome = match is_replicated {
                        true => WriteOutcome::Replicated,
                        false => WriteOutcome::Acknowledged { by, at },
                    };
                    return sequence.record(outcome, Some(&reply));
                }
            }
        }
        Ok(())
    }

    fn increment(&mut self, counter: &mut Counter, progress: &WriteProgress) -> Result<(), String> {
        while !progress.is_stopped() {
            let by = self.target;
            match self.attempt(&["INCR", &counter.key], progress) {
                Attempt::Refused(_) => {}
                Attempt::Indeterminate => {
                    counter.record_unknown();
                    return Ok(());
                }
                Attempt::Done {
                    is_replicated,
                    reply,
                } => return counter.record_ack(by, &reply, is_replicated),
            }
        }
        Ok(())
    }

    /// Tries a write once. On failure, retargets to the redirect address or the next node.
    fn attempt(&mut self, request: &[&str], progress: &WriteProgress) -> Attempt {
        let (sent, by) = (progress.now(), self.target);
        let attempt = match self.take_connection() {
            None => Attempt::Refused(b"no connection".to_vec()),
            Some(mut client) => {
                let attempt = self.send_write(&mut client, request, progress, sent);
                if !matches!(attempt, Attempt::Indeterminate) {
                    self.client = Some(client);
                }
                attempt
            }
        };
        let moved = match &attempt {
            Attempt::Done { .. } => return attempt,
            Attempt::Refused(reason) => moved_to(reason),
            Attempt::Indeterminate => None,
        };
        progress.record_error(self.shard);
        let candidates = self.addresses.iter().copied();
        let next = moved.or_else(|| candidates.cycle().skip_while(|other| *other != by).nth(1));
        self.target = next.unwrap_or(by);
        if self.target != by {
            self.client = None;
        }
        if moved.is_none() {
            wait_until(RETRY_DELAY, || progress.is_stopped());
        }
        attempt
    }

    fn take_connection(&mut self) -> Option<Client> {
        match self.client.take() {
            Some(client) => Some(client),
            None => {
                let mut client = Client::connect(self.target).ok()?;
                client.timeout(REPLY_TIMEOUT);
                // A proxy may accept connections for a dead node; a round trip detects that before a write is left in
                // doubt. This command also makes group replicas reply with REDIRECT.
                client.call(&["CLIENT", "CAPA", "redirect"]).ok()?;
                Some(client)
            }
        }
    }

    fn send_write(
        &self,
        client: &mut Client,
        request: &[&str],
        progress: &WriteProgress,
        sent: u64,
    ) -> Attempt {
        let exchange = |client: &mut Client| -> Result<Value, ClientError> {
            client.send(request)?;
            if self.uses_wait {
                client.send(&["WAIT", "1", WAIT_TIMEOUT_MS])?;
            }
            client.receive()
        };
        let Ok(reply) = exchange(client) else {
            return Attempt::Indeterminate;
        };
        if !reply.is_error() {
            progress.record_ack(self.shard, self.target, sent);
        }
        let confirmations = match self.uses_wait {
            true => client.receive().ok(),
            false => None,
        };
        let is_replicated = confirmations
            .as_ref()
            .and_then(Value::integer)
            .is_some_and(|count| count > 0);
        match reply {
            // UNCERTAIN means that the write ran but was not confirmed as durable, so it may be kept or lost.
            Value::Error(reason) if reason.starts_with(b"UNCERTAIN ") => Attempt::Indeterminate,
            Value::Error(reason) => Attempt::Refused(reason),
            reply => Attempt::Done {
                is_replicated: is_replicated || !self.may_lose,
                reply,
            },
        }
    }
}

/// Parses the address in `MOVED slot host:port` or `REDIRECT host:port`.
fn moved_to(reason: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(reason).ok()?;
    let mut words = text.split(' ');
    let is_redirect = matches!(words.next(), Some("MOVED" | "REDIRECT"));
    words.next_back().filter(|_| is_redirect)?.parse().ok()
}
