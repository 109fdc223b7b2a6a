//! Tests candidate selection and fencing, in which voters stop renewing a failed primary's lease.

use super::super::*;
use super::healthy_cluster;
use super::plan::{node, shard};
use super::world::World;
use crate::location::Location;

/// A replica that has synced with the current primary.
fn data(offset: u64) -> DataState {
    let epoch = healthy_cluster(&[4], 1).topology().shards()[&shard(0)].epoch;
    DataState {
        position: Position { epoch, offset },
        is_linked: true,
        is_complete: true,
        priority: Priority::Fit(100),
    }
}

/// Returns the replica that a host would promote in place of host 0.
fn candidate_of(world: &mut World, number: usize) -> Option<NodeId> {
    let host = &mut world.hosts[number];
    let now = host.now(world.now).ms;
    let cx = context!(host.failover, now);
    host.failover.leader.candidate(shard(0), node(0), &cx)
}

/// Returns the replica that the Raft leader picks, given these three reports.
fn chosen(reports: [DataState; 3]) -> Option<usize> {
    chosen_in(healthy_cluster(&[4], 1), reports)
}

fn chosen_in(mut world: World, reports: [DataState; 3]) -> Option<usize> {
    for (number, data) in (1..).zip(reports) {
        let seq = SeqNo {
            incarnation: 9,
            number: 1,
        };
        let report = Report {
            seq,
            data: Some(data),
            suspects: Vec::new(),
        };
        let message = Message::Ping(Ping {
            report,
            claim: None,
        });
        let from = node(number);
        world.deliver(4, Event::Received { from, message });
    }
    let candidate = candidate_of(&mut world, 4);
    candidate.and_then(|candidate| world.number_of(candidate))
}

#[test]
fn ranks_by_offset_then_priority_then_id() {
    assert_eq!(chosen([data(5), data(7), data(6)]), Some(2));
    assert_eq!(chosen([data(7), data(7), data(7)]), Some(1));
    let preferred = DataState {
        priority: Priority::Fit(10),
        ..data(7)
    };
    assert_eq!(chosen([data(7), data(7), preferred]), Some(3));
    assert_eq!(chosen([data(8), data(7), preferred]), Some(1));
}

#[test]
fn a_neighbour_is_preferred_only_if_it_lacks_no_write() {
    let across_regions = |reports| {
        let mut world = healthy_cluster(&[4], 1);
        for (number, region) in ["a", "b", "b", "a", "c"].into_iter().enumerate() {
            let location = Location {
                region: region.to_owned(),
                zone: String::new(),
            };
            world.deliver(4, Event::Location(node(number), location));
        }
        chosen_in(world, reports)
    };
    assert_eq!(across_regions([data(7), data(7), data(7)]), Some(3));
    assert_eq!(across_regions([data(7), data(8), data(7)]), Some(2));
}

#[test]
fn a_failover_waits_for_the_report_of_a_replica_that_still_runs() {
    let mut world = healthy_cluster(&[3], 1);
    let fenced_at = world.hosts[3].now(world.now).ms;
    let is_waiting = |world: &mut World| {
        let host = &mut world.hosts[3];
        let now = host.now(world.now).ms;
        leader::candidate::awaits_final_report(shard(0), fenced_at, &context!(host.failover, now))
    };
    assert!(is_waiting(&mut world));
    world.run(world.now + 400);
    assert!(!is_waiting(&mut world));
}

#[test]
fn skips_zero_priority_and_incomplete_replicas() {
    let excluded = DataState {
        priority: Priority::Never,
        ..data(9)
    };
    let incomplete = DataState {
        is_complete: false,
        ..data(9)
    };
    assert_eq!(chosen([excluded, incomplete, data(1)]), Some(3));
    assert_eq!(chosen([excluded, incomplete, excluded]), None);
}

#[test]
fn a_replica_that_last_synced_in_another_epoch_is_not_promoted() {
    let mut stale = data(9);
    stale.position.epoch += 1;
    assert_eq!(chosen([stale, data(1), stale]), Some(2));
    assert_eq!(chosen([stale; 3]), None);
}

#[test]
fn skips_unreachable_replicas() {
    let mut world = healthy_cluster(&[3], 0);
    world.kill(1);
    world.run(world.now + 1000);
    let candidate = candidate_of(&mut world, 2);
    assert_eq!(candidate, Some(node(2)), "a node can pick itself");
    world.hosts[2].data.priority = Priority::Never;
    world.run(world.now + 200);
    let data = world.hosts[2].data;
    world.deliver(2, Event::DataChanged(data));
    assert_eq!(candidate_of(&mut world, 2), None);
}

#[test]
fn the_wait_for_a_member_lasts_while_it_is_refused_for_its_version() {
    let mut world = healthy_cluster(&[3], 0);
    let timeout_ms = world.settings().return_timeout_ms.unwrap();
    let is_over_after_timeout = |world: &mut World, is_refused: bool| {
        for _ in 0..timeout_ms / 1000 + 5 {
            if is_refused {
                world.deliver(2, Event::Outdated { node: node(0) });
            }
            world.run(world.now + 1000);
        }
        let host = &mut world.hosts[2];
        let now = host.now(world.now).ms;
        waiting::has_given_up_on(node(0), &context!(host.failover, now))
    };
    world.kill(0);
    assert!(!is_over_after_timeout(&mut world, true));
    assert!(is_over_after_timeout(&mut world, false));
}

#[test]
fn skips_long_disconnected_replicas() {
    let mut world = healthy_cluster(&[2], 1);
    world.partition(0, 1);
    world.run(world.now + 15_000);
    assert_eq!(candidate_of(&mut world, 2), Some(node(1)));
    world.run(world.now + 6_000);
    assert_eq!(candidate_of(&mut world, 2), None);
    world.kill(0);
    world.run(world.now + 3_000);
    assert_eq!(world.primary(0), 0);
    world.heal();
    world.run_until(2_000, |world| world.serves(world.primary(0)).is_some());
}

#[test]
fn validity_factor_limits_how_long_a_candidate_may_have_been_disconnected() {
    for (factor, cut_ms, is_promoted) in [
        (None, 30_000, true),
        (Some(2), 3_000, true),
        (Some(2), 5_000, false),
    ] {
        let mut world = healthy_cluster(&[2], 1);
        let settings = Settings {
            replica_validity_factor: factor,
            ..world.settings()
        };
        for host in 0..3 {
            world.deliver(host, Event::Configure(settings));
        }
        world.partition(0, 1);
        world.run(world.now + cut_ms);
        world.kill(0);
        world.run(world.now + 3_000);
        assert_eq!(world.primary(0) == 1, is_promoted, "{factor:?} {cut_ms}");
    }
}

#[test]
fn voter_does_not_fence_reachable_primary() {
    let mut world = healthy_cluster(&[3], 0);
    let attempt = SeqNo {
        incarnation: 1,
        number: 77,
    };
    let fence = Fence {
        primary: node(0),
        epoch: 0,
        attempt,
    };
    let message = Message::Fence(fence);
    let from = node(2);
    world.deliver(1, Event::Received { from, message });
    world.run(world.now + 1000);
    let is_fenced = |world: &World| {
        let host = &world.hosts[1];
        let ms = host.now(world.now).ms;
        host.failover.voter.is_fenced(node(0), 0, ms)
    };
    assert!(!is_fenced(&world) && world.serves(0).is_some());
    world.freeze(0);
    world.run_until(1000, |world| is_fenced(world));
    // The fence holds until the failover completes.
    world.run_until(1000, |world| world.primary(0) != 0);
}

#[test]
fn fence_does_not_apply_to_later_epoch() {
    let mut world = healthy_cluster(&[2], 1);
    let mut last = 0;
    for primary in [1, 0, 1, 0] {
        world.kill(last);
        world.run_until(1_000, |world| world.primary(0) == primary);
        // The voters fenced this node less than two seconds ago.
        world.run_until(300, |world| world.serves(primary).is_some());
        world.start(last);
        world.run(world.now + 700);
        last = primary;
    }
}

/// For some pause lengths the primary returns just in time, and the fences are released.
#[test]
fn recovered_primary_keeps_its_role() {
    let mut kept = 0;
    for pause in (380..560).step_by(3) {
        let mut world = healthy_cluster(&[3], 0);
        world.freeze(0);
        world.run(world.now + pause);
        world.thaw(0);
        world.run_until(700, |world| world.serves(world.primary(0)).is_some());
        world.run(world.now + 1000);
        assert_eq!(world.violation, None);
        let has_failed = world.hosts[1].suspicions > 0 && world.hosts[2].suspicions > 0;
        kept += u64::from(has_failed && world.primary(0) == 0);
    }
    assert!(kept > 5, "{kept}");
}

#[test]
fn shards_fail_over_concurrently() {
    let mut world = healthy_cluster(&[2, 2], 3);
    world.kill(0);
    world.kill(2);
    world.run_until(1000, |world| world.primary(0) == 1 && world.primary(1) == 3);
    world.run_until(300, |world| {
        world.serves(1) == Some(shard(0)) && world.serves(3) == Some(shard(1))
    });
}

#[test]
fn no_automatic_failover_with_two_voters() {
    let mut world = healthy_cluster(&[2], 0);
    world.kill(0);
    world.run(world.now + 5000);
    assert_eq!(world.primary(0), 0);
    assert_eq!(world.serves(1), None);
}
