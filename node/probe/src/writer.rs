//! A workload client that follows its shard's primary and later verifies its writes.

use std::net::SocketAddr;
use std::time::Duration;

use almandine_protocol::Value;

use crate::client::{Client, ClientError};
use crate::history::{Counter, Fate, Found, Killed};
use crate::numbers::{Numbers, Shape};
use crate::wait::wait_until;
use crate::watch::Watch;

/// Exceeds the longest write pause during a failover.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts while no node accepts writes.
const PAUSE: Duration = Duration::from_millis(4);
/// Timeout passed to WAIT, in milliseconds.
const CONFIRMATION_MS: &str = "100";

/// Writes continuously to one shard and records the outcome of each write.
pub struct Writer {
    numbers: [Numbers; 4],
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
    is_careful: bool,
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
    Broken,
}

impl Writer {
    /// Creates a writer for the shard whose nodes are at `addresses`. The hash tag `tag` must map to one of its slots.
    /// `uses_wait` follows each write with WAIT. Unless `may_lose` is set, every acknowledged write must survive.
    pub fn new(
        shard: usize,
        tag: &str,
        addresses: Vec<SocketAddr>,
        is_careful: bool,
        may_lose: bool,
    ) -> Writer {
        let shapes = [Shape::List, Shape::Set, Shape::Stream, Shape::Group];
        Writer {
            numbers: shapes.map(|shape| Numbers::new(shape, tag)),
            counter: Counter::new(tag),
            route: Route {
                shard,
                target: addresses[0],
                addresses,
                client: None,
                is_careful,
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
    pub fn write(&mut self, watch: &Watch) -> Result<(), String> {
        while !watch.is_over() {
            for numbers in &mut self.numbers {
                self.route.put(numbers, watch)?;
            }
            self.route.count(&mut self.counter, watch)?;
        }
        Ok(())
    }

    /// Checks the node's data against the recorded writes, then clears both. Unreplicated writes acknowledged by a
    /// `killed` node may be missing.
    ///
    /// # Errors
    /// Fails if the data cannot be read or deleted.
    pub fn compare(
        &mut self,
        client: &mut Client,
        watch: &Watch,
        killed: &[SocketAddr],
    ) -> Result<Found, String> {
        let mut found = Found::default();
        let killed = Killed {
            addresses: killed,
            watch,
            shard: self.route.shard,
        };
        for numbers in &mut self.numbers {
            numbers.compare(client, &killed, &mut found)?;
            numbers.forget(client)?;
        }
        self.counter.compare(client, &killed, &mut found)?;
        self.counter.forget(client)?;
        Ok(found)
    }
}

impl Route {
    fn put(&mut self, numbers: &mut Numbers, watch: &Watch) -> Result<(), String> {
        let number = numbers.next.to_string();
        while !watch.is_over() {
            let by = self.target;
            let request = numbers.request(&number);
            match self.attempt(&request, watch) {
                Attempt::Refused(_) => {}
                Attempt::Broken => return numbers.note(Fate::Unknown, None),
                Attempt::Done {
                    is_replicated,
                    reply,
                } => {
                    let at = watch.now();
                    let fate = match is_replicated {
                        true => Fate::Replicated,
                        false => Fate::Acknowledged { by, at },
                    };
                    return numbers.note(fate, Some(&reply));
                }
            }
        }
        Ok(())
    }

    fn count(&mut self, counter: &mut Counter, watch: &Watch) -> Result<(), String> {
        while !watch.is_over() {
            let by = self.target;
            match self.attempt(&["INCR", &counter.key], watch) {
                Attempt::Refused(_) => {}
                Attempt::Broken => {
                    counter.unheard();
                    return Ok(());
                }
                Attempt::Done {
                    is_replicated,
                    reply,
                } => return counter.heard(by, &reply, is_replicated),
            }
        }
        Ok(())
    }

    /// Tries a write once. On failure, retargets to the redirect address or the next node.
    fn attempt(&mut self, request: &[&str], watch: &Watch) -> Attempt {
        let (sent, by) = (watch.now(), self.target);
        let attempt = match self.connected() {
            None => Attempt::Refused(b"no connection".to_vec()),
            Some(mut client) => {
                let attempt = self.ask(&mut client, request, watch, sent);
                if !matches!(attempt, Attempt::Broken) {
                    self.client = Some(client);
                }
                attempt
            }
        };
        let moved = match &attempt {
            Attempt::Done { .. } => return attempt,
            Attempt::Refused(reason) => moved_to(reason),
            Attempt::Broken => None,
        };
        watch.failed(self.shard);
        let others = self.addresses.iter().copied();
        let next = moved.or_else(|| others.cycle().skip_while(|other| *other != by).nth(1));
        self.target = next.unwrap_or(by);
        if self.target != by {
            self.client = None;
        }
        if moved.is_none() {
            wait_until(PAUSE, || watch.is_over());
        }
        attempt
    }

    fn connected(&mut self) -> Option<Client> {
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

    fn ask(&self, client: &mut Client, request: &[&str], watch: &Watch, sent: u64) -> Attempt {
        let exchange = |client: &mut Client| -> Result<Value, ClientError> {
            client.send(request)?;
            if self.is_careful {
                client.send(&["WAIT", "1", CONFIRMATION_MS])?;
            }
            client.receive()
        };
        let Ok(reply) = exchange(client) else {
            return Attempt::Broken;
        };
        if !reply.is_error() {
            watch.acknowledged(self.shard, self.target, sent);
        }
        let confirmations = match self.is_careful {
            true => client.receive().ok(),
            false => None,
        };
        let is_replicated = confirmations
            .as_ref()
            .and_then(Value::integer)
            .is_some_and(|count| count > 0);
        match reply {
            Value::Error(reason) if reason.starts_with(b"UNCERTAIN ") => Attempt::Broken,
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
    let is_named = matches!(words.next(), Some("MOVED" | "REDIRECT"));
    words.next_back().filter(|_| is_named)?.parse().ok()
}
