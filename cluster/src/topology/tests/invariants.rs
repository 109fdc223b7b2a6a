//! Tests that `check` detects each invariant violation.

use super::*;

/// Returns two shards with slots, one migrating slot and one replica.
fn valid_topology() -> Topology {
    let mut topology = cluster(3);
    for (number, range) in [(1, (0, 9)), (2, (10, 19))] {
        let add = Change::AddSlots {
            node: node(number),
            slots: slots(&[range]),
        };
        apply_ok(&mut topology, add);
    }
    let replicate = Change::Replicate {
        node: node(3),
        primary: node(1),
    };
    apply_ok(&mut topology, replicate);
    let mark = Change::MarkMigrating {
        node: node(1),
        slot: slot(5),
        to: node(2),
    };
    apply_ok(&mut topology, mark);
    topology
}

#[track_caller]
fn assert_rejected(text: &str, corrupt: impl FnOnce(&mut Topology)) {
    let mut topology = valid_topology();
    corrupt(&mut topology);
    let error = topology.check().expect_err("the topology is invalid");
    assert!(error.contains(text), "{error}");
    let bytes = rmp_serde::to_vec(&topology).expect("serialization succeeds");
    assert!(rmp_serde::from_slice::<Topology>(&bytes).is_err());
}

fn first_shard(topology: &mut Topology) -> &mut Shard {
    topology.shards.get_mut(&shard(1)).expect("shard 1 exists")
}

fn third_member(topology: &mut Topology) -> &mut Member {
    topology
        .members
        .get_mut(&node(3))
        .expect("node 3 is a member")
}

#[test]
fn rejects_invalid_members() {
    assert_rejected("there are no members", |topology| topology.members.clear());
    assert_rejected("Raft ID is out of range", |topology| {
        topology.next_raft_id = u64::MAX
    });
    assert_rejected("Raft ID 0", |topology| third_member(topology).raft_id = 0);
    assert_rejected("Raft ID 4", |topology| third_member(topology).raft_id = 4);
    assert_rejected("Raft ID 1", |topology| third_member(topology).raft_id = 1);
    assert_rejected("is in no shard", |topology| {
        third_member(topology).shard = shard(7)
    });
    assert_rejected("invalid hostname", |topology| {
        third_member(topology).address.hostname = "a b".to_owned();
    });
    assert_rejected("removed nodes", |topology| topology.departed.push(node(3)));
    assert_rejected("removed nodes", |topology| {
        topology.departed = vec![node(9); DEPARTED_MAX + 1];
    });
}

#[test]
fn rejects_invalid_shards() {
    assert_rejected("another shard also owns", |topology| {
        first_shard(topology).slots.insert(slot(12));
    });
    assert_rejected("is not in it", |topology| {
        first_shard(topology).primary = node(2);
    });
    assert_rejected("is not in it", |topology| {
        first_shard(topology).primary = node(9);
    });
    assert_rejected("ahead of the current", |topology| {
        first_shard(topology).epoch = 2;
    });
    assert_rejected("the same epoch", |topology| {
        first_shard(topology).epoch = 1;
    });
    assert_rejected("is too high", |topology| topology.current_epoch = u64::MAX);
    for (at, to) in [(15, 2), (6, 1), (6, 7)] {
        assert_rejected("invalid migrating or importing slot", |topology| {
            first_shard(topology).migrating.insert(slot(at), shard(to));
        });
    }
    for (at, from) in [(5, 2), (15, 1), (15, 7)] {
        assert_rejected("invalid migrating or importing slot", |topology| {
            first_shard(topology)
                .importing
                .insert(slot(at), shard(from));
        });
    }
}

#[test]
fn rejects_a_successor_with_a_lower_epoch_or_a_slot_of_two_shards() {
    let site_change = |topology: &mut Topology, change| {
        let change = Change::Site {
            epoch: topology.site().map(|site| site.epoch),
            change: Box::new(change),
            at_ms: 1,
        };
        apply_ok(topology, change);
    };
    let mut before = valid_topology();
    for number in [1, 2] {
        let bump = Change::BumpEpoch { node: node(number) };
        before.apply(&bump).expect("the epoch bump is valid");
    }
    before.current_epoch += 1;
    let (cluster, seeds) = (ClusterId::new([8; 20]), Vec::new());
    site_change(&mut before, SiteChange::Accept { cluster, seeds });
    before.managed.site.as_mut().expect("it is paired").epoch = 5;
    site_change(&mut before, SiteChange::StartSwitch { number: 2 });
    let counters = Counters::of(&before);
    assert_eq!(counters.check_successor(&before), Ok(()));

    let assert_detected = |text: &str, corrupt: &dyn Fn(&mut Topology)| {
        let mut after = before.clone();
        corrupt(&mut after);
        let error = counters.check_successor(&after).expect_err(text);
        assert!(error.contains(text), "{error}");
    };
    assert_detected("CurrentEpoch", &|it| it.current_epoch -= 1);
    assert_detected("ShardEpoch", &|it| first_shard(it).epoch = 0);
    assert_detected("SiteEpoch", &|it| {
        it.managed.site.as_mut().expect("it is paired").epoch = 4;
    });
    assert_detected("SwitchNumber", &|it| {
        it.managed.site.as_mut().expect("it is paired").switch = Switch::default();
    });
    assert_detected("also owns", &|it| {
        first_shard(it).slots.insert(slot(12));
    });
}
