//! Tests what learners show about members that they do not monitor. Hosts 0 to 4 vote.

use super::super::*;
use super::healthy_cluster;
use super::plan::node;
use super::world::World;
use crate::view::{EndpointType, View};

/// Returns whether `observer` lists `subject` in CLUSTER SLOTS, and whether it shows it as connected.
fn shown(world: &World, observer: usize, subject: usize) -> (bool, bool) {
    let peers = world.hosts[observer].failover.peers();
    let view = View {
        topology: &world.topology(),
        myself: node(observer),
        peers: &peers,
        zones: &BTreeMap::new(),
        endpoint_type: EndpointType::Ip,
        over_tls: false,
    };
    let is_offered = format!("{:?}", view.slots()).contains(&node(subject).to_hex());
    (is_offered, peers[&node(subject)].is_connected)
}

fn await_shown(world: &mut World, subject: usize, expected: (bool, bool), timeout_ms: u64) {
    let deadline = world.now + timeout_ms;
    let differs = |world: &World, observer: usize| {
        observer != subject
            && world.hosts[observer].is_alive
            && shown(world, observer, subject) != expected
    };
    while let Some(observer) = (0..world.hosts.len()).find(|&it| differs(world, it)) {
        assert!(
            world.now < deadline,
            "{observer} does not show {expected:?}"
        );
        world.run(world.now + 100);
    }
}

/// Takes the last replica through a crash, loading, a time without data, and a sync.
fn follow_replica(world: &mut World, timeout_ms: u64) {
    let replica = world.hosts.len() - 1;
    await_shown(world, replica, (true, true), timeout_ms);
    world.kill(replica);
    await_shown(world, replica, (false, false), timeout_ms);
    world.hosts[replica].is_loading = true;
    world.start(replica);
    await_shown(world, replica, (false, true), timeout_ms);
    let host = &mut world.hosts[replica];
    (host.is_loading, host.is_stuck, host.data.is_complete) = (false, true, false);
    let data = host.data;
    world.deliver(replica, Event::DataChanged(data));
    world.run(world.now + timeout_ms);
    await_shown(world, replica, (false, true), 0);
    world.hosts[replica].is_stuck = false;
    await_shown(world, replica, (true, true), timeout_ms);
}

fn silence(world: &mut World, voters: std::ops::Range<usize>) {
    for voter in voters {
        world.hosts[voter].ignores_gossip = true;
    }
}

#[test]
fn every_node_offers_a_replica_only_while_it_has_data() {
    follow_replica(&mut healthy_cluster(&[2; 5], 0), 1_000);
    follow_replica(&mut healthy_cluster(&[2; 10], 0), 2_500);
}

#[test]
fn one_voter_informs_all_learners() {
    let mut world = healthy_cluster(&[2; 10], 0);
    silence(&mut world, 1..5);
    world.run(world.now + 15_000);
    follow_replica(&mut world, 2_500);
}

#[test]
fn learners_of_a_small_cluster_do_without_gossip() {
    let mut world = healthy_cluster(&[2; 5], 0);
    silence(&mut world, 0..5);
    world.run(world.now + 3_000);
    follow_replica(&mut world, 1_000);
}

#[test]
fn learners_of_a_large_cluster_without_gossip_offer_no_unknown_replica() {
    let mut world = healthy_cluster(&[2; 10], 0);
    silence(&mut world, 0..5);
    world.run(world.now + 12_000);
    assert_eq!(shown(&world, 10, 19), (false, true));
    world.kill(19);
    await_shown(&mut world, 19, (false, false), 2_000);
}

#[test]
fn a_replica_stays_offered_while_voters_change_and_restart() {
    let mut world = healthy_cluster(&[2; 5], 0);
    let assert_offered = |world: &mut World| {
        for _ in 0..100 {
            world.run(world.now + 20);
            assert!([3, 5, 6].iter().all(|&it| shown(world, it, 9).0));
        }
    };
    for voters in [&[0, 1, 2, 3, 4, 5][..], &[0, 1, 2, 4, 5]] {
        world.set_voters(voters);
        assert_offered(&mut world);
    }
    for voter in [0, 1, 2, 4] {
        world.kill(voter);
        world.start(voter);
        assert_offered(&mut world);
    }
}

#[test]
fn zones_and_offsets_reach_learners() {
    let mut world = healthy_cluster(&[2; 5], 0);
    for zone in ["a", "b", ""] {
        for voter in 0..5 {
            world.deliver(
                voter,
                Event::Location(node(9), crate::location::Location::in_zone(zone)),
            );
        }
        world.run_until(1_000, |world| {
            world.hosts[6]
                .zones
                .get(&node(9))
                .is_some_and(|it| it == zone)
        });
    }
    let offset = world.hosts[9].data.position.offset;
    world.run_until(3_000, |world| {
        world.hosts[6].failover.peers()[&node(9)].offset > offset
    });
}
