//! Requests per second and CPU time per request.

use super::Failure;
use super::case::{Case, Size, Wear};
use super::field::{Field, Runner};
pub use super::load::Load;
use super::load::{Requests, Sample, Way, apply};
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
pub fn run(field: &Field, plan: &Plan, mut tell: impl FnMut(&str)) -> Result<String, Failure> {
    let mut table = Table::new(heads(field));
    for (turn, value) in plan.value_sizes.iter().enumerate() {
        let size = Size {
            keys: plan.keys,
            value: *value,
            clients: plan.load.clients,
        };
        let mut filled = "";
        for case in &plan.cases {
            if turn > 0 && !case.has_value {
                continue;
            }
            if case.data.name != filled {
                filled = case.data.name;
                prepare(field, *case, size)?;
            }
            let requests = case.requests(size, plan.seed);
            for pipeline in &plan.pipelines {
                let load = Load {
                    pipeline: *pipeline,
                    ..plan.load
                };
                let label = format!("{} of {value} bytes, pipeline {pipeline}", case.name);
                tell(&label);
                let rounds = rounds(field, plan.rounds, *case, size, load, &requests)?;
                table.row(row(field, *case, *value, *pipeline, &rounds));
            }
        }
    }
    Ok(table.text())
}

fn prepare(field: &Field, case: Case, size: Size) -> Result<(), Failure> {
    for runner in &field.runners {
        let mut client = runner.server.client();
        case.prepare(&mut client, size)
            .map_err(|error| format!("{}: {error}", runner.name))?;
    }
    Ok(())
}

/// Returns the samples, indexed by round and then by server.
fn rounds(
    field: &Field,
    count: usize,
    case: Case,
    size: Size,
    load: Load,
    requests: &Requests,
) -> Result<Vec<Vec<Sample>>, Failure> {
    let mut rounds = Vec::new();
    let servers = field.runners.len();
    for round in 0..count {
        // Rotate the order, because each server inherits the cache state of the previous one.
        let mut samples = Vec::new();
        for at in (0..servers).map(|place| (place + round) % servers) {
            let runner = &field.runners[at];
            if case.wear != Wear::None {
                case.prepare(&mut runner.server.client(), size)?;
            }
            let sample = apply(load, requests, &runner.server, Way::Tcp);
            samples.push(sample.map_err(|error| format!("{}: {error}", runner.name))?);
        }
        samples.rotate_right(round % servers);
        rounds.push(samples);
    }
    Ok(rounds)
}

fn heads(field: &Field) -> Vec<String> {
    let mut heads: Vec<String> = ["command", "value", "pipeline"].map(str::to_owned).to_vec();
    for runner in &field.runners {
        heads.push(format!("{} req/s", runner.name));
        heads.push("us CPU/req".to_owned());
        heads.push("busy".to_owned());
    }
    for ours in field.runners.iter().filter(|runner| runner.is_ours) {
        heads.push(format!("{} / valkey", ours.name));
        heads.push("/ best peer".to_owned());
    }
    heads
}

fn row(
    field: &Field,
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
    for at in 0..field.runners.len() {
        let of = |figure: fn(&Sample) -> f64| median(rounds.iter().map(|round| figure(&round[at])));
        cells.push(per_second(of(Sample::rate)));
        cells.push(format!("{:.3}", of(Sample::cpu_per_request)));
        cells.push(format!("{:.0} %", of(busy)));
    }
    for ours in places(field, |runner| runner.is_ours) {
        let valkey = places(field, |runner| runner.name.starts_with("valkey"));
        let newest = places(field, |runner| {
            runner.name.starts_with("valkey") || runner.name.starts_with("redis-8")
        });
        cells.push(ratio(ratio_to(ours, &valkey, rounds)));
        cells.push(ratio(ratio_to(ours, &newest, rounds)));
    }
    cells
}

/// Returns the median over the rounds of the CPU time of `ours` divided by the lowest among `peers`.
fn ratio_to(ours: usize, others: &[usize], rounds: &[Vec<Sample>]) -> f64 {
    median(rounds.iter().filter_map(|round| {
        let best = others.iter().map(|at| round[*at].cpu_per_request());
        let best = best.min_by(f64::total_cmp)?;
        Some(round[ours].cpu_per_request() / best)
    }))
}

fn places(field: &Field, wanted: impl Fn(&Runner) -> bool) -> Vec<usize> {
    let runners = field.runners.iter().enumerate();
    runners
        .filter(|(_, runner)| wanted(runner))
        .map(|(at, _)| at)
        .collect()
}

/// Returns the server's CPU utilization in percent. If the load generator's was higher, it was the bottleneck.
fn busy(sample: &Sample) -> f64 {
    sample.server_cpu.as_secs_f64() / sample.elapsed.as_secs_f64() * 100.0
}
