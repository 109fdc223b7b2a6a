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
fn a_replica_is_made_on_the_terms_of_redis() {
    let mut topology = cluster(4);
    topology.admit(shard(5), admission(5, Kind::Witness));
    make(&mut topology, add(1, (0, 16383)));
    let unknown = Refusal::UnknownNode(node(9));
    assert_eq!(refusal(&mut topology, replicate(2, 9)), unknown);
    let hidden = Refusal::UnknownNode(node(5));
    assert_eq!(refusal(&mut topology, replicate(2, 5)), hidden);
    assert_eq!(
        refusal(&mut topology, replicate(2, 2)),
        Refusal::ReplicatesItself
    );
    assert_eq!(refusal(&mut topology, replicate(1, 2)), Refusal::NotEmpty);
    make(&mut topology, replicate(2, 1));
    make(&mut topology, replicate(2, 1));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(1))));
    assert!(!topology.shards().contains_key(&shard(2)));
    assert_eq!(
        refusal(&mut topology, replicate(3, 2)),
        Refusal::ReplicatesReplica
    );
    // A replica can switch shards. A primary without slots takes its replicas with it.
    make(&mut topology, replicate(2, 3));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(3))));
    make(&mut topology, replicate(3, 4));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(4))));
    assert_eq!(topology.replicas(shard(4)).count(), 2);
}

#[test]
fn an_epoch_is_chosen_only_alone_and_once() {
    let mut alone = cluster(1);
    make(&mut alone, add(1, (0, 16383)));
    let set = |number, epoch| Change::SetConfigEpoch {
        node: node(number),
        epoch,
    };
    assert_eq!(
        refusal(&mut alone, set(1, u64::MAX)),
        Refusal::InvalidEpoch(u64::MAX)
    );
    make(&mut alone, set(1, 0));
    make(&mut alone, set(1, 5));
    assert_eq!(refusal(&mut alone, set(1, 5)), Refusal::EpochIsSet);
    assert_eq!(alone.current_epoch, 5);
    assert_eq!(refusal(&mut cluster(2), set(2, 5)), Refusal::EpochOfMember);
    let mut last = cluster(1);
    make(&mut last, set(1, i64::MAX as u64));
    let bump = Change::BumpEpoch { node: node(1) };
    assert_eq!(make(&mut last, bump), Applied::Still(i64::MAX as u64));
    last.admit(shard(2), admission(2, Kind::Data));
    let bump = Change::BumpEpoch { node: node(2) };
    assert_eq!(refusal(&mut last, bump), Refusal::EpochsExhausted);
}

#[test]
fn bumpepoch_answers_as_redis_does() {
    let mut topology = cluster(2);
    let mut bump = |number| {
        let change = Change::BumpEpoch { node: node(number) };
        make(&mut topology, change).to_string()
    };
    assert_eq!(bump(1), "BUMPED 1");
    assert_eq!(bump(1), "STILL 1");
    assert_eq!(bump(2), "BUMPED 2");
    assert_eq!(bump(1), "BUMPED 3");
}

#[test]
fn a_failover_is_for_the_shard_as_it_was() {
    let mut topology = cluster(3);
    make(&mut topology, add(1, (0, 10)));
    make(&mut topology, replicate(2, 1));
    let stranger = Refusal::NotInShard(node(3), shard(1));
    assert_eq!(refusal(&mut topology, promote(1, 0, 3)), stranger);
    let gone = Refusal::NotInShard(node(2), shard(2));
    assert_eq!(refusal(&mut topology, promote(2, 0, 2)), gone);
    let mark = Change::MarkImporting {
        node: node(3),
        slot: slot(5),
        from: node(1),
    };
    make(&mut topology, mark);
    assert_eq!(
        refusal(&mut topology, promote(1, 7, 2)),
        Refusal::StaleEpoch {
            shard: shard(1),
            epoch: 0,
            expected: 7
        }
    );
    make(&mut topology, promote(1, 0, 2));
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
    make(&mut topology, promote(1, 1, 1));
    assert_eq!(topology.role(node(1)), Some(Role::Primary(shard(1))));
    assert_eq!(topology.current_epoch, 2);
}

fn in_sync(topology: &Topology, ack_mode: AckMode, replicas: &[u8]) -> Change {
    let led = &topology.shards()[&shard(1)];
    Change::SetInSync(InSync {
        shard: shard(1),
        expected_epoch: led.epoch,
        expected_revision: led.revision,
        ack_mode,
        replicas: replicas.iter().map(|&number| node(number)).collect(),
    })
}

#[test]
fn only_who_is_in_sync_follows_where_nothing_may_be_lost() {
    let mut topology = cluster(4);
    make(&mut topology, add(1, (0, 10)));
    for number in 2..=4 {
        make(&mut topology, replicate(number, 1));
    }
    let durable = in_sync(&topology, AckMode::Durable, &[2, 3]);
    make(&mut topology, durable.clone());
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
    let lacking = Refusal::CandidateNotInSync(node(4), shard(1));
    assert_eq!(refusal(&mut topology, promote(1, 0, 4)), lacking);
    make(&mut topology, promote(1, 0, 2));
    let members = |topology: &Topology| topology.shards()[&shard(1)].in_sync.clone();
    assert_eq!(
        members(&topology),
        [node(3)].into(),
        "the old one comes back first"
    );
    make(&mut topology, Change::forced(shard(1), 1, node(4), true));
    assert_eq!(topology.role(node(4)), Some(Role::Primary(shard(1))));
    assert_eq!(members(&topology), [].into());
    let weak = in_sync(&topology, AckMode::Async, &[]);
    make(&mut topology, weak);
    make(&mut topology, promote(1, 2, 1));
}

#[test]
fn who_goes_or_may_have_lost_its_data_is_in_sync_no_more() {
    let mut topology = cluster(4);
    make(&mut topology, add(1, (0, 10)));
    for number in 2..=3 {
        make(&mut topology, replicate(number, 1));
    }
    let strangers = in_sync(&topology, AckMode::Durable, &[2, 4]);
    assert_eq!(
        refusal(&mut topology, strangers),
        Refusal::NotReplicaOf(node(4), shard(1))
    );
    let members = |topology: &Topology| topology.shards()[&shard(1)].in_sync.clone();
    let all = in_sync(&topology, AckMode::Durable, &[2, 3]);
    make(&mut topology, all);
    make(&mut topology, replicate(2, 1));
    assert_eq!(members(&topology).len(), 2, "it follows already");
    make(&mut topology, replicate(2, 4));
    assert_eq!(members(&topology), [node(3)].into());
    topology.admit(shard(3), admission(3, Kind::Data));
    assert_eq!((members(&topology), topology.check()), ([].into(), Ok(())));
    let again = in_sync(&topology, AckMode::Durable, &[3]);
    make(&mut topology, again);
    topology.dismiss(node(3)).expect("a replica may go");
    assert_eq!((members(&topology), topology.check()), ([].into(), Ok(())));
}

#[test]
fn who_leads_slots_does_not_leave() {
    let mut topology = cluster(3);
    make(&mut topology, add(1, (0, 10)));
    make(&mut topology, replicate(2, 1));
    let forget = |topology: &Topology, by, other| topology.may_forget(node(by), node(other));
    let owns = Refusal::OwnsSlots(node(1));
    assert_eq!(forget(&topology, 3, 1), Err(owns.clone()));
    assert_eq!(topology.dismiss(node(1)), Err(owns));
    assert_eq!(forget(&topology, 2, 1), Err(Refusal::ForgetsPrimary));
    assert_eq!(forget(&topology, 2, 2), Err(Refusal::ForgetsItself));
    let unknown = Refusal::UnknownNode(node(9));
    assert_eq!(forget(&topology, 1, 9), Err(unknown));
    assert_eq!(forget(&topology, 1, 2), Ok(ForgetAction::Due));
    topology.dismiss(node(2)).expect("a replica");
    topology.dismiss(node(2)).expect("twice is harmless");
    assert_eq!(topology.check(), Ok(()));
    assert_eq!(forget(&topology, 1, 2), Ok(ForgetAction::Done));
    // A readmitted node can be removed again.
    topology.admit(shard(2), admission(2, Kind::Data));
    assert_eq!(forget(&topology, 1, 2), Ok(ForgetAction::Due));
    let mut alone = cluster(1);
    assert!(alone.dismiss(node(1)).is_err());
}

#[test]
fn replicas_without_slots_get_one_of_their_own_as_primary() {
    let mut topology = cluster(3);
    make(&mut topology, replicate(2, 3));
    make(&mut topology, replicate(1, 3));
    topology.dismiss(node(3)).expect("it has no slots");
    assert_eq!(topology.check(), Ok(()));
    assert_eq!(topology.role(node(1)), Some(Role::Primary(shard(3))));
    assert_eq!(topology.role(node(2)), Some(Role::Replica(shard(3))));
}

#[test]
fn a_member_that_comes_again_keeps_its_place_under_a_new_id() {
    let mut topology = cluster(2);
    make(&mut topology, add(1, (0, 10)));
    make(&mut topology, replicate(2, 1));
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
    make(&mut topology, add(2, (0, 10)));
    make(&mut topology, Change::BumpEpoch { node: node(2) });
    make(&mut topology, Change::BumpEpoch { node: node(1) });
    let founder = admission(2, Kind::Data);
    let again = topology.refounded(ClusterId::new([8; 20]), shard(7), founder, false);
    assert_eq!(again.check(), Ok(()));
    assert_eq!((again.current_epoch, again.members().len()), (2, 1));
    let own = &again.shards()[&shard(7)];
    assert_eq!((own.epoch, own.slots.len()), (1, 0));
    assert!(again.owns_keys(node(2)));
}

#[test]
fn the_copy_of_a_replica_that_founds_a_cluster_is_not_its_own_before_it_has_slots() {
    let mut topology = cluster(2);
    make(&mut topology, replicate(2, 1));
    assert!(topology.owns_keys(node(1)) && !topology.owns_keys(node(2)));
    let founder = admission(2, Kind::Data);
    let mut again = topology.refounded(ClusterId::new([8; 20]), shard(7), founder, true);
    assert_eq!(again.check(), Ok(()));
    assert!(again.leads(node(2)) && !again.owns_keys(node(2)));
    make(&mut again, add(2, (0, 0)));
    make(&mut again, Change::FlushSlots { node: node(2) });
    assert!(again.owns_keys(node(2)));
}

#[test]
fn an_address_that_would_break_texts_is_refused() {
    let mut topology = cluster(1);
    let at = |hostname: &str| Change::Move {
        node: node(1),
        address: Address {
            hostname: hostname.to_owned(),
            ..admission(1, Kind::Data).address
        },
    };
    make(&mut topology, at("a.example"));
    let bad = at("a b");
    assert_eq!(refusal(&mut topology, bad.clone()), Refusal::BadHostname);
    refusal(&mut topology, at(&"a".repeat(256)));
    let bytes = rmp_serde::to_vec(&bad).expect("bytes");
    assert!(rmp_serde::from_slice::<Change>(&bytes).is_err());
}
