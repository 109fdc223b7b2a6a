//! Clients that increment and read one counter, each on one node, and the checks of their history.
//!
//! Unlike the ledger's client, they stay with a node that has been replaced, so they see any reply that it should not give.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use almandine_tests::resp::{Client, Value};

use super::super::keys::TAGS;
use super::super::trial::Done;

const PACE: Duration = Duration::from_millis(50);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// No node loses its role and regains it within this time.
const ROUND_TRIP_OF_ROLE: Duration = Duration::from_millis(200);

/// A request that has succeeded.
#[derive(Debug, Clone, Copy)]
struct Operation {
    node: SocketAddr,
    is_increment: bool,
    sent_at: Instant,
    answered_at: Instant,
    value: i64,
}

/// How the clients keep replicas from replying to their reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    /// They send GETEX, which only a primary runs, although it changes nothing without options.
    AsWrites,
    /// They send GET, after `CLIENT CAPA redirect`. Only durable mode makes that linearizable.
    Redirected,
}

#[derive(Clone, Default)]
pub(super) struct Counter {
    /// In the order of their replies.
    operations: Arc<Mutex<Vec<Operation>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Counter {
    /// Starts a client for each node.
    pub(super) fn start(nodes: impl Iterator<Item = SocketAddr>, reads: Reads) -> Counter {
        let counter = Counter::default();
        for node in nodes {
            let shared = counter.clone();
            thread::spawn(move || {
                while shared.is_running() {
                    shared.use_connection(node, reads);
                    thread::sleep(PACE);
                }
            });
        }
        counter
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    fn is_running(&self) -> bool {
        !self.is_stopped.load(Ordering::Relaxed)
    }

    fn use_connection(&self, node: SocketAddr, reads: Reads) {
        let Ok(mut client) = Client::connect(node) else {
            return;
        };
        client.timeout(REPLY_TIMEOUT);
        let read = match reads {
            Reads::AsWrites => "GETEX",
            Reads::Redirected => match client.line("CLIENT CAPA redirect") {
                Ok(reply) if !reply.is_error() => "GET",
                _ => return,
            },
        };
        let commands = ["INCR", read].into_iter().cycle();
        for command in commands.take_while(|_| self.is_running()) {
            if self.call(&mut client, node, command).is_none() {
                return;
            }
            thread::sleep(PACE);
        }
    }

    /// Runs one INCR or GET on a new connection, and returns whether it has succeeded.
    pub(super) fn request(&self, node: SocketAddr, command: &str) -> bool {
        Client::connect(node).is_ok_and(|mut client| {
            client.timeout(REPLY_TIMEOUT);
            let reply = self.call(&mut client, node, command);
            reply.is_some_and(|it| !it.is_error())
        })
    }

    /// Returns the reply, and records it if it is a number.
    fn call(&self, client: &mut Client, node: SocketAddr, command: &str) -> Option<Value> {
        let (key, sent_at) = (format!("{}counter", TAGS[1]), Instant::now());
        let reply = client.call(&[command, &key]).ok()?;
        let number = match reply {
            Value::NilBulk => Some(0),
            _ => reply.integer().or_else(|| reply.text()?.parse().ok()),
        };
        if let Some(value) = number.filter(|_| !reply.is_error()) {
            self.operations().push(Operation {
                node,
                is_increment: command == "INCR",
                sent_at,
                answered_at: Instant::now(),
                value,
            });
        }
        Some(reply)
    }

    fn operations(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.operations.lock().expect("a panic ends the process")
    }

    /// Starts a new history, after a loss of data that the contract permits.
    pub(super) fn forget(&self) {
        self.operations().clear();
    }

    /// Returns the node that has served last, if its request was sent after `time`.
    pub(super) fn last_server(&self, time: Instant) -> Option<SocketAddr> {
        let last = self.operations().last().copied();
        last.filter(|it| it.sent_at > time).map(|it| it.node)
    }

    /// Returns the nodes that have served since `time`, in order, and the longest pause between two replies.
    pub(super) fn service_since(&self, time: Instant) -> (Vec<SocketAddr>, Duration) {
        let (mut nodes, mut longest, mut last) = (Vec::new(), Duration::ZERO, time);
        for operation in self.operations().iter().filter(|it| it.sent_at >= time) {
            nodes.push(operation.node);
            longest = longest.max(operation.answered_at - last);
            last = operation.answered_at;
        }
        nodes.dedup();
        (nodes, longest.max(last.elapsed()))
    }

    /// Fails if a node has served both before and after another one, with no time in between to change roles twice.
    pub(super) fn check_leases(&self) -> Done {
        let operations = self.operations();
        for (index, other) in operations.iter().enumerate() {
            let earlier = operations[..index].iter().rev();
            let mut recent =
                earlier.take_while(|it| other.answered_at - it.answered_at < ROUND_TRIP_OF_ROLE);
            let Some(before) = recent.find(|it| it.node != other.node) else {
                continue;
            };
            let later = operations[index..].iter();
            let mut soon =
                later.take_while(|it| it.answered_at - before.answered_at < ROUND_TRIP_OF_ROLE);
            if soon.any(|it| it.node == before.node && it.sent_at > other.answered_at) {
                return Err(format!(
                    "{} and {} have served at the same time",
                    before.node, other.node
                ));
            }
        }
        Ok(())
    }

    /// Increments that failed may have taken effect, so the values can have gaps. The history is then linearizable if no
    /// two increments return one value, and no operation contradicts one that ended before it began.
    pub(super) fn check_linearizable(&self) -> Done {
        let operations = self.operations();
        let mut increments = Vec::from_iter(
            operations
                .iter()
                .filter(|it| it.is_increment)
                .map(|it| it.value),
        );
        increments.sort_unstable();
        if let Some(twins) = increments.windows(2).find(|it| it[0] == it[1]) {
            return Err(format!(
                "not linearizable: two increments have returned {}",
                twins[0]
            ));
        }
        let mut highest = Vec::with_capacity(operations.len());
        for operation in operations.iter() {
            let ended_before = operations.partition_point(|it| it.answered_at < operation.sent_at);
            let floor = ended_before.checked_sub(1).map_or(0, |last| highest[last]);
            if operation.value < floor + i64::from(operation.is_increment) {
                return Err(format!(
                    "not linearizable: {operation:?} follows the value {floor}"
                ));
            }
            highest.push(
                highest
                    .last()
                    .map_or(operation.value, |&it: &i64| it.max(operation.value)),
            );
        }
        Ok(())
    }
}
