//! Tests primary leases: a primary *claims* (requests) a lease in each ping, and serves while a quorum grants it.
//!
//! `healthy_cluster` takes the size of each shard, then the number of witnesses (voters without data).

use super::super::*;
use super::plan::{node, shard};
use super::world::World;
use super::{healthy_cluster, with_policy};
use crate::topology::Change;

fn reason(world: &World, number: usize) -> Option<Reason> {
    match world.hosts[number].authority {
        Authority::Denied(reason) => Some(reason),
        Authority::Until(_) => None,
    }
}

#[test]
fn single_node_needs_no_lease() {
    let world = healthy_cluster(&[1], 0);
    assert_eq!(world.hosts[0].authority, Authority::Until(u64::MAX));
}

#[test]
fn keeps_serving_while_voters_are_added() {
    for seed in 0..20 {
        let mut world = healthy_cluster(&[3], 0);
        world.set_voters(&[0]);
        world.rng.0 += seed;
        world.run(world.now + 1500);
        assert_eq!(world.hosts[0].authority, Authority::Until(u64::MAX));
        for number in [1, 2] {
            world.toggle_voter(number, 1);
            let wanted = number + 1;
            while world.voter_sets.voters.len() < wanted {
                world.run(world.now + 1);
                assert_eq!(world.serves(0), Some(shard(0)), "{seed}");
            }
            for _ in 0..1200 {
                world.run(world.now + 1);
                assert_eq!(world.serves(0), Some(shard(0)), "{seed}");
            }
        }
        assert_ne!(world.hosts[0].authority, Authority::Until(u64::MAX));
    }
}

#[test]
fn keeps_serving_while_a_voter_is_added_in_place_of_a_dead_one() {
    let mut world = healthy_cluster(&[4], 0);
    world.set_voters(&[0, 1, 2]);
    world.leader = Some(1);
    world.kill(2);
    world.run(world.now + 1500);
    world.toggle_voter(3, 3);
    for _ in 0..1500 {
        world.run(world.now + 1);
        assert_eq!(world.serves(0), Some(shard(0)));
    }
    assert_eq!(world.voter_sets.voters.len(), 4);
}

#[test]
fn a_primary_without_a_majority_stops_when_its_lease_ends() {
    let mut world = healthy_cluster(&[3], 0);
    world.partition(0, 1);
    world.run(world.now + 1000);
    assert_eq!(
        world.serves(0),
        Some(shard(0)),
        "one other voter completes the quorum"
    );
    world.partition(0, 2);
    world.run(world.now + 300);
    assert_eq!(world.serves(0), Some(shard(0)));
    world.run(world.now + LEASE_MS - 280);
    assert_eq!(world.serves(0), None);
    world.run(world.now + 50);
    assert_eq!(reason(&world, 0), Some(Reason::Unconfirmed));
}

fn grants(failover: &mut Failover, holder: NodeId, claim: &Claim, ms: u64) -> bool {
    let (seq, claim, cx) = (
        SeqNo::default(),
        Some(claim.clone()),
        context!(failover, ms),
    );
    failover.voter.on_claim(holder, seq, claim, &cx).is_some()
}

#[test]
fn grant_requires_matching_primary_and_voters() {
    let mut world = healthy_cluster(&[3], 0);
    let now = world.now;
    let host = &mut world.hosts[1];
    let ms = host.now(now).ms;
    let claim = |shard_number: usize, voters: &[usize]| Claim {
        shard: shard(shard_number),
        voters: voters.iter().map(|&number| node(number)).collect(),
        last_failover: None,
    };
    assert!(grants(
        &mut host.failover,
        node(0),
        &claim(0, &[0, 1, 2]),
        ms
    ));
    assert!(!grants(&mut host.failover, node(0), &claim(0, &[0, 1]), ms));
    assert!(!grants(
        &mut host.failover,
        node(0),
        &claim(0, &[0, 1, 2, 3]),
        ms
    ));
    assert!(!grants(
        &mut host.failover,
        node(0),
        &claim(1, &[0, 1, 2]),
        ms
    ));
    assert!(!grants(
        &mut host.failover,
        node(2),
        &claim(0, &[0, 1, 2]),
        ms
    ));
}

#[test]
fn pending_demotion_blocks_grant() {
    let mut world = healthy_cluster(&[3], 0);
    world.kill(1);
    world.start(1);
    world.run(world.now + 1000);
    let now = world.now;
    let host = &mut world.hosts[1];
    let ms = host.now(now).ms;
    let claim = Claim {
        shard: shard(0),
        voters: (0..3).map(node).collect(),
        last_failover: None,
    };
    assert!(grants(&mut host.failover, node(0), &claim, ms));
    let mut log_view = host
        .failover
        .local
        .log()
        .cloned()
        .expect("the log has been published");
    log_view.pending_demotions = BTreeSet::from([node(0)]);
    host.failover.local.set_log(log_view);
    assert!(!grants(&mut host.failover, node(0), &claim, ms));
}

/// Stops both nodes of a pair and restarts only the primary.
fn started_alone(policy: TwoNodePolicy, is_complete: bool) -> World {
    let mut world = with_policy(&[2], 0, policy);
    assert_eq!(world.hosts[0].authority, Authority::Until(u64::MAX));
    world.kill(1);
    world.kill(0);
    world.hosts[0].data.is_complete = is_complete;
    world.start(0);
    world.run(world.now + 1500);
    assert_eq!(
        reason(&world, 0),
        Some(Reason::Outdated),
        "the other node may still connect"
    );
    world.run(world.now + 1500);
    world
}

#[test]
fn serving_alone_requires_policy_and_complete_data() {
    let mut world = started_alone(TwoNodePolicy::PrimarySurvives, true);
    assert_eq!(world.hosts[0].authority, Authority::Until(u64::MAX));
    world.start(1);
    world.run(world.now + 2000);
    assert_eq!(world.hosts[0].authority, Authority::Until(u64::MAX));
    let world = started_alone(TwoNodePolicy::PrimarySurvives, false);
    assert_eq!(reason(&world, 0), Some(Reason::Outdated));
    let mut world = started_alone(TwoNodePolicy::Consistent, true);
    assert_eq!(reason(&world, 0), Some(Reason::Outdated));
    world.start(1);
    world.run_until(2000, |world| world.serves(0).is_some());
}

#[test]
fn replaces_primary_that_lost_its_data() {
    let mut world = healthy_cluster(&[2], 1);
    world.lose_data(0);
    world.run_until(2500, |world| world.primary(0) == 1);
    world.run_until(300, |world| world.serves(1).is_some());
    assert_eq!(world.hosts[0].data.position, Position::default());
}

#[test]
fn primary_resumes_if_all_nodes_lost_data() {
    let mut world = healthy_cluster(&[2], 1);
    for number in [0, 1] {
        world.kill(number);
        world.hosts[number].data.is_complete = false;
    }
    world.start(0);
    world.run(world.now + 2000);
    assert_eq!(
        reason(&world, 0),
        Some(Reason::Incomplete),
        "the replica may have the data"
    );
    world.start(1);
    world.run_until(1000, |world| world.serves(0).is_some());
    world.run(world.now + 3000);
    assert_eq!(world.primary(0), 0, "no node has better data");
}

#[test]
fn replaces_primary_that_is_loading() {
    for case in 0..2 {
        let mut world = healthy_cluster(&[2], 1);
        // The primary may also be the Raft leader.
        world.leader = Some([0, 2][case]);
        world.run(world.now + 2500);
        world.kill(0);
        world.hosts[0].is_loading = true;
        world.start(0);
        world.leader = Some([0, 2][case]);
        world.replicate_log(0);
        let took = world.run_until(4000, |world| {
            let is_replaced = world.primary(0) == 1;
            assert!(is_replaced || reason(world, 0) == Some(Reason::Recovering));
            is_replaced
        });
        // A restarted Raft leader has no record of its earlier claim, so it waits for the node timeout.
        assert_eq!(took < 300, case == 1, "{took}");
        world.run_until(300, |world| world.serves(1).is_some());
    }
}

#[test]
fn grants_pending_claim_on_release() {
    let mut world = healthy_cluster(&[3], 0);
    let mut topology = Topology::clone(&world.topology());
    let change = Change::Promote {
        shard: shard(0),
        expected_epoch: topology.shards()[&shard(0)].epoch,
        candidate: node(2),
    };
    topology.apply(&change).expect("the replica is promotable");
    let now = world.hosts[1].now(world.now);
    let failover = &mut world.hosts[1].failover;
    let mut log_view = failover
        .local
        .log()
        .cloned()
        .expect("the log has been published");
    log_view.topology = Arc::new(topology);
    failover.handle(now, Event::LogChanged(log_view));
    let ping_from = |number: usize, claims: bool| {
        let (incarnation, voters) = (9, (0..3).map(node).collect());
        let report = Report {
            seq: SeqNo {
                incarnation,
                number: 1,
            },
            data: None,
            suspects: Vec::new(),
        };
        let claim = claims.then_some(Claim {
            shard: shard(0),
            voters,
            last_failover: None,
        });
        let message = Message::Ping(Ping { report, claim });
        let from = node(number);
        Event::Received { from, message }
    };
    let mut is_granted = |event| {
        let effects = failover.handle(now, event);
        effects.iter().any(|effect| match effect {
            Effect::Send {
                to,
                message: Message::Pong(pong),
            } => *to == node(2) && pong.granted_ms.is_some(),
            _ => false,
        })
    };
    assert!(
        !is_granted(ping_from(2, true)),
        "the old primary still holds the lease"
    );
    assert!(is_granted(ping_from(0, false)));
    assert!(!is_granted(Event::Tick), "the grant is sent only once");
}
