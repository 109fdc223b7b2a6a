//! A primary with two replicas, each with an AOF. They and the load generator share all cores.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::super::case::{fill, value};
use super::super::latency::{self, measure_latencies};
use super::super::replicated::{Deployment, LOADS, Setting};
use super::super::{Failure, ServerSpec};
use super::{Plan, Row, Unit, interleave};
use crate::resp::{Client, encode_request};
use crate::scaling::pause;

const RATE: usize = 5000;
const LARGE_KEYS: usize = 10_000_000;
/// With its key, an entry takes about 120 bytes.
const LARGE_VALUE: usize = 80;

fn start(specs: &[ServerSpec], setting: Setting) -> Result<Vec<Deployment>, Failure> {
    specs
        .iter()
        .map(|spec| Deployment::start(spec, setting))
        .collect()
}

fn load(group: &Deployment, keys: usize, value_bytes: usize) -> Result<(), Failure> {
    let value = value(value_bytes);
    fill(&mut group.primary().client(), keys, |out, number| {
        encode_request(
            &[b"SET", format!("key:{number:012}").as_bytes(), &value],
            out,
        );
    })
}

pub(super) fn writes(specs: &[ServerSpec], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let (mut rates, mut costs) = (Vec::new(), Vec::new());
    for setting in Setting::ALL {
        let mut groups = start(specs, setting)?;
        for (clients, pipeline) in LOADS {
            let [rate, cpu] = interleave(&mut groups, plan.rounds, |it| {
                it.measure((clients, pipeline), plan.time)
            })?;
            let name = match (clients, pipeline) {
                (1, _) => format!("{setting}, 1 client"),
                (_, 1) => format!("{setting}, {clients} clients"),
                _ => format!("{setting}, {clients} pipelines of {pipeline}"),
            };
            costs.push(Row::new(
                format!("CPU time: {name}"),
                Unit::Microseconds,
                cpu,
            ));
            rates.push(Row::new(name, Unit::PerSecond, rate));
        }
    }
    rates.append(&mut costs);
    Ok(rates)
}

pub(super) fn latencies(specs: &[ServerSpec], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let probes = latency::Plan {
        clients: 50,
        rate: RATE,
        time: 4 * plan.time,
        keys: plan.scaled(100_000),
        extra_keys: 0,
        rounds: 1,
        seed: 1,
    };
    let mut rows = Vec::new();
    // With WAIT, a peer's request would not be the same as Almandine's.
    for setting in [Setting::Async, Setting::AlwaysFsync] {
        let mut groups = start(specs, setting)?;
        groups
            .iter()
            .try_for_each(|group| load(group, probes.keys, 16))?;
        let quantiles = interleave(&mut groups, plan.rounds, |it| {
            // The load generator spins, and would keep a server on the same core waiting for a whole time slice.
            let share_core = || {
                thread::yield_now();
                Ok(false)
            };
            let times = measure_latencies(it.primary(), &probes, share_core)?.all;
            Ok([0.5, 0.99, 0.999].map(|quantile| times.value_at_quantile(quantile) as f64 / 1e6))
        })?;
        for (name, samples) in ["median", "p99", "p99.9"].into_iter().zip(quantiles) {
            rows.push(Row::new(
                format!("{setting}, {name}"),
                Unit::Milliseconds,
                samples,
            ));
        }
    }
    Ok(rows)
}

/// Runs `action` while a client writes to the primary, about a thousand times a second.
fn under_writes<T>(mut writer: Client, action: impl FnOnce() -> T) -> T {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) && writer.line("INCR load").is_ok() {
                pause(Duration::from_millis(1));
            }
        });
        let result = action();
        is_done.store(true, Ordering::Relaxed);
        result
    })
}

/// The peers need Sentinel to fail over, so they have no samples.
fn write_gaps(groups: &mut [Deployment], rounds: usize) -> Result<Vec<Vec<f64>>, Failure> {
    let measure = |group: &mut Deployment| -> Result<Vec<f64>, Failure> {
        let gaps = (0..rounds).map_while(|_| group.fail_over().transpose());
        gaps.map(|gap| Ok(gap?.as_secs_f64() * 1e3)).collect()
    };
    groups.iter_mut().map(measure).collect()
}

pub(super) fn recovery(specs: &[ServerSpec], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let (keys, rounds) = (plan.scaled(LARGE_KEYS), plan.rounds);
    let mut groups = start(specs, Setting::Async)?;
    let empty = write_gaps(&mut groups, rounds)?;
    for group in &groups {
        load(group, keys, LARGE_VALUE)?;
        group.rewrite_aofs()?;
    }
    let [restarts] = interleave(&mut groups, rounds, |group| {
        under_writes(group.primary().client(), || {
            let started = Instant::now();
            group
                .restart_replica()
                .map(|()| [started.elapsed().as_secs_f64()])
        })
    })?;
    let size = format!("{} million keys", keys as f64 / 1e6);
    Ok(vec![
        Row::new(
            "write gap after `kill -9`, without keys",
            Unit::Milliseconds,
            empty,
        ),
        Row::new(
            format!("the same with {size}"),
            Unit::Milliseconds,
            write_gaps(&mut groups, rounds)?,
        ),
        Row::new(
            format!("restart of a replica with {size}"),
            Unit::Seconds,
            restarts,
        ),
    ])
}
