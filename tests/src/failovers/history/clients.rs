//! The client threads of a linearizability test. In each round (one fault and its recovery), they read and append to
//! pairs of keys, and record the requests and outcomes of each pair as its history.
//!
//! A client connects to a random node of its shard, checks once with ROLE that it is a primary, and then trusts that connection
//! until it fails, as client libraries do. So some clients stay with a replaced primary while others use its successor.
//! The last two clients of a shard use the endpoint of a random node instead, whatever its role.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::deployment::{Deployment, retry};
use super::operation::{Histories, Operation, Outcome, Request};
use crate::resp::{Client, ClientError, Value};

/// Number of clients per shard.
pub(super) const CLIENTS: usize = REPLY_TIMEOUTS_MS.len();
/// Each client's reply timeout. Some give up on an unresponsive node quickly. The longer ones outlast a primary's wait
/// for its replicas (`ack-timeout`) or a SIGSTOP of the node.
const REPLY_TIMEOUTS_MS: [u64; 6] = [300, 300, 1500, 5000, 1500, 10_000];
/// This client only reads, so it is never blocked by a pending write.
const READER: usize = 3;
const ROLE_TIMEOUT: Duration = Duration::from_millis(300);
/// The longest pause between two requests of a client.
const REQUEST_PAUSE_MAX_MS: usize = 50;
/// Pairs of keys in each shard.
const PAIRS: usize = 2;

/// Sleeps between requests, between polls, or for the duration of a fault.
pub(super) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// The state that the clients of a round share.
pub(super) struct Workload {
    round: usize,
    started: Instant,
    shards: Vec<Shard>,
    histories: Mutex<Histories>,
    is_stopped: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Ports {
    pub(super) node: usize,
    pub(super) own: SocketAddr,
    pub(super) endpoint: SocketAddr,
}

struct Shard {
    /// The hash tag of its keys.
    tag: String,
    nodes: Mutex<Vec<Ports>>,
    acknowledged_writes: AtomicU64,
}

/// Stops the clients when it is dropped, so that a panic cannot leave them running.
pub(super) struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// One client.
struct Session<'a> {
    workload: &'a Workload,
    shard: usize,
    client: usize,
    rng: Rng,
    /// A node that claimed to be the primary, and the connection to it.
    connection: Option<(usize, Client)>,
    sent: usize,
    /// The length of each pair's first key, as this client saw it last.
    lengths: [usize; PAIRS],
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Workload {
    pub(super) fn new(round: usize, deployment: &Deployment) -> Workload {
        let shard = |shard: usize| {
            let members = deployment.fixture.members(shard).iter();
            let nodes = members.map(|number| deployment.ports(*number));
            Shard {
                tag: deployment.fixture.tag(shard, round),
                nodes: Mutex::new(nodes.collect()),
                acknowledged_writes: AtomicU64::new(0),
            }
        };
        Workload {
            round,
            started: Instant::now(),
            shards: (0..deployment.shards).map(shard).collect(),
            histories: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        }
    }

    pub(super) fn stop_on_drop(&self) -> Stop<'_> {
        Stop(&self.is_stopped)
    }

    /// Returns the hash tag of the keys that the clients of `shard` use.
    pub(super) fn tag(&self, shard: usize) -> &str {
        &self.shards[shard].tag
    }

    pub(super) fn add_node(&self, shard: usize, ports: Ports) {
        lock(&self.shards[shard].nodes).push(ports);
    }

    /// How many writes `shard` has acknowledged in this round.
    pub(super) fn acknowledged(&self, shard: usize) -> u64 {
        let count = &self.shards[shard].acknowledged_writes;
        count.load(Ordering::Relaxed)
    }

    pub(super) fn take_histories(&self) -> Histories {
        std::mem::take(&mut lock(&self.histories))
    }

    /// Sends random requests until the workload is stopped. Fails on a reply that the request cannot have.
    pub(super) fn run_client(&self, shard: usize, client: usize, seed: u64) -> Result<(), String> {
        let mut session = self.session(shard, client, seed);
        while !self.is_stopped.load(Ordering::Acquire) {
            let pair = session.rng.below(PAIRS);
            let request = session.random_request(pair);
            session.perform(pair, request)?;
            let pause_ms = session.rng.below(REQUEST_PAUSE_MAX_MS) as u64;
            pause(Duration::from_millis(pause_ms));
        }
        Ok(())
    }

    /// Ends every history with a read of both keys. The clients must have stopped.
    pub(super) fn read_final_values(&self) -> Result<(), String> {
        for shard in 0..self.shards.len() {
            let mut session = self.session(shard, CLIENTS, 0);
            for pair in 0..PAIRS {
                retry(|| {
                    match session.perform(pair, Request::Search)?
                        && session.perform(pair, Request::Mget)?
                    {
                        true => Ok(()),
                        false => Err(format!("shard {shard} does not serve the final read")),
                    }
                })?;
            }
        }
        Ok(())
    }

    pub(super) fn delete_keys(&self) -> Result<(), String> {
        for shard in 0..self.shards.len() {
            let mut session = self.session(shard, CLIENTS, 0);
            let keys = (0..PAIRS).flat_map(|pair| self.keys(shard, pair));
            let command: Vec<String> = ["DEL".to_owned()].into_iter().chain(keys).collect();
            retry(|| {
                let (_, mut connection) = session.connect().ok_or("no primary for DEL")?;
                match connection.call(&command) {
                    Ok(Value::Integer(_)) => Ok(()),
                    other => Err(format!("DEL on shard {shard}: {other:?}")),
                }
            })?;
        }
        Ok(())
    }

    fn session(&self, shard: usize, client: usize, seed: u64) -> Session<'_> {
        Session {
            workload: self,
            shard,
            client,
            rng: Rng::new(seed),
            connection: None,
            sent: 0,
            lengths: [0; PAIRS],
        }
    }

    fn keys(&self, shard: usize, pair: usize) -> [String; 3] {
        let (round, tag) = (self.round, &self.shards[shard].tag);
        [0, 1, 2].map(|key| format!("history:{round}:{{{tag}}}:{pair}:{key}"))
    }

    fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    fn record(&self, shard: usize, pair: usize, operation: Operation) {
        let count = &self.shards[shard].acknowledged_writes;
        count.fetch_add(operation.is_acknowledged_write().into(), Ordering::Relaxed);
        let name = format!("shard-{shard}-pair-{pair}");
        let mut histories = lock(&self.histories);
        histories.entry(name).or_default().push(operation);
    }
}

impl Session<'_> {
    fn random_request(&mut self, pair: usize) -> Request {
        let (key, length) = (self.rng.below(2), self.lengths[pair]);
        match self.rng.below(if self.client == READER { 5 } else { 11 }) {
            0 => Request::Get(key),
            1 => Request::Mget,
            2 => Request::ReadTransaction,
            3 => Request::ReadScript,
            4 => Request::Search,
            5 | 6 => Request::Append(key),
            7 | 8 => Request::AppendTransaction,
            _ => Request::CompareAndAppend { length },
        }
    }

    /// Tries one random node of the shard.
    fn connect(&mut self) -> Option<(usize, Client)> {
        let Ports {
            node,
            own,
            endpoint,
        } = {
            let nodes = lock(&self.workload.shards[self.shard].nodes);
            nodes[self.rng.below(nodes.len())]
        };
        let uses_endpoint = (READER + 1..CLIENTS).contains(&self.client);
        let mut connection = Client::connect(if uses_endpoint { endpoint } else { own }).ok()?;
        connection.timeout(ROLE_TIMEOUT);
        let role = connection.line("ROLE").ok()?.elements()?;
        let timeout_ms = *REPLY_TIMEOUTS_MS
            .get(self.client)
            .unwrap_or(&REPLY_TIMEOUTS_MS[READER]);
        connection.timeout(Duration::from_millis(timeout_ms));
        (role.first() == Some(&Value::bulk("master"))).then_some((node, connection))
    }

    /// Sends a request, if a primary can be found, and records it. Returns whether it completed.
    fn perform(&mut self, pair: usize, request: Request) -> Result<bool, String> {
        let Some((node, mut connection)) = self.connection.take().or_else(|| self.connect()) else {
            return Ok(false);
        };
        let workload = self.workload;
        self.sent += 1;
        let token = format!("<{}.{}>", self.client, self.sent);
        let commands = request.commands(&workload.keys(self.shard, pair), &token);
        let call_us = workload.now_us();
        let reply = connection.pipeline(&commands).map(|mut all| all.pop());
        let return_us = workload.now_us();
        let unexpected = || format!("node {node} replied to {commands:?} with {reply:?}");
        let outcome = match &reply {
            Ok(Some(reply)) => request.outcome(reply).ok_or_else(unexpected)?,
            Ok(None) | Err(ClientError::Malformed(_)) => return Err(unexpected()),
            Err(_) => Outcome::Indeterminate,
        };
        let operation = Operation {
            client: self.client,
            node,
            request,
            token,
            call_us,
            return_us,
            outcome,
        };
        let seen = operation.observation();
        let length =
            seen.and_then(|seen| seen.values[0].as_ref().map(String::len).or(seen.lengths[0]));
        self.lengths[pair] = length.unwrap_or(self.lengths[pair]);
        let is_completed = seen.is_some();
        // Not every application reconnects after an error reply.
        if is_completed || (reply.is_ok() && self.rng.below(4) > 0) {
            self.connection = Some((node, connection));
        }
        workload.record(self.shard, pair, operation);
        Ok(is_completed)
    }
}
