//! A client that appends numbers to a list, following redirections. It never retries a write with an unknown outcome.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use almandine_cluster::slot::Slot;

use super::names::Names;
use crate::process::wait_until;
use crate::resp::{Client, Value};

const PORT: u16 = 6379;
/// Delay between writes, because nine nodes share the host's CPUs.
const PAUSE: Duration = Duration::from_millis(5);
const CONNECTION: Duration = Duration::from_secs(1);
/// Longer than a failover can delay a write.
const REPLY: Duration = Duration::from_secs(10);

/// A writer's live counters.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) acknowledged: AtomicU64,
    /// The longest time between two acknowledgements since the last reset.
    pub(super) gap_ms: AtomicU64,
}

pub(super) struct Writer<'a> {
    names: &'a Names,
    password: &'a str,
    key: String,
    target: Option<SocketAddr>,
    client: Option<Client>,
    /// For each number, the node that acknowledged it and when; `None` if the outcome is unknown.
    fates: Vec<Option<(SocketAddr, SystemTime)>>,
}

impl<'a> Writer<'a> {
    /// Writes to a key of the `part`th of `parts` equal shares of the slots.
    pub(super) fn new(
        names: &'a Names,
        password: &'a str,
        part: usize,
        parts: usize,
    ) -> Writer<'a> {
        let slots = Slot::all().count();
        let keys = (0..).map(|number| format!("list:{number}"));
        let mut fitting =
            keys.filter(|key| Slot::of(key.as_bytes()).index() * parts / slots == part);
        Writer {
            names,
            password,
            key: fitting.next().expect("some key is in every part"),
            target: None,
            client: None,
            fates: Vec::new(),
        }
    }

    /// Writes until `stop` is set.
    pub(super) fn write(&mut self, is_over: &AtomicBool, progress: &Progress) {
        let mut last = Instant::now();
        while !is_over.load(Ordering::SeqCst) {
            let number = self.fates.len().to_string();
            let key = self.key.clone();
            match self.ask(&["RPUSH", &key, &number]) {
                // Not executed, so the number can be reused.
                Some(Value::Error(reason)) if !reason.starts_with(b"UNCERTAIN ") => {}
                Some(Value::Integer(_)) => {
                    self.fates
                        .push(self.target.map(|target| (target, SystemTime::now())));
                    let gap = u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
                    last = Instant::now();
                    progress.gap_ms.fetch_max(gap, Ordering::SeqCst);
                    progress.acknowledged.fetch_add(1, Ordering::SeqCst);
                }
                Some(_) | None => self.fates.push(None),
            }
            wait_until(PAUSE, || is_over.load(Ordering::SeqCst));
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
        wait_until(REPLY * 2, || {
            let role = self.ask(&["ROLE"]);
            let role = role.and_then(Value::elements);
            let role = role.and_then(|role| role.first()?.text());
            match role.as_deref() {
                Some("master") => {
                    let found = self.ask(&["LRANGE", &key, "0", "-1"]);
                    list = found.filter(|found| !found.is_error());
                }
                Some(_) => self.go_on(None),
                None => {}
            }
            list.is_some()
        });
        let list = list.ok_or(format!("nobody answers for {key}"))?;
        let there = list.elements().unwrap_or_default();
        let there: Option<Vec<usize>> = there
            .iter()
            .map(|value| value.text()?.parse().ok())
            .collect();
        let there = there.ok_or(format!("{key} holds what nobody wrote"))?;
        if let Some(pair) = there.windows(2).find(|pair| pair[0] >= pair[1]) {
            return Err(format!("{key}: {} is followed by {}", pair[0], pair[1]));
        }
        let acknowledged = self.fates.iter().enumerate();
        let acknowledged = acknowledged.filter_map(|(number, fate)| Some((number, (*fate)?)));
        let is_lost = |(number, _): &(usize, _)| there.binary_search(number).is_err();
        let lost: Vec<_> = acknowledged.clone().filter(is_lost).collect();
        match lost.first() {
            Some((first, (by, at))) => {
                let at = at.duration_since(UNIX_EPOCH).unwrap_or_default();
                Err(format!(
                    "{key}: {} are lost, the first is {first} of {}, acknowledged by {by} at {:.6}",
                    lost.len(),
                    self.fates.len(),
                    at.as_secs_f64(),
                ))
            }
            None => Ok(acknowledged.count() as u64),
        }
    }

    /// Sends a request and returns `None` if its outcome is unknown. Switches to another pod after an error.
    fn ask(&mut self, request: &[&str]) -> Option<Value> {
        let Some(mut client) = self.connected() else {
            self.go_on(None);
            return Some(Value::Error(b"nobody is there".to_vec()));
        };
        match client.call(request) {
            Ok(Value::Error(reason)) => {
                self.go_on(moved_to(&reason));
                Some(Value::Error(reason))
            }
            Ok(reply) => {
                self.client = Some(client);
                Some(reply)
            }
            Err(_) => {
                self.go_on(None);
                None
            }
        }
    }

    fn connected(&mut self) -> Option<Client> {
        if let Some(client) = self.client.take() {
            return Some(client);
        }
        let target = self.target?;
        // A removed host drops packets silently, and a long timeout would delay finding the primary.
        TcpStream::connect_timeout(&target, CONNECTION).ok()?;
        let mut client = Client::connect(target).ok()?;
        client.timeout(REPLY);
        let answer = client.call(&["AUTH", self.password]).ok()?;
        (!answer.is_error()).then_some(client)
    }

    /// Sends later requests to `redirect`, or else to the next pod in DNS.
    fn go_on(&mut self, there: Option<SocketAddr>) {
        self.client = None;
        let known = self.names.addresses().into_iter();
        let places: Vec<SocketAddr> = known
            .map(|ip| SocketAddr::new(IpAddr::V4(ip), PORT))
            .collect();
        let now = places.iter().position(|place| Some(*place) == self.target);
        let next = now.map_or(0, |now| now + 1);
        self.target = there.or_else(|| places.get(next).or(places.first()).copied());
    }
}

/// The address in `MOVED slot host:port`.
fn moved_to(reason: &[u8]) -> Option<SocketAddr> {
    let text = std::str::from_utf8(reason).ok()?;
    let place = text.strip_prefix("MOVED ")?.split(' ').nth(1)?;
    place.parse().ok()
}
