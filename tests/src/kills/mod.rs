//! Repeatedly kills a node under load with `kill -9`. After a restart it must hold every acknowledged write, and
//! otherwise only writes that were in flight.
//!
//! Each writer appends 0, 1, 2, ... to its own list, set, counter, stream and script-written keys. A history can then
//! be checked in one pass: a gap is a loss, a repeat is a duplicate, and the length must lie between the acknowledged
//! and the sent count. SET and GET would hide such errors.
//!
//! ```text
//!   mod.rs       start, load, kill, restart, compare
//!   writer.rs    a connection that writes as fast as it can
//! ```

mod writer;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use almandine_storage::Rng;

use self::writer::{Recovered, Writer};
use crate::process::{Directory, Server, ServerBuilder, ServerProcess, wait_until};

/// Time allowed for the load to reach the kill point.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The keys are flushed after this many kills, to bound their size.
const KILLS_PER_HISTORY: usize = 5;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// How often the node is killed.
    pub times: usize,
    /// Seed for the kill points and the requests.
    pub seed: u64,
    /// Connections that write.
    pub writers: usize,
    /// Maximum number of acknowledged requests before a kill.
    pub writes_max: u64,
}

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct Report {
    /// How often the node was killed.
    pub kills: usize,
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Unacknowledged writes that were present after the restart.
    pub in_flight: u64,
    /// Rounds in which the log reported a torn AOF tail.
    pub torn: usize,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} kills, {} acknowledged writes, none lost; {} in-flight writes kept, none duplicated; {} torn AOF tails",
            self.kills, self.acknowledged, self.in_flight, self.torn
        )
    }
}

/// Runs `plan`.
///
/// # Errors
/// Fails if a write is lost or duplicated, or if the node does not start.
pub fn run(plan: &Plan, mut progress: impl FnMut(&str)) -> Result<Report, String> {
    let mut rng = Rng::new(plan.seed);
    let (mut report, dir) = (Report::default(), Directory::new());
    let mut writers = Vec::new();
    for kill in 0..plan.times {
        let is_new = kill % KILLS_PER_HISTORY == 0;
        let policy = ["always", "everysec"][kill / KILLS_PER_HISTORY % 2];
        let label = format!("kill {kill}, appendfsync {policy}");
        let mut node = start(&dir, policy).map_err(|error| format!("{label}: {error}"))?;
        let found = compare(&node, &mut writers).map_err(|error| format!("{label}: {error}"))?;
        report.in_flight += found.in_flight;
        if is_new {
            reset_history(&node)?;
            writers = (0..plan.writers).map(Writer::new).collect();
        }
        let writes = 1 + rng.below(plan.writes_max as usize) as u64;
        report.acknowledged += load(&mut node, &mut writers, writes, &mut rng)?;
        report.kills += 1;
        // The log file is shared by all starts.
        report.torn = node
            .log()
            .matches("The AOF ends with an incomplete command")
            .count();
        progress(&format!("{label}: {report}"));
    }
    let node = start(&dir, "always")?;
    report.in_flight += compare(&node, &mut writers)?.in_flight;
    Ok(report)
}

fn start(dir: &Directory, policy: &str) -> Result<ServerProcess, String> {
    ServerBuilder::new(Server::Almandine)
        .args(["--appendonly", "yes", "--appendfsync", policy])
        .dir(dir)
        .run()
        .map_err(|error| error.to_string())
}

fn reset_history(node: &ServerProcess) -> Result<(), String> {
    let flushed = node.client().call(&["FLUSHALL"]);
    flushed.map(drop).map_err(|error| error.to_string())
}

/// All writers write until `writes` requests are acknowledged; then the node is killed. Returns the acknowledged writes.
fn load(
    node: &mut ServerProcess,
    writers: &mut [Writer],
    writes: u64,
    rng: &mut Rng,
) -> Result<u64, String> {
    let (address, acknowledged) = (node.address(), AtomicU64::new(0));
    let is_reached = thread::scope(|scope| {
        let threads: Vec<_> = writers
            .iter_mut()
            .map(|writer| {
                let (thread_rng, acknowledged) = (Rng::new(rng.bits()), &acknowledged);
                scope.spawn(move || writer.write(address, thread_rng, acknowledged))
            })
            .collect();
        let is_reached = wait_until(TIMEOUT, || {
            acknowledged.load(Ordering::Relaxed) >= writes
                || threads.iter().any(|t| t.is_finished())
        });
        node.kill();
        let outcomes = threads.into_iter().map(|thread| thread.join());
        let outcomes: Vec<_> = outcomes
            .map(|outcome| outcome.unwrap_or(Err("panicked".to_owned())))
            .collect();
        outcomes
            .into_iter()
            .collect::<Result<(), String>>()
            .map(|()| is_reached)
    })?;
    match is_reached {
        true => Ok(acknowledged.into_inner()),
        false => Err("timed out waiting for the writes".to_owned()),
    }
}

fn compare(node: &ServerProcess, writers: &mut [Writer]) -> Result<Recovered, String> {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    let mut all = Recovered::default();
    for writer in writers.iter_mut() {
        all.in_flight += writer.compare(&mut client)?.in_flight;
    }
    Ok(all)
}
