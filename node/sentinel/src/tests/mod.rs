//! Test fixture: a group in which node 1 is the primary and nodes 2 and 3 are replicas. All have a Sentinel port.

mod records_and_events;
mod replies;

use std::net::{IpAddr, Ipv4Addr};

use almandine_cluster::id::{ClusterId, ShardId};
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::{Address, Admission, Change, Kind, Topology};
use almandine_cluster::view::{Peer, State, Verdict};
use almandine_engine::cluster::testing::{cluster_view_of, name, node};
use almandine_engine::cluster::{Cluster, ConfigStatus, DetectorStatus, Observations};
use almandine_protocol::{Batch, Limits, Parser, write_request};

use super::*;

const LOCAL: &str = "127.0.0.9:26379";

/// Returns the record with which node `number` joins the topology.
fn admission(number: u8) -> Admission {
    Admission {
        node: node(number),
        join_seq: 0,
        kind: Kind::Data,
        address: Address {
            ip: Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, number))),
            port: 7000,
            tls_port: 0,
            bus_port: 17000,
            hostname: String::new(),
        },
    }
}

fn group() -> Topology {
    let shard = ShardId::new([1; 20]);
    let mut topology = Topology::single_node(ClusterId::new([9; 20]), shard, admission(1));
    let slots = Slot::all().collect();
    let mut changes = vec![Change::AddSlots {
        node: node(1),
        slots,
    }];
    for number in [2, 3] {
        topology.admit(ShardId::new([number; 20]), admission(number));
        changes.push(Change::Replicate {
            node: node(number),
            primary: node(1),
        });
    }
    apply(&mut topology, changes);
    topology
}

fn apply(topology: &mut Topology, changes: Vec<Change>) {
    for change in changes {
        topology.apply(&change).expect("change is valid");
    }
}

/// Returns the topology after node 2 is promoted.
fn promoted() -> Topology {
    let mut topology = group();
    let (&shard, state) = topology.shards().iter().next().expect("one shard");
    let expected_epoch = state.epoch;
    let candidate = node(2);
    let change = Change::Promote {
        shard,
        expected_epoch,
        candidate,
    };
    apply(&mut topology, vec![change]);
    topology
}

/// Returns observations in which every node is healthy, except as given in `verdicts`.
fn observations(verdicts: &[(u8, Verdict)]) -> Observations {
    let peer = |number: u8| {
        let verdict = verdicts.iter().find(|(other, _)| *other == number);
        let verdict = verdict.map_or(Verdict::Reachable, |(_, verdict)| *verdict);
        let is_healthy = verdict == Verdict::Reachable;
        let peer = Peer {
            pong_received_ms: 1_000_000,
            is_connected: is_healthy,
            verdict,
            offset: 100 + u64::from(number),
            is_linked: is_healthy,
            priority: 100,
            ..Peer::default()
        };
        (node(number), peer)
    };
    let detector = Arc::new(DetectorStatus {
        peers: Arc::new([1, 2, 3].map(peer).into()),
        has_quorum: true,
        ..DetectorStatus::default()
    });
    let config = Arc::new(ConfigStatus {
        sentinel_ports: [1, 2, 3].map(|number| (node(number), 26379)).into(),
        ..ConfigStatus::default()
    });
    Observations { config, detector }
}

fn publish_verdicts(cluster: &Cluster, verdicts: &[(u8, Verdict)]) {
    let Observations { config, detector } = observations(verdicts);
    cluster.config.update(|status| status.clone_from(&config));
    cluster
        .detector
        .update(|status| status.clone_from(&detector));
}

/// Returns the group as seen by node 3.
fn group_view(topology: Topology, verdicts: &[(u8, Verdict)]) -> GroupView {
    let cluster_view = cluster_view_of(3, topology, State::Ok);
    let local = LocalState {
        is_primary_link_up: true,
        ..LocalState::default()
    };
    GroupView::new(
        "mymaster",
        &cluster_view,
        &observations(verdicts),
        local,
        1_000_500,
    )
    .expect("node is in a group")
}

fn port(mut params: Params) -> Port {
    params.replication_group = "mymaster".into();
    let data_node = Node::new(params, commands::table::index(), 1)
        .in_group(cluster_view_of(3, group(), State::Ok), true);
    let cluster = data_node.cluster.as_ref().expect("node is in a group");
    publish_verdicts(cluster, &[]);
    let mut port = Port::new(Arc::new(data_node), 1);
    assert!(port.refresh());
    port
}

fn connect(port: &Port) -> PortClient {
    let identity = almandine_engine::clients::Identity {
        id: port.node().clients.next_id(),
        peer: "127.0.0.1:5".into(),
        local: LOCAL.into(),
        fd: 3,
        worker: 0,
    };
    port.add_client(Arc::new(Client::new(identity, None)))
}

/// Runs the command in `line` and returns the raw reply.
fn send(port: &mut Port, client: &mut PortClient, line: &str) -> String {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let (mut buffer, mut batch, mut out) = (Vec::new(), Batch::default(), Vec::new());
    write_request(words.into_iter(), &mut buffer);
    let parsed = Parser::default().parse(&buffer, &Limits::default(), &mut batch);
    assert_eq!(parsed, Ok(buffer.len()));
    let requests = Requests {
        buffer: &buffer,
        batch: &batch,
    };
    port.run(requests, client, &mut out);
    String::from_utf8(out).expect("reply is UTF-8")
}
