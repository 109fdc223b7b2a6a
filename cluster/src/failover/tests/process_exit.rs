//! Tests fast failover after a process has exited.
//!
//! Normally a failover waits for the primary's *lease*, its time-limited permission to serve, to expire.

use super::super::*;
use super::healthy_cluster;
use super::plan::{node, shard};
use super::world::World;
use crate::view::Verdict;

/// Returns a cluster whose Raft leader is the last host, which these tests never stop.
fn world(shards: &[usize], witnesses: usize) -> World {
    let mut world = healthy_cluster(shards, witnesses);
    world.leader = Some(world.hosts.len() - 1);
    world.run(world.now + 300);
    world
}

#[test]
fn exit_skips_timeout_and_lease() {
    for (shards, witnesses) in [(&[3][..], 0), (&[2], 1), (&[2, 2], 1)] {
        let mut world = world(shards, witnesses);
        world.kill_and_notify(0);
        let took = world.run_until(200, |world| {
            let primary = world.primary(0);
            primary != 0 && world.serves(primary) == Some(shard(0))
        });
        assert!(took <= 150, "{took}");
    }
}

#[test]
fn single_false_positive_causes_no_failover() {
    let mut world = world(&[3], 0);
    for voter in [1, 2, 2, 1] {
        world.deliver(voter, Event::ProcessExited { node: node(0) });
        let end = world.now + 500;
        while world.now < end {
            world.run(world.now + 5);
            assert_eq!(world.serves(0), Some(shard(0)));
        }
        assert_eq!(world.primary(0), 0);
        let verdict = world.hosts[voter].verdicts[&node(0)];
        assert_eq!(
            verdict,
            Verdict::Reachable,
            "the next heartbeat clears the suspicion"
        );
    }
    assert_eq!(world.violation, None);
}

#[test]
fn voter_unaware_of_exit_waits_for_lease() {
    let mut world = world(&[3], 0);
    world.kill(0);
    world.deliver(1, Event::ProcessExited { node: node(0) });
    let took = world.run_until(1000, |world| world.primary(0) != 0);
    assert!((350..=700).contains(&took), "{took}");
}

/// A replica whose link is still up may have more data than it has reported.
#[test]
fn promotion_waits_for_streams_to_drain() {
    let mut world = world(&[3], 1);
    // Stop the simulation from updating this host's dataset state.
    world.hosts[2].is_loading = true;
    let mut data = world.hosts[2].data;
    data.is_linked = true;
    world.deliver(2, Event::DataChanged(data));
    world.run(world.now + 150);
    world.kill_and_notify(0);
    world.run(world.now + 100);
    assert_eq!(world.primary(0), 0);
    data.is_linked = false;
    data.position.offset += 1000;
    world.deliver(2, Event::DataChanged(data));
    world.run_until(100, |world| world.primary(0) == 2);
}

#[test]
fn drain_wait_is_bounded() {
    let mut world = world(&[3], 2);
    world.freeze(2);
    world.kill_and_notify(0);
    let took = world.run_until(600, |world| world.primary(0) == 1);
    assert!(took > 150, "{took}");
}

/// Its last report is still recent when the wait for its stream ends, and it ranks before the surviving replica.
#[test]
fn a_replica_that_fails_together_with_its_primary_is_not_promoted() {
    for phase_ms in (0..100).step_by(5) {
        let mut world = world(&[3], 2);
        world.run(world.now + phase_ms);
        world.freeze(1);
        world.kill_and_notify(0);
        world.run_until(600, |world| world.primary(0) != 0);
        assert_eq!(world.primary(0), 2, "{phase_ms} ms into a ping cycle");
    }
}

#[test]
fn forced_failover_is_released_when_the_exited_primarys_stream_has_ended() {
    use crate::failover::{DataState, Effect, Event};

    let mut world = healthy_cluster(&[2], 0);
    let (primary, now) = (world.hosts[0].node, world.hosts[1].now(world.now));
    let unlinked = DataState {
        is_linked: false,
        ..world.hosts[1].data
    };
    let events = [
        Event::Forced {
            client: 1,
            is_takeover: false,
        },
        Event::ProcessExited { node: primary },
        Event::DataChanged(unlinked),
    ];
    let effects = events.map(|it| world.hosts[1].failover.handle(now, it));
    assert_eq!(
        effects.map(|it| it.contains(&Effect::PrimaryDrained(primary))),
        [false, false, true]
    );
}
