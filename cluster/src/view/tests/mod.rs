//! Compares the views with replies captured from Redis 8.2.3 and Valkey 9.1.2: three nodes A, B and C, where B
//! replicates A. IDs, ports and times in the captures are normalized, and unordered output is sorted.

mod random;
mod replies;
mod routing;

use std::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::id::ClusterId;
use crate::slot::{Slot, SlotSet};
use crate::topology::IpFamily;
use crate::topology::{Admission, Applied, Change, EmptyShardPolicy};

const A: NodeId = NodeId::new([0xaa; 20]);
const B: NodeId = NodeId::new([0xbb; 20]);
const C: NodeId = NodeId::new([0xcc; 20]);
const CLUSTER: ClusterId = ClusterId::new([9; 20]);
const PONG_MS: u64 = 1_700_000_000_000;

fn shard(node: NodeId) -> ShardId {
    let id_bytes = [(A, 0x11), (B, 0x22), (C, 0x33)];
    let found = id_bytes.iter().find(|(known, _)| *known == node);
    ShardId::new([found.map_or(0x44, |&(_, byte)| byte); 20])
}

fn slot(number: u16) -> Slot {
    Slot::try_from(number).expect("the slot number is valid")
}

fn slots(first: u16, last: u16) -> SlotSet {
    (first..=last).map(slot).collect()
}

fn admission(node: NodeId, number: u16) -> Admission {
    Admission {
        node,
        join_seq: 1,
        kind: Kind::Data,
        address: Address {
            ip: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            port: 31000 + number,
            bus_port: 31005 + number,
            hostname: String::new(),
            tls_port: 0,
        },
    }
}

#[track_caller]
fn apply_ok(topology: &mut Topology, change: Change) {
    assert_eq!(topology.apply(&change), Ok(Applied::Done), "{change:?}");
    assert_eq!(topology.check(), Ok(()));
}

/// Returns a topology with only A, which has never met a peer.
fn fresh() -> Topology {
    let mut founder = admission(A, 0);
    founder.address.ip = None;
    Topology::single_node(CLUSTER, shard(A), founder)
}

/// Returns a topology in which A (with replica B) owns the lower half of the slots and C the upper half, plus a witness
/// (a voter without data).
fn three() -> Topology {
    let mut topology = Topology::single_node(CLUSTER, shard(A), admission(A, 0));
    let set = Change::SetConfigEpoch { node: A, epoch: 1 };
    apply_ok(&mut topology, set);
    topology.admit(shard(B), admission(B, 10));
    topology.admit(shard(C), admission(C, 20));
    let lower = Change::AddSlots {
        node: A,
        slots: slots(0, 8191),
    };
    apply_ok(&mut topology, lower);
    let upper = Change::AdoptSlots {
        node: C,
        slots: slots(8192, 16383),
        epoch: 3,
    };
    apply_ok(&mut topology, upper);
    let replicate = Change::Replicate {
        node: B,
        primary: A,
    };
    apply_ok(&mut topology, replicate);
    let witness = NodeId::new([0x0e; 20]);
    let witness = Admission {
        kind: Kind::Witness,
        ..admission(witness, 30)
    };
    topology.admit(ShardId::new([0x0e; 20]), witness);
    topology
}

/// Extends [`three`] with a hostname for C.
fn with_hostname() -> Topology {
    let mut topology = three();
    let mut address = admission(C, 20).address;
    address.hostname = "c.example".to_owned();
    apply_ok(&mut topology, Change::SetAddress { node: C, address });
    topology
}

/// Extends [`with_hostname`]: slot 7 has moved from A to C, 5 and 6 are migrating there, and A is importing 16000.
fn with_migrations() -> Topology {
    let mut topology = with_hostname();
    for number in [5, 6] {
        let mark = Change::MarkMigrating {
            node: A,
            slot: slot(number),
            to: C,
        };
        apply_ok(&mut topology, mark);
    }
    let mark = Change::MarkImporting {
        node: A,
        slot: slot(16000),
        from: C,
    };
    apply_ok(&mut topology, mark);
    let assign = Change::AssignSlots {
        by: C,
        slots: slots(7, 7),
        to: C,
        emptied: EmptyShardPolicy::Replicate,
    };
    apply_ok(&mut topology, assign);
    topology
}

/// Returns healthy peer states, with A and B at `offset`.
fn healthy(offset: u64) -> BTreeMap<NodeId, Peer> {
    let peer = Peer {
        pong_received_ms: PONG_MS,
        is_connected: true,
        offset,
        ..Peer::default()
    };
    let ahead = [A, B].map(|node| (node, peer));
    let other = (C, Peer { offset: 0, ..peer });
    ahead.into_iter().chain([other]).collect()
}

/// Returns peer states in which B has failed.
fn failed(offset: u64) -> BTreeMap<NodeId, Peer> {
    let mut peers = healthy(offset);
    peers.insert(B, down(Verdict::Failed, offset));
    peers
}

fn down(verdict: Verdict, offset: u64) -> Peer {
    Peer {
        ping_sent_ms: PONG_MS,
        pong_received_ms: PONG_MS,
        is_connected: false,
        verdict,
        offset,
        ..Peer::default()
    }
}

fn view<'a>(topology: &'a Topology, peers: &'a BTreeMap<NodeId, Peer>) -> View<'a> {
    View {
        topology,
        myself: A,
        peers,
        zones: const { &BTreeMap::new() },
        endpoint_type: EndpointType::Ip,
        over_tls: false,
    }
}

fn describe(redirection: Redirection<'_>) -> String {
    match redirection {
        Redirection::Moved { slot, to } => {
            format!("MOVED {slot} {}", to.endpoint(IpFamily::V4, false))
        }
        Redirection::Ask { slot, to } => format!("ASK {slot} {}", to.endpoint(IpFamily::V4, false)),
        other => format!("{other:?}"),
    }
}
