//! Tests the automatic layout of new clusters.

use super::*;

const LAYOUT: Layout = Layout {
    primaries: 3,
    replicas: 1,
};

/// Returns a cluster of only node 1, with a planned layout.
fn begin(layout: Layout) -> Topology {
    let mut topology = cluster(1);
    topology.plan(Some(layout));
    topology
}

/// Admits the nodes with these numbers.
fn join(topology: &mut Topology, numbers: std::ops::RangeInclusive<u8>) {
    for number in numbers {
        topology.admit(shard(number), admission(number, Kind::Data));
        topology.assemble();
        assert_eq!(topology.check(), Ok(()), "{number}");
    }
}

fn slots_of(topology: &Topology, number: u8) -> usize {
    let shard = topology.shards().get(&shard(number));
    shard.map_or(0, |shard| shard.slots.len())
}

#[test]
fn the_node_that_completes_a_new_cluster_gives_it_its_layout() {
    let mut topology = begin(LAYOUT);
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
    assert_eq!(
        slots_of(&topology, 7),
        0,
        "who comes later waits to be told"
    );
    assert!(topology.leads(node(7)));
}

#[test]
fn replicas_are_on_other_hosts_than_their_primaries_if_there_are_any() {
    let mut topology = begin(LAYOUT);
    for number in 2..=6 {
        let mut admission = admission(number, Kind::Data);
        let host = [1, 2, 3, 1, 3, 2][usize::from(number) - 1];
        admission.address.ip = Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, host)));
        topology.admit(shard(number), admission);
        topology.assemble();
    }
    for (replica, primary) in [(4, 2), (5, 1), (6, 3)] {
        let role = topology.role(node(replica));
        assert_eq!(role, Some(Role::Replica(shard(primary))));
    }
}

#[test]
fn a_cluster_that_ever_had_a_slot_is_left_to_commands() {
    let mut topology = begin(LAYOUT);
    let one = slots(&[(7, 7)]);
    let (add, delete) = (one.clone(), one);
    make(
        &mut topology,
        Change::AddSlots {
            node: node(1),
            slots: add,
        },
    );
    make(&mut topology, Change::DelSlots { slots: delete });
    join(&mut topology, 2..=8);
    assert_eq!(topology.shards().len(), 8);
    assert!((1..=8).all(|number| slots_of(&topology, number) == 0));
}

#[test]
fn whoever_follows_somebody_already_goes_on_to() {
    let mut topology = begin(LAYOUT);
    join(&mut topology, 2..=3);
    make(
        &mut topology,
        Change::Replicate {
            node: node(1),
            primary: node(3),
        },
    );
    join(&mut topology, 4..=6);
    let leaders: Vec<u8> = (1..=6)
        .filter(|&number| topology.leads(node(number)))
        .collect();
    assert_eq!(leaders, [2, 3, 4]);
    assert_eq!(topology.role(node(1)), Some(Role::Replica(shard(3))));
}

#[test]
fn a_node_may_be_all_there_is() {
    let alone = Layout {
        primaries: 1,
        replicas: 0,
    };
    assert_eq!(slots_of(&begin(alone), 1), 16384);
}

#[test]
fn epochs_that_are_used_up_leave_no_half_a_cluster() {
    let mut topology = begin(LAYOUT);
    make(
        &mut topology,
        Change::SetConfigEpoch {
            node: node(1),
            epoch: EPOCH_MAX - 2,
        },
    );
    join(&mut topology, 2..=6);
    assert!((1..=6).all(|number| slots_of(&topology, number) == 0));
}
