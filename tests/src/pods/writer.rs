//! A client that appends numbers to a list, following redirections. It never retries a write with an unknown outcome.
//!
//! UNCERTAIN is the error for a write that was executed but may be lost.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use almandine_cluster::slot::Slot;

use crate::process::wait_until;
use crate::resp::{Client, Value};

const PORT: u16 = 6379;
/// Delay between writes, because many nodes share the host's CPUs.
const PAUSE: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than a failover can delay a write.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A writer's live counters.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) acknowledged: AtomicU64,
    /// The longest time between two acknowledgements since the last reset.
    pub(super) gap_ms: AtomicU64,
}

pub(super) struct Writer<'a> {
    /// A Service or a proxy.
    entry: SocketAddr,
    password: &'a str,
    key: String,
    target: SocketAddr,
    client: Option<Client>,
    /// For each number, the node that acknowledged it and when; `None` if the outcome is unknown.
    acks: Vec<Option<(SocketAddr, SystemTime)>>,
}

impl<'a> Writer<'a> {
    /// Creates a writer whose key hashes to range `part` of `parts` equal slot ranges.
    pub(super) fn new(entry: Ipv4Addr, password: &'a str, part: usize, parts: usize) -> Writer<'a> {
        let slots = Slot::all().count();
        let keys = (0..).map(|number| format!("list:{number}"));
        let mut fitting =
            keys.filter(|key| Slot::of(key.as_bytes()).index() * parts / slots == part);
        let entry = SocketAddr::from((entry, PORT));
        Writer {
            entry,
            password,
            key: fitting.next().expect("every slot range has a key"),
            target: entry,
            client: None,
            acks: Vec::new(),
        }
    }

    /// Writes until `stop` is set.
    pub(super) fn write(&mut self, stop: &AtomicBool, progress: &Progress) {
        let mut last = Instant::now();
        while !stop.load(Ordering::SeqCst) {
            let number = self.acks.len().to_string();
            let key = self.key.clone();
            match self.send(&["RPUSH", &key, &number]) {
                // Not executed, so the number can be reused.
                Some(Value::Error(reason)) if !reason.starts_with(b"UNCERTAIN ") => {}
                Some(Value::Integer(_)) => {
                    self.acks.push(Some((self.target, SystemTime::now())));
                    let gap = u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
                    last = Instant::now();
                    progress.gap_ms.fetch_max(gap, Ordering::SeqCst);
                    progress.acknowledged.fetch_add(1, Ordering::SeqCst);
                }
                Some(_) | None => self.acks.push(None),
            }
            wait_until(PAUSE, || stop.load(Ordering::SeqCst));
        }
    }

    /// Verifies the list and returns the number of acknowledged writes.
    ///
    /// # Errors
    /// Fails if a number is lost, duplicated or out of order.
    pub(super) fn check(&mut self) -> Result<u64, String> {
        let key = self.key.clone();
        let mut list = None;
        // Read from the primary, because a replica may be stale.
        wait_until(REPLY_TIMEOUT * 2, || {
            let role = self.send(&["ROLE"]);
            let role = role.and_then(Value::elements);
            let role = role.and_then(|role| role.first()?.text());
            match role.as_deref() {
                Some("master") => {
                    let found = self.send(&["LRANGE", &key, "0", "-1"]);
                    list = found.filter(|found| !found.is_error());
                }
                Some(_) => self.switch_target(None),
                None => {}
            }
            list.is_some()
        });
        let list = list.ok_or(format!("no primary serves {key}"))?;
        let stored = list.elements().unwrap_or_default();
        let stored: Option<Vec<usize>> = stored
            .iter()
            .map(|value| value.text()?.parse().ok())
            .collect();
        let stored = stored.ok_or(format!("{key} holds a value that was never written"))?;
        if let Some(pair) = stored.windows(2).find(|pair| pair[0] >= pair[1]) {
            return Err(format!("{key}: {} is followed by {}", pair[0], pair[1]));
        }
        let acknowledged = self.acks.iter().enumerate();
        let acknowledged = acknowledged.filter_map(|(number, ack)| Some((number, (*ack)?)));
        let is_lost = |(number, _): &(usize, _)| stored.binary_search(number).is_err();
        let lost: Vec<_> = acknowledged.clone().filter(is_lost).collect();
        match lost.first() {
            Some((first, (by, at))) => {
                let at = at.duration_since(UNIX_EPOCH).unwrap_or_default();
                Err(format!(
                    "{key}: {} are lost, the first is {first} of {}, acknowledged by {by} at {:.6}",
                    lost.len(),
                    self.acks.len(),
                    at.as_secs_f64(),
                ))
            }
            None => Ok(acknowledged.count() as u64),
        }
    }

    /// Sends a request and returns `None` if its outcome is unknown. Switches to another pod after an error.
    fn send(&mut self, request: &[&str]) -> Option<Value> {
        let Some(mut client) = self.connected() else {
            self.switch_target(None);
            return Some(Value::Error(b"not connected".to_vec()));
        };
        match client.call(request) {
            Ok(Value::Error(reason)) => {
                self.switch_target(moved_to(&reason));
                Some(Value::Error(reason))
            }
            Ok(reply) => {
                self.client = Some(client);
                Some(reply)
            }
            Err(_) => {
                self.switch_target(None);
                None
            }
        }
    }

    fn connected(&mut self) -> Option<Client> {
        if let Some(client) = self.client.take() {
            return Some(client);
        }
        let target = self.target;
        // A removed host drops packets silently, and a long timeout would delay finding the primary.
        if target != self.entry {
            TcpStream::connect_timeout(&target, CONNECT_TIMEOUT).ok()?;
        }
        let mut client = Client::connect(target).ok()?;
        client.timeout(REPLY_TIMEOUT);
        let reply = client.call(&["AUTH", self.password]).ok()?;
        (!reply.is_error()).then_some(client)
    }

    /// Sends later requests to `redirect`, or else to the entry address.
    fn switch_target(&mut self, redirect: Option<SocketAddr>) {
        self.client = None;
        self.target = redirect.unwrap_or(self.entry);
    }
}

/// The address in `MOVED slot host:port`.
fn moved_to(reason: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(reason).ok()?;
    let address = text.strip_prefix("MOVED ")?.split(' ').nth(1)?;
    address.parse().ok()
}
