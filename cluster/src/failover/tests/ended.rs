//! Tests fast failover after a process has exited.

use super::super::*;
use super::plan::{node, shard};
use super::quiet;
use super::world::World;

/// Returns a cluster whose Raft leader is the last host, which these tests never stop.
fn world(shards: &[usize], witnesses: usize) -> World {
    let mut world = quiet(shards, witnesses);
    world.leader = Some(world.hosts.len() - 1);
    world.run(world.now + 300);
    world
}

#[test]
fn neither_its_silence_nor_its_lease_is_waited_for() {
    for (shards, witnesses) in [(&[3][..], 0), (&[2], 1), (&[2, 2], 1)] {
        let mut world = world(shards, witnesses);
        world.end(0);
        let took = world.until(200, |world| {
            let primary = world.primary(0);
            primary != 0 && world.acts(primary) == Some(shard(0))
        });
        assert!(took <= 150, "{took}");
    }
}

#[test]
fn one_voter_that_is_wrong_replaces_nobody() {
    let mut world = world(&[3], 0);
    for by in [1, 2, 2, 1] {
        world.tell(by, Event::ProcessEnded { node: node(0) });
        let end = world.now + 500;
        while world.now < end {
            world.run(world.now + 5);
            assert_eq!(world.acts(0), Some(shard(0)));
        }
        assert_eq!(world.primary(0), 0);
        let verdict = world.hosts[by].verdicts[&node(0)];
        assert_eq!(verdict, Verdict::Reachable, "it is heard");
    }
    assert_eq!(world.broken, None);
}

#[test]
fn a_voter_that_knows_it_promises_and_one_that_does_not_waits_for_the_lease() {
    let mut world = world(&[3], 0);
    world.kill(0);
    world.tell(1, Event::ProcessEnded { node: node(0) });
    let took = world.until(1000, |world| world.primary(0) != 0);
    assert!((350..=700).contains(&took), "{took}");
}

/// A replica whose link is still up may have more data than it has reported.
#[test]
fn a_successor_is_chosen_when_all_have_what_the_host_has_sent() {
    let mut world = world(&[3], 1);
    // Stop the simulation from updating this host's dataset state.
    world.hosts[2].is_reading = true;
    let mut own = world.hosts[2].own;
    own.is_linked = true;
    world.tell(2, Event::Own(own));
    world.run(world.now + 150);
    world.end(0);
    world.run(world.now + 100);
    assert_eq!(world.primary(0), 0);
    own.is_linked = false;
    own.position.offset += 1000;
    world.tell(2, Event::Own(own));
    world.until(100, |world| world.primary(0) == 2);
}

#[test]
fn a_replica_that_does_not_come_to_the_end_is_not_waited_for_for_ever() {
    let mut world = world(&[3], 2);
    world.freeze(2);
    world.end(0);
    let took = world.until(600, |world| world.primary(0) == 1);
    assert!(took > 150, "{took}");
}
