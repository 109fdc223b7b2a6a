//! The CPU time of one server without replicas or files, with the load generator on another core.

use std::time::Duration;

use super::super::case::{Case, Size};
use super::super::load::{Load, Transport, apply};
use super::super::{Failure, ServerSet, ServerSpec, long_tail, mixed};
use super::{Plan, Row, Unit, interleave};

const CLIENTS: usize = 50;
const SEED: u64 = 1;

pub(super) fn cpu_times(specs: &[ServerSpec], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let row = |name: &str, samples| Row::new(name, Unit::Microseconds, samples);
    let mut servers = ServerSet::start(specs, plan.pinning)?;
    let mut rows = Vec::new();
    for name in ["get", "set"] {
        let case: Case = name.parse().map_err(|()| "an unknown case")?;
        let size = Size {
            keys: plan.scaled(1_000_000).max(10_000),
            value: 16,
            clients: CLIENTS,
        };
        for instance in &servers.instances {
            case.prepare(&mut instance.server.client(), size)?;
        }
        let requests = case.requests(size, SEED);
        let load = Load {
            clients: CLIENTS,
            pipeline: 64,
            warm_up: plan.time / 4,
            measured: plan.time,
        };
        let [samples] = interleave(&mut servers.instances, plan.rounds, |it| {
            Ok([apply(load, &requests, &it.server, Transport::Tcp)?.cpu_per_request()])
        })?;
        rows.push(row(
            &format!("{} in pipelines of 64", name.to_uppercase()),
            samples,
        ));
    }
    for (name, case) in [
        ("GET of 16 KiB", "get-large"),
        ("SET of 16 KiB", "set-large"),
        ("INFO", "info"),
        ("DUMP of a hash with 50 fields", "dump-medium"),
    ] {
        let tail = long_tail::Plan {
            suite: long_tail::CASES.to_owned(),
            selection: vec![case.to_owned()],
            rounds: plan.rounds,
            time: plan.time.min(Duration::from_millis(50)),
            seed: SEED,
        };
        rows.push(row(name, long_tail::first_case(&servers, &tail)?));
    }
    drop(servers);
    let [cache, queue] = mixed::samples(specs, plan.pinning, plan.rounds, SEED)?;
    rows.extend([
        row("a lookup in a full cache", cache),
        row("a job of a queue", queue),
    ]);
    Ok(rows)
}
