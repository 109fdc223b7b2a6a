//! What the clients of a schedule share with its operator.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use almandine_cluster::slot::Slot;
use almandine_tests::resp::{Client, ClientError, Value};

use crate::trials::trial::{Done, OTHER_DB};

/// A hash tag whose slot is empty most of the time, so that moving it deletes no keys.
pub(super) const QUIET_TAG: &str = "{quiet}";
/// Longer than any fault, and shorter than `endpoint-timeout`.
pub(super) const TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Healthy,
    /// A node may be gone, but those that run are prompt.
    Outage,
    /// Like an outage, of the entry node.
    EntryStop,
    /// A request may wait in the network or in a frozen node, as it could on its way to one server.
    Delays,
}

/// Where the clients keep their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keyspace {
    Group,
    Sharded,
    Whole,
}

pub(super) struct Shared {
    pub(super) endpoint: SocketAddr,
    pub(super) oracle: SocketAddr,
    pub(super) keyspace: Keyspace,
    /// The acknowledged messages of each channel.
    pub(super) published: [AtomicU64; 4],
    is_stopped: AtomicBool,
    steps: Mutex<Vec<u64>>,
    phases: Mutex<Vec<Phase>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the trial")
}

impl Shared {
    pub(super) fn new(endpoint: SocketAddr, oracle: SocketAddr, keyspace: Keyspace) -> Shared {
        Shared {
            endpoint,
            oracle,
            keyspace,
            published: Default::default(),
            is_stopped: AtomicBool::new(false),
            steps: Mutex::default(),
            phases: Mutex::new(vec![Phase::Healthy]),
        }
    }

    /// Returns the new client's number.
    pub(super) fn add_client(&self) -> usize {
        let mut steps = lock(&self.steps);
        steps.push(0);
        steps.len() - 1
    }

    /// Records that a client has been served.
    pub(super) fn step(&self, client: usize) {
        lock(&self.steps)[client] += 1;
    }

    pub(super) fn steps(&self) -> Vec<u64> {
        lock(&self.steps).clone()
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    pub(super) fn enter(&self, phase: Phase) {
        lock(&self.phases).push(phase);
    }

    /// Returns a mark for [`Shared::phases_since`].
    pub(super) fn now(&self) -> usize {
        lock(&self.phases).len() - 1
    }

    pub(super) fn phases_since(&self, mark: usize) -> Vec<Phase> {
        lock(&self.phases)[mark..].to_vec()
    }

    /// Returns the database of the first or second mirror. The other clients share that of the first.
    pub(super) fn db(&self, mirror: usize) -> usize {
        match self.keyspace {
            Keyspace::Whole => OTHER_DB,
            Keyspace::Group | Keyspace::Sharded => mirror,
        }
    }

    /// Connects as soon as the entry node runs.
    pub(super) fn connect(&self) -> Client {
        loop {
            if let Ok(mut client) = Client::connect(self.endpoint) {
                client.timeout(TIMEOUT);
                match self.db(0) {
                    0 => return client,
                    db => match client.line(&format!("SELECT {db}")) {
                        Err(ClientError::Closed) => {}
                        reply => {
                            assert_eq!(reply.ok(), Some(Value::ok()), "the reply to SELECT");
                            return client;
                        }
                    },
                }
            }
            sleep_ms(20);
        }
    }

    /// Runs `session` with one connection after another until the schedule ends. Only a fault may close one.
    pub(super) fn keep_connecting(
        &self,
        mut session: impl FnMut(&mut Client) -> Result<(), End>,
    ) -> Done {
        while !self.is_stopped() {
            let mark = self.now();
            match session(&mut self.connect()) {
                Ok(()) => {}
                Err(End::Closed) if self.phases_since(mark) == [Phase::Healthy] => {
                    return Err("a connection was closed without a fault".to_owned());
                }
                Err(End::Closed) => sleep_ms(10),
                Err(End::Wrong(reason)) => return Err(reason),
            }
        }
        Ok(())
    }

    /// Runs requests on a new connection, and again if that closes first. They cannot have been applied then.
    pub(super) fn insist(&self, line: &str) -> Result<Value, End> {
        loop {
            match call(&mut self.connect(), line) {
                Err(End::Closed) => sleep_ms(10),
                result => return result,
            }
        }
    }
}

/// Why a client's session ends.
pub(super) enum End {
    Closed,
    Wrong(String),
}

impl From<ClientError> for End {
    fn from(error: ClientError) -> End {
        match error {
            ClientError::Closed => End::Closed,
            error => End::Wrong(format!("a client got no reply: {error}")),
        }
    }
}

impl From<String> for End {
    fn from(reason: String) -> End {
        End::Wrong(reason)
    }
}

/// Runs a request that must not fail.
pub(super) fn call(client: &mut Client, line: &str) -> Result<Value, End> {
    match client.line(line)? {
        error if error.is_error() => Err(format!("{line} has failed: {:?}", error.text()).into()),
        reply => Ok(reply),
    }
}

pub(super) fn expect(request: &str, reply: &Value, expected: &Value) -> Done {
    match reply == expected {
        true => Ok(()),
        false => Err(format!(
            "{request} returned {} instead of {}",
            show(reply),
            show(expected)
        )),
    }
}

fn show(value: &Value) -> String {
    match (value.text(), value.clone().elements()) {
        (Some(text), _) => text,
        (_, Some(elements)) => {
            format!("[{}]", Vec::from_iter(elements.iter().map(show)).join(", "))
        }
        _ => format!("{value:?}"),
    }
}

pub(super) fn sleep_ms(ms: usize) {
    thread::sleep(Duration::from_millis(ms as u64));
}

pub(super) fn slot(key: &str) -> usize {
    Slot::of(key.as_bytes()).index()
}
