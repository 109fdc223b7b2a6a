//! Replication groups: a single shard that only nodes without keys can join.

use super::*;
use crate::topology::Role;

fn group(count: u8) -> Net {
    let mut net = Net::default();
    for number in 1..=count {
        net.found_in(Some("g"), number, Kind::Data);
    }
    net
}

/// Asserts that a single shard owns all slots, and returns its primary.
#[track_caller]
fn primary(net: &Net, number: u8) -> NodeId {
    let shards = net.machine(number).topology().shards();
    assert_eq!(shards.len(), 1);
    let shard = shards.values().next().expect("a shard");
    assert_eq!(shard.slots.len(), 16384);
    shard.primary
}

#[test]
fn a_node_alone_owns_everything_and_who_joins_it_is_its_replica() {
    let mut net = group(3);
    assert_eq!(primary(&net, 3), node(3));
    net.event(node(3), Event::HoldsKeys(true));
    for number in [1, 2] {
        assert_eq!(net.meet(number, 3), Ok(Applied::Done));
    }
    net.tick(80);
    net.agree(1..=3);
    assert_eq!(primary(&net, 1), node(3), "who has keys stays");
    for number in [1, 2] {
        let role = net.machine(3).topology().role(node(number));
        assert!(matches!(role, Some(Role::Replica(_))), "{role:?}");
    }
    net.restart(1);
    assert_eq!(net.machine(1).identity().group.as_deref(), Some("g"));
}

#[test]
fn a_witness_that_was_there_first_leaves_everything_to_the_first_who_has_data() {
    let mut net = Net::default();
    net.found_in(Some("g"), 1, Kind::Witness);
    net.found_in(Some("g"), 2, Kind::Data);
    assert_eq!(net.meet(2, 1), Ok(Applied::Done));
    net.tick(80);
    net.agree([1, 2]);
    assert_eq!(primary(&net, 1), node(2));
}

#[test]
fn two_that_have_keys_and_those_of_other_groups_stay_apart() {
    let mut net = group(2);
    net.found_in(Some("other"), 3, Kind::Data);
    net.found(4, Kind::Data);
    for number in [1, 2] {
        net.event(node(number), Event::HoldsKeys(true));
    }
    for (number, reason) in [
        (2, "both have keys"),
        (3, "the replication group 'other'"),
        (4, "a node of a cluster"),
    ] {
        let Err(Refusal::Incompatible(obstacle)) = net.meet(1, number) else {
            panic!("node {number} is not kept apart");
        };
        assert!(obstacle.to_string().contains(reason), "{obstacle}");
    }
    net.tick(80);
    for number in 1..=4 {
        assert_eq!(net.machine(number).topology().members().len(), 1);
    }
}

#[test]
fn a_replica_without_keys_gives_way_to_a_node_that_has_some() {
    let mut net = group(3);
    assert_eq!(net.meet(1, 2), Ok(Applied::Done));
    net.tick(80);
    net.event(node(3), Event::HoldsKeys(true));
    let Body::Hello(hello) = net.machine(3).introduction(None, false) else {
        panic!("no hello");
    };
    let cluster = net.machine(3).identity().cluster;
    let replica = if primary(&net, 1) == node(1) { 2 } else { 1 };
    assert!(net.machine(replica).gives_way_to(cluster, &hello));
    let client = net.client();
    let is_hard = true;
    net.event(node(replica), Event::Reset { client, is_hard });
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    let alone = net.machines[&node(replica)].topology();
    assert_eq!(alone.members().len(), 1);
    assert!(alone.shards().values().all(|own| own.slots.len() == 16384));
}

#[test]
fn a_node_that_was_let_go_has_a_copy_and_owns_nothing() {
    let mut net = group(2);
    assert_eq!(net.meet(1, 2), Ok(Applied::Done));
    net.tick(80);
    let first = primary(&net, 1);
    let (leads, replica) = if first == node(1) { (1, 2) } else { (2, 1) };
    net.event(node(replica), Event::HoldsKeys(true));
    let forget = Order::Forget(node(replica));
    assert_eq!(net.propose(leads, forget), Ok(Applied::Done));
    net.tick(80);
    let alone = net.machine(replica).topology();
    assert_eq!(alone.members().len(), 1);
    assert!(alone.shards().values().all(|own| own.slots.is_empty()));
    net.event(node(leads), Event::HoldsKeys(true));
    assert_eq!(net.meet(replica, leads), Ok(Applied::Done), "it comes back");
    net.tick(80);
    assert_eq!(primary(&net, replica), node(leads));
}

#[test]
fn a_join_continues_through_another_member_when_the_sponsor_dies() {
    let mut net = group(4);
    net.meet(2, 1).unwrap();
    net.meet(3, 1).unwrap();
    net.tick(80);
    net.down.insert(node(1));
    net.deliver(node(1), node(4), net.machine(1).invitation(HERE));
    assert!(net.machine(4).identity().joining.is_some());
    net.tick(80);
    assert_eq!(net.meet(4, 2), Ok(Applied::Done));
}
