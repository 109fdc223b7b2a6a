//! The replicas that a primary waits for across restarts and changes of `ack-mode`.
//!
//! `gate_effects` records which replicas the primary's replies wait for, and when pending replies are abandoned.

use super::*;
use crate::topology::{Change, SettingKind, SettingValue, SettingsUpdate};

#[test]
fn downgrade_requires_reconfiguring_primary() {
    let mut fixture = Fixture::durable();
    let (async_settings, durable_settings) = (Settings::default(), fixture.settings);
    fixture.configure(async_settings);
    fixture.settle();
    assert_eq!(
        (fixture.mode(), fixture.in_sync()),
        (AckMode::Async, vec![])
    );
    fixture.configure(durable_settings);
    fixture.settle();
    assert_eq!(
        (fixture.mode(), fixture.in_sync()),
        (AckMode::Durable, vec![1, 2])
    );
    // Starting with async configured does not downgrade the shard.
    fixture.restart(async_settings);
    fixture.finish_loading(true);
    fixture.publish();
    fixture.settle();
    assert_eq!(fixture.mode(), AckMode::Durable);
}

#[test]
fn restarted_primary_awaits_all_until_new_commit() {
    let mut fixture = Fixture::durable();
    fixture.is_linked[2] = false;
    fixture.run(1500);
    fixture.settle();
    fixture.is_linked[2] = true;
    fixture.run(100);
    let before = std::mem::take(&mut fixture.proposed);
    assert_eq!(before.len(), 1);
    fixture.restart(fixture.settings);
    fixture.gate_effects.clear();
    fixture.finish_loading(true);
    fixture.publish();
    assert_eq!(
        fixture.gate_effects,
        [GateEffect::Abandon, GateEffect::Await(vec![1, 2])]
    );
    fixture.is_linked[2] = false;
    fixture.run(100);
    assert_eq!(
        fixture.proposed.len(),
        1,
        "the unchanged set is proposed again"
    );
    fixture.commit();
    assert_eq!(fixture.in_sync(), [1]);
    assert_eq!(fixture.gate_effects[2..], [GateEffect::Await(vec![1])]);
    assert!(fixture.topology.apply(&before[0]).is_err());
}

/// Applies a `SetInSync` with the given mode and no replicas.
fn commit_mode(fixture: &mut Fixture, mode: AckMode) {
    let state = &fixture.topology.shards()[&shard(0)];
    let update = InSync {
        shard: shard(0),
        expected_epoch: state.epoch,
        expected_revision: state.revision,
        ack_mode: mode,
        replicas: BTreeSet::new(),
    };
    let update = fixture.topology.apply(&Change::SetInSync(update));
    update.expect("the in-sync set is valid");
}

#[test]
fn awaits_all_until_log_is_current() {
    let mut fixture = Fixture::durable();
    let latest = fixture.topology.clone();
    fixture.restart(fixture.settings);
    fixture.finish_loading(true);
    // The node replays its log without knowing whether more entries follow.
    commit_mode(&mut fixture, AckMode::Async);
    fixture.publish_as(false);
    commit_mode(&mut fixture, AckMode::Durable);
    fixture.publish_as(false);
    let await_all = GateEffect::Await(vec![1, 2]);
    assert_eq!(fixture.gate_effects.last(), Some(&await_all));
    fixture.run(500);
    assert_eq!(fixture.gate_effects.last(), Some(&await_all));
    // Once its log is up to date and its new proposal is committed, it trusts the in-sync set.
    fixture.topology = latest;
    fixture.is_linked[2] = false;
    fixture.publish();
    fixture.settle();
    fixture.run(700);
    fixture.commit();
    assert_eq!(fixture.in_sync(), [1]);
    assert_eq!(
        fixture.gate_effects.last(),
        Some(&GateEffect::Await(vec![1]))
    );
}

#[test]
fn awaits_all_until_reverted_downgrade_is_stale() {
    let mut fixture = Fixture::durable();
    fixture.is_linked[2] = false;
    fixture.run(1500);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1]);
    fixture.gate_effects.clear();
    let durable = fixture.settings;
    fixture.configure(Settings {
        ack_mode: AckMode::Async,
        ..durable
    });
    fixture.run(100);
    assert_eq!(
        fixture.proposed.len(),
        1,
        "the downgrade is still uncommitted"
    );
    assert_eq!(
        fixture.gate_effects,
        [],
        "async mode need not wait for more replicas"
    );
    fixture.configure(durable);
    fixture.run(100);
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1, 2])]);
    // The next proposal invalidates the one in flight.
    let in_flight = std::mem::take(&mut fixture.proposed);
    fixture.run(5000);
    assert_eq!(fixture.proposed.len(), 1);
    fixture.commit();
    assert_eq!(
        (fixture.mode(), fixture.in_sync()),
        (AckMode::Durable, vec![1])
    );
    assert_eq!(
        fixture.gate_effects.last(),
        Some(&GateEffect::Await(vec![1]))
    );
    assert!(fixture.topology.apply(&in_flight[0]).is_err());
}

#[test]
fn a_new_primary_completes_a_cluster_wide_change_to_async_mode() {
    let mut fixture = Fixture::durable();
    let value = SettingValue::Defined(AckMode::Async.name().into());
    let setting = Change::Settings(SettingsUpdate {
        entries: [(SettingKind::Parameter.key(b"ack-mode"), Some(value))].into(),
        ..SettingsUpdate::default()
    });
    fixture.topology.apply(&setting).unwrap();
    fixture.restart(Settings::default());
    fixture.finish_loading(true);
    fixture.publish();
    fixture.settle();
    assert_eq!(fixture.mode(), AckMode::Async);
}
