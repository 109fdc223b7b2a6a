//! Checks the connections that this node would need after any one member has failed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_cluster::defect::{Defect, DefectKind};
use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::{Cluster, ClusterView, announced};
use almandine_engine::node::Node;
use almandine_engine::process::memory;
use almandine_engine::process::moment::now_ms;
use tokio::time::{sleep, timeout};

use super::{NO_REPLY, TIMEOUT};
use crate::actors::handshake::Handshakes;
use crate::actors::replication::{rehearse_link, rehearse_source};
use crate::actors::task;

/// The interval at which the heartbeats are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn check(node: &Arc<Node>, handshakes: &Handshakes) -> Vec<Defect> {
    let Some(cluster) = &node.cluster else {
        return Vec::new();
    };
    let view = cluster.cluster_view();
    let links = Vec::from_iter(possible_primaries(cluster, &view).into_iter().map(|peer| {
        task::spawn(check_link(
            node.clone(),
            handshakes.clone(),
            view.clone(),
            peer,
        ))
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
    for link in links {
        // A task fails only while the node stops.
        defects.extend(link.await.unwrap_or_default());
    }
    defects
}

fn shard_peers(view: &ClusterView) -> impl Iterator<Item = NodeId> {
    let shard = view
        .own_shard()
        .and(view.topology.member(view.myself))
        .map(|it| it.shard);
    let members = view.topology.members().iter();
    let peers = members.filter(move |(id, it)| Some(it.shard) == shard && **id != view.myself);
    peers.map(|(&id, _)| id)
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

async fn check_link(
    node: Arc<Node>,
    handshakes: Handshakes,
    view: Arc<ClusterView>,
    peer: NodeId,
) -> Vec<Defect> {
    let params = node.params();
    let address = view.topology.member(peer).map(|it| &it.address);
    let address =
        address.and_then(|it| Some(SocketAddr::new(it.ip?, it.port_for(params.tls_replication))));
    let (Some(cluster), Some(address)) = (&node.cluster, address) else {
        return Vec::new();
    };
    // A node that is never promoted need not match its primary.
    let is_successor = view.primary() == Some(peer) && announced::priority(&params) > 0;
    let logins = (is_successor && !cluster.has_same_users(peer)).then(|| {
        node.accounts
            .acl()
            .login_digests(params.cluster_secret.as_bytes())
    });
    let link = rehearse_link((&node, &handshakes), &view, (peer, address), logins);
    let outcome = timeout(TIMEOUT, link).await;
    match outcome.unwrap_or_else(|_| Err(NO_REPLY.to_owned())) {
        Ok(Some(demands)) if is_successor => {
            let siblings = shard_peers(&view).count() - 1;
            let mut defects = demands.unmet(&params, memory::used() as u64, siblings);
            defects.extend(demands.unmet_by_indexes(&node.indexes));
            defects
        }
        Ok(_) => Vec::new(),
        Err(reason) => vec![Defect {
            kind: DefectKind::Replication,
            peer: Some(peer),
            text: format!("cannot open a replication link to {address}: {reason}"),
        }],
    }
}

async fn check_source(
    node: &Arc<Node>,
    handshakes: &Handshakes,
    view: &ClusterView,
) -> Option<Defect> {
    let is_successor = view.primary().is_some() && announced::priority(&node.params()) > 0;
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
        {
            let detector = cluster.detector.get();
            peers.retain(|id| {
                detector
                    .peers
                    .get(id)
                    .is_some_and(|peer| match peer.verdict {
                        Verdict::Failed => false,
                        Verdict::Suspected => true,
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
