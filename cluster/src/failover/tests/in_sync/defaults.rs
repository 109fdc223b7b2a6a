//! The in-sync set of a primary without any setting: durable, with `min-insync auto` and an fsync before each reply.

use super::*;

fn defaults() -> Settings {
    Settings {
        ack_mode: AckMode::Durable,
        is_ack_mode_explicit: false,
        min_insync: MinInSync::Auto,
        two_node_policy: TwoNodePolicy::Consistent,
        ..Settings::default()
    }
}

pub(super) const SYNCED: HealthSample = HealthSample {
    impairment: None,
    has_replica_contact: true,
    writes: 0,
    holds_keys: true,
    lacks_snapshot: false,
    has_aof: true,
    syncs_writes: true,
    has_synced_aof: true,
    has_continued_alone: false,
    is_diskless: false,
    follows_clean_stop: false,
    is_harmful: false,
    has_unfit_standby: false,
};

fn settled(data_nodes: usize, witnesses: usize) -> Fixture {
    let mut fixture = Fixture::shaped(data_nodes, witnesses, defaults());
    fixture.handle(Event::Observed(SYNCED));
    fixture.settle();
    assert_eq!(fixture.in_sync(), Vec::from_iter(1..data_nodes));
    fixture.gate_effects.clear();
    fixture
}

#[test]
fn three_data_nodes_keep_two_copies_of_every_write() {
    let mut fixture = settled(3, 0);
    fixture.offsets[0] += 100;
    fixture.has_unconfirmed_writes = true;
    fixture.run(1500);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1, 2]);
    assert!(fixture.failover.primary.lacks_min_insync());
}

#[test]
fn a_node_with_keys_needs_no_second_copy_before_its_first_replica_has_synced() {
    for (holds_keys, needed) in [(true, 1), (false, 2)] {
        let mut fixture = Fixture::new(defaults());
        fixture.offsets = [1 << 30, 0, 0];
        fixture.handle(Event::Observed(HealthSample {
            holds_keys,
            ..SYNCED
        }));
        fixture.settle();
        assert_eq!(fixture.mode(), AckMode::Durable);
        let min_insync = |it: &Fixture| it.failover.primary.min_insync(&it.failover.local);
        assert_eq!(min_insync(&fixture), needed);
        fixture.offsets[1] = fixture.offsets[0];
        fixture.settle();
        assert_eq!(min_insync(&fixture), 2);
    }
}

#[test]
fn the_last_replica_leaves_only_when_a_write_waits_for_it() {
    let mut fixture = settled(2, 1);
    fixture.is_linked[1] = false;
    fixture.run(5000);
    assert_eq!(fixture.proposed, []);
    fixture.has_unconfirmed_writes = true;
    fixture.tick();
    assert_eq!(fixture.gate_effects, [], "it may still be promoted");
    fixture.commit();
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![])]);
}

#[test]
fn the_primary_of_a_pair_continues_alone_and_removes_its_replica_when_that_returns() {
    let mut fixture = settled(2, 0);
    (fixture.is_linked, fixture.has_unconfirmed_writes) = ([false; 3], false);
    fixture.run(3000);
    assert_eq!(fixture.gate_effects, [], "the replica lacks nothing yet");
    fixture.has_unconfirmed_writes = true;
    fixture.tick();
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![])]);
    assert_eq!(fixture.proposed, []);

    (fixture.is_linked[1], fixture.has_unconfirmed_writes) = (true, false);
    fixture.run(100);
    fixture.commit();
    assert_eq!(fixture.in_sync(), [0; 0]);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1]);
}

#[test]
fn a_replica_whose_admission_is_uncommitted_counts_as_left_behind() {
    let mut fixture = Fixture::shaped(2, 0, defaults());
    fixture.handle(Event::Observed(SYNCED));
    fixture.tick();
    fixture.commit();
    fixture.run(100);
    assert_eq!((fixture.in_sync().len(), fixture.proposed.len()), (0, 1));
    (fixture.is_linked, fixture.has_unconfirmed_writes) = ([false; 3], true);
    fixture.run(3000);
    assert_eq!(fixture.failover.left_behind(), [node(1)].into());
}

#[test]
fn a_primary_without_its_data_yields_to_an_in_sync_replica_while_another_is_down() {
    let mut fixture = settled(3, 0);
    fixture.restart(defaults());
    fixture.is_linked[2] = false;
    fixture.handle(Event::Observed(SYNCED));
    fixture.finish_loading(false);
    fixture.publish();
    fixture.run(3000);
    fixture.commit();
    assert_eq!(fixture.topology.shards()[&shard(0)].primary, node(1));
}

#[test]
fn a_primary_with_incomplete_data_does_not_yield_to_a_replica_that_it_has_left_behind() {
    for has_continued_alone in [false, true] {
        let mut fixture = settled(2, 0);
        fixture.restart(defaults());
        fixture.handle(Event::Observed(HealthSample {
            has_continued_alone,
            ..SYNCED
        }));
        let epoch = fixture.topology.shards()[&shard(0)].epoch;
        fixture.handle(Event::DataChanged(DataState {
            position: Position { epoch, offset: 50 },
            ..data_state(false)
        }));
        fixture.publish();
        fixture.run(2000);
        let is_accepted = fixture.failover.primary.is_data_accepted();
        assert_eq!(is_accepted, has_continued_alone);
    }
}

#[test]
fn the_primary_of_a_pair_does_not_continue_alone_after_an_interrupted_switchover() {
    let mut fixture = settled(2, 0);
    let message = Message::Switchover(SwitchoverMessage::Requested {
        attempt: seq(1),
        epoch: fixture.topology.shards()[&shard(0)].epoch,
        offer: None,
    });
    fixture.handle(Event::Received {
        from: node(1),
        message,
    });
    assert!(fixture.failover.primary.is_pausing());
    let lose_replica = |fixture: &mut Fixture| {
        (fixture.is_linked, fixture.has_unconfirmed_writes) = ([false; 3], true);
        fixture.run(10_000);
        fixture.gate_effects.contains(&GateEffect::Await(vec![]))
    };
    assert!(!lose_replica(&mut fixture));
    assert!(fixture.failover.primary.lacks_min_insync());

    (fixture.is_linked[1], fixture.has_unconfirmed_writes) = (true, false);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1]);
    assert!(lose_replica(&mut fixture), "no promotion was pending");
}

#[test]
fn the_primary_of_a_pair_waits_for_its_replica_without_an_fsync_or_with_min_insync_2() {
    for (syncs_writes, min_insync) in [(false, 1), (true, 2)] {
        let mut fixture = settled(2, 0);
        fixture.configure(Settings {
            min_insync: MinInSync::Fixed(min_insync),
            ..defaults()
        });
        fixture.handle(Event::Observed(HealthSample {
            syncs_writes,
            ..SYNCED
        }));
        (fixture.is_linked, fixture.has_unconfirmed_writes) = ([false; 3], true);
        fixture.run(5000);
        assert!(!fixture.gate_effects.contains(&GateEffect::Await(vec![])));
    }
}

#[test]
fn a_restarted_primary_needs_no_second_copy_if_its_aof_was_fsynced() {
    for has_synced_aof in [false, true] {
        let mut fixture = settled(2, 1);
        fixture.restart(defaults());
        fixture.is_linked[1] = false;
        fixture.handle(Event::Observed(HealthSample {
            has_synced_aof,
            ..SYNCED
        }));
        fixture.finish_loading(true);
        fixture.publish();
        fixture.run(5000);
        assert_eq!(fixture.failover.primary.can_claim(), has_synced_aof);
    }
}

#[test]
fn a_successor_without_a_setting_keeps_the_async_mode_that_was_chosen() {
    let mut fixture = Fixture::new(Settings::default());
    fixture.settle();
    let message = Message::Standing(Standing {
        would_change_mode: true,
        ..Standing::default()
    });
    fixture.handle(Event::Received {
        from: node(1),
        message,
    });
    fixture.settle();
    for (is_ack_mode_explicit, mode) in [(false, AckMode::Async), (true, AckMode::Durable)] {
        fixture.restart(Settings {
            is_ack_mode_explicit,
            ..defaults()
        });
        fixture.finish_loading(true);
        fixture.publish();
        fixture.settle();
        assert_eq!(fixture.mode(), mode);
    }
}
