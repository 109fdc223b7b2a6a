//! The replication handshake of a standby's primary with its counterpart.

use std::time::Duration;

use almandine_cluster::site::foreign;
use almandine_cluster::topology::{MirrorState, PeerKind};
use almandine_engine::cluster::Cluster;
use almandine_journal::journal::History;
use almandine_journal::replication::LinkState;
use almandine_protocol::{Value, info_field};

use super::connection::{Connection, Target};
use super::handshake::{CAPABILITIES, Primary, VALKEY_VERSION, refusal};
use super::{Link, LinkError};
use crate::actors::site_link;

const TURN_POLL: Duration = Duration::from_millis(50);

/// It announces no port, so that a Sentinel of the source cannot reach this node and try to promote it.
pub(super) async fn perform(link: &Link) -> Result<(Connection, Primary), LinkError> {
    let node = &link.node;
    let cluster = node.cluster.as_ref().ok_or(LinkError::RoleChanged)?;
    while awaits_turn(cluster) == Some(true) {
        link.report(|it| it.hold = Some("it waits for the first sync of another shard"));
        tokio::time::sleep(TURN_POLL).await;
    }
    let view = cluster.cluster_view();
    let upstream = node.replication.upstream().ok_or(LinkError::RoleChanged)?;
    let source = view.own_shard().and_then(|it| it.external_primary.as_ref());
    let is_current = source.is_some_and(|source| upstream.is_at(&source.host, source.port));
    let site = view.mirror_state().and(view.topology.standby());
    let (Some(site), Some(counterpart), true) = (site, view.counterpart(), is_current) else {
        return Err(LinkError::NotReady("the role is changing".to_owned()));
    };
    let mut connection = Connection::open(node, &link.handshakes, Target::OtherSite).await?;
    link.set_state(LinkState::Handshake);
    let params = node.params();
    let login = site_link::login(&params);
    if !login.is_empty() {
        query(&mut connection, &login).await?;
    }
    let capabilities = Vec::from_iter(CAPABILITIES.split(' ').map(str::as_bytes));
    let answers_probes = query(&mut connection, &capabilities).await? == "PROBES";
    let position = if site.peer.is_foreign() {
        // Redis does not know this option.
        connection.replconf("version", VALKEY_VERSION).await?;
        let info = query(&mut connection, &[b"INFO", b"replication"]).await?;
        foreign::position(|name| info_field(&info, name))
    } else {
        let (cluster, epoch) = (view.topology.cluster, site.epoch);
        let attach = format!("CLUSTER SITELINK ATTACH {cluster} {epoch} {counterpart}");
        let attach = Vec::from_iter(attach.split(' ').map(str::as_bytes));
        connection.is_compressed = true;
        History::parse(&query(&mut connection, &attach).await?).ok()
    };
    let position = position.ok_or_else(|| LinkError::NotReady("it is not a primary".to_owned()))?;
    let primary = Primary {
        position: Some(position),
        answers_probes,
        lists_hot_keys: false,
        source: view.source(),
    };
    Ok((connection, primary))
}

/// The shards of a Redis cluster sync one at a time, because each forks for its snapshot, often on a shared host.
fn awaits_turn(cluster: &Cluster) -> Option<bool> {
    let view = cluster.cluster_view();
    let site = view.topology.standby();
    let site = site.filter(|site| site.peer == PeerKind::Cluster)?;
    let mut earlier = site.pairs.range(..view.shard_id()?);
    let is_syncing = view.mirror_state()? == MirrorState::Syncing;
    Some(is_syncing && earlier.any(|(_, pair)| pair.state == MirrorState::Syncing))
}

async fn query(connection: &mut Connection, request: &[&[u8]]) -> Result<String, LinkError> {
    let reply = connection.query(request).await?;
    if let Value::Error(text) = &reply
        && let error @ LinkError::NotReady(_) = refusal("", &format!("-{}", text.escape_ascii()))
    {
        return Err(error);
    }
    let reply = site_link::accept(reply).map_err(LinkError::Site)?;
    Ok(reply.text().unwrap_or_default())
}
