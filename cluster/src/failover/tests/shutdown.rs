//! Tests the switchover before shutdown: the primary offers its role to a replica, which runs a planned failover.

use std::sync::Arc;

use super::super::{Event, Priority, ShutdownOutcome};
use super::healthy_cluster;
use super::plan::{node, shard};
use super::world::World;
use crate::topology::{AckMode, Change, InSync, Topology};

const TIMEOUT_MS: u64 = 10_000;

/// Starts a shutdown switchover and returns its duration and outcome.
fn shut_down(world: &mut World, number: usize, timeout_ms: u64) -> (u64, ShutdownOutcome) {
    world.prepare_shutdown(number, timeout_ms);
    let took = world.run_until(timeout_ms + 1000, |world| {
        world.hosts[number].shutdown_outcome.is_some()
    });
    (
        took,
        world.hosts[number]
            .shutdown_outcome
            .expect("the switchover has finished"),
    )
}

#[test]
fn hands_over_before_shutdown() {
    for (shards, witnesses) in [([2], 0), ([2], 1), ([3], 0)] {
        let mut world = healthy_cluster(&shards, witnesses);
        let (took, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
        let next = world.primary(0);
        assert_eq!(outcome, ShutdownOutcome::Replaced(node(next)));
        assert!(took < 500 && next != 0, "{took}");
        world.run_until(500, |world| world.serves(next).is_some());
        assert_eq!((world.stats.planned, world.stats.promotions), (1, 0));
        world.kill(0);
        world.run(world.now + 3000);
        assert!(world.serves(next).is_some() && world.primary(0) == next);
        assert_eq!(world.stats.promotions, 0);
    }
}

#[test]
fn offers_respect_replica_priority() {
    let mut world = healthy_cluster(&[3], 0);
    world.hosts[2].data.priority = Priority::Fit(10);
    world.hosts[1].data.priority = Priority::Never;
    world.run(world.now + 300);
    let (_, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
    assert_eq!(outcome, ShutdownOutcome::Replaced(node(2)));
    let mut world = healthy_cluster(&[3], 0);
    world.hosts[1].data.priority = Priority::Never;
    world.hosts[2].data.priority = Priority::Never;
    world.run(world.now + 300);
    let (took, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
    let reason = "no replica is in sync and eligible for promotion";
    assert_eq!((outcome, took), (ShutdownOutcome::Failed(reason), 0));
    assert!(world.primary(0) == 0 && world.serves(0).is_some());
}

/// Commits an in-sync set for the first shard.
fn set_in_sync(world: &mut World, numbers: &[usize]) {
    let mut topology = Topology::clone(&world.topology());
    let state = &topology.shards()[&shard(0)];
    let change = Change::SetInSync(InSync {
        shard: shard(0),
        expected_epoch: state.epoch,
        expected_revision: state.revision,
        ack_mode: AckMode::Durable,
        replicas: numbers.iter().map(|&number| node(number)).collect(),
    });
    topology.apply(&change).expect("the in-sync set is valid");
    world.log.push(Arc::new(topology));
}

#[test]
fn waits_for_replica_joining_in_sync_set() {
    let mut world = healthy_cluster(&[2], 1);
    set_in_sync(&mut world, &[]);
    world.run(world.now + 300);
    world.prepare_shutdown(0, TIMEOUT_MS);
    world.run(world.now + 1000);
    assert_eq!(world.hosts[0].shutdown_outcome, None);
    set_in_sync(&mut world, &[1]);
    world.run_until(1000, |world| world.hosts[0].shutdown_outcome.is_some());
    assert_eq!(
        world.hosts[0].shutdown_outcome,
        Some(ShutdownOutcome::Replaced(node(1)))
    );
}

#[test]
fn returns_at_once_if_switchover_is_impossible() {
    let mut world = healthy_cluster(&[1], 2);
    let (took, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
    let reason = "the shard has no replica";
    assert_eq!((outcome, took), (ShutdownOutcome::Failed(reason), 0));
    let mut world = healthy_cluster(&[2], 1);
    let (took, outcome) = shut_down(&mut world, 1, TIMEOUT_MS);
    assert_eq!(
        (outcome, took),
        (ShutdownOutcome::NotNeeded, 0),
        "a replica needs no switchover"
    );
    for number in [1, 2] {
        world.kill(number);
    }
    world.run(world.now + 600);
    let (took, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
    let reason = "no quorum is reachable, so a promotion cannot be committed";
    assert_eq!((outcome, took), (ShutdownOutcome::Failed(reason), 0));
}

#[test]
fn tries_next_replica_if_first_lags() {
    let mut world = healthy_cluster(&[3], 0);
    world.hosts[1].data.priority = Priority::Fit(1);
    world.run(world.now + 300);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    let (took, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
    assert_eq!(outcome, ShutdownOutcome::Replaced(node(2)));
    assert!(took > 4800, "{took}");
}

#[test]
fn respects_shutdown_timeout() {
    let mut world = healthy_cluster(&[2], 1);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    let (took, outcome) = shut_down(&mut world, 0, 1500);
    let reason = "no replica took over before the timeout";
    assert_eq!(outcome, ShutdownOutcome::Failed(reason));
    assert!((1400..1700).contains(&took), "{took}");
}

#[test]
fn cancelled_shutdown_resumes_writes() {
    let mut world = healthy_cluster(&[2], 1);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    world.prepare_shutdown(0, TIMEOUT_MS);
    world.run_until(300, |world| world.hosts[0].paused.is_some());
    world.run(world.now + 100);
    world.deliver(0, Event::CancelShutdown);
    world.run_until(300, |world| world.hosts[0].paused.is_none());
    world.hosts[1].is_stuck = false;
    world.run(world.now + 5000);
    assert!(world.primary(0) == 0 && world.serves(0).is_some());
    assert_eq!(world.hosts[0].shutdown_outcome, None);
}

#[test]
fn withdrawn_offer_has_no_effect() {
    let mut world = healthy_cluster(&[2], 1);
    world.freeze(1);
    world.prepare_shutdown(0, TIMEOUT_MS);
    world.run(world.now + 200);
    world.deliver(0, Event::CancelShutdown);
    world.thaw(1);
    world.run(world.now + 3000);
    assert!(world.primary(0) == 0 && world.serves(0).is_some());
    assert_eq!(world.hosts[0].paused, None);
}

#[test]
fn waits_for_the_heartbeat_of_a_replica_that_has_just_become_ready() {
    let mut world = healthy_cluster(&[2], 1);
    world.deliver(0, Event::LinkUp { node: node(1) });
    world.deliver(0, Event::ProcessReplaced { node: node(1) });
    let (_, outcome) = shut_down(&mut world, 0, TIMEOUT_MS);
    assert_eq!(outcome, ShutdownOutcome::Replaced(node(1)));
}
