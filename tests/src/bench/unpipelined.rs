//! Wall-clock throughput and latency without pipelining. This catches a server that sleeps too long, which CPU time
//! would not show.
//!
//! "Ours" is Almandine, and a "peer" is a Redis or Valkey server that it is compared with.

use std::time::Duration;

use super::Failure;
use super::case::{Case, Size};
use super::load::{Load, Sample, Transport, apply};
use super::servers::{Instance, ServerSet};
use super::table::{Table, median, per_second, ratio};

/// Benchmark settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The commands to measure.
    pub cases: Vec<Case>,
    /// The connection counts to measure.
    pub clients: Vec<usize>,
    /// How the servers are reached.
    pub transport: Transport,
    /// Number of keys.
    pub keys: usize,
    /// Value size in bytes.
    pub value: usize,
    /// Samples per server, interleaved.
    pub rounds: usize,
    /// How long each server is measured in a round.
    pub time: Duration,
    /// Warm-up time before each sample.
    pub warm_up: Duration,
    /// Seed for the random keys.
    pub seed: u64,
}

/// Minimum throughput relative to `redis-server`. Two runs of one server differ by this much.
const TOLERANCE: f64 = 0.95;

/// Runs `plan` and returns a table of medians.
///
/// # Errors
/// Fails if a server fails, or if Almandine is slower than `redis-server`; the message then includes the table.
pub fn run(
    servers: &ServerSet,
    plan: &Plan,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let headers = [
        "command",
        "clients",
        "server",
        "requests/s",
        "p50 us",
        "p99 us",
        "us CPU/req",
        "ours / peer",
    ];
    let (mut table, mut slower) = (Table::new(headers), Vec::new());
    let size = Size {
        keys: plan.keys,
        value: plan.value,
        clients: plan.clients.iter().copied().max().unwrap_or(1),
    };
    for case in &plan.cases {
        for instance in &servers.instances {
            let mut client = instance.server.client();
            case.prepare(&mut client, size)?;
        }
        let requests = case.requests(size, plan.seed);
        for clients in &plan.clients {
            let load = Load {
                clients: *clients,
                pipeline: 1,
                warm_up: plan.warm_up,
                measured: plan.time,
            };
            let label = format!("{} with {clients} clients", case.name);
            progress(&label);
            let mut samples: Vec<Vec<Sample>> =
                servers.instances.iter().map(|_| Vec::new()).collect();
            for round in 0..plan.rounds {
                for position in 0..samples.len() {
                    // Rotate which server runs first.
                    let at = (position + round) % samples.len();
                    let sample = apply(
                        load,
                        &requests,
                        &servers.instances[at].server,
                        plan.transport,
                    );
                    let name = &servers.instances[at].name;
                    samples[at].push(sample.map_err(|error| format!("{label}, {name}: {error}"))?);
                }
            }
            for row in rows(servers, &samples) {
                if row.is_too_slow {
                    slower.push(format!("{label} {}", row.cells[0]));
                }
                let head = [case.name.to_owned(), clients.to_string()];
                table.row(head.into_iter().chain(row.cells));
            }
        }
    }
    match slower.is_empty() {
        true => Ok(table.text()),
        false => Err(format!(
            "{}\nSLOWER THAN A REQUIRED PEER: {}",
            table.text(),
            slower.join("; ")
        )
        .into()),
    }
}

struct Row {
    cells: Vec<String>,
    /// This server is the baseline, and Almandine is slower than the tolerance allows.
    is_too_slow: bool,
}

fn rows(servers: &ServerSet, samples: &[Vec<Sample>]) -> Vec<Row> {
    let median_of =
        |at: usize, metric: &dyn Fn(&Sample) -> f64| median(samples[at].iter().map(metric));
    let ours = servers
        .instances
        .iter()
        .position(|instance| instance.is_ours);
    let row = |(at, instance): (usize, &Instance)| {
        let rate = median_of(at, &Sample::rate);
        // Compare within each round: a shared host's speed varies more than the servers differ.
        let speedup = ours.map(|ours| {
            let rounds = samples[ours].iter().zip(&samples[at]);
            median(rounds.map(|(ours, other)| ours.rate() / other.rate()))
        });
        Row {
            cells: vec![
                instance.name.clone(),
                per_second(rate),
                format!("{:.0}", median_of(at, &|sample| sample.percentile(50.0))),
                format!("{:.0}", median_of(at, &|sample| sample.percentile(99.0))),
                format!("{:.2}", median_of(at, &Sample::cpu_per_request)),
                speedup.map_or("-".to_owned(), ratio),
            ],
            is_too_slow: instance.name == "redis-7.0"
                && speedup.is_some_and(|speedup| speedup < TOLERANCE),
        }
    };
    servers.instances.iter().enumerate().map(row).collect()
}
