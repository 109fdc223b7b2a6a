mod actions;
mod candidates;
mod detection;
mod gossip;
mod in_sync;
mod leases;
mod migrations;
mod model;
pub(crate) mod plan;
mod planned;
mod process_exit;
mod progress;
mod reshaping;
mod shutdown;
mod world;

use self::plan::ClusterShape;
use self::world::World;
use super::TwoNodePolicy;

/// Returns a settled cluster with no injected faults. `shards` has the size of each shard; witnesses are voters without
/// data.
fn healthy_cluster(shards: &[usize], witnesses: usize) -> World {
    with_policy(shards, witnesses, TwoNodePolicy::PrimarySurvives)
}

fn with_policy(shards: &[usize], witnesses: usize, policy: TwoNodePolicy) -> World {
    let plan = ClusterShape {
        shards: shards.to_vec(),
        witnesses,
        policy,
    };
    let mut world = World::new(7, &plan);
    world.run(3500);
    assert_eq!(world.violation, None);
    world
}
