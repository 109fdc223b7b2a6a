//! An application on the endpoint. Its clients never retry or reconnect, so they know which replies are possible.
//!
//! All clients increment the same counters. Such a history is linearizable exactly if the increments return 1, 2, 3, ...
//! once each, and no request sees less than a reply that arrived before it was sent.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::{Client, Value};

const SCRIPT: &str = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}";
const PIPELINE_MAX: usize = 3;

/// Why a client has stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// An error reply, a timeout or a closed connection.
    Error(String),
    /// A reply that shows a lost write, a duplicate or a stale read.
    Anomaly(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Error(reason) => write!(f, "a client got an error: {reason}"),
            Failure::Anomaly(reason) => write!(f, "the history is not linearizable: {reason}"),
        }
    }
}

/// The state that the clients share.
#[derive(Debug)]
pub struct Application {
    slots: Vec<SlotKeys>,
    is_stopped: AtomicBool,
    operations: AtomicU64,
    longest_us: AtomicU64,
}

/// The shared keys with one hash tag.
#[derive(Debug)]
struct SlotKeys {
    tag: String,
    /// Changed by INCR.
    single: Counter,
    /// Two keys that transactions and scripts change together.
    pair: Counter,
}

#[derive(Debug)]
struct Counter {
    keys: Vec<String>,
    increments: Mutex<Increments>,
}

#[derive(Debug, Default)]
struct Increments {
    sent: i64,
    /// The highest value in any reply.
    seen: i64,
    /// Increments have returned all values up to this one, and those in `ahead`.
    contiguous: i64,
    ahead: BTreeSet<i64>,
}

impl Counter {
    fn new(tag: &str, names: &[&str]) -> Counter {
        Counter {
            keys: names
                .iter()
                .map(|name| format!("{{{tag}}}{name}"))
                .collect(),
            increments: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Increments> {
        self.increments
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn expect_increment(&self) -> Expected<'_> {
        let mut increments = self.lock();
        increments.sent += 1;
        Expected::Increment(self, increments.seen + 1)
    }

    fn read(&self) -> Operation<'_> {
        let mut request = vec!["MGET".to_owned()];
        request.extend_from_slice(&self.keys);
        Operation {
            requests: vec![request],
            expected: Expected::Read(self, self.lock().seen),
        }
    }

    /// Returns the value that all keys have in `reply`, if it lies in the possible range.
    fn observe(&self, reply: &Value, least: i64) -> Result<i64, RangeInclusive<i64>> {
        let number = |value: &Value| match value {
            Value::Integer(number) => Some(*number),
            _ if value.is_null() => Some(0),
            _ => value.text()?.parse().ok(),
        };
        let values = match reply {
            Value::Array(values) => BTreeSet::from_iter(values.iter().map(number)),
            value => BTreeSet::from([number(value)]),
        };
        let mut increments = self.lock();
        let possible = least..=increments.sent;
        let value = values.first().copied().flatten();
        let value = value.filter(|value| values.len() == 1 && possible.contains(value));
        increments.seen = increments.seen.max(value.unwrap_or(0));
        value.ok_or(possible)
    }
}

impl Increments {
    /// Returns false if another increment has returned the same value.
    fn claim(&mut self, value: i64) -> bool {
        let is_new = value > self.contiguous && self.ahead.insert(value);
        while self.ahead.remove(&(self.contiguous + 1)) {
            self.contiguous += 1;
        }
        is_new
    }
}

/// Requests whose last reply is checked.
struct Operation<'a> {
    requests: Vec<Vec<String>>,
    expected: Expected<'a>,
}

enum Expected<'a> {
    Exactly(Value),
    /// A new value of the counter, and the least possible one.
    Increment(&'a Counter, i64),
    Read(&'a Counter, i64),
}

impl Operation<'_> {
    fn check(&self, reply: &Value) -> Result<(), Failure> {
        let anomaly = |expected: String| {
            Failure::Anomaly(format!(
                "{:?} returned {reply:?} instead of {expected}",
                self.requests
            ))
        };
        let observe = |counter: &Counter, least| {
            let value = counter.observe(reply, least);
            value.map_err(|possible| anomaly(format!("a value in {possible:?}")))
        };
        match self.expected {
            Expected::Exactly(ref value) if value == reply => Ok(()),
            Expected::Exactly(ref value) => Err(anomaly(format!("{value:?}"))),
            Expected::Read(counter, least) => observe(counter, least).map(drop),
            Expected::Increment(counter, least) => {
                let value = observe(counter, least)?;
                match counter.lock().claim(value) {
                    true => Ok(()),
                    false => Err(anomaly("a value that no other client got".to_owned())),
                }
            }
        }
    }
}

/// One client, and the keys that only it uses: a list, and a string in every slot.
struct Session<'a> {
    slots: &'a [SlotKeys],
    number: usize,
    step: usize,
    pushed: i64,
    popped: i64,
}

impl<'a> Session<'a> {
    fn next(&mut self) -> Operation<'a> {
        const KINDS: usize = 11;
        self.step += 1;
        let SlotKeys { single, pair, .. } = &self.slots[self.step / KINDS % self.slots.len()];
        let own = |slot: &SlotKeys, name: &str| format!("{{{}}}{name}:{}", slot.tag, self.number);
        let list = own(&self.slots[self.number % self.slots.len()], "list");
        let strings = Vec::from_iter(self.slots.iter().map(|slot| own(slot, "string")));
        let operation = |requests: &[&[&str]], expected| Operation {
            requests: Vec::from_iter(
                requests
                    .iter()
                    .map(|words| words.iter().map(|&word| word.to_owned()).collect()),
            ),
            expected,
        };
        let (a, b) = (pair.keys[0].as_str(), pair.keys[1].as_str());
        match self.step % KINDS {
            1 => operation(&[&["INCR", &single.keys[0]]], single.expect_increment()),
            2 | 3 => {
                self.pushed += 1;
                let length = Expected::Exactly(Value::Integer(self.pushed - self.popped));
                operation(&[&["RPUSH", &list, &self.pushed.to_string()]], length)
            }
            4 => operation(
                &[&["MULTI"], &["INCR", a], &["INCR", b], &["EXEC"]],
                pair.expect_increment(),
            ),
            5 => {
                self.popped += 1;
                let element = Value::bulk(self.popped.to_string());
                operation(&[&["LPOP", &list]], Expected::Exactly(element))
            }
            6 => operation(&[&["EVAL", SCRIPT, "2", a, b]], pair.expect_increment()),
            7 => single.read(),
            8 => {
                self.popped += 1;
                let both = [&list, &self.popped.to_string()].map(Value::bulk);
                let both = Expected::Exactly(Value::Array(both.into()));
                operation(&[&["BLPOP", &list, "1"]], both)
            }
            9 => pair.read(),
            10 => {
                let value = self.pushed.to_string();
                let pairs = strings.iter().flat_map(|key| [key.as_str(), &value]);
                let request = Vec::from_iter(["MSET"].into_iter().chain(pairs));
                operation(&[&request], Expected::Exactly(Value::ok()))
            }
            _ => {
                let keys = strings.iter().map(String::as_str);
                let request = Vec::from_iter(["MGET"].into_iter().chain(keys));
                let values = vec![Value::bulk(self.pushed.to_string()); strings.len()];
                operation(&[&request], Expected::Exactly(Value::Array(values)))
            }
        }
    }
}

impl Application {
    /// Uses keys with these hash tags, which must not exist yet.
    pub fn new(tags: impl IntoIterator<Item = String>) -> Application {
        let slot = |tag: String| SlotKeys {
            single: Counter::new(&tag, &["counter"]),
            pair: Counter::new(&tag, &["left", "right"]),
            tag,
        };
        Application {
            slots: tags.into_iter().map(slot).collect(),
            is_stopped: AtomicBool::new(false),
            operations: AtomicU64::new(0),
            longest_us: AtomicU64::new(0),
        }
    }

    /// Runs a client until [`Application::stop`], with a `pause` after each pipeline. Each client needs its own `number`.
    ///
    /// # Errors
    /// Returns the first failure, which stops the other clients too.
    pub fn run(&self, client: &mut Client, number: usize, pause: Duration) -> Result<(), Failure> {
        let mut session = Session {
            slots: &self.slots,
            number,
            step: 0,
            pushed: 0,
            popped: 0,
        };
        for length in (1..=PIPELINE_MAX).cycle() {
            if self.is_stopped() {
                break;
            }
            let operations = Vec::from_iter((0..length).map(|_| session.next()));
            self.perform(client, &operations)
                .inspect_err(|_| self.stop())?;
            std::thread::sleep(pause);
        }
        Ok(())
    }

    fn perform(&self, client: &mut Client, operations: &[Operation<'_>]) -> Result<(), Failure> {
        let requests = Vec::from_iter(operations.iter().flat_map(|it| it.requests.clone()));
        let error = |reason: String| Failure::Error(format!("{requests:?}: {reason}"));
        let sent_at = Instant::now();
        let replies = client.pipeline(&requests);
        let replies = replies.map_err(|reason| error(reason.to_string()))?;
        self.longest_us
            .fetch_max(sent_at.elapsed().as_micros() as u64, Ordering::Relaxed);
        if let Some(reply) = replies.iter().find(|reply| reply.is_error()) {
            return Err(error(reply.text().unwrap_or_default()));
        }
        let mut end = 0;
        for operation in operations {
            end += operation.requests.len();
            operation.check(&replies[end - 1])?;
        }
        self.operations
            .fetch_add(operations.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Reads all counters once more.
    ///
    /// # Errors
    /// Fails if an acknowledged increment is missing, or there are more than were sent.
    pub fn verify(&self, client: &mut Client) -> Result<(), Failure> {
        let counters = self.slots.iter().flat_map(|it| [&it.single, &it.pair]);
        self.perform(client, &Vec::from_iter(counters.map(Counter::read)))
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Returns how many commands, transactions and scripts have had a correct reply.
    pub fn operations(&self) -> u64 {
        self.operations.load(Ordering::Relaxed)
    }

    /// Returns the longest wait for a reply since the previous call.
    pub fn take_longest_wait(&self) -> Duration {
        Duration::from_micros(self.longest_us.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn increment(counter: &Counter) -> Operation<'_> {
        Operation {
            requests: Vec::new(),
            expected: counter.expect_increment(),
        }
    }

    #[test]
    fn concurrent_increments_may_return_in_any_order_but_not_twice() {
        let counter = Counter::new("a", &["counter"]);
        let [first, second, third] = [(); 3].map(|()| increment(&counter));
        assert_eq!(first.check(&Value::Integer(2)), Ok(()));
        assert_eq!(second.check(&Value::Integer(1)), Ok(()));
        assert!(third.check(&Value::Integer(2)).is_err(), "a lost write");
        assert!(third.check(&Value::Integer(4)).is_err(), "a duplicate");
        assert_eq!(third.check(&Value::Integer(3)), Ok(()));
    }

    #[test]
    fn a_read_must_see_earlier_replies_and_whole_transactions() {
        let counter = Counter::new("a", &["left", "right"]);
        let values = |values: [&str; 2]| Value::Array(values.map(Value::bulk).into());
        let (write, concurrent) = (increment(&counter), counter.read());
        assert_eq!(write.check(&values(["1", "1"])), Ok(()));
        assert_eq!(concurrent.check(&values(["0", "0"])), Ok(()));
        assert!(concurrent.check(&values(["1", "0"])).is_err());
        assert!(counter.read().check(&values(["0", "0"])).is_err());
    }
}
