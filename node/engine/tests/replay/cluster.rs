//! A cluster of one node, for the commands that delete slots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use almandine_cluster::id::{ClusterId, NodeId, ShardId};
use almandine_cluster::machine::Voters;
use almandine_cluster::record::Generation;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::{Address, Admission, Change, Kind, Topology};
use almandine_cluster::view::{EndpointType, State, View, WhenDown};
use almandine_engine::cluster::ClusterView;

/// Creates the key `stray`, in the only slot that the node does not own.
pub(crate) const STRAY_KEY: &[u8] = b"*3\r\n$3\r\nSET\r\n$5\r\nstray\r\n$1\r\n1\r\n";

pub(crate) fn view() -> ClusterView {
    let myself = NodeId::new([1; 20]);
    let address = Address {
        ip: None,
        port: 7000,
        bus_port: 17000,
        hostname: String::new(),
        tls_port: 0,
    };
    let admission = Admission {
        node: myself,
        join_seq: 0,
        kind: Kind::Data,
        address,
    };
    let mut topology =
        Topology::single_node(ClusterId::new([1; 20]), ShardId::new([1; 20]), admission);
    let slots = Slot::all()
        .filter(|slot| *slot != Slot::of(b"stray"))
        .collect();
    topology
        .apply(&Change::AddSlots {
            node: myself,
            slots,
        })
        .expect("the slots are free");
    let topology = Arc::new(topology);
    let view = View {
        topology: &topology,
        myself,
        peers: &BTreeMap::new(),
        zones: &BTreeMap::new(),
        endpoint_type: EndpointType::Ip,
        over_tls: false,
    };
    let when_down = WhenDown {
        allow_reads: false,
        allow_shard_pubsub: true,
    };
    let routing = view.routing(State::Ok, when_down);
    ClusterView {
        myself,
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
                creator: myself,
            },
            term: 1,
            leader: Some(myself),
            voters: vec![myself],
            learners: Vec::new(),
            committed: 7,
            applied: 7,
        },
    }
}
