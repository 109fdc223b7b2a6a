use super::*;

fn add(number: u8, ranges: &[(u16, u16)]) -> Change {
    Change::AddSlots {
        node: node(number),
        slots: slots(ranges),
    }
}

fn assign(by: u8, number: u16, to: u8, emptied: EmptyShardPolicy) -> Change {
    Change::AssignSlots {
        by: node(by),
        slots: slots(&[(number, number)]),
        to: node(to),
        emptied,
    }
}

fn migrating(from: u8, number: u16, to: u8) -> Change {
    Change::MarkMigrating {
        node: node(from),
        slot: slot(number),
        to: node(to),
    }
}

fn importing(to: u8, number: u16, from: u8) -> Change {
    Change::MarkImporting {
        node: node(to),
        slot: slot(number),
        from: node(from),
    }
}

fn mark_stable(number: u8, slot_number: u16) -> Change {
    Change::MarkStable {
        node: node(number),
        slot: slot(slot_number),
    }
}

#[test]
fn slots_are_added_once_and_deleted_once() {
    let mut topology = cluster(2);
    apply_ok(&mut topology, add(1, &[(0, 5460)]));
    assert_eq!(
        refusal(&mut topology, add(2, &[(9000, 9001), (5460, 5460)])),
        Refusal::SlotBusy(slot(5460))
    );
    let delete = |ranges: &[(u16, u16)]| Change::DelSlots {
        slots: slots(ranges),
    };
    assert_eq!(
        refusal(&mut topology, delete(&[(1, 1), (9000, 9000)])),
        Refusal::SlotUnassigned(slot(9000))
    );
    apply_ok(&mut topology, delete(&[(1, 1)]));
    let ranges = topology.shards()[&shard(1)].slots.ranges();
    assert_eq!(ranges, [0..=0, 2..=5460]);
    apply_ok(&mut topology, Change::FlushSlots { node: node(1) });
    apply_ok(&mut topology, Change::FlushSlots { node: node(1) });
    assert!(topology.shards().owner(slot(0)).is_none());
}

#[test]
fn reports_slot_errors_in_argument_order() {
    let mut topology = cluster(1);
    apply_ok(&mut topology, add(1, &[(0, 5460)]));
    let collect = |operation, numbers: &[u16]| {
        let set = topology
            .shards()
            .collect_slots(operation, numbers.iter().copied().map(slot));
        set.map(|set| set.ranges())
    };
    use SlotOperation::{Add, Delete};
    assert_eq!(collect(Add, &[1, 1]), Err(Refusal::SlotBusy(slot(1))));
    assert_eq!(
        collect(Add, &[6000, 6000, 1]),
        Err(Refusal::SlotRepeated(slot(6000)))
    );
    assert_eq!(collect(Add, &[6001, 6000]), Ok(vec![6000..=6001]));
    assert_eq!(
        collect(Delete, &[9000, 1, 1]),
        Err(Refusal::SlotUnassigned(slot(9000)))
    );
    assert_eq!(
        collect(Delete, &[1, 1]),
        Err(Refusal::SlotRepeated(slot(1)))
    );
}

#[test]
fn slot_owners_have_unique_epochs() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, &[(0, 0)]));
    assert_eq!(topology.shards()[&shard(1)].epoch, 0);
    apply_ok(&mut topology, add(2, &[(1, 1)]));
    assert_eq!(topology.shards()[&shard(2)].epoch, 1);
    apply_ok(&mut topology, add(3, &[(2, 2)]));
    assert_eq!(topology.shards()[&shard(3)].epoch, 2);
}

#[test]
fn setslot_errors_match_redis() {
    let mut topology = cluster(4);
    topology.admit(shard(5), admission(5, Kind::Witness));
    apply_ok(&mut topology, add(1, &[(0, 10)]));
    apply_ok(
        &mut topology,
        Change::Replicate {
            node: node(3),
            primary: node(1),
        },
    );
    let cases = [
        (migrating(1, 11, 2), Refusal::NotOwner(slot(11))),
        (migrating(1, 5, 9), Refusal::UnknownTarget(node(9))),
        (migrating(1, 5, 5), Refusal::UnknownTarget(node(5))),
        (migrating(1, 5, 3), Refusal::TargetIsReplica),
        (migrating(1, 5, 1), Refusal::TargetIsMyself),
        (importing(1, 5, 2), Refusal::AlreadyOwner(slot(5))),
        (importing(2, 5, 3), Refusal::TargetIsReplica),
        (importing(2, 5, 9), Refusal::UnknownTarget(node(9))),
        (mark_stable(3, 5), Refusal::OnlyPrimaries("SETSLOT")),
        (
            assign(3, 5, 2, EmptyShardPolicy::Keep),
            Refusal::OnlyPrimaries("SETSLOT"),
        ),
        (
            assign(1, 5, 3, EmptyShardPolicy::Keep),
            Refusal::TargetIsReplica,
        ),
        (
            assign(1, 5, 9, EmptyShardPolicy::Keep),
            Refusal::UnknownNode(node(9)),
        ),
        (add(3, &[(20, 20)]), Refusal::OnlyPrimaries("ADDSLOTS")),
    ];
    for (change, expected) in cases {
        assert_eq!(
            refusal(&mut topology, change.clone()),
            expected,
            "{change:?}"
        );
    }
}

#[test]
fn assignment_ends_migration_and_bumps_epoch() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, &[(0, 10)]));
    apply_ok(&mut topology, add(2, &[(11, 20)]));
    apply_ok(&mut topology, importing(2, 5, 1));
    apply_ok(&mut topology, migrating(1, 5, 2));
    apply_ok(&mut topology, migrating(1, 6, 2));
    assert_eq!(topology.shards()[&shard(2)].epoch, 1);
    apply_ok(&mut topology, Change::BumpEpoch { node: node(1) });
    apply_ok(&mut topology, assign(2, 5, 2, EmptyShardPolicy::Replicate));
    assert_eq!(
        topology.shards().owner(slot(5)).map(|(id, _)| id),
        Some(shard(2))
    );
    let (first, second) = (&topology.shards()[&shard(1)], &topology.shards()[&shard(2)]);
    assert_eq!(
        (first.epoch, second.epoch, topology.current_epoch),
        (2, 3, 3)
    );
    assert!(second.importing.is_empty() && !first.migrating.contains_key(&slot(5)));
    assert_eq!(first.migrating.get(&slot(6)), Some(&shard(2)));
    // Any node may repeat the assignment, and the second slot needs no new epoch.
    let after = topology.clone();
    for by in 1..=3 {
        apply_ok(&mut topology, assign(by, 5, 2, EmptyShardPolicy::Replicate));
    }
    assert_eq!(topology, after);
    apply_ok(&mut topology, assign(2, 6, 2, EmptyShardPolicy::Replicate));
    assert_eq!(topology.current_epoch, 3);
}

#[test]
fn applies_empty_shard_policy() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, &[(0, 0)]));
    apply_ok(&mut topology, add(2, &[(1, 1)]));
    apply_ok(
        &mut topology,
        Change::Replicate {
            node: node(3),
            primary: node(1),
        },
    );
    let mut kept = topology.clone();
    apply_ok(&mut kept, assign(2, 0, 2, EmptyShardPolicy::Keep));
    assert_eq!(kept.role(node(1)), Some(Role::Primary(shard(1))));
    apply_ok(&mut topology, assign(2, 0, 2, EmptyShardPolicy::Replicate));
    assert_eq!(topology.role(node(1)), Some(Role::Replica(shard(2))));
    assert_eq!(topology.role(node(3)), Some(Role::Replica(shard(2))));
    assert!(!topology.shards().contains_key(&shard(1)));
    // redis-cli expects this error when it repeats SETSLOT on the old owner.
    assert_eq!(
        refusal(&mut topology, assign(1, 0, 2, EmptyShardPolicy::Replicate)),
        Refusal::OnlyPrimaries("SETSLOT")
    );
}

#[test]
fn slot_and_shard_changes_clear_migration_state() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, &[(0, 10)]));
    apply_ok(&mut topology, migrating(1, 5, 2));
    apply_ok(&mut topology, migrating(1, 6, 3));
    apply_ok(&mut topology, importing(1, 20, 3));
    apply_ok(&mut topology, importing(1, 21, 2));
    apply_ok(
        &mut topology,
        Change::DelSlots {
            slots: slots(&[(5, 5)]),
        },
    );
    apply_ok(&mut topology, add(1, &[(21, 21)]));
    let own = &topology.shards()[&shard(1)];
    assert_eq!(own.migrating, BTreeMap::from([(slot(6), shard(3))]));
    assert_eq!(own.importing, BTreeMap::from([(slot(20), shard(3))]));
    let mut stable = topology.clone();
    apply_ok(&mut stable, mark_stable(1, 6));
    apply_ok(&mut stable, mark_stable(1, 20));
    topology
        .remove_member(node(3))
        .expect("the node owns no slots");
    assert_eq!(topology.check(), Ok(()));
    for topology in [stable, topology] {
        let own = &topology.shards()[&shard(1)];
        assert!(own.migrating.is_empty() && own.importing.is_empty());
    }
}

#[test]
fn joining_node_keeps_unclaimed_slots() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, &[(0, 99)]));
    apply_ok(&mut topology, Change::BumpEpoch { node: node(1) });
    let carry_over = |number, range, epoch| Change::AdoptSlots {
        node: node(number),
        slots: slots(&[range]),
        epoch,
    };
    apply_ok(&mut topology, carry_over(2, (50, 149), 7));
    apply_ok(&mut topology, carry_over(3, (140, 199), 7));
    let own = |number: u8| {
        let own = &topology.shards()[&shard(number)];
        (own.slots.ranges(), own.epoch)
    };
    assert_eq!(own(1), (vec![0..=99], 1));
    assert_eq!(own(2), (vec![100..=149], 7));
    assert_eq!(own(3), (vec![150..=199], 8));
    let after = topology.clone();
    apply_ok(&mut topology, carry_over(2, (50, 149), 7));
    assert_eq!(topology, after);
}
