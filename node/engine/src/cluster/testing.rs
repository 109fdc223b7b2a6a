//! A fixture cluster. Nodes 1, 2 and 3 are primaries with a third of the slots each, except that the last slot is
//! unassigned. Node 4 is a replica of node 1.

use std::net::{IpAddr, Ipv4Addr};

use almandine_cluster::id::ClusterId;
use almandine_cluster::record::Generation;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::{Address, Admission, Change, Kind};
use almandine_cluster::view::{State, WhenDown};

use super::*;

pub fn node(number: u8) -> NodeId {
    NodeId::new([number; 20])
}

/// Returns the node ID in hex, as commands print it.
pub fn name(number: u8) -> String {
    node(number).to_hex()
}

fn shard(number: u8) -> ShardId {
    ShardId::new([number; 20])
}

pub fn topology() -> Topology {
    let admission = |number: u8| Admission {
        node: node(number),
        join_seq: 0,
        kind: Kind::Data,
        address: Address {
            ip: Some(IpAddr::V4(Ipv4Addr::new(127, 0, 0, number))),
            port: 7000,
            bus_port: 17000,
            hostname: String::new(),
            tls_port: 0,
        },
    };
    let mut topology = Topology::single_node(ClusterId::new([9; 20]), shard(1), admission(1));
    for number in 2..=4 {
        topology.admit(shard(number), admission(number));
    }
    let mut apply = |change| topology.apply(&change).expect("change is valid");
    for (number, slots) in [(1, 0..=5460), (2, 5461..=10922), (3, 10923..=16382)] {
        let node = node(number);
        let slots = Slot::all().filter(|slot| slots.contains(&u16::from(*slot)));
        let slots = slots.collect();
        apply(Change::AddSlots { node, slots });
        apply(Change::BumpEpoch { node });
    }
    apply(Change::Replicate {
        node: node(4),
        primary: node(1),
    });
    topology
}

/// Returns the view of node `myself`.
pub fn cluster_view(myself: u8) -> ClusterView {
    cluster_view_of(myself, topology(), State::Ok)
}

pub fn cluster_view_of(myself: u8, topology: Topology, state: State) -> ClusterView {
    let topology = Arc::new(topology);
    let view = View {
        topology: &topology,
        myself: node(myself),
        peers: &BTreeMap::new(),
        zones: &BTreeMap::new(),
        endpoint_type: EndpointType::Ip,
        over_tls: false,
    };
    let when_down = WhenDown {
        allow_reads: false,
        allow_shard_pubsub: true,
    };
    let routing = view.routing(state, when_down);
    ClusterView {
        myself: node(myself),
        topology,
        routing,
        endpoint_type: EndpointType::Ip,
        is_current: true,
        incarnation: 1,
        in_sync: BTreeSet::new(),
        in_sync_count: None,
        auto_min_insync: 1,
        needs_replica: false,
        voters: Voters {
            generation: Generation {
                counter: 1,
                creator: node(1),
            },
            term: 1,
            leader: Some(node(1)),
            voters: vec![node(1), node(2), node(3)],
            learners: vec![node(4)],
            committed: 7,
            applied: 7,
        },
    }
}
