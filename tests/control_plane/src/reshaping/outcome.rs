//! What must hold once migrations and the planner have had time to finish.
//!
//! `Goal` holds the declaration and its progress.

use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::{Goal, MigrationPhase, PlanState, Topology};

use crate::keyspace::slot_of;
use crate::world::World;

/// Checks the cluster against the topology of the host `reference`.
pub(super) fn check_settled(world: &World, reference: usize) -> Result<(), String> {
    let topology = world.topology(reference).ok_or("no node is running")?;
    for migration in topology.migrations().all() {
        if migration.is_active()
            || (migration.phase == MigrationPhase::Failed && migration.last_error.is_none())
        {
            return Err(format!(
                "a migration has not ended with success or a reason: {migration:?}"
            ));
        }
    }
    if let Some(goal) = topology.goal().filter(|goal| !has_layout(topology, goal)) {
        return Err(format!("the layout has not converged: {goal:?}"));
    }
    match (0..world.len()).find(|&host| is_settled(world, host, topology) != Some(true)) {
        Some(host) => Err(format!(
            "host {host} has not settled: {:?}",
            world.hosts[host]
                .runtime
                .as_ref()
                .map(|it| (it.role(), it.authority, &it.data))
        )),
        None => Ok(()),
    }
}

fn has_layout(topology: &Topology, goal: &Goal) -> bool {
    let (report, shards) = (&goal.report, usize::from(goal.layout.primaries));
    // Accept a shard with two nodes in one availability zone: there may be no spare in another zone.
    let lacks_zones = report.state == PlanState::Blocked
        && report
            .blockers
            .iter()
            .all(|it| it.contains("shares its zone"));
    let complete = topology.shards().iter().filter(|&(&id, shard)| {
        (SLOTS / shards..=SLOTS.div_ceil(shards)).contains(&shard.slots.len())
            && topology.replicas(id).count() == usize::from(goal.layout.replicas)
            && goal
                .draining
                .iter()
                .all(|node| topology.members()[node].shard != id)
    });
    (report.state == PlanState::Converged || lacks_zones) && complete.count() == shards
}

/// Whether a stopped host has been forgotten, or a running one has its role and no keys of another shard.
fn is_settled(world: &World, host: usize, topology: &Topology) -> Option<bool> {
    let node = world.node_id(host);
    let Some(own) = world.topology(host) else {
        return Some(topology.member(node).is_none());
    };
    let (runtime, id) = (
        world.hosts[host].runtime.as_ref()?,
        topology.member(node)?.shard,
    );
    let values = world.service.keyspace.as_ref()?.values(&runtime.data.log);
    // Whether a migration has left the key here although another shard owns its slot.
    let is_copy = |key| {
        topology
            .migrations()
            .copied_slots(id)
            .is_some_and(|it| it.contains(slot_of(key)))
    };
    let has_copies = values
        .iter()
        .enumerate()
        .any(|(key, &value)| value > 0 && is_copy(key));
    let is_replicating = runtime.data.is_linked() && topology.shards()[&id].may_promote(node);
    Some(own == topology && !has_copies && (world.is_serving(host) || is_replicating))
}
