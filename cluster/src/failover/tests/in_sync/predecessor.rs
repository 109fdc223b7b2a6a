//! A replica that is promoted just after it has dropped its keys.

use super::*;
use crate::topology::Change;

fn promote(fixture: &mut Fixture, number: usize) {
    let promotion = Change::Promote {
        shard: shard(0),
        expected_epoch: fixture.topology.shards()[&shard(0)].epoch,
        candidate: node(number),
    };
    fixture.topology.apply(&promotion).expect("it is in sync");
}

/// Node 1 is the primary, and the others are in sync.
fn replica() -> Fixture {
    let mut fixture = Fixture::durable();
    promote(&mut fixture, 1);
    set_in_sync(&mut fixture, &[0, 2]);
    fixture.publish();
    fixture
}

fn set_in_sync(fixture: &mut Fixture, numbers: &[usize]) {
    let state = &fixture.topology.shards()[&shard(0)];
    let update = Change::SetInSync(InSync {
        shard: shard(0),
        expected_epoch: state.epoch,
        expected_revision: state.revision,
        ack_mode: AckMode::Durable,
        replicas: numbers.iter().copied().map(node).collect(),
    });
    fixture.topology.apply(&update).expect("they are replicas");
}

#[test]
fn a_successor_that_loads_a_snapshot_neither_serves_nor_gives_up_its_place() {
    let mut fixture = replica();
    fixture.handle(Event::Reloading);
    promote(&mut fixture, 0);
    fixture.publish();
    let authority = fixture.failover.authority();
    assert_eq!(authority, Authority::Denied(Reason::Recovering));
    assert_eq!(fixture.proposed, []);
    fixture.finish_loading(true);
    assert!(fixture.failover.primary.can_claim());
}

#[test]
fn the_successor_may_learn_of_its_joining_together_with_its_promotion() {
    let mut fixture = replica();
    set_in_sync(&mut fixture, &[]);
    fixture.publish();
    fixture.finish_loading(false);
    set_in_sync(&mut fixture, &[0]);
    promote(&mut fixture, 0);
    fixture.publish();
    fixture.commit();
    assert_eq!((fixture.in_sync(), fixture.proposed), (vec![1], vec![]));
}

#[test]
fn a_primary_that_the_successor_never_saw_has_acknowledged_nothing() {
    let mut fixture = replica();
    fixture.finish_loading(false);
    promote(&mut fixture, 2);
    promote(&mut fixture, 0);
    fixture.publish();
    fixture.commit();
    assert_eq!(fixture.in_sync(), [1]);
}

#[test]
fn the_former_primary_is_awaited_and_becomes_promotable() {
    let mut fixture = replica();
    promote(&mut fixture, 0);
    fixture.publish();
    assert_eq!(fixture.proposed, []);
    fixture.finish_loading(false);
    assert_eq!(
        fixture.gate_effects.last(),
        Some(&GateEffect::Await(vec![1, 2]))
    );
    fixture.commit();
    assert_eq!(fixture.in_sync(), [1, 2]);
}

#[test]
fn the_former_primary_stays_out_once_its_successor_has_served() {
    let mut fixture = replica();
    promote(&mut fixture, 0);
    fixture.publish();
    fixture.is_linked[1] = false;
    fixture.run(5000);
    for voter in [1, 2] {
        let cycle = fixture.failover.local.seq().number;
        fixture
            .failover
            .primary
            .record_grant(node(voter), cycle, LEASE_MS);
    }
    fixture.tick();
    assert!(fixture.failover.authority().is_valid(fixture.now));
    fixture.finish_loading(false);
    let readmits =
        |it: &Change| matches!(it, Change::SetInSync(it) if it.replicas.contains(&node(1)));
    assert!(!fixture.proposed.iter().any(readmits));
    fixture.commit();
    assert_eq!(fixture.topology.shards()[&shard(0)].primary, node(2));
}

#[test]
fn the_former_primary_stays_out_if_another_may_have_served() {
    let mut fixture = replica();
    promote(&mut fixture, 2);
    fixture.publish();
    fixture.finish_loading(false);
    promote(&mut fixture, 0);
    fixture.publish();
    fixture.commit();
    assert_eq!(fixture.in_sync(), [2]);
}

#[test]
fn a_promotion_from_before_a_restart_does_not_count() {
    let mut fixture = replica();
    fixture.restart(fixture.settings);
    fixture.finish_loading(false);
    fixture.publish_as(false);
    promote(&mut fixture, 0);
    fixture.publish();
    assert_eq!(fixture.proposed, []);
}
