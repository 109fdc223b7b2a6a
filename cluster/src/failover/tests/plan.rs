//! Initial topologies for tests.

use std::net::IpAddr;

use super::super::*;
use crate::id::{ClusterId, ShardId};
use crate::slot::Slot;
use crate::topology::{Address, Admission, Change, Kind};

/// The number of members of each shard, and the number of witnesses (voters without data).
#[derive(Debug, Clone)]
pub(crate) struct ClusterShape {
    pub(crate) shards: Vec<usize>,
    pub(crate) witnesses: usize,
    pub(crate) policy: TwoNodePolicy,
}

pub(crate) fn node(number: usize) -> NodeId {
    NodeId::new([number as u8 + 1; 20])
}

pub(crate) fn shard(number: usize) -> ShardId {
    ShardId::new([number as u8 + 1; 20])
}

fn admission(number: usize, kind: Kind) -> Admission {
    Admission {
        node: node(number),
        join_seq: 1,
        kind,
        address: Address {
            ip: Some(IpAddr::from([10, 0, 0, number as u8 + 1])),
            port: 6379,
            bus_port: 16379,
            hostname: String::new(),
            tls_port: 0,
        },
    }
}

/// Builds the topology. The members of a shard are numbered consecutively, starting with its primary.
pub(crate) fn build_topology(plan: &ClusterShape) -> (Topology, Vec<Kind>) {
    let mut topology =
        Topology::single_node(ClusterId::new([9; 20]), shard(0), admission(0, Kind::Data));
    let mut kinds = Vec::new();
    for (at, &members) in plan.shards.iter().enumerate() {
        let primary = kinds.len();
        for member in 0..members {
            let number = kinds.len();
            kinds.push(Kind::Data);
            // A primary's shard is numbered by its index in the plan; replicas start in temporary shards.
            let shard_number = if member == 0 { at } else { 100 + number };
            if number > 0 {
                topology.admit(shard(shard_number), admission(number, Kind::Data));
            }
            if member > 0 {
                let change = Change::Replicate {
                    node: node(number),
                    primary: node(primary),
                };
                topology
                    .apply(&change)
                    .expect("the node can become a replica");
            }
        }
        let slot = Slot::try_from(at as u16).expect("the slot number is valid");
        let change = Change::AddSlots {
            node: node(primary),
            slots: [slot].into_iter().collect(),
        };
        topology.apply(&change).expect("the slot is unassigned");
    }
    for _ in 0..plan.witnesses {
        let number = kinds.len();
        topology.admit(shard(200 + number), admission(number, Kind::Witness));
        kinds.push(Kind::Witness);
    }
    (topology, kinds)
}
