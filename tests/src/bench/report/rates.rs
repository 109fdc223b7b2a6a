//! Requests per second under the loads of applications. The servers and the load generator share all cores.

use std::fmt;
use std::time::{Duration, Instant};

use almandine_storage::Rng;

use super::super::Failure;
use super::super::case::value;
use super::super::deployment::{Deployment, Topology, key};
use super::super::load::{Load, ReplyShape, Requests, Transport, apply};
use super::super::mixed::{Queue, Workload};
use super::{Column, Plan, Row, Unit, deploy, interleave};
use crate::resp::encode_request;

const KEYS: usize = 100_000;
const SMALL_VALUE: usize = 16;
/// Few enough that rewrites are quick, and keep the AOFs small.
const LARGE_KEYS: usize = 1000;
const LARGE_VALUE: usize = 16 * 1024;
const SEED: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Sets,
    MostlyReads,
    EndpointSets,
    LargeSets,
}

#[derive(Debug, Clone, Copy)]
struct Traffic {
    kind: Kind,
    clients: usize,
    pipeline: usize,
}

/// The large values come last, because they would slow down the rewrites of the other rows.
const TRAFFIC: [Traffic; 7] = [
    Traffic::new(Kind::Sets, 1, 1),
    Traffic::new(Kind::Sets, 50, 1),
    Traffic::new(Kind::Sets, 50, 16),
    Traffic::new(Kind::MostlyReads, 50, 1),
    Traffic::new(Kind::MostlyReads, 50, 16),
    Traffic::new(Kind::EndpointSets, 50, 1),
    Traffic::new(Kind::LargeSets, 50, 1),
];

impl Traffic {
    const fn new(kind: Kind, clients: usize, pipeline: usize) -> Traffic {
        Traffic {
            kind,
            clients,
            pipeline,
        }
    }

    fn requests(self, keys: usize) -> Requests {
        let (count, value) = match self.kind {
            Kind::LargeSets => (LARGE_KEYS, value(LARGE_VALUE)),
            Kind::Sets | Kind::MostlyReads | Kind::EndpointSets => (keys, value(SMALL_VALUE)),
        };
        let mut rng = Rng::new(SEED);
        Requests::encode(count, true, |out, number| {
            if self.kind == Kind::MostlyReads && rng.below(10) != 0 {
                encode_request(&["GET", &key(rng.below(keys))], out);
                ReplyShape::BULK
            } else {
                encode_request::<&[u8]>(&[b"SET", key(number).as_bytes(), &value], out);
                ReplyShape::STATUS
            }
        })
    }

    /// Returns requests per second, and the CPU time per request of all servers in microseconds.
    fn measure(
        self,
        deployment: &Deployment,
        requests: &Requests,
        time: Duration,
    ) -> Result<[f64; 2], Failure> {
        let load = Load {
            clients: self.clients,
            pipeline: self.pipeline,
            warm_up: Duration::ZERO,
            // A second of large values can be a gigabyte in each AOF.
            measured: if self.kind == Kind::LargeSets {
                time / 2
            } else {
                time
            },
        };
        let transport = match deployment.endpoint() {
            Some(endpoint) if self.kind == Kind::EndpointSets => Transport::Via(endpoint),
            _ => Transport::Tcp,
        };
        let before = deployment.cpu_time()?;
        let sample = apply(load, requests, deployment.primary(), transport)?;
        // Asynchronous replicas may not have done their share yet.
        deployment.await_replication()?;
        let spent = (deployment.cpu_time()? - before).as_secs_f64() * 1e6;
        deployment.settle()?;
        Ok([sample.rate(), spent / sample.requests as f64])
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            Kind::Sets => "SET",
            Kind::MostlyReads => "90 % reads",
            Kind::EndpointSets => "SET via the endpoint (peers: direct)",
            Kind::LargeSets => "SET of 16 KiB",
        })?;
        match (self.clients, self.pipeline) {
            (1, 1) => f.write_str(", 1 client"),
            (clients, 1) => write!(f, ", {clients} clients"),
            (clients, pipeline) => write!(f, ", {clients} pipelines of {pipeline}"),
        }
    }
}

/// Measures jobs per second. A round has a fixed number of jobs.
fn job_queue(deployments: &[Deployment], rounds: usize) -> Result<Row, Failure> {
    let mut queues = Vec::new();
    for deployment in deployments {
        queues.push((deployment, Queue::start(deployment.primary(), SEED)?));
        deployment.settle()?;
    }
    let [rates] = interleave(&mut queues, rounds, |(deployment, queue)| {
        let started = Instant::now();
        let jobs = queue.round()?;
        let rate = jobs as f64 / started.elapsed().as_secs_f64();
        // Fails if a job was lost.
        queue.outcome(deployment.primary())?;
        deployment.settle()?;
        Ok([rate])
    })?;
    Ok(Row::new("jobs of a queue", Unit::PerSecond, rates))
}

pub(super) fn run(
    columns: &[Column],
    plan: &Plan,
    topology: Topology,
) -> Result<Vec<Row>, Failure> {
    let keys = plan.scaled(KEYS).max(LARGE_KEYS);
    let mut deployments = deploy(columns, topology)?;
    for deployment in &deployments {
        deployment.fill(keys, SMALL_VALUE)?;
    }
    let (mut rows, mut costs) = (Vec::new(), Vec::new());
    for traffic in TRAFFIC {
        if traffic.kind == Kind::EndpointSets && topology == Topology::OneNode {
            continue;
        }
        let requests = traffic.requests(keys);
        let [rates, cpu] = interleave(&mut deployments, plan.rounds, |it| {
            traffic.measure(it, &requests, plan.time)
        })
        .map_err(|error| format!("{traffic}: {error}"))?;
        rows.push(Row::new(traffic.to_string(), Unit::PerSecond, rates));
        if traffic.kind == Kind::Sets {
            costs.push(Row::new(
                format!("CPU time: {traffic}"),
                Unit::Microseconds,
                cpu,
            ));
        }
    }
    rows.push(job_queue(&deployments, plan.rounds)?);
    rows.append(&mut costs);
    Ok(rows)
}
