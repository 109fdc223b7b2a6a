//! Opens a replication link to a member as far as that is possible without syncing.

use std::net::SocketAddr;
use std::sync::Arc;

use almandine_cluster::id::NodeId;
use almandine_engine::cluster::ClusterView;
use almandine_engine::node::Node;
use almandine_engine::replication::demands::Demands;

use super::connection::Connection;
use super::handshake::{UNKNOWN_OPTION, refusal};
use super::{LinkError, login};
use crate::actors::handshake::Handshakes;
use crate::actors::listener::{CLAIM, FULL};

/// Returns the member's demands, unless it runs an earlier release or is busy. `logins` are this node's digests.
pub(in crate::actors) async fn rehearse_link(
    (node, handshakes): (&Arc<Node>, &Handshakes),
    view: &ClusterView,
    (member, address): (NodeId, SocketAddr),
    logins: Option<Vec<u8>>,
) -> Result<Option<Demands>, String> {
    let attempt = async {
        let host = address.ip().to_string();
        let mut connection = Connection::dial(node, handshakes, (&host, address.port())).await?;
        connection.send(CLAIM).await?;
        let reply = connection.line().await?;
        if reply.starts_with("-DENIED") {
            return Err(LinkError::Refused("it is in protected mode".to_owned()));
        }
        if reply == FULL.trim_end() {
            return Err(LinkError::Refused("it has reached maxclients".to_owned()));
        }
        login::authenticate(&mut connection, &node.params(), Some(member)).await?;
        let identity = format!("{}:{member}", view.topology.cluster);
        let mut words: Vec<&[u8]> = vec![b"REPLCONF", b"rehearse", identity.as_bytes()];
        if let Some(logins) = &logins {
            words.extend([b"logins", logins.as_slice()]);
        }
        let reply = connection.call(&words).await?;
        if let Some(demands) = reply.strip_prefix('+').and_then(Demands::parse) {
            return Ok(Some(demands));
        }
        match refusal("REPLCONF", &reply) {
            LinkError::NotReady(_) => Ok(None),
            _ if reply.starts_with(UNKNOWN_OPTION) => {
                // A server that is in no cluster does not know this option either.
                let myself = view.myself.to_hex();
                match connection
                    .call(&[b"REPLCONF", b"node-id", myself.as_bytes()])
                    .await?
                    .as_str()
                {
                    "+OK" => Ok(None),
                    _ => Err(LinkError::Refused(
                        "a standalone server has this address".to_owned(),
                    )),
                }
            }
            error => Err(error),
        }
    };
    attempt.await.map_err(|error| error.to_string())
}

/// Logs in to the server that the group follows, as this replica would have to after its promotion.
pub(in crate::actors) async fn rehearse_source(
    node: &Arc<Node>,
    handshakes: &Handshakes,
    source: (&str, u16),
) -> Result<(), String> {
    let attempt = async {
        let mut connection = Connection::dial(node, handshakes, source).await?;
        login::authenticate(&mut connection, &node.params(), None).await?;
        let reply = connection.call(&[b"REPLCONF", b"capa", b"probes"]).await?;
        match refusal("REPLCONF", &reply) {
            _ if reply == "+PROBES" => super::source_group::learn(&mut connection, node).await,
            _ if reply.starts_with('+') => Ok(()),
            LinkError::NotReady(_) => Ok(()),
            error => Err(error),
        }
    };
    attempt.await.map_err(|error| error.to_string())
}
