//! Clusters with the default settings of each server.

use std::time::{Duration, Instant};

use almandine_cluster::slot::{SLOTS, Slot};
use almandine_probe::Deployment;

use super::super::{Failure, ServerSpec};
use super::{Plan, Row, Unit, interleave};
use crate::cluster::{self, Cluster};
use crate::process::wait_until;
use crate::scaling::{Dataset, pause};
use crate::sys;

const TIMEOUT: Duration = Duration::from_secs(300);

fn start(spec: &ServerSpec, shards: usize, replicas: usize) -> Result<Cluster, Failure> {
    let plan = cluster::Plan::new().server(spec.server.clone());
    let mut cluster = plan
        .args(&["--repl-diskless-sync-delay", "0"])
        .assign_shards(shards, replicas);
    // The benchmark overloads the host on purpose.
    cluster.allow_any_line("WARN");
    await_replicas(&cluster, shards * replicas)?;
    Ok(cluster)
}

fn await_replicas(cluster: &Cluster, count: usize) -> Result<(), Failure> {
    let is_ok = |node| {
        cluster
            .query(node, "CLUSTER INFO")
            .and_then(|it| it.text())
            .is_some_and(|it| it.contains("state:ok"))
    };
    let is_ready = wait_until(TIMEOUT, || {
        pause(Duration::from_millis(200));
        (0..cluster.count())
            .filter(|&node| cluster.is_replicating(node))
            .count()
            == count
            && (0..cluster.count()).all(is_ok)
    });
    is_ready
        .then_some(())
        .ok_or("the cluster has not become ready".into())
}

fn key_in(slot: usize) -> String {
    let mut keys = (0_u32..).map(|it| format!("probe:{it}"));
    keys.find(|it| Slot::of(it.as_bytes()).index() == slot)
        .expect("every slot has a key")
}

/// Waits until each node accepts a write to its key.
fn await_writes(cluster: &Cluster, mut pending: Vec<(usize, String)>) -> Result<(), Failure> {
    let are_done = wait_until(TIMEOUT, || {
        pending.retain(|(node, key)| {
            cluster
                .query(*node, &format!("INCR {key}"))
                .is_none_or(|it| it.is_error())
        });
        pause(Duration::from_millis(pending.len() as u64 * 5));
        pending.is_empty()
    });
    are_done
        .then_some(())
        .ok_or("a slot accepts no writes".into())
}

fn idle(specs: &[ServerSpec], plan: &Plan) -> Result<[Vec<Vec<f64>>; 2], Failure> {
    let mut clusters = specs
        .iter()
        .map(|spec| start(spec, 3, 1))
        .collect::<Result<Vec<_>, _>>()?;
    let time = 5 * plan.time;
    pause(time);
    interleave(&mut clusters, plan.rounds, |cluster| {
        let nodes = || (0..cluster.count()).map(|node| cluster.node(node));
        let cpu = || {
            nodes()
                .map(|it| sys::cpu_time(it.pid()))
                .sum::<Result<Duration, _>>()
        };
        let before = cpu()?;
        pause(time);
        let bytes: u64 = nodes().map(|it| it.resident_bytes()).sum();
        let totals = [
            (cpu()? - before).div_duration_f64(time) * 100.0,
            bytes as f64 / 1e6,
        ];
        Ok(totals.map(|total| total / cluster.count() as f64))
    })
}

/// Moves all slots but the first and the last to `target`.
fn migrate(cluster: &Cluster, target: usize, slots: &str, key: &str) -> Result<(), Failure> {
    match cluster.node(0).identity().family.as_str() {
        "valkey" => cluster.call_ok(
            1 - target,
            &format!(
                "CLUSTER MIGRATESLOTS SLOTSRANGE {slots} NODE {}",
                cluster.id(target)
            ),
        ),
        _ => cluster.call_ok(target, &format!("CLUSTER MIGRATION IMPORT {slots}")),
    };
    await_writes(cluster, vec![(target, key.to_owned())])
}

fn migrations(
    specs: &[ServerSpec],
    plan: &Plan,
    megabytes: usize,
) -> Result<Vec<Vec<f64>>, Failure> {
    let (slots, key) = (format!("1 {}", SLOTS - 2), key_in(SLOTS - 2));
    // A server frees the moved keys in the background, and refuses the next move until then.
    let await_cleanup = |cluster: &Cluster, source| {
        cluster.wait("the source to drop its keys", |it| {
            it.call(source, "DBSIZE").integer() < Some(1000)
        });
        pause(3 * plan.time);
    };
    let prepare = |spec| -> Result<(Cluster, usize), Failure> {
        let cluster = start(spec, 2, 0)?;
        migrate(&cluster, 0, &format!("{} {}", SLOTS / 2, SLOTS - 2), &key)?;
        await_cleanup(&cluster, 1);
        Dataset::write_sized(&cluster, "data", megabytes, 512);
        Ok((cluster, 0))
    };
    let mut clusters = specs.iter().map(prepare).collect::<Result<Vec<_>, _>>()?;
    let [seconds] = interleave(&mut clusters, plan.rounds, |(cluster, source)| {
        let started = Instant::now();
        migrate(cluster, 1 - *source, &slots, &key)?;
        let seconds = started.elapsed().as_secs_f64();
        await_cleanup(cluster, *source);
        *source = 1 - *source;
        Ok([seconds])
    })?;
    Ok(seconds)
}

/// Kills `victims` primaries at once, and returns the seconds until all their slots accept writes.
fn outages(
    spec: &ServerSpec,
    plan: &Plan,
    shards: usize,
    victims: usize,
) -> Result<Vec<f64>, Failure> {
    let mut cluster = start(spec, shards, 1)?;
    let measure = |_| {
        pause(3 * plan.time);
        // Almandine needs a majority of its voters, and the peers one of their primaries.
        let voters = cluster.query(0, "CLUSTER VOTERS").and_then(|it| {
            it.elements()?
                .into_iter()
                .skip_while(|it| it.bytes() != Some(b"voters"))
                .nth(1)?
                .elements()
        });
        let voters = Vec::from_iter(voters.into_iter().flatten().filter_map(|it| it.text()));
        let pairs = (0..shards).map(|shard| match cluster.is_primary(shard) {
            true => (shard, shard, shard + shards),
            false => (shard, shard + shards, shard),
        });
        let spared = voters.get(2..).unwrap_or_default();
        let pairs = Vec::from_iter(
            pairs
                .filter(|it| !spared.contains(&cluster.id(it.1)))
                .take(victims),
        );
        let writes = Vec::from_iter(
            pairs
                .iter()
                .map(|&(shard, _, replica)| (replica, key_in(shard * SLOTS / shards))),
        );
        let started = Instant::now();
        pairs
            .iter()
            .for_each(|it| cluster.signal(it.1, libc::SIGKILL));
        await_writes(&cluster, writes)?;
        let seconds = started.elapsed().as_secs_f64();
        for (_, primary, _) in pairs {
            cluster.kill(primary);
            cluster.restart(primary)?;
        }
        await_replicas(&cluster, shards).map(|()| seconds)
    };
    (0..plan.rounds).map(measure).collect()
}

pub(super) fn run(specs: &[ServerSpec], plan: &Plan) -> Result<Vec<Row>, Failure> {
    let [cpu, memory] = idle(specs, plan)?;
    let (megabytes, shards) = (plan.scaled(1024), plan.scaled(50).max(4));
    let victims = shards / 3;
    let moves = migrations(specs, plan, megabytes)?;
    // Two such clusters would not fit the host, so these take turns only once.
    let outages = specs
        .iter()
        .map(|spec| outages(spec, plan, shards, victims));
    Ok(vec![
        Row::new("CPU time of an idle node, of six", Unit::Percent, cpu),
        Row::new("its resident memory", Unit::Megabytes, memory),
        Row::new(
            format!("moving {megabytes} MiB of slots at rest"),
            Unit::Seconds,
            moves,
        ),
        Row::new(
            format!("outage when {victims} of {shards} primaries die at once"),
            Unit::Seconds,
            outages.collect::<Result<_, _>>()?,
        ),
    ])
}
