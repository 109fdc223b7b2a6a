//! Tests failure detection.

use super::super::*;
use super::healthy_cluster;
use super::plan::node;
use super::world::World;
use crate::frame::{Body, Frame, VERSION};
use crate::id::{ClusterId, ShardId};
use crate::record::Generation;
use crate::view::Verdict;

/// Returns the verdict of host `observer` on host `subject`.
fn verdict(world: &World, observer: usize, subject: usize) -> Verdict {
    let verdict = world.hosts[observer].verdicts.get(&node(subject));
    verdict.copied().unwrap_or_default()
}

#[test]
fn a_killed_process_is_suspected_before_a_silent_one() {
    for victim in [0, 1, 2] {
        let observer = (victim + 1) % 3;
        let has_failed = |world: &World| verdict(world, observer, victim) == Verdict::Failed;
        let mut world = healthy_cluster(&[3], 0);
        world.kill(victim);
        let took = world.run_until(1000, has_failed);
        assert!((290..=400).contains(&took), "{took}");
        let mut world = healthy_cluster(&[3], 0);
        world.freeze(victim);
        let took = world.run_until(1000, has_failed);
        assert!((290..=500).contains(&took), "{took}");
        world.thaw(victim);
        world.run_until(500, |world| {
            verdict(world, observer, victim) == Verdict::Reachable
        });
    }
}

#[test]
fn lost_link_alone_causes_no_suspicion() {
    let mut world = healthy_cluster(&[3], 0);
    for _ in 0..5 {
        for (one, other) in [(0, 1), (1, 0)] {
            world.link(one, other, false);
        }
        world.run(world.now + 200);
        assert!(!world.hosts[0].failover.peers()[&node(1)].is_connected);
        for (one, other) in [(0, 1), (1, 0)] {
            world.link(one, other, true);
        }
        world.run(world.now + 300);
    }
    assert!(world.hosts.iter().all(|host| host.suspicions == 0));
    assert!(world.hosts[0].failover.peers()[&node(1)].is_connected);
}

#[test]
fn local_stall_causes_no_suspicion() {
    let mut world = healthy_cluster(&[2], 1);
    world.freeze(2);
    world.run(world.now + 3000);
    world.thaw(2);
    world.run(world.now + 2000);
    assert_eq!(world.hosts[2].suspicions, 0);
    assert_eq!(world.primary(0), 0);
}

#[test]
fn detects_failure_after_local_stall() {
    let mut world = healthy_cluster(&[2], 1);
    world.freeze(2);
    world.run(world.now + 3000);
    world.thaw(2);
    world.run(world.now + 50);
    world.kill(0);
    let took = world.run_until(1000, |world| verdict(world, 2, 0) != Verdict::Reachable);
    assert!(took <= 500, "{took}");
}

#[test]
fn detects_failure_despite_repeated_stalls() {
    let mut world = healthy_cluster(&[2], 1);
    world.kill(0);
    for _ in 0..12 {
        world.freeze(2);
        world.run(world.now + 260);
        world.thaw(2);
        world.run(world.now + 30);
    }
    assert_ne!(verdict(&world, 2, 0), Verdict::Reachable);
}

#[test]
fn one_way_partition_causes_failover() {
    let mut world = healthy_cluster(&[3], 0);
    world.block(1, 0);
    world.block(2, 0);
    world.run_until(2000, |world| world.primary(0) != 0);
    world.run_until(200, |world| world.serves(world.primary(0)).is_some());
    assert_eq!(world.serves(0), None);
}

#[test]
fn failed_verdict_needs_quorum() {
    let mut world = healthy_cluster(&[3], 0);
    world.partition(1, 2);
    world.run(world.now + 800);
    assert_eq!(verdict(&world, 1, 2), Verdict::Suspected);
    assert_eq!(verdict(&world, 0, 2), Verdict::Reachable);
    world.partition(0, 2);
    world.run(world.now + 800);
    assert_eq!(verdict(&world, 1, 2), Verdict::Failed);
    assert_eq!(verdict(&world, 0, 2), Verdict::Failed);
    assert!(world.hosts[0].failover.reaches_quorum() && !world.hosts[2].failover.reaches_quorum());
}

/// Replicas are not pinged from other shards; they ping the voters.
#[test]
fn replica_failure_reaches_all_nodes() {
    let mut world = healthy_cluster(&[2, 2, 2], 0);
    world.kill(5);
    world.run(world.now + 600);
    for observer in 0..5 {
        assert_eq!(verdict(&world, observer, 5), Verdict::Failed, "{observer}");
    }
}

#[test]
fn reports_outstanding_pings() {
    let mut world = healthy_cluster(&[2], 0);
    let peer = |world: &World| world.hosts[0].failover.peers()[&node(1)];
    world.run_until(500, |world| peer(world).ping_sent_ms == 0);
    assert!(peer(&world).pong_received_ms > 1_700_000_000_000);
    let offset = peer(&world).offset;
    assert!((1..=world.hosts[1].data.position.offset).contains(&offset));
    world.freeze(1);
    world.run(world.now + 500);
    let since = peer(&world).ping_sent_ms;
    world.run(world.now + 500);
    assert!(since > 0 && peer(&world).ping_sent_ms == since);
}

#[test]
fn messages_round_trip() {
    let attempt = SeqNo {
        incarnation: 2,
        number: 9,
    };
    let report = Report {
        seq: attempt,
        data: Some(DataState {
            position: Position {
                epoch: 3,
                offset: 4,
            },
            is_linked: true,
            is_complete: true,
            priority: Priority::Fit(100),
        }),
        suspects: vec![node(1)],
    };
    let claim = Claim {
        shard: ShardId::new([5; 20]),
        voters: vec![node(1), node(2)],
        last_failover: Some(FailoverRecord {
            epoch: 7,
            cause: Cause::Takeover,
            from: node(2),
            to: node(1),
            at_ms: 8,
            took_ms: 9,
        }),
    };
    let position = Position {
        epoch: 1,
        offset: 2,
    };
    let fence = Fence {
        primary: node(1),
        epoch: 3,
        attempt,
    };
    let all = [
        Message::Ping(Ping {
            report: report.clone(),
            claim: Some(claim),
        }),
        Message::Pong(Pong {
            ping_seq: attempt,
            granted_ms: Some(LEASE_MS),
            report,
        }),
        Message::Fence(fence),
        Message::Fenced(Fenced {
            fence,
            silence_ms: 7,
        }),
        Message::Unfence(fence),
        Message::Switchover(SwitchoverMessage::Paused { attempt, position }),
    ];
    for message in all {
        let frame = Frame {
            version: VERSION,
            cluster: ClusterId::new([1; 20]),
            generation: Generation {
                counter: 1,
                creator: node(1),
            },
            from: node(2),
            body: Body::Failover(Box::new(message)),
        };
        assert_eq!(Frame::from_bytes(&frame.to_bytes()), Ok(frame));
    }
}
