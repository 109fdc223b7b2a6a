//! Tests replica migration to orphaned primaries.

use super::super::*;
use super::healthy_cluster;
use super::plan::{node, shard};
use super::world::World;
use crate::id::ShardId;

fn replicas_of(world: &World, shard_number: usize) -> Vec<usize> {
    let topology = world.topology();
    let replicas = topology.replicas(shard(shard_number)).map(|(node, _)| node);
    replicas.filter_map(|node| world.number_of(node)).collect()
}

fn set_barrier(world: &mut World, barrier: Option<u32>) {
    world.migration_barrier = barrier;
    for number in 0..world.hosts.len() {
        let settings = world.settings();
        world.deliver(number, Event::Configure(settings));
    }
}

#[test]
fn moves_replica_to_orphaned_primary() {
    // Hosts 0 to 2 are the first shard, 3 and 4 the second.
    let mut world = healthy_cluster(&[3, 2], 0);
    world.kill(4);
    let took = world.run_until(8000, |world| world.stats.migrations == 1);
    assert!((5000..7000).contains(&took), "{took}");
    assert_eq!(
        (replicas_of(&world, 0), replicas_of(&world, 1)),
        (vec![2], vec![1, 4])
    );
    world.run_until(1000, |world| world.hosts[1].data.is_linked);
    let steps = world.hosts.iter().flat_map(|host| &host.steps);
    let steps = steps.filter(|step| step.stage == Stage::ReplicaMigration);
    let moves: Vec<(ShardId, NodeId)> = steps.map(|step| (step.shard, step.node)).collect();
    assert_eq!(moves, [(shard(1), node(1))]);
    // Nothing moves back when the failed replica returns, and the shard can fail over.
    world.start(4);
    world.run(world.now + 12_000);
    assert_eq!(world.stats.migrations, 1);
    world.kill(3);
    world.run_until(2000, |world| world.primary(1) != 3);
    world.run(world.now + 12_000);
    assert_eq!(
        (world.stats.migrations, replicas_of(&world, 0)),
        (1, vec![2])
    );
}

#[test]
fn respects_migration_barrier() {
    for barrier in [Some(2), None] {
        let mut world = healthy_cluster(&[3, 2], 0);
        set_barrier(&mut world, barrier);
        world.kill(4);
        world.run(world.now + 12_000);
        assert_eq!(world.stats.migrations, 0, "{barrier:?}");
    }
    let mut world = healthy_cluster(&[3, 2], 0);
    set_barrier(&mut world, Some(0));
    world.kill(4);
    world.kill(2);
    world.run_until(8000, |world| world.stats.migrations == 1);
    assert_eq!(replicas_of(&world, 1), [1, 4]);
}

#[test]
fn a_primary_that_never_had_a_replica_is_left_alone() {
    let mut world = healthy_cluster(&[3, 1], 1);
    world.run(world.now + 12_000);
    assert_eq!(world.stats.migrations, 0);
}

#[test]
fn brief_outage_causes_no_migration() {
    let mut world = healthy_cluster(&[3, 2], 0);
    for _ in 0..3 {
        world.kill(4);
        world.run(world.now + 4000);
        world.start(4);
        world.run(world.now + 1500);
    }
    assert_eq!(world.stats.migrations, 0);
}

/// The primary is replaced first; then the new one has no replica, and gets one.
#[test]
fn failover_precedes_migration() {
    let mut world = healthy_cluster(&[3, 2], 0);
    world.kill(3);
    world.run_until(2000, |world| world.serves(4) == Some(shard(1)));
    assert_eq!(world.stats.migrations, 0);
    world.run_until(8000, |world| world.stats.migrations == 1);
    assert_eq!(replicas_of(&world, 1), [1, 3]);
}
