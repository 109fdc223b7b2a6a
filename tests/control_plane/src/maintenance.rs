//! Maintenance and partial failures from which a deployment must recover without an operator.
//!
//! An impaired node is running but unable to serve.

use almandine_cluster::failover::{Impairment, MinInSync, Settings, ShardSize, Timeout};
use almandine_cluster::location::Location;
use almandine_cluster::machine::{Event, Proposal};
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::{Change, Kind};
use almandine_storage::Rng;

use super::group::SEEDS;
use super::operators::{Operator, is_group_settled};
use super::world::World;
use super::{converge, failovers};

/// Longer than any recovery, and shorter than the time for which the successor of an impaired primary refuses to step
/// down in turn.
const RECOVERY_MS: u64 = 20_000;
/// A host that is down for this long does not return within the schedule.
pub(crate) const FOREVER_MS: u64 = 1_000_000;

/// Runs one schedule and returns its world.
pub(crate) fn run(seed: u64, mut rng: Rng) -> Result<World, String> {
    let scenarios = [
        rolling_replacement,
        zone_outage,
        impaired_primary,
        merge,
        short_timeout,
    ];
    scenarios[rng.below(scenarios.len())](seed, &mut rng)
}

pub(crate) fn wait_for(
    world: &mut World,
    description: &str,
    is_done: impl Fn(&World) -> bool,
) -> Result<(), String> {
    let end = world.now() + RECOVERY_MS;
    while !is_done(world) {
        if world.now() >= end {
            return Err(format!("at {end} ms: timed out waiting for {description}"));
        }
        world.run_for(20)?;
    }
    Ok(())
}

pub(crate) fn primary(world: &World) -> Option<usize> {
    (0..world.len()).find(|&host| world.is_serving(host))
}

/// Returns whether the host would pass `/readyz`.
fn is_ready(world: &World, host: usize) -> bool {
    world.hosts[host].runtime.as_ref().is_some_and(|runtime| {
        let shard = runtime.role().and_then(|role| runtime.shard(role.shard()?));
        let is_in_sync = runtime.data.is_linked()
            && runtime.is_complete()
            && shard.is_some_and(|it| it.may_promote(world.node_id(host)));
        let is_redundant = runtime
            .detector
            .failover()
            .is_some_and(|it| it.availability().has_been_redundant);
        (world.is_serving(host) || is_in_sync) && is_redundant
    })
}

pub(crate) fn wait_until_ready(world: &mut World) -> Result<(), String> {
    wait_for(world, "all running nodes to be ready", |world| {
        let is_running = |host: &usize| {
            world.hosts[*host].machine.is_some() && world.hosts[*host].runtime.is_some()
        };
        (0..world.len())
            .filter(is_running)
            .all(|host| is_ready(world, host))
    })
}

fn settings(rng: &mut Rng) -> Settings {
    Settings {
        min_insync: MinInSync::Fixed(2),
        isr_timeout_ms: 1000,
        ..failovers::settings(rng)
    }
}

/// Forms a one-shard cluster of `hosts`, the first being the primary. It owns the lower (`half` = 0) or upper (1) half
/// of the slots.
fn form_cluster(
    world: &mut World,
    hosts: std::ops::Range<usize>,
    half: usize,
) -> Result<(), String> {
    let (first, primary) = (hosts.start, world.node_id(hosts.start));
    let slots = Slot::all().skip(half * 8192).take(8192).collect();
    world.propose(
        first,
        Proposal::Change(Change::AddSlots {
            node: primary,
            slots,
        }),
    );
    world.run_for(100)?;
    for host in hosts.skip(1) {
        let (client, node) = (world.next_client(), world.node_id(host));
        world.meet(host, first, client);
        wait_for(world, "the node to join", |world| {
            world.member_count(host) > 1
        })?;
        world.propose(host, Proposal::Change(Change::Replicate { node, primary }));
        wait_for(world, "the node to become a replica", |world| {
            world.topology(host).is_some_and(|it| !it.is_primary(node))
        })?;
    }
    Ok(())
}

fn serve(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    world.serve_clients(settings(rng))?;
    world.run_for(3_000)?;
    wait_until_ready(world)
}

pub(crate) fn announce_zones(world: &mut World, zone_of: impl Fn(usize) -> usize) {
    for host in 0..world.len() {
        for other in 0..world.len() {
            let (node, location) = (
                world.node_id(other),
                Location::in_zone(zone_of(other).to_string()),
            );
            world.notify(host, Event::Location { node, location });
        }
    }
}

/// Each node is replaced by an empty one, at the same or another address, as soon as the previous one is ready.
fn rolling_replacement(seed: u64, rng: &mut Rng) -> Result<World, String> {
    let mut world = World::new(seed, &[Kind::Data; SEEDS + 1]);
    let mut operator = Operator::new(&world);
    world.service.settings = Settings {
        shard_size: ShardSize::Group,
        dead_member_timeout_ms: Some(6_000),
        ..settings(rng)
    };
    operator.form(&mut world, rng)?;
    world.run_for(2_000)?;
    let mut idle = SEEDS;
    for _ in 0..3 {
        wait_until_ready(&mut world)?;
        let mut host = (idle + 1 + rng.below(SEEDS)) % world.len();
        if rng.below(2) == 0 {
            operator.retire(&mut world, host, None);
            std::mem::swap(&mut host, &mut idle);
        }
        operator.install_empty(&mut world, host)?;
    }
    wait_for(&mut world, "the removal of dead members", is_group_settled)?;
    world.heal();
    converge(&mut world)?;
    Ok(world)
}

/// One of three zones fails, and later the primary too.
fn zone_outage(seed: u64, rng: &mut Rng) -> Result<World, String> {
    let zones = [
        &[0, 0, 0, 1, 1, 2, 2][..],
        &[0, 0, 0, 1, 2, 2],
        &[0, 1, 1, 1, 2],
    ][rng.below(3)];
    let mut world = World::new(seed, &vec![Kind::Data; zones.len()]);
    form_cluster(&mut world, 0..zones.len(), 0)?;
    announce_zones(&mut world, |host| zones[host]);
    serve(&mut world, rng)?;
    let lost = rng.below(3);
    let (dead, live): (Vec<usize>, Vec<usize>) =
        (0..zones.len()).partition(|&host| zones[host] == lost);
    dead.into_iter()
        .for_each(|host| world.crash(host, FOREVER_MS));
    world.run_for(8_000)?;
    wait_until_ready(&mut world)?;
    if let Some(host) = primary(&world).filter(|_| live.len() >= 3) {
        world.crash(host, FOREVER_MS);
    }
    wait_for(&mut world, "a primary", |world| primary(world).is_some())?;
    Ok(world)
}

fn impair(world: &mut World, host: usize, impairment: Option<Impairment>) {
    world.record_fault(host, RECOVERY_MS);
    if let Some(runtime) = world.runtime(host) {
        runtime.impairment = impairment;
    }
}

/// The primary cannot serve, and may die before it is replaced. Then its successor gets the same fault.
fn impaired_primary(seed: u64, rng: &mut Rng) -> Result<World, String> {
    let mut world = World::new(seed, &[Kind::Data; 3]);
    form_cluster(&mut world, 0..3, 0)?;
    serve(&mut world, rng)?;
    let impairment = [Impairment::Stalled, Impairment::Disk, Impairment::Isolated][rng.below(3)];
    let first = primary(&world).ok_or("no primary")?;
    // In the real server too, writes stop before the loss of the replicas is noticed.
    impair(&mut world, first, Some(Impairment::Stalled));
    world.run_for(100)?;
    impair(&mut world, first, Some(impairment));
    let dies = rng.below(3) == 0;
    if dies {
        world.run_for(3_000)?;
        world.crash(first, 3_000);
    }
    wait_for(&mut world, "a successor", |world| {
        primary(world).is_some_and(|it| it != first)
    })?;
    impair(&mut world, first, None);
    world.heal();
    if let Some(second) = primary(&world).filter(|_| !dies) {
        impair(&mut world, second, Some(Impairment::Stalled));
        world.run_for(RECOVERY_MS / 2)?;
        if primary(&world) != Some(second) {
            return Err("the second primary stepped down without a back-off".to_owned());
        }
        impair(&mut world, second, None);
    }
    converge(&mut world)?;
    Ok(world)
}

/// With a node timeout shorter than the lease, no successor of a partitioned primary is chosen before that lease has ended.
fn short_timeout(seed: u64, rng: &mut Rng) -> Result<World, String> {
    let mut world = World::new(seed, &[Kind::Data; 3]);
    form_cluster(&mut world, 0..3, 0)?;
    serve(&mut world, rng)?;
    world.configure(Settings {
        timeout: Timeout::Fixed,
        node_timeout_ms: 250,
        ..world.service.settings
    });
    for _ in 0..4 {
        let host = primary(&world).ok_or("no primary")?;
        let node = world.node_id(host);
        world.isolate(host, 2_000);
        for _ in 0..600 {
            world.run_for(5)?;
            let is_demoted = |other| world.topology(other).is_some_and(|it| !it.is_primary(node));
            if world.is_serving(host) && (0..world.len()).any(is_demoted) {
                return Err("a primary was replaced while it had its lease".to_owned());
            }
        }
        wait_until_ready(&mut world)?;
    }
    world.heal();
    converge(&mut world)?;
    Ok(world)
}

/// Two clusters with data are merged while nodes crash or are partitioned.
fn merge(seed: u64, rng: &mut Rng) -> Result<World, String> {
    let left = 2 + rng.below(2);
    let all = left + 2 + rng.below(2);
    let mut world = World::new(seed, &vec![Kind::Data; all]);
    form_cluster(&mut world, 0..left, 0)?;
    form_cluster(&mut world, left..all, 1)?;
    serve(&mut world, rng)?;
    let log = |world: &World, host: usize| {
        world.hosts[host]
            .runtime
            .as_ref()
            .map(|it| it.data.log.clone())
            .unwrap_or_default()
    };
    let before = [0, left].map(|host| (host, log(&world, host)));
    world.run_for(200)?;
    world.invariants.is_merging = true;
    for round in 0.. {
        if (0..all).all(|host| world.member_count(host) == all) {
            break;
        } else if round == 40 {
            return Err("the clusters do not merge".to_owned());
        }
        announce_zones(&mut world, |_| 0);
        let client = world.next_client();
        world.meet(rng.below(left), left + rng.below(all - left), client);
        world.run_for(rng.below(600) as u64)?;
        match (
            rng.below(3 + round * round),
            rng.below(all),
            rng.below(2_000) as u64,
        ) {
            (0, host, pause) => world.crash(host, pause),
            (1, host, pause) => world.isolate(host, pause),
            _ => {}
        }
    }
    world.heal();
    converge(&mut world)?;
    match before
        .iter()
        .all(|(host, old)| log(&world, *host).starts_with(old))
    {
        true => Ok(world),
        false => Err("the merge has lost writes".to_owned()),
    }
}
