//! Tests the logging and recording of failovers.

use super::super::*;
use super::healthy_cluster;
use super::plan::{node, shard};
use super::world::{Host, World};
use crate::topology::Change;

/// Returns the reasons that all hosts have logged for a stage.
fn logged(world: &World, stage: Stage) -> Vec<&'static str> {
    let steps = world.hosts.iter().flat_map(|host| &host.steps);
    let steps = steps.filter(|step| step.stage == stage);
    steps.map(|step| step.reason).collect()
}

/// Waits until host `number` serves and all running hosts have its failover record.
#[track_caller]
fn wait_for_record(world: &mut World, number: usize) -> FailoverRecord {
    world.run_until(3000, |world| {
        let is_known = |host: &Host| {
            let known = host.last_failover.map(|record| record.to);
            known == Some(node(number)) || !host.is_running()
        };
        world.serves(number).is_some() && world.hosts.iter().all(is_known)
    });
    let known = world.hosts.iter().filter(|host| host.is_running());
    let known: Vec<Option<FailoverRecord>> = known.map(|host| host.last_failover).collect();
    assert!(known.iter().all(|one| *one == known[0]), "{known:?}");
    let record = known[0].expect("the failover was recorded");
    let epoch = world.topology().shards()[&shard(0)].epoch;
    assert_eq!((record.epoch, record.to), (epoch, node(number)));
    record
}

fn promote(world: &World, candidate: usize) -> Change {
    Change::Promote {
        shard: shard(0),
        expected_epoch: world.topology().shards()[&shard(0)].epoch,
        candidate: node(candidate),
    }
}

#[test]
fn every_node_that_sees_a_primary_fail_logs_the_cause() {
    for delay in (0..100).step_by(10) {
        let mut world = healthy_cluster(&[5], 0);
        world.run(world.now + delay);
        world.kill(0);
        world.run_until(3000, |world| world.primary(0) != 0);
        for host in &world.hosts {
            let first = |stage| host.steps.iter().position(|step| step.stage == stage);
            if let Some(failed) = first(Stage::Failed) {
                assert!(first(Stage::Suspected).is_some_and(|at| at < failed));
            }
        }
        assert!(!logged(&world, Stage::Failed).is_empty());
    }
}

#[test]
fn logs_each_automatic_failover_step_once() {
    let mut world = healthy_cluster(&[3], 0);
    world.kill(0);
    world.run_until(1500, |world| world.primary(0) != 0);
    let next = world.primary(0);
    let record = wait_for_record(&mut world, next);
    assert_eq!((record.cause, record.from), (Cause::Automatic, node(0)));
    let took = record.took_ms;
    assert!((300..1500).contains(&took), "{took}");
    world.run(world.now + 500);
    assert_eq!(
        logged(&world, Stage::Fenced),
        ["the primary missed heartbeats"]
    );
    assert_eq!(
        logged(&world, Stage::Proposed),
        ["the primary missed heartbeats"]
    );
    assert_eq!(logged(&world, Stage::Promoted), ["automatic"]);
    assert_eq!(logged(&world, Stage::Serving), ["automatic"]);
    assert_eq!(logged(&world, Stage::Replicating), ["automatic"]);
    let failed = logged(&world, Stage::Failed).len();
    assert!((1..=2).contains(&failed), "{failed}");
    let steps = &world.hosts[next].steps;
    let stages: Vec<Stage> = steps.iter().map(|step| step.stage).collect();
    assert!(
        stages.ends_with(&[Stage::Promoted, Stage::Serving]),
        "{stages:?}"
    );
    let last = steps.last().expect("the new primary logged a step");
    assert_eq!((last.epoch, last.shard), (record.epoch, shard(0)));
    // The old primary receives the record and becomes a replica when it restarts.
    world.start(0);
    world.run_until(2000, |world| logged(world, Stage::Replicating).len() == 2);
    assert_eq!(world.hosts[0].last_failover, Some(record));
}

#[test]
fn both_sides_log_planned_failover() {
    let mut world = healthy_cluster(&[2], 1);
    world.request_failover(1);
    let record = wait_for_record(&mut world, 1);
    assert_eq!((record.cause, record.from), (Cause::Planned, node(0)));
    assert!(record.took_ms < 500, "{record:?}");
    world.run_until(500, |world| {
        logged(world, Stage::Replicating) == ["planned"]
    });
    for stage in [Stage::Proposed, Stage::Promoted, Stage::Serving] {
        assert_eq!(logged(&world, stage), ["planned"], "{stage:?}");
    }
    for stage in [Stage::Suspected, Stage::Failed, Stage::Fenced] {
        assert!(logged(&world, stage).is_empty(), "{stage:?}");
    }
    world.prepare_shutdown(1, 5000);
    let record = wait_for_record(&mut world, 0);
    assert_eq!((record.cause, record.from), (Cause::Shutdown, node(1)));
}

#[test]
fn records_forced_cause() {
    for (is_takeover, cause) in [(false, Cause::Forced), (true, Cause::Takeover)] {
        let mut world = healthy_cluster(&[2], 1);
        let started_at = world.now;
        world.deliver(
            1,
            Event::Forced {
                client: 9,
                is_takeover,
            },
        );
        world.kill(0);
        let change = promote(&world, 1);
        world.commit(change, None);
        let record = wait_for_record(&mut world, 1);
        assert_eq!((record.cause, record.from), (cause, node(0)));
        let took = record.took_ms;
        assert!(took <= world.now - started_at + 20, "{took}");
        // The cause does not carry over to the next failover.
        world.start(0);
        world.run(world.now + 2000);
        world.request_failover(0);
        let record = wait_for_record(&mut world, 0);
        assert_eq!(record.cause, Cause::Planned);
    }
}

#[test]
fn switchover_states_match_redis() {
    let mut world = healthy_cluster(&[2], 1);
    let state =
        |world: &World, number: usize| world.hosts[number].failover.switchover_state().name();
    assert_eq!(
        [0, 1, 2].map(|number| state(&world, number)),
        ["no-failover"; 3]
    );
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    world.request_failover(1);
    world.run_until(100, |world| world.hosts[0].paused.is_some());
    assert_eq!(
        [0, 1].map(|number| state(&world, number)),
        ["waiting-for-sync"; 2]
    );
    world.hosts[1].is_stuck = false;
    world.run_until(1000, |world| state(world, 1) == "failover-in-progress");
    wait_for_record(&mut world, 1);
    world.run(world.now + 500);
    assert_eq!(
        [0, 1].map(|number| state(&world, number)),
        ["no-failover"; 2]
    );
}
