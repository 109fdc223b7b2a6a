//! Randomized fault schedules. Each ends by healing the cluster and killing a primary once more.

use super::plan::{ClusterShape, shard};
use super::world::*;
use crate::failover::*;

const SEEDS: u64 = 2000;
/// Upper bound on the failover time when a quorum and a replica are available.
const FAILOVER_MAX_MS: u64 = 2000;

fn plan(seed: u64) -> ClusterShape {
    let (shards, witnesses) = match seed % 6 {
        0 => (vec![3], 0),
        1 => (vec![2], 1),
        2 => (vec![2], 3),
        3 => (vec![2, 2], 1),
        4 => (vec![3, 2], 0),
        _ => (vec![2, 2, 2], 0),
    };
    ClusterShape {
        shards,
        witnesses,
        policy: TwoNodePolicy::PrimarySurvives,
    }
}

/// Injects or repairs a random fault.
fn inject_fault(world: &mut World) {
    let hosts = world.hosts.len() as u64;
    let one = world.rng.below(hosts) as usize;
    let other = world.rng.below(hosts) as usize;
    let shards = world.topology().shards().len() as u64;
    let shard_number = world.rng.below(shards.min(2)) as usize;
    let primary = match world.topology().shards().contains_key(&shard(shard_number)) {
        true => world.primary(shard_number),
        false => one,
    };
    match world.rng.below(24) {
        0 | 1 => world.kill(one),
        2 => world.kill(primary),
        3 => world.kill_and_notify(primary),
        4 => world.freeze(one),
        5 => world.freeze(primary),
        6 | 7 if one != other => world.block(one, other),
        8 if one != other => {
            world.block(one, other);
            world.block(other, one);
        }
        // Partition a primary from its peers one at a time.
        9 | 10 if one != primary => {
            world.block(one, primary);
            world.block(primary, one);
            if world.rng.below(2) == 0 {
                world.link(one, primary, false);
                world.link(primary, one, false);
            }
        }
        11 if one != other => {
            world.link(one, other, false);
            let later = world.now + 15;
            world.run(later);
            world.link(one, other, true);
        }
        12 => world.loss_percent = world.rng.below(15),
        13 => world.delay_max = 1 + world.rng.below(60),
        14 => world.is_log_slow = world.rng.below(2) == 0,
        15 => world.request_failover(one),
        16 => world.lose_data(one),
        17 => world.heal(),
        18 => world.toggle_voter(one, 3),
        19 => {
            world.kill(one);
            let later = world.now + world.rng.below(100);
            world.run(later);
            world.start(one);
        }
        20 => world.prepare_shutdown(primary, 5000),
        21 if world.rng.below(2) == 0 => world.abort(one),
        21 => world.deliver(one, Event::CancelShutdown),
        _ => {
            // Restart or thaw the host, or else repair one blocked link.
            match (world.hosts[one].is_alive, world.hosts[one].frozen_at) {
                (false, _) => world.start(one),
                (true, Some(_)) => world.thaw(one),
                _ => drop(world.blocked_links.pop_first()),
            }
        }
    }
}

/// Runs one schedule. The error describes the violated invariant.
fn run_schedule(seed: u64, mutant: Option<Mutant>) -> Result<(Stats, Vec<u64>), String> {
    let plan = plan(seed);
    let mut world = World::new(seed, &plan, mutant);
    world.run(2500);
    while world.now < 6500 && world.violation.is_none() {
        let pause = 10 + world.rng.below(300);
        let next = world.now + pause;
        world.run(next);
        inject_fault(&mut world);
    }
    world.heal();
    world.delay_max = 5;
    for number in 0..world.hosts.len() {
        // Make the first five hosts the voters.
        let is_wanted = number < 5;
        let later = world.now + 100;
        world.run(later);
        if world.voter_sets.contains(world.hosts[number].node) != is_wanted {
            world.toggle_voter(number, 0);
        }
    }
    let settled_at = world.now + 4500;
    world.run(settled_at);
    let mut delays = Vec::new();
    for shard_number in 0..plan.shards.len() {
        let serving: Vec<usize> = (0..world.hosts.len())
            .filter(|&number| world.serves(number) == Some(shard(shard_number)))
            .collect();
        if serving != [world.primary(shard_number)] && mutant.is_none() {
            world.record_violation(format!(
                "shard {shard_number} is served by {serving:?} after healing"
            ));
        }
    }
    let victim = world.primary(0);
    world.kill(victim);
    let killed_at = world.now;
    world.proposed_at.clear();
    world.run(killed_at + FAILOVER_MAX_MS);
    let new_primary = world.primary(0);
    let is_replaced = new_primary != victim && world.serves(new_primary) == Some(shard(0));
    if !is_replaced && mutant.is_none() {
        world.record_violation(format!("host {victim} was killed and has no successor"));
    }
    if let Some(&at) = world.proposed_at.get(&shard(0)) {
        delays.push(at - killed_at);
    }
    match world.violation.take() {
        Some(violation) => Err(format!("seed {seed}: {violation}")),
        None => Ok((world.stats, delays)),
    }
}

/// Runs every second seed, starting at `first`.
fn run_schedules_from(first: u64) {
    let mut stats = Stats::default();
    let mut delays = Vec::new();
    for seed in (first..SEEDS).step_by(2) {
        let (seed_stats, delay) =
            run_schedule(seed, None).unwrap_or_else(|violation| panic!("{violation}"));
        stats.events += seed_stats.events;
        stats.promotions += seed_stats.promotions;
        stats.planned += seed_stats.planned;
        stats.thawed += seed_stats.thawed;
        delays.extend(delay);
    }
    delays.sort_unstable();
    let (median, max) = (delays[delays.len() / 2], delays[delays.len() - 1]);
    assert!(
        median < 600 && max < 800,
        "from the kill to the proposal: {median} ms, {max} ms"
    );
    let has_coverage = stats.promotions > SEEDS / 2 && stats.planned > 10 && stats.thawed > 250;
    assert!(has_coverage, "{stats:?}");
}

#[test]
fn one_primary_per_shard_even_seeds() {
    run_schedules_from(0);
}

/// The seeds are split across two tests so that they run in parallel.
#[test]
fn one_primary_per_shard_odd_seeds() {
    run_schedules_from(1);
}

/// Asserts that some schedule fails when the safety rule `mutant` is disabled.
fn assert_detected(mutant: Mutant) {
    let violation = (0..SEEDS).find_map(|seed| run_schedule(seed, Some(mutant)).err());
    assert!(violation.is_some(), "no schedule detects {mutant:?}");
}

#[test]
fn a_fence_is_needed() {
    assert_detected(Mutant::NoFence);
}

#[test]
fn a_lease_is_needed() {
    assert_detected(Mutant::NoLease);
}

#[test]
fn the_expected_epoch_is_needed() {
    assert_detected(Mutant::AnyEpoch);
}

#[test]
fn a_majority_is_needed() {
    assert_detected(Mutant::NoMajority);
}
