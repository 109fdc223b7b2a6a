//! Tests switchovers (CLUSTER FAILOVER without FORCE) and restarts while slots move, or while CLUSTER LAYOUT sets a goal
//! for the numbers of shards and replicas.

use super::super::*;
use super::healthy_cluster;
use super::plan::{node, shard};
use super::world::World;
use crate::id::{ClusterId, MigrationId};
use crate::topology::{
    Admission, Attempt, Change, Confirmed, GoalChange, Layout, MigrationChange, MigrationRequest,
};

fn commit(world: &mut World, changes: impl IntoIterator<Item = Change>) {
    let mut topology = Topology::clone(&world.topology());
    for change in changes {
        topology.apply(&change).expect("the change is valid");
    }
    world.log.push(Arc::new(topology));
}

/// Moves the slot of the second shard to the first. `confirmed` is which of the target's replicas have the keys.
fn migrate(world: &mut World, confirmed: Confirmed) {
    let (id, slots) = (
        MigrationId::new([1; 20]),
        world.topology().shards()[&shard(1)].slots.clone(),
    );
    let attempt = Attempt { id, number: 1 };
    let changes = [
        MigrationChange::Create(vec![MigrationRequest {
            id,
            slots,
            target: node(0),
        }]),
        MigrationChange::Start {
            attempt,
            source: node(2),
            incarnation: 1,
        },
        MigrationChange::Finish {
            attempt,
            confirmed,
            pause_ms: 0,
        },
    ];
    commit(
        world,
        changes.map(|change| Change::Migration { change, at_ms: 0 }),
    );
}

#[test]
fn migration_does_not_prolong_the_pause_of_a_switchover() {
    for (confirmed, primary) in [
        (Confirmed::AllReplicas, 1),
        (Confirmed::ConnectedReplicas, 0),
    ] {
        let mut world = healthy_cluster(&[2, 1], 0);
        world.request_failover(1);
        while world.hosts[1].failover.replica.proposed().is_none() && world.now < 5000 {
            world.run(world.now + 1);
        }
        migrate(&mut world, confirmed);
        world.run_until(500, |world| {
            world.hosts[0].paused.is_none() && world.hosts[1].outcome.is_some()
        });
        assert_eq!((world.primary(0), &world.violation), (primary, &None));
    }
}

#[test]
fn restarted_primary_waits_for_replicas_only_if_its_shard_has_keys() {
    let mut world = healthy_cluster(&[2, 2], 0);
    migrate(&mut world, Confirmed::AllReplicas);
    let change = GoalChange::Declare {
        layout: Layout {
            primaries: 2,
            replicas: 1,
        },
        grace_ms: 0,
        is_paused: false,
    };
    commit(&mut world, [Change::Goal { change, at_ms: 0 }]);
    for (number, accepts) in [(0, false), (2, true)] {
        let (host, now) = (&world.hosts[number], Now::default());
        let view = LogView {
            topology: world.topology(),
            ..host.failover.local.log().cloned().unwrap()
        };
        let mut restarted = Failover::new(host.node, 2, world.settings(), now);
        restarted.handle(now, Event::LogChanged(view));
        let effects = restarted.handle(
            now,
            Event::DataChanged(DataState {
                is_complete: false,
                ..host.data
            }),
        );
        assert_eq!(effects.contains(&Effect::AcceptData), accepts);
    }
}

#[test]
fn forgotten_primary_abandons_its_pending_writes() {
    let mut world = healthy_cluster(&[2], 1);
    let (before, now) = (world.topology(), world.hosts[0].now(world.now));
    let member = before.members()[&node(0)].clone();
    let founder = Admission {
        node: node(0),
        join_seq: member.join_seq,
        kind: member.kind,
        address: member.address,
    };
    let topology =
        Arc::new(before.after_soft_reset(ClusterId::new([1; 20]), shard(0), founder, false));
    let failover = &mut world.hosts[0].failover;
    let view = LogView {
        topology,
        ..failover.local.log().cloned().unwrap()
    };
    assert!(
        failover
            .handle(now, Event::LogChanged(view))
            .contains(&Effect::AbandonPendingWrites)
    );
}
