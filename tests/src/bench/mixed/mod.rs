//! Workloads that resemble applications, each on a single server and on a primary with an AOF and a replica.

mod cache;
mod queue;

use std::time::Duration;

pub(super) use self::queue::Queue;
use super::Failure;
use super::servers::{Pinning, ServerSpec};
use super::table::{Table, median, ratio};
use super::waves::call;
use crate::process::{ServerProcess, wait_until};
use crate::sys;

const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const CLIENTS: usize = 16;

/// The clients of an application. Every server receives the same operations.
pub(super) trait Workload: Sized {
    /// The heading of the result table.
    const TITLE: &str;

    /// Connects, and brings the server to its steady state.
    fn start(server: &ServerProcess, seed: u64) -> Result<Self, Failure>;

    /// Runs one round and returns the number of operations.
    fn round(&mut self) -> Result<usize, Failure>;

    /// Checks the server's state, and describes what the rounds achieved.
    fn outcome(&self, server: &ServerProcess) -> Result<String, Failure>;
}

/// Measures all workloads and returns a table for each.
pub fn run(
    specs: &[ServerSpec],
    pinning: Pinning,
    rounds: usize,
    seed: u64,
) -> Result<String, Failure> {
    if let Some(cpu) = pinning.client {
        sys::set_affinity(cpu)?;
    }
    let cache = compare::<cache::Cache>(specs, pinning, rounds, seed)?;
    let queue = compare::<Queue>(specs, pinning, rounds, seed)?;
    Ok(format!("{cache}\n{queue}"))
}

/// Returns the CPU time of each server alone in each round, for the cache and for the job queue.
pub(super) fn samples(
    specs: &[ServerSpec],
    pinning: Pinning,
    rounds: usize,
    seed: u64,
) -> Result<[Vec<Vec<f64>>; 2], Failure> {
    let cache = measure::<cache::Cache>(specs, pinning, false, rounds, seed)?;
    let cache = Vec::from_iter(cache.into_iter().map(|it| it.primary.cpu));
    let queue = measure::<Queue>(specs, pinning, false, rounds, seed)?;
    Ok([cache, queue.into_iter().map(|it| it.primary.cpu).collect()])
}

fn measure<W: Workload>(
    specs: &[ServerSpec],
    pinning: Pinning,
    is_replicated: bool,
    rounds: usize,
    seed: u64,
) -> Result<Vec<Deployment<W>>, Failure> {
    let start = |spec| Deployment::<W>::start(spec, pinning, is_replicated, seed);
    let mut all = specs.iter().map(start).collect::<Result<Vec<_>, _>>()?;
    for round in 0..rounds {
        for position in 0..specs.len() {
            all[(position + round) % specs.len()].sample()?;
        }
    }
    Ok(all)
}

fn compare<W: Workload>(
    specs: &[ServerSpec],
    pinning: Pinning,
    rounds: usize,
    seed: u64,
) -> Result<String, Failure> {
    let mut table = Table::new([
        "setup",
        "server",
        "us CPU",
        "/ best peer",
        "replica us CPU",
        "outcome",
    ]);
    for (setup, is_replicated) in [("alone", false), ("AOF, replica", true)] {
        let all = measure::<W>(specs, pinning, is_replicated, rounds, seed)?;
        let peers = specs.iter().zip(&all).filter(|(spec, _)| !spec.is_ours());
        let best = peers
            .map(|(_, it)| it.primary.median_cpu())
            .fold(f64::NAN, f64::min);
        for (spec, deployment) in specs.iter().zip(&all) {
            let Deployment {
                workload,
                primary,
                replica,
            } = deployment;
            table.row([
                setup.to_owned(),
                spec.name.clone(),
                ratio(primary.median_cpu()),
                ratio(primary.median_cpu() / best),
                ratio(replica.as_ref().map_or(f64::NAN, Node::median_cpu)),
                workload.outcome(&primary.server)?,
            ]);
        }
    }
    Ok(format!("{}\n\n{}", W::TITLE, table.text()))
}

struct Node {
    server: ServerProcess,
    /// CPU time per operation in each round, in microseconds.
    cpu: Vec<f64>,
}

impl Node {
    fn start(spec: &ServerSpec, cpu: Option<usize>, args: &str) -> Result<Node, Failure> {
        let builder = spec.builder.clone().cpu(cpu).args(args.split_whitespace());
        Ok(Node {
            server: builder.run()?,
            cpu: Vec::new(),
        })
    }

    fn median_cpu(&self) -> f64 {
        median(self.cpu.iter().copied())
    }
}

struct Deployment<W> {
    workload: W,
    replica: Option<Node>,
    primary: Node,
}

impl<W: Workload> Deployment<W> {
    fn start(
        spec: &ServerSpec,
        pinning: Pinning,
        is_replicated: bool,
        seed: u64,
    ) -> Result<Self, Failure> {
        // The peers rewrite the AOF in a child process, whose CPU time would be missed. The backlog counts toward
        // `maxmemory`, and its default size differs between servers.
        const REPLICATED: &str = "--appendonly yes --auto-aof-rewrite-percentage 0 \
            --repl-backlog-size 1mb --repl-diskless-sync-delay 0";
        let primary = Node::start(
            spec,
            pinning.server,
            if is_replicated { REPLICATED } else { "" },
        )?;
        let mut replica = None;
        if is_replicated {
            let args = format!("--replicaof 127.0.0.1 {}", primary.server.address().port());
            replica = Some(Node::start(spec, pinning.client, &args)?);
            await_replica(&primary.server)?;
        }
        let workload = W::start(&primary.server, seed)?;
        Ok(Deployment {
            workload,
            replica,
            primary,
        })
    }

    fn sample(&mut self) -> Result<(), Failure> {
        let before = self.cpu_times()?;
        let operations = self.workload.round()?;
        let after = self.cpu_times()?;
        let nodes = std::iter::once(&mut self.primary).chain(&mut self.replica);
        for (node, (before, after)) in nodes.zip(before.into_iter().zip(after)) {
            node.cpu
                .push((after - before).as_secs_f64() * 1e6 / operations as f64);
        }
        Ok(())
    }

    /// Returns the CPU time of each node once the replica has caught up.
    fn cpu_times(&self) -> Result<Vec<Duration>, Failure> {
        if self.replica.is_some() {
            await_replica(&self.primary.server)?;
        }
        let nodes = std::iter::once(&self.primary).chain(&self.replica);
        nodes
            .map(|it| Ok(sys::cpu_time(it.server.pid())?))
            .collect()
    }
}

fn await_replica(primary: &ServerProcess) -> Result<(), Failure> {
    let mut client = primary.client();
    // WAIT covers only the writes on the same connection.
    call(&mut client, &["INCR", "barrier"])?;
    let is_synced = || {
        client
            .line("WAIT 1 1000")
            .is_ok_and(|it| it.integer() == Some(1))
    };
    match wait_until(SYNC_TIMEOUT, is_synced) {
        true => Ok(()),
        false => Err("timed out waiting for the replica".into()),
    }
}
