//! Replication groups: a single shard that only nodes without keys can join. A node's *sponsor* is the member that it
//! joins through.

use super::*;
use crate::topology::Role;

fn group(count: u8) -> Net {
    let mut net = Net::default();
    for number in 1..=count {
        net.add_node_in(Some("g"), number, Kind::Data);
    }
    net
}

/// Asserts that a single shard owns all slots, and returns its primary.
#[track_caller]
fn primary(net: &Net, number: u8) -> NodeId {
    let shards = net.machine(number).topology().shards();
    assert_eq!(shards.len(), 1);
    let shard = shards.values().next().expect("the group has a shard");
    assert_eq!(shard.slots.len(), 16384);
    shard.primary
}

#[test]
fn joining_nodes_become_replicas() {
    let mut net = group(3);
    assert_eq!(primary(&net, 3), node(3));
    net.event(node(3), Event::HoldsKeys(true));
    for number in [1, 2] {
        assert_eq!(net.meet(number, 3), Ok(Applied::Done));
    }
    net.tick(80);
    net.assert_converged(1..=3);
    assert_eq!(
        primary(&net, 1),
        node(3),
        "the node with keys stays primary"
    );
    for number in [1, 2] {
        let role = net.machine(3).topology().role(node(number));
        assert!(matches!(role, Some(Role::Replica(_))), "{role:?}");
    }
    net.restart(1);
    assert_eq!(net.machine(1).identity().group.as_deref(), Some("g"));
}

#[test]
fn first_data_node_to_join_witness_becomes_primary() {
    let mut net = Net::default();
    net.add_node_in(Some("g"), 1, Kind::Witness);
    net.add_node_in(Some("g"), 2, Kind::Data);
    assert_eq!(net.meet(2, 1), Ok(Applied::Done));
    net.tick(80);
    net.assert_converged([1, 2]);
    assert_eq!(primary(&net, 1), node(2));
}

#[test]
fn rejects_meet_if_both_have_keys_or_groups_differ() {
    let mut net = group(2);
    net.add_node_in(Some("other"), 3, Kind::Data);
    net.add_node(4, Kind::Data);
    for number in [1, 2] {
        net.event(node(number), Event::HoldsKeys(true));
    }
    for (number, reason) in [
        (2, "both have keys"),
        (3, "the replication group 'other'"),
        (4, "it runs in cluster mode"),
    ] {
        let Err(Refusal::Incompatible(obstacle)) = net.meet(1, number) else {
            panic!("node {number} was not rejected");
        };
        assert!(obstacle.to_string().contains(reason), "{obstacle}");
    }
    net.tick(80);
    for number in 1..=4 {
        assert_eq!(net.machine(number).topology().members().len(), 1);
    }
}

#[test]
fn empty_group_dissolves_for_node_with_keys() {
    let mut net = group(3);
    assert_eq!(net.meet(1, 2), Ok(Applied::Done));
    net.tick(80);
    net.event(node(3), Event::HoldsKeys(true));
    let Body::Hello(hello) = net.machine(3).hello_body(None, false) else {
        panic!("expected a Hello");
    };
    let cluster = net.machine(3).identity().cluster;
    let replica = if primary(&net, 1) == node(1) { 2 } else { 1 };
    assert!(
        net.machine(replica)
            .local()
            .should_dissolve_for(cluster, &hello)
    );
    let client = net.client();
    let is_hard = true;
    net.event(node(replica), Event::Reset { client, is_hard });
    assert_eq!(net.outcome(client), Ok(Applied::Done));
    let alone = net.machines[&node(replica)].topology();
    assert_eq!(alone.members().len(), 1);
    assert!(
        alone
            .shards()
            .values()
            .all(|shard| shard.slots.len() == 16384)
    );
}

#[test]
fn removed_replica_owns_no_slots_and_can_rejoin() {
    let mut net = group(2);
    assert_eq!(net.meet(1, 2), Ok(Applied::Done));
    net.tick(80);
    let first = primary(&net, 1);
    let (primary_number, replica) = if first == node(1) { (1, 2) } else { (2, 1) };
    net.event(node(replica), Event::HoldsKeys(true));
    let forget = Proposal::Forget(node(replica));
    assert_eq!(net.propose(primary_number, forget), Ok(Applied::Done));
    net.tick(80);
    let alone = net.machine(replica).topology();
    assert_eq!(alone.members().len(), 1);
    assert!(alone.shards().values().all(|shard| shard.slots.is_empty()));
    net.event(node(primary_number), Event::HoldsKeys(true));
    assert_eq!(
        net.meet(replica, primary_number),
        Ok(Applied::Done),
        "the removed node can rejoin"
    );
    net.tick(80);
    assert_eq!(primary(&net, replica), node(primary_number));
}

#[test]
fn a_join_continues_through_another_member_when_the_sponsor_dies() {
    let mut net = group(4);
    net.meet(2, 1).unwrap();
    net.meet(3, 1).unwrap();
    net.tick(80);
    net.down.insert(node(1));
    net.deliver(node(1), node(4), net.machine(1).invitation(LOCALHOST));
    assert!(net.machine(4).identity().joining.is_some());
    net.tick(80);
    assert_eq!(net.meet(4, 2), Ok(Applied::Done));
}
