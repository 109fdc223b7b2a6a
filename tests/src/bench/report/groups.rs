//! The latency and the recovery of a primary with two replicas. They and the load generator share all cores.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::super::Failure;
use super::super::deployment::{Deployment, Topology};
use super::super::latency::{self, measure_latencies};
use super::{Column, Plan, Row, Unit, deploy, interleave};
use crate::resp::Client;
use crate::scaling::pause;

const RATE: usize = 5000;
const LARGE_KEYS: usize = 10_000_000;
/// With its key, an entry takes about 120 bytes.
const LARGE_VALUE: usize = 80;

pub(super) fn latencies(columns: &[Column], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let probes = latency::Plan {
        clients: 50,
        rate: RATE,
        time: 4 * plan.time,
        keys: plan.scaled(100_000),
        extra_keys: 0,
        rounds: 1,
        seed: 1,
    };
    let mut groups = deploy(columns, Topology::TwoReplicas)?;
    for group in &groups {
        group.fill(probes.keys, 16)?;
    }
    let samples = interleave(&mut groups, plan.rounds, |group| {
        // The load generator spins, and would keep a server on the same core waiting for a whole time slice.
        let share_core = || {
            thread::yield_now();
            Ok(false)
        };
        let times = measure_latencies(group.primary(), &probes, share_core)?;
        group.settle()?;
        let nanoseconds = [
            times.reads.value_at_quantile(0.5),
            times.reads.value_at_quantile(0.99),
            times.reads.value_at_quantile(0.999),
            times.writes.value_at_quantile(0.5),
            times.writes.value_at_quantile(0.99),
            times.writes.value_at_quantile(0.999),
        ];
        Ok(nanoseconds.map(|it| it as f64 / 1e6))
    })?;
    let names = [
        "GET, median",
        "GET, p99",
        "GET, p99.9",
        "SET, median",
        "SET, p99",
        "SET, p99.9",
    ];
    let rows = names.into_iter().zip(samples);
    Ok(Vec::from_iter(rows.map(|(name, samples)| {
        Row::new(name, Unit::Milliseconds, samples)
    })))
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

pub(super) fn recovery(columns: &[Column], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let (keys, rounds) = (plan.scaled(LARGE_KEYS), plan.rounds);
    let mut groups = deploy(columns, Topology::TwoReplicas)?;
    let empty = write_gaps(&mut groups, rounds)?;
    for group in &groups {
        group.fill(keys, LARGE_VALUE)?;
        group.rewrite_aofs()?;
    }
    let [restarts] = interleave(&mut groups, rounds, |group| {
        let time = under_writes(group.primary().client(), || {
            let started = Instant::now();
            group.restart_replica().map(|()| started.elapsed())
        })?;
        group.settle()?;
        Ok([time.as_secs_f64()])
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
