mod invariants;
mod layouts;
mod members;
pub(crate) mod random;
mod slot_migrations;
mod slots;

use std::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::failover::tests::plan;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::slot::{Slot, SlotSet};

fn node(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

fn shard(number: u8) -> ShardId {
    ShardId::new([number; 20])
}

fn slot(number: u16) -> Slot {
    Slot::try_from(number).expect("the slot number is valid")
}

fn slots(ranges: &[(u16, u16)]) -> SlotSet {
    let all = ranges.iter().flat_map(|&(first, last)| first..=last);
    all.map(slot).collect()
}

pub(super) fn admission(number: u8, kind: Kind) -> Admission {
    Admission {
        node: node(number),
        join_seq: 1,
        kind,
        address: Address {
            ip: Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, number))),
            port: 6379,
            bus_port: 16379,
            hostname: String::new(),
            tls_port: 0,
        },
    }
}

/// The topology of the golden files: node 0 of [`plan`], alone.
pub(super) fn golden_node() -> Topology {
    let founder = Admission {
        node: plan::node(0),
        join_seq: 0,
        kind: Kind::Data,
        address: Address {
            ip: None,
            port: 7000,
            bus_port: 17000,
            hostname: String::new(),
            tls_port: 0,
        },
    };
    Topology::single_node(ClusterId::new([9; 20]), plan::shard(0), founder)
}

/// Nodes 1 to `nodes`, each the primary of the shard with its number.
fn cluster(nodes: u8) -> Topology {
    let founder = admission(1, Kind::Data);
    let mut topology = Topology::single_node(ClusterId::new([9; 20]), shard(1), founder);
    for number in 2..=nodes {
        topology.admit(shard(number), admission(number, Kind::Data));
    }
    topology
}

/// Applies a change that must succeed and preserve the invariants.
#[track_caller]
fn apply_ok(topology: &mut Topology, change: Change) -> Applied {
    let applied = topology.apply(&change).expect("the change is valid");
    assert_eq!(topology.check(), Ok(()), "{change:?}");
    applied
}

/// Applies a change that must fail without modifying the topology.
#[track_caller]
fn refusal(topology: &mut Topology, change: Change) -> Refusal {
    let before = topology.clone();
    let refusal = topology.apply(&change).expect_err("the change is invalid");
    assert_eq!(*topology, before, "{change:?}");
    refusal
}
