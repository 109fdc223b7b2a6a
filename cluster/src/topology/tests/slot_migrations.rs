//! Atomic slot migrations.
//!
//! *Copies* are keys that a shard holds for slots that it does not own: on the target during a migration, and on the
//! source afterwards. They are normally deleted.

use super::*;
use crate::id::MigrationId;

const ID: MigrationId = MigrationId::new([1; 20]);

fn entry(change: MigrationChange) -> Change {
    Change::Migration { change, at_ms: 1 }
}

fn request(id: u8, range: (u16, u16)) -> MigrationRequest {
    MigrationRequest {
        id: MigrationId::new([id; 20]),
        slots: slots(&[range]),
        target: node(2),
    }
}

fn start(number: u32) -> Change {
    entry(MigrationChange::Start {
        attempt: Attempt { id: ID, number },
        source: node(1),
        incarnation: 1,
    })
}

fn finish(number: u32, confirmed: Confirmed) -> Change {
    entry(MigrationChange::Finish {
        attempt: Attempt { id: ID, number },
        confirmed,
        pause_ms: 0,
    })
}

fn interrupt(number: u32) -> Change {
    entry(MigrationChange::Interrupt {
        attempt: Attempt { id: ID, number },
        reason: "link lost".to_owned(),
    })
}

/// Node 1 owns slots 0 to 99 and is sending those up to `last` to node 2. Nodes 3 and 4 are their replicas.
fn running(last: u16) -> Topology {
    let mut topology = cluster(4);
    for change in [
        Change::AddSlots {
            node: node(1),
            slots: slots(&[(0, 99)]),
        },
        Change::Replicate {
            node: node(3),
            primary: node(1),
        },
        Change::Replicate {
            node: node(4),
            primary: node(2),
        },
        entry(MigrationChange::Create(vec![request(1, (0, last))])),
        start(1),
    ] {
        apply_ok(&mut topology, change);
    }
    topology
}

#[test]
fn finish_moves_ownership_and_marks_the_copies() {
    for (confirmed, revision) in [
        (Confirmed::AllReplicas, 0),
        (Confirmed::ConnectedReplicas, 1),
    ] {
        let (mut topology, moved) = (running(9), slots(&[(0, 9)]));
        assert_eq!(topology.migrations().copied_slots(shard(2)), Some(&moved));
        apply_ok(&mut topology, finish(1, confirmed));
        let target = &topology.shards()[&shard(2)];
        assert_eq!((&target.slots, target.revision), (&moved, revision));
        assert_eq!(
            [1, 2].map(|it| topology.migrations().copied_slots(shard(it))),
            [Some(&moved), None]
        );
        assert_eq!(refusal(&mut topology, interrupt(1)), Refusal::AttemptEnded);
    }
}

#[test]
fn ended_attempt_cannot_finish() {
    for change in [
        interrupt(1),
        entry(MigrationChange::Cancel(vec![ID])),
        Change::forced(shard(1), 0, node(3), false),
        Change::forced(shard(2), 0, node(4), false),
        Change::DelSlots {
            slots: slots(&[(5, 5)]),
        },
        Change::Replicate {
            node: node(2),
            primary: node(1),
        },
    ] {
        let mut topology = running(9);
        apply_ok(&mut topology, change);
        assert_eq!(
            refusal(&mut topology, finish(1, Confirmed::AllReplicas)),
            Refusal::AttemptEnded
        );
    }
}

#[test]
fn tenth_interruption_fails_with_its_reason() {
    let mut topology = running(9);
    for number in 1..10 {
        apply_ok(&mut topology, interrupt(number));
        refusal(&mut topology, start(number));
        apply_ok(&mut topology, start(number + 1));
        refusal(&mut topology, finish(number, Confirmed::AllReplicas));
    }
    apply_ok(&mut topology, interrupt(10));
    let ended = topology.migrations().all().next().unwrap();
    assert_eq!(
        (ended.phase, ended.last_error.as_deref()),
        (MigrationPhase::Failed, Some("link lost"))
    );
}

#[test]
fn moving_slot_is_refused_to_other_migrations() {
    let create = entry(MigrationChange::Create(vec![
        request(2, (50, 59)),
        request(3, (9, 20)),
    ]));
    for change in [
        create,
        Change::MarkMigrating {
            node: node(1),
            slot: slot(9),
            to: node(2),
        },
    ] {
        assert_eq!(
            refusal(&mut running(9), change),
            Refusal::SlotInMigration(slot(9))
        );
    }
}

#[test]
fn emptied_source_stays_a_primary() {
    let mut topology = running(99);
    apply_ok(&mut topology, finish(1, Confirmed::AllReplicas));
    assert!(topology.is_primary(node(1)) && !topology.holds_data(shard(1)));
}

#[test]
fn takeover_without_quorum_keeps_all_copies() {
    let mut topology = running(9);
    topology.suspend_resharding();
    assert!(topology.migrations().active().is_empty());
    assert_eq!(topology.migrations().copied_slots(shard(2)), None);
}

#[test]
fn encoding_is_that_of_version_one_until_a_feature_is_used() {
    let mut topology = cluster(3);
    let fields = (
        topology.cluster,
        topology.current_epoch,
        topology.next_raft_id,
        topology.members(),
        &topology.shards.0,
        &topology.departed,
    );
    let released = rmp_serde::to_vec(&fields).unwrap();
    topology.suspend_resharding();
    assert_eq!(rmp_serde::to_vec(&topology).unwrap(), released);
    // Version 2 adds atomic slot migrations.
    topology.raise_version(crate::version::ClusterVersion(2));
    let bytes = rmp_serde::to_vec(&topology).unwrap();
    assert_eq!(rmp_serde::from_slice::<Topology>(&bytes).unwrap(), topology);
}
