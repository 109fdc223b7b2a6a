//! Requests per second and CPU time per request.
//!
//! "Ours" is Almandine, and a "peer" is a Redis or Valkey server that it is compared with.

use super::Failure;
use super::case::{Case, DataEffect, Size};
pub use super::load::Load;
use super::load::{Requests, Sample, Transport, apply};
use super::servers::{Instance, ServerSet};
use super::table::{Table, median, per_second, ratio};

/// Benchmark settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The commands to measure.
    pub cases: Vec<Case>,
    /// The pipeline depths to measure.
    pub pipelines: Vec<usize>,
    /// Value sizes in bytes.
    pub value_sizes: Vec<usize>,
    /// Number of keys.
    pub keys: usize,
    /// Samples per measurement.
    pub rounds: usize,
    /// Client count and durations. `pipelines` overrides its pipeline depth.
    pub load: Load,
    /// Seed for the random keys.
    pub seed: u64,
}

/// Runs `plan` and returns the result table.
pub fn run(
    servers: &ServerSet,
    plan: &Plan,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let mut table = Table::new(headers(servers));
    for (index, value) in plan.value_sizes.iter().enumerate() {
        let size = Size {
            keys: plan.keys,
            value: *value,
            clients: plan.load.clients,
        };
        let mut filled = "";
        for case in &plan.cases {
            if index > 0 && !case.has_value {
                continue;
            }
            if case.data.name != filled {
                filled = case.data.name;
                prepare(servers, *case, size)?;
            }
            let requests = case.requests(size, plan.seed);
            for pipeline in &plan.pipelines {
                let load = Load {
                    pipeline: *pipeline,
                    ..plan.load
                };
                let label = format!("{} of {value} bytes, pipeline {pipeline}", case.name);
                progress(&label);
                let rounds = rounds(servers, plan.rounds, *case, size, load, &requests)?;
                table.row(row(servers, *case, *value, *pipeline, &rounds));
            }
        }
    }
    Ok(table.text())
}

fn prepare(servers: &ServerSet, case: Case, size: Size) -> Result<(), Failure> {
    for instance in &servers.instances {
        let mut client = instance.server.client();
        case.prepare(&mut client, size)
            .map_err(|error| format!("{}: {error}", instance.name))?;
    }
    Ok(())
}

/// Returns the samples, indexed by round and then by server.
fn rounds(
    servers: &ServerSet,
    count: usize,
    case: Case,
    size: Size,
    load: Load,
    requests: &Requests,
) -> Result<Vec<Vec<Sample>>, Failure> {
    let mut rounds = Vec::new();
    let server_count = servers.instances.len();
    for round in 0..count {
        // Rotate the order, because each server inherits the cache state of the previous one.
        let mut samples = Vec::new();
        for at in (0..server_count).map(|position| (position + round) % server_count) {
            let instance = &servers.instances[at];
            if case.effect != DataEffect::None {
                case.prepare(&mut instance.server.client(), size)?;
            }
            let sample = apply(load, requests, &instance.server, Transport::Tcp);
            samples.push(sample.map_err(|error| format!("{}: {error}", instance.name))?);
        }
        samples.rotate_right(round % server_count);
        rounds.push(samples);
    }
    Ok(rounds)
}

fn headers(servers: &ServerSet) -> Vec<String> {
    let mut headers: Vec<String> = ["command", "value", "pipeline"].map(str::to_owned).to_vec();
    for instance in &servers.instances {
        headers.push(format!("{} req/s", instance.name));
        headers.push("us CPU/req".to_owned());
        headers.push("busy".to_owned());
    }
    for ours in servers.instances.iter().filter(|instance| instance.is_ours) {
        headers.push(format!("{} / valkey", ours.name));
        headers.push("/ best peer".to_owned());
    }
    headers
}

fn row(
    servers: &ServerSet,
    case: Case,
    value: usize,
    pipeline: usize,
    rounds: &[Vec<Sample>],
) -> Vec<String> {
    let mut cells = vec![case.name.to_owned()];
    cells.push(match case.has_value {
        true => value.to_string(),
        false => "-".to_owned(),
    });
    cells.push(pipeline.to_string());
    for at in 0..servers.instances.len() {
        let median_of =
            |metric: fn(&Sample) -> f64| median(rounds.iter().map(|round| metric(&round[at])));
        cells.push(per_second(median_of(Sample::rate)));
        cells.push(format!("{:.3}", median_of(Sample::cpu_per_request)));
        cells.push(format!("{:.0} %", median_of(busy)));
    }
    for ours in indexes_of(servers, |instance| instance.is_ours) {
        let valkey = indexes_of(servers, |instance| instance.name.starts_with("valkey"));
        let newest = indexes_of(servers, |instance| {
            instance.name.starts_with("valkey") || instance.name.starts_with("redis-8")
        });
        cells.push(ratio(ratio_to(ours, &valkey, rounds)));
        cells.push(ratio(ratio_to(ours, &newest, rounds)));
    }
    cells
}

/// Returns the median over the rounds of the CPU time of `ours` divided by the lowest among `peers`.
fn ratio_to(ours: usize, peers: &[usize], rounds: &[Vec<Sample>]) -> f64 {
    median(rounds.iter().filter_map(|round| {
        let best = peers.iter().map(|at| round[*at].cpu_per_request());
        let best = best.min_by(f64::total_cmp)?;
        Some(round[ours].cpu_per_request() / best)
    }))
}

fn indexes_of(servers: &ServerSet, wanted: impl Fn(&Instance) -> bool) -> Vec<usize> {
    let instances = servers.instances.iter().enumerate();
    instances
        .filter(|(_, instance)| wanted(instance))
        .map(|(at, _)| at)
        .collect()
}

/// Returns the server's CPU utilization in percent. A value well below 100 suggests that the load generator was the
/// bottleneck.
fn busy(sample: &Sample) -> f64 {
    sample.server_cpu.as_secs_f64() / sample.elapsed.as_secs_f64() * 100.0
}
