//! Tests changes of membership, roles and epochs.

use super::*;

fn replicate(replica: u8, primary: u8) -> Change {
    Change::Replicate {
        node: node(replica),
        primary: node(primary),
    }
}

fn add(number: u8, range: (u16, u16)) -> Change {
    Change::AddSlots {
        node: node(number),
        slots: slots(&[range]),
    }
}

fn promote(number: u8, expected_epoch: u64, candidate: u8) -> Change {
    Change::Promote {
        shard: shard(number),
        expected_epoch,
        candidate: node(candidate),
    }
}

#[test]
fn replicate_follows_redis_rules() {
    let mut topology = cluster(4);
    topology.admit(shard(5), admission(5, Kind::Witness));
    apply_ok(&mut topology, add(1, (0, 16383)));
    let unknown = Refusal::UnknownNode(node(9));
    assert_eq!(refusal(&mut topology, replicate(2, 9)), unknown);
    let hidden = Refusal::UnknownNode(node(5));
    assert_eq!(refusal(&mut topology, replicate(2, 5)), hidden);
    assert_eq!(
        refusal(&mut topology, replicate(2, 2)),
        Refusal::ReplicatesItself
    );
    assert_eq!(refusal(&mut topology, replicate(1, 2)), Refusal::NotEmpty);
    apply_ok(&mut topology, replicate(2, 1));
    apply_ok(&mut topology, replicate(2, 1));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(1))));
    assert!(!topology.shards().contains_key(&shard(2)));
    assert_eq!(
        refusal(&mut topology, replicate(3, 2)),
        Refusal::ReplicatesReplica
    );
    // A replica can switch shards. A primary without slots takes its replicas with it.
    apply_ok(&mut topology, replicate(2, 3));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(3))));
    apply_ok(&mut topology, replicate(3, 4));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(4))));
    assert_eq!(topology.replicas(shard(4)).count(), 2);
}

#[test]
fn config_epoch_is_set_once_and_without_peers() {
    let mut alone = cluster(1);
    apply_ok(&mut alone, add(1, (0, 16383)));
    let set = |number, epoch| Change::SetConfigEpoch {
        node: node(number),
        epoch,
    };
    assert_eq!(
        refusal(&mut alone, set(1, u64::MAX)),
        Refusal::InvalidEpoch(u64::MAX)
    );
    apply_ok(&mut alone, set(1, 0));
    apply_ok(&mut alone, set(1, 5));
    assert_eq!(refusal(&mut alone, set(1, 5)), Refusal::EpochIsSet);
    assert_eq!(alone.current_epoch, 5);
    assert_eq!(refusal(&mut cluster(2), set(2, 5)), Refusal::EpochWithPeers);
    let mut last = cluster(1);
    apply_ok(&mut last, set(1, i64::MAX as u64));
    let bump = Change::BumpEpoch { node: node(1) };
    assert_eq!(apply_ok(&mut last, bump), Applied::Still(i64::MAX as u64));
    last.admit(shard(2), admission(2, Kind::Data));
    let bump = Change::BumpEpoch { node: node(2) };
    assert_eq!(refusal(&mut last, bump), Refusal::EpochsExhausted);
}

#[test]
fn bumpepoch_replies_match_redis() {
    let mut topology = cluster(2);
    let mut bump = |number| {
        let change = Change::BumpEpoch { node: node(number) };
        apply_ok(&mut topology, change).to_string()
    };
    assert_eq!(bump(1), "BUMPED 1");
    assert_eq!(bump(1), "STILL 1");
    assert_eq!(bump(2), "BUMPED 2");
    assert_eq!(bump(1), "BUMPED 3");
}

#[test]
fn promotion_checks_shard_and_epoch() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, (0, 10)));
    apply_ok(&mut topology, replicate(2, 1));
    let wrong_shard = Refusal::NotInShard(node(3), shard(1));
    assert_eq!(refusal(&mut topology, promote(1, 0, 3)), wrong_shard);
    let removed_shard = Refusal::NotInShard(node(2), shard(2));
    assert_eq!(refusal(&mut topology, promote(2, 0, 2)), removed_shard);
    let mark = Change::MarkImporting {
        node: node(3),
        slot: slot(5),
        from: node(1),
    };
    apply_ok(&mut topology, mark);
    assert_eq!(
        refusal(&mut topology, promote(1, 7, 2)),
        Refusal::StaleEpoch {
            shard: shard(1),
            epoch: 0,
            expected: 7
        }
    );
    apply_ok(&mut topology, promote(1, 0, 2));
    assert_eq!(topology.role(node(2)), Some(Role::Primary(shard(1))));
    assert_eq!(topology.role(node(1)), Some(Role::Replica(shard(1))));
    assert_eq!(topology.shards()[&shard(1)].epoch, 1);
    // The IMPORTING state refers to the shard, so it survives the failover.
    let marks = &topology.shards()[&shard(3)].importing;
    assert_eq!(marks.get(&slot(5)), Some(&shard(1)));
    assert_eq!(
        refusal(&mut topology, promote(1, 0, 2)),
        Refusal::StaleEpoch {
            shard: shard(1),
            epoch: 1,
            expected: 0
        }
    );
    // Fail back.
    apply_ok(&mut topology, promote(1, 1, 1));
    assert_eq!(topology.role(node(1)), Some(Role::Primary(shard(1))));
    assert_eq!(topology.current_epoch, 2);
}

fn in_sync(topology: &Topology, ack_mode: AckMode, replicas: &[u8]) -> Change {
    let state = &topology.shards()[&shard(1)];
    Change::SetInSync(InSync {
        shard: shard(1),
        expected_epoch: state.epoch,
        expected_revision: state.revision,
        ack_mode,
        replicas: replicas.iter().map(|&number| node(number)).collect(),
    })
}

#[test]
fn durable_mode_promotes_only_in_sync_replicas() {
    let mut topology = cluster(4);
    apply_ok(&mut topology, add(1, (0, 10)));
    for number in 2..=4 {
        apply_ok(&mut topology, replicate(number, 1));
    }
    let durable = in_sync(&topology, AckMode::Durable, &[2, 3]);
    apply_ok(&mut topology, durable.clone());
    let stale = refusal(&mut topology, durable);
    let (id, known, expected) = (shard(1), (0, 1), (0, 0));
    assert_eq!(
        stale,
        Refusal::StaleRevision {
            id,
            known,
            expected
        }
    );
    let not_in_sync = Refusal::CandidateNotInSync(node(4), shard(1));
    assert_eq!(refusal(&mut topology, promote(1, 0, 4)), not_in_sync);
    apply_ok(&mut topology, promote(1, 0, 2));
    let members = |topology: &Topology| topology.shards()[&shard(1)].in_sync.clone();
    assert_eq!(
        members(&topology),
        [node(3)].into(),
        "the old primary must resync first"
    );
    apply_ok(&mut topology, Change::forced(shard(1), 1, node(4), true));
    assert_eq!(topology.role(node(4)), Some(Role::Primary(shard(1))));
    assert_eq!(members(&topology), [].into());
    let downgrade = in_sync(&topology, AckMode::Async, &[]);
    apply_ok(&mut topology, downgrade);
    apply_ok(&mut topology, promote(1, 2, 1));
}

#[test]
fn leaving_or_rejoining_clears_in_sync_status() {
    let mut topology = cluster(4);
    apply_ok(&mut topology, add(1, (0, 10)));
    for number in 2..=3 {
        apply_ok(&mut topology, replicate(number, 1));
    }
    let with_non_replica = in_sync(&topology, AckMode::Durable, &[2, 4]);
    assert_eq!(
        refusal(&mut topology, with_non_replica),
        Refusal::NotReplicaOf(node(4), shard(1))
    );
    let members = |topology: &Topology| topology.shards()[&shard(1)].in_sync.clone();
    let all = in_sync(&topology, AckMode::Durable, &[2, 3]);
    apply_ok(&mut topology, all);
    apply_ok(&mut topology, replicate(2, 1));
    assert_eq!(
        members(&topology).len(),
        2,
        "the replica's primary is unchanged"
    );
    apply_ok(&mut topology, replicate(2, 4));
    assert_eq!(members(&topology), [node(3)].into());
    topology.admit(shard(3), admission(3, Kind::Data));
    assert_eq!((members(&topology), topology.check()), ([].into(), Ok(())));
    let again = in_sync(&topology, AckMode::Durable, &[3]);
    apply_ok(&mut topology, again);
    topology
        .remove_member(node(3))
        .expect("a replica can be removed");
    assert_eq!((members(&topology), topology.check()), ([].into(), Ok(())));
}

#[test]
fn slot_owner_cannot_be_removed() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, add(1, (0, 10)));
    apply_ok(&mut topology, replicate(2, 1));
    let forget = |topology: &Topology, by, other| topology.may_forget(node(by), node(other));
    let owns = Refusal::OwnsSlots(node(1));
    assert_eq!(forget(&topology, 3, 1), Err(owns.clone()));
    assert_eq!(topology.remove_member(node(1)), Err(owns));
    assert_eq!(forget(&topology, 2, 1), Err(Refusal::ForgetsPrimary));
    assert_eq!(forget(&topology, 2, 2), Err(Refusal::ForgetsItself));
    let unknown = Refusal::UnknownNode(node(9));
    assert_eq!(forget(&topology, 1, 9), Err(unknown));
    assert_eq!(forget(&topology, 1, 2), Ok(ForgetAction::Remove));
    topology
        .remove_member(node(2))
        .expect("a replica can be removed");
    topology
        .remove_member(node(2))
        .expect("removal is idempotent");
    assert_eq!(topology.check(), Ok(()));
    assert_eq!(forget(&topology, 1, 2), Ok(ForgetAction::AlreadyRemoved));
    // A readmitted node can be removed again.
    topology.admit(shard(2), admission(2, Kind::Data));
    assert_eq!(forget(&topology, 1, 2), Ok(ForgetAction::Remove));
    let mut alone = cluster(1);
    assert!(alone.remove_member(node(1)).is_err());
}

#[test]
fn removing_empty_primary_promotes_replica() {
    let mut topology = cluster(3);
    apply_ok(&mut topology, replicate(2, 3));
    apply_ok(&mut topology, replicate(1, 3));
    topology
        .remove_member(node(3))
        .expect("the node owns no slots");
    assert_eq!(topology.check(), Ok(()));
    assert_eq!(topology.role(node(1)), Some(Role::Primary(shard(3))));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(3))));
}

#[test]
fn readmitted_member_keeps_role_with_new_raft_id() {
    let mut topology = cluster(2);
    apply_ok(&mut topology, add(1, (0, 10)));
    apply_ok(&mut topology, replicate(2, 1));
    let raft_id = topology.admit(shard(7), admission(1, Kind::Data));
    assert_eq!(raft_id, 3);
    assert_eq!(topology.check(), Ok(()));
    assert_eq!(topology.role(node(1)), Some(Role::Primary(shard(1))));
    assert_eq!(topology.member_by_raft_id(1), None);
    topology.admit(shard(7), admission(2, Kind::Witness));
    assert_eq!(topology.check(), Ok(()));
    assert_eq!(topology.role(node(2)), Some(Role::Witness));
}

#[test]
fn a_soft_reset_keeps_the_epochs() {
    let mut topology = cluster(2);
    apply_ok(&mut topology, add(2, (0, 10)));
    apply_ok(&mut topology, Change::BumpEpoch { node: node(2) });
    apply_ok(&mut topology, Change::BumpEpoch { node: node(1) });
    let founder = admission(2, Kind::Data);
    let again = topology.after_soft_reset(ClusterId::new([8; 20]), shard(7), founder, false);
    assert_eq!(again.check(), Ok(()));
    assert_eq!((again.current_epoch, again.members().len()), (2, 1));
    let own = &again.shards()[&shard(7)];
    assert_eq!((own.epoch, own.slots.len()), (1, 0));
    assert!(again.owns_keys(node(2)));
}

#[test]
fn reset_replica_owns_keys_only_after_getting_slots() {
    let mut topology = cluster(2);
    apply_ok(&mut topology, replicate(2, 1));
    assert!(topology.owns_keys(node(1)) && !topology.owns_keys(node(2)));
    let founder = admission(2, Kind::Data);
    let mut again = topology.after_soft_reset(ClusterId::new([8; 20]), shard(7), founder, true);
    assert_eq!(again.check(), Ok(()));
    assert!(again.is_primary(node(2)) && !again.owns_keys(node(2)));
    apply_ok(&mut again, add(2, (0, 0)));
    apply_ok(&mut again, Change::FlushSlots { node: node(2) });
    assert!(again.owns_keys(node(2)));
}

#[test]
fn rejects_invalid_hostname() {
    let mut topology = cluster(1);
    let set_hostname = |hostname: &str| Change::SetAddress {
        node: node(1),
        address: Address {
            hostname: hostname.to_owned(),
            ..admission(1, Kind::Data).address
        },
    };
    apply_ok(&mut topology, set_hostname("a.example"));
    let bad = set_hostname("a b");
    assert_eq!(refusal(&mut topology, bad.clone()), Refusal::BadHostname);
    refusal(&mut topology, set_hostname(&"a".repeat(256)));
    let bytes = rmp_serde::to_vec(&bad).expect("serialization succeeds");
    assert!(rmp_serde::from_slice::<Change>(&bytes).is_err());
}
