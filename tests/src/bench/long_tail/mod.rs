//! Server CPU time per request for every command family, on small and large values.

mod suite;

use std::time::{Duration, Instant};

use self::suite::{Case, Family, Placeholders};
use super::Failure;
use super::servers::{Instance, ServerSet};
use super::table::{Table, median, ratio};
use super::waves::{Batch, wave};
use crate::resp::{Client, Value};
use crate::sys;

/// The built-in cases.
pub const CASES: &str = include_str!("cases.txt");

const PIPELINE: usize = 16;
/// Slow commands use fewer connections, so that a wave fits in a sample.
const MAX_CLIENTS: usize = 16;
/// With a single connection, busy polling would count as the cost of the command.
const MIN_CLIENTS: usize = 2;
/// Requests repeat after this many batches or bytes.
const MAX_BATCHES: usize = 256;
const MAX_BYTES: usize = 4 << 20;

/// Benchmark settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Datasets and cases, in the format of [`CASES`].
    pub suite: String,
    /// Names of families and prefixes of case names. Empty selects all cases.
    pub selection: Vec<String>,
    /// Samples per case and server.
    pub rounds: usize,
    /// Minimum duration of a sample.
    pub time: Duration,
    /// Seed for the random keys.
    pub seed: u64,
}

impl Plan {
    fn selected_families(&self) -> Result<Vec<Family<'_>>, Failure> {
        let mut families = suite::parse(&self.suite)?;
        if self.selection.is_empty() {
            return Ok(families);
        }
        let mut unmatched = self.selection.clone();
        for family in &mut families {
            family.cases.retain(|case| {
                let selects = |name: &String| family.name == name || case.name.starts_with(name);
                unmatched.retain(|name| !selects(name));
                self.selection.iter().any(selects)
            });
        }
        if let Some(name) = unmatched.first() {
            return Err(format!("no family or case matches {name}").into());
        }
        families.retain(|family| !family.cases.is_empty());
        Ok(families)
    }
}

/// Runs `plan` and returns the results, worst ratio first.
pub fn run(
    servers: &ServerSet,
    plan: &Plan,
    mut progress: impl FnMut(&str),
) -> Result<String, Failure> {
    let mut rows = Vec::new();
    for family in plan.selected_families()? {
        progress(family.name);
        let loaded = load(servers, &family, plan)?;
        for case in &family.cases {
            let samples =
                measure(&loaded, case, plan).map_err(|error| format!("{}: {error}", case.name))?;
            rows.push(Row {
                name: case.name,
                samples,
            });
        }
    }
    Ok(report(servers, rows))
}

/// Returns the CPU time of each server in each round, for the first selected case.
pub(super) fn first_case(servers: &ServerSet, plan: &Plan) -> Result<Vec<Vec<f64>>, Failure> {
    let families = plan.selected_families()?;
    let samples = measure(
        &load(servers, &families[0], plan)?,
        &families[0].cases[0],
        plan,
    )?;
    Ok(samples.into_iter().map(|it| it.cpu).collect())
}

/// Loads the family's data into the servers that support it.
fn load<'a, 'b>(
    servers: &'a ServerSet,
    family: &'b Family<'b>,
    plan: &Plan,
) -> Result<Vec<(&'a Instance, Placeholders<'b>)>, Failure> {
    let mut loaded = Vec::new();
    for instance in &servers.instances {
        let result = family.load(&mut instance.server.client(), plan.seed);
        let placeholders =
            if_supported(instance, result).map_err(|error| format!("{}: {error}", family.name))?;
        loaded.extend(placeholders.map(|it| (instance, it)));
    }
    Ok(loaded)
}

/// Returns `None` if a peer lacks a command. Any other error aborts the benchmark.
fn if_supported<T>(instance: &Instance, result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if !instance.is_ours && error.to_string().contains("ERR unknown command") => {
            Ok(None)
        }
        Err(error) => Err(format!("{}: {error}", instance.name).into()),
    }
}

/// One server's CPU time per request in each round, in microseconds.
struct Samples<'a> {
    instance: &'a Instance,
    cpu: Vec<f64>,
}

fn measure<'a>(
    loaded: &[(&'a Instance, Placeholders<'_>)],
    case: &Case<'_>,
    plan: &Plan,
) -> Result<Vec<Samples<'a>>, Failure> {
    let mut samplers = Vec::new();
    for (instance, placeholders) in loaded {
        let sampler = Sampler::new(instance, case, placeholders.clone());
        samplers.extend(if_supported(instance, sampler)?);
    }
    let slowest = samplers
        .iter()
        .map(|it| it.batch_cpu.as_nanos())
        .fold(1, u128::max);
    let clients = usize::try_from(plan.time.as_nanos() / slowest)?.clamp(MIN_CLIENTS, MAX_CLIENTS);
    let count = samplers.len();
    for round in 0..plan.rounds {
        // Rotate the order, because each server inherits the cache state of the previous one.
        for position in 0..count {
            let sampler = &mut samplers[(position + round) % count];
            let name = &sampler.samples.instance.name;
            sampler
                .sample(clients, plan.time)
                .map_err(|error| format!("{name}: {error}"))?;
        }
    }
    Ok(samplers.into_iter().map(|it| it.samples).collect())
}

/// Applies one case to one server.
struct Sampler<'a> {
    clients: Vec<Client>,
    batches: Vec<Batch>,
    /// CPU time of the warm-up batch.
    batch_cpu: Duration,
    samples: Samples<'a>,
}

impl<'a> Sampler<'a> {
    fn new(
        instance: &'a Instance,
        case: &Case<'_>,
        mut placeholders: Placeholders<'_>,
    ) -> Result<Self, Failure> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while batches.len() < MIN_CLIENTS || (batches.len() < MAX_BATCHES && bytes < MAX_BYTES) {
            let mut batch = Batch::default();
            for template in case.templates.repeat(PIPELINE) {
                batch.push(&placeholders.expand(template)?);
            }
            bytes += batch.size();
            batches.push(batch);
        }
        let server = &instance.server;
        let mut clients: Vec<_> = (0..MAX_CLIENTS).map(|_| server.client()).collect();
        wave(
            &mut clients,
            &[(); MAX_CLIENTS].map(|()| Batch::of(&["PING"])),
        )?;
        let before = sys::cpu_time(server.pid())?;
        wave(&mut clients, &batches[..1])?;
        let batch_cpu = sys::cpu_time(server.pid())? - before;
        Ok(Sampler {
            clients,
            batches,
            batch_cpu,
            samples: Samples {
                instance,
                cpu: Vec::new(),
            },
        })
    }

    fn sample(&mut self, clients: usize, time: Duration) -> Result<(), Failure> {
        let pid = self.samples.instance.server.pid();
        let (start, before, mut requests) = (Instant::now(), sys::cpu_time(pid)?, 0);
        for batches in self.batches.chunks(clients).cycle() {
            if wave(&mut self.clients, batches)?
                .iter()
                .flatten()
                .any(is_miss)
            {
                return Err("a reply is null or empty, so the case misses its data".into());
            }
            requests += batches.len() * PIPELINE;
            if start.elapsed() >= time {
                break;
            }
        }
        let cpu = sys::cpu_time(pid)? - before;
        self.samples
            .cpu
            .push(cpu.as_secs_f64() * 1e6 / requests as f64);
        Ok(())
    }
}

fn is_miss(reply: &Value) -> bool {
    reply.is_null() || matches!(reply, Value::Array(elements) if elements.is_empty())
}

struct Row<'a> {
    name: &'a str,
    /// Only the servers that support the case.
    samples: Vec<Samples<'a>>,
}

impl Row<'_> {
    fn cpu(&self, instance: &Instance) -> &[f64] {
        let samples = self
            .samples
            .iter()
            .find(|it| std::ptr::eq(it.instance, instance));
        samples.map_or(&[], |it| &it.cpu)
    }

    /// Returns the median over the rounds of the ratio to the best peer.
    fn ratio(&self, ours: &Instance) -> Option<f64> {
        let peers = self.samples.iter().filter(|it| !it.instance.is_ours);
        let ratios = peers.map(|peer| {
            median(
                self.cpu(ours)
                    .iter()
                    .zip(&peer.cpu)
                    .map(|(ours, peer)| ours / peer),
            )
        });
        ratios.max_by(f64::total_cmp)
    }
}

fn report(servers: &ServerSet, mut rows: Vec<Row<'_>>) -> String {
    let all = &servers.instances;
    let ours: Vec<_> = all.iter().filter(|it| it.is_ours).collect();
    let rank = |row: &Row<'_>| ours.first().and_then(|it| row.ratio(it)).unwrap_or(0.0);
    rows.sort_by(|a, b| rank(b).total_cmp(&rank(a)));

    let mut headers = vec!["case".to_owned()];
    headers.extend(ours.iter().map(|it| format!("{} / best peer", it.name)));
    headers.extend(all.iter().map(|it| format!("{} us", it.name)));
    let mut table = Table::new(headers);
    for row in &rows {
        let ratios = ours.iter().map(|it| row.ratio(it).unwrap_or(f64::NAN));
        let times = all.iter().map(|it| median(row.cpu(it).iter().copied()));
        table.row(std::iter::once(row.name.to_owned()).chain(ratios.chain(times).map(ratio)));
    }
    let mut lines = vec![table.text()];
    for instance in ours {
        let ratios: Vec<f64> = rows.iter().filter_map(|it| it.ratio(instance)).collect();
        let mean = (ratios.iter().map(|it| it.ln()).sum::<f64>() / ratios.len() as f64).exp();
        let above = |limit: f64| ratios.iter().filter(|it| **it > limit).count();
        lines.push(format!(
            "{}: geometric mean {} over {} cases; {} above 1.0, {} above 1.2\n",
            instance.name,
            ratio(mean),
            ratios.len(),
            above(1.0),
            above(1.2)
        ));
    }
    lines.join("\n")
}
