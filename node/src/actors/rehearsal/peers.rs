//! Checks the connections that this node would need after any one member has failed.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::{Cluster, ClusterView, announced};
use almandine_engine::node::Node;
use almandine_health::defect::{Defect, DefectKind};
use almandine_health::{Capabilities, Relation, shortfalls};
use almandine_resources::moment::now_ms;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::{NO_REPLY, TIMEOUT};
use crate::actors::dial::connect;
use crate::actors::handshake::Handshakes;
use crate::actors::replication::{Users, rehearse_link, rehearse_source, rehearse_standalone};
use crate::actors::task;

/// The interval at which the heartbeats are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The check of a distant peer gets this many round trips more: those of TCP, TLS and the login, and for lost packets.
const LINK_ROUND_TRIPS: u32 = 14;

#[derive(Default)]
pub(super) struct Peers {
    /// The last report of the primary. It keeps this replica unfit during the failover that follows that primary's loss.
    primary: Option<(NodeId, Capabilities)>,
    /// See `Outcome::compared_with`.
    pub(super) compared_with: Option<NodeId>,
}

impl Peers {
    pub(super) fn last_report(&self) -> Option<&Capabilities> {
        self.primary.as_ref().map(|(_, report)| report)
    }

    pub(super) async fn check(
        &mut self,
        node: &Arc<Node>,
        handshakes: &Handshakes,
        is_requested: bool,
    ) -> Vec<Defect> {
        let Some(cluster) = &node.cluster else {
            return Vec::new();
        };
        let (view, has_data) = (cluster.cluster_view(), node.replication.is_linked());
        let links = Vec::from_iter(possible_primaries(cluster, &view).into_iter().map(|peer| {
            let is_successor =
                view.primary() == Some(peer) && announced::is_promotable(&node.params());
            // The digests lag behind a change, and an operator often asks right after one.
            let users = match is_successor && (is_requested || !cluster.has_same_users(peer)) {
                true => Users::Compared,
                false => Users::Skipped,
            };
            let link = check_link(node.clone(), handshakes.clone(), view.clone(), peer, users);
            (peer, task::spawn(link))
        }));
        let (silent, source) = tokio::join!(
            silent_peers(cluster, &view),
            check_source(node, handshakes, &view)
        );
        let silent = silent.into_iter();
        let mut defects = Vec::from_iter(silent.map(|peer| Defect {
            kind: DefectKind::Bus,
            peer: Some(peer),
            text: format!("gets no heartbeats from {}", node.address_of(peer)),
        }));
        defects.extend(source);
        let mut report = None;
        for (peer, link) in links {
            // A task fails only while the node stops.
            match link.await {
                Ok(Ok(link)) => {
                    defects.extend(link.bus_defect);
                    if view.primary() == Some(peer) {
                        report = link.capabilities;
                        self.compared_with = has_data.then_some(peer).or(self.compared_with);
                    }
                }
                Ok(Err(defect)) => defects.push(defect),
                Err(_) => {}
            }
        }
        defects.extend(self.compare(node, &view, report).unwrap_or_default());
        defects
    }

    fn compare(
        &mut self,
        node: &Node,
        view: &ClusterView,
        report: Option<Capabilities>,
    ) -> Option<Vec<Defect>> {
        // A node that is never promoted need not match its primary.
        let primary = view
            .primary()
            .filter(|_| announced::is_promotable(&node.params()))?;
        let mut own = node.capabilities();
        own.replicas.0 = (shard_peers(view).count() as u32).saturating_sub(1);
        let needed = report.or_else(|| {
            let (_, last) = self.primary.take().filter(|(known, _)| *known == primary)?;
            Some(last.with_definitions_of(&own))
        })?;
        let (_, needed) = self.primary.insert((primary, needed));
        Some(shortfalls(needed, &own, Relation::Replica))
    }
}

/// Returns the other data nodes of this node's shard. A witness has none.
fn shard_peers(view: &ClusterView) -> impl Iterator<Item = NodeId> {
    let shard = view.shard_id().zip(view.own_shard());
    let nodes = shard.into_iter().flat_map(|(id, shard)| {
        let replicas = view.topology.replicas(id).map(|(node, _)| node);
        replicas.chain([shard.primary])
    });
    nodes.filter(|&node| node != view.myself)
}

/// Returns the running members that this node replicates from, or may have to.
fn possible_primaries(cluster: &Cluster, view: &ClusterView) -> Vec<NodeId> {
    let detector = cluster.detector.get();
    Vec::from_iter(shard_peers(view).filter(|id| {
        detector.peers.get(id).is_some_and(|peer| {
            peer.verdict == Verdict::Reachable
                && (!peer.declines_promotion || view.primary() == Some(*id))
        })
    }))
}

/// What a peer that accepts a replication link has shown.
#[derive(Default)]
struct Link {
    /// `None` unless it reports them.
    capabilities: Option<Capabilities>,
    bus_defect: Option<Defect>,
}

async fn check_link(
    node: Arc<Node>,
    handshakes: Handshakes,
    view: Arc<ClusterView>,
    peer: NodeId,
    users: Users,
) -> Result<Link, Defect> {
    let params = node.params();
    let announced = view.topology.member(peer).map(|it| &it.address);
    let addresses = announced.and_then(|it| {
        let (ip, ports) = (it.ip?, [it.port_for(params.tls_replication), it.bus_port]);
        Some(ports.map(|port| SocketAddr::new(ip, port)))
    });
    let Some([address, bus]) = addresses else {
        return Ok(Link::default());
    };
    let link = rehearse_link((&node, &handshakes), &view, (peer, address), users);
    let limit = TIMEOUT + LINK_ROUND_TRIPS * round_trip(&node, peer).unwrap_or_default();
    let (link, bus_link) = tokio::join!(
        timeout(limit, link),
        timeout(limit, reach_bus(bus, &params))
    );
    let defect = |kind, text| Defect {
        kind,
        peer: Some(peer),
        text,
    };
    let link = link.unwrap_or_else(|_| Err(NO_REPLY.to_owned()));
    let capabilities = link.map_err(|reason| {
        let text = format!("cannot open a replication link to {address}: {reason}");
        defect(DefectKind::Replication, text)
    })?;
    let bus_link = bus_link.unwrap_or_else(|_| Err(io::Error::other(NO_REPLY)));
    let bus_defect = bus_link.err().map(|reason| {
        let text = format!("cannot connect to the bus port {bus}: {reason}");
        defect(DefectKind::Bus, text)
    });
    Ok(Link {
        capabilities,
        bus_defect,
    })
}

/// It is measured only in a deployment with regions.
fn round_trip(node: &Node, peer: NodeId) -> Option<Duration> {
    let detector = node.cluster.as_ref()?.detector.get();
    let round_trip_ms = detector.peers.get(&peer)?.round_trip_ms?;
    Some(Duration::from_millis(round_trip_ms))
}

/// A bus link may have been opened by the peer, but the endpoint and pub/sub need connections in this direction too.
async fn reach_bus(bus: SocketAddr, params: &Params) -> io::Result<()> {
    let host = bus.ip().to_string();
    let mut socket = connect((&host, bus.port()), &params.bind_source_addr).await?;
    if params.tls_cluster {
        return Ok(());
    }
    // After a byte that starts no TLS handshake, the peer either greets or hangs up. The unread rest of its greeting
    // makes the close a reset, which the peer does not count as a bad greeting.
    socket.write_u8(0).await?;
    let greeting = socket.read_u8().await.map(drop);
    greeting.map_err(|_| io::Error::other("it hangs up; check tls-cluster on both nodes"))
}

/// Compares a standalone replica with its primary, whose place `almandine failover` can give it.
pub(super) async fn check_standalone(node: &Arc<Node>, handshakes: &Handshakes) -> Vec<Defect> {
    let is_successor = node.replication.is_linked() && announced::is_promotable(&node.params());
    let Some(upstream) = node.replication.upstream().filter(|_| is_successor) else {
        return Vec::new();
    };
    let (host, port) = (upstream.host.as_str(), upstream.port);
    let outcome = timeout(
        TIMEOUT,
        rehearse_standalone((node, handshakes), (host, port)),
    )
    .await;
    match outcome.unwrap_or_else(|_| Err(NO_REPLY.to_owned())) {
        Ok(Some(primary)) => {
            let mut own = node.capabilities();
            own.replicas = primary.replicas;
            shortfalls(&primary, &own, Relation::Replica)
        }
        Ok(None) => Vec::new(),
        Err(reason) => {
            let text = format!("cannot be compared with its primary {host}:{port}: {reason}");
            vec![Defect::new(DefectKind::Limits, text)]
        }
    }
}

async fn check_source(
    node: &Arc<Node>,
    handshakes: &Handshakes,
    view: &ClusterView,
) -> Option<Defect> {
    let is_successor =
        view.shard_id().and(view.primary()).is_some() && announced::is_promotable(&node.params());
    let source = view
        .own_shard()?
        .external_primary
        .as_ref()
        // Every node of a standby polls the other site.
        .filter(|_| is_successor && view.topology.site().is_none())?;
    let link = rehearse_source(node, handshakes, (&source.host, source.port));
    let outcome = timeout(TIMEOUT, link).await;
    let reason = outcome.unwrap_or_else(|_| Err(NO_REPLY.to_owned())).err()?;
    let text = format!(
        "cannot open a link to the source {}:{}: {reason}",
        source.host, source.port
    );
    Some(Defect::new(DefectKind::Source, text))
}

/// Returns the voters and members of the shard that answer no new heartbeat, unless a quorum considers them failed.
async fn silent_peers(cluster: &Cluster, view: &ClusterView) -> Vec<NodeId> {
    let mut peers =
        BTreeSet::from_iter(shard_peers(view).chain(view.voters.voters.iter().copied()));
    peers.remove(&view.myself);
    let started = Instant::now();
    // The voters of a large cluster may be slow to answer, so there the failure detector's verdict decides.
    let since_ms = if view.topology.is_large() {
        0
    } else {
        now_ms().unsigned_abs()
    };
    loop {
        let mut is_undecided = false;
        // A node of another shard gets no more heartbeats once its vote has moved.
        let now = cluster.cluster_view();
        peers.retain(|id| now.voters.voters.contains(id) || shard_peers(&now).any(|it| it == *id));
        {
            let detector = cluster.detector.get();
            peers.retain(|id| {
                detector
                    .peers
                    .get(id)
                    .is_some_and(|peer| match peer.verdict {
                        Verdict::Failed => false,
                        Verdict::Suspected => {
                            // Between regions, a few lost packets cause a suspicion that ends in a moment.
                            is_undecided |= peer.round_trip_ms.is_some();
                            true
                        }
                        Verdict::Reachable => {
                            is_undecided |= peer.pong_received_ms < since_ms;
                            peer.pong_received_ms < since_ms
                        }
                    })
            });
        }
        if !is_undecided || started.elapsed() >= TIMEOUT {
            return Vec::from_iter(peers);
        }
        sleep(POLL_INTERVAL).await;
    }
}
