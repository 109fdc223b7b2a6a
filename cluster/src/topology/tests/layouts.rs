//! Tests the automatic layout of new clusters: slots and replicas are assigned once enough nodes have joined.

use super::*;

const LAYOUT: Layout = Layout {
    primaries: 3,
    replicas: 1,
};

/// Returns a cluster of only node 1, with a planned layout.
fn with_layout(layout: Layout) -> Topology {
    let mut topology = cluster(1);
    topology.set_layout(Some(layout));
    topology.apply_layout();
    topology
}

/// Admits the nodes with these numbers.
fn join(topology: &mut Topology, numbers: std::ops::RangeInclusive<u8>) {
    for number in numbers {
        topology.admit(shard(number), admission(number, Kind::Data));
        topology.apply_layout();
        assert_eq!(topology.check(), Ok(()), "{number}");
    }
}

fn slots_of(topology: &Topology, number: u8) -> usize {
    let shard = topology.shards().get(&shard(number));
    shard.map_or(0, |shard| shard.slots.len())
}

#[test]
fn applies_layout_when_last_node_joins() {
    let mut topology = with_layout(LAYOUT);
    topology.admit(shard(99), admission(99, Kind::Witness));
    join(&mut topology, 2..=5);
    assert_eq!(topology.shards().len(), 5);
    assert_eq!(topology.layout(), Some(LAYOUT));
    join(&mut topology, 6..=6);
    assert_eq!(topology.layout(), None);
    assert_eq!(
        [1, 2, 3].map(|number| slots_of(&topology, number)),
        [5461, 5461, 5462]
    );
    for number in 1..=3 {
        let replicas: Vec<NodeId> = topology.replicas(shard(number)).map(|it| it.0).collect();
        assert_eq!(replicas, [node(number + 3)]);
    }
    let epochs: Vec<u64> = topology
        .shards()
        .values()
        .map(|shard| shard.epoch)
        .collect();
    assert_eq!(epochs, [1, 2, 3]);
    join(&mut topology, 7..=7);
    assert_eq!(slots_of(&topology, 7), 0, "later nodes get no slots");
    assert!(topology.is_primary(node(7)));
}

#[test]
fn prefers_replicas_on_different_hosts() {
    let mut topology = with_layout(LAYOUT);
    for number in 2..=6 {
        let mut admission = admission(number, Kind::Data);
        let host = [1, 2, 3, 1, 3, 2][usize::from(number) - 1];
        admission.address.ip = Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, host)));
        topology.admit(shard(number), admission);
        topology.apply_layout();
    }
    for (replica, primary) in [(4, 2), (5, 1), (6, 3)] {
        let role = topology.role(node(replica));
        assert_eq!(role, Some(Role::Replica(shard(primary))));
    }
}

#[test]
fn manual_slot_assignment_discards_layout() {
    let mut topology = with_layout(LAYOUT);
    let one = slots(&[(7, 7)]);
    let (add, delete) = (one.clone(), one);
    apply_ok(
        &mut topology,
        Change::AddSlots {
            node: node(1),
            slots: add,
        },
    );
    apply_ok(&mut topology, Change::DelSlots { slots: delete });
    join(&mut topology, 2..=8);
    assert_eq!(topology.shards().len(), 8);
    assert!((1..=8).all(|number| slots_of(&topology, number) == 0));
}

#[test]
fn existing_replicas_keep_their_primary() {
    let mut topology = with_layout(LAYOUT);
    join(&mut topology, 2..=3);
    apply_ok(
        &mut topology,
        Change::Replicate {
            node: node(1),
            primary: node(3),
        },
    );
    join(&mut topology, 4..=6);
    let primaries: Vec<u8> = (1..=6)
        .filter(|&number| topology.is_primary(node(number)))
        .collect();
    assert_eq!(primaries, [2, 3, 4]);
    assert_eq!(topology.role(node(1)), Some(Role::Replica(shard(3))));
}

#[test]
fn single_node_layout() {
    let alone = Layout {
        primaries: 1,
        replicas: 0,
    };
    assert_eq!(slots_of(&with_layout(alone), 1), 16384);
}

#[test]
fn epoch_exhaustion_leaves_no_partial_layout() {
    let mut topology = with_layout(LAYOUT);
    apply_ok(
        &mut topology,
        Change::SetConfigEpoch {
            node: node(1),
            epoch: EPOCH_MAX - 2,
        },
    );
    join(&mut topology, 2..=6);
    assert!((1..=6).all(|number| slots_of(&topology, number) == 0));
}
