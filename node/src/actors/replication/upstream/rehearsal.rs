//! Opens a replication link to a member as far as that is possible without syncing.

use std::net::SocketAddr;
use std::sync::Arc;

use almandine_cluster::id::NodeId;
use almandine_engine::cluster::ClusterView;
use almandine_engine::node::Node;
use almandine_health::Capabilities;
use almandine_protocol::Value;
use almandine_resources::moment::now_ms;

use super::connection::Connection;
use super::handshake::{UNKNOWN_OPTION, refusal};
use super::{LinkError, login};
use crate::actors::handshake::Handshakes;
use crate::actors::listener::{CLAIM, FULL};

/// Whether the capabilities of a primary should name the users that this node lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::actors) enum Users {
    Compared,
    Skipped,
}

/// Returns the member's capabilities, unless it is busy.
pub(in crate::actors) async fn rehearse_link(
    (node, handshakes): (&Arc<Node>, &Handshakes),
    view: &ClusterView,
    (member, address): (NodeId, SocketAddr),
    users: Users,
) -> Result<Option<Capabilities>, String> {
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
        login::authenticate(&mut connection, node, Some(member)).await?;
        let identity = format!("{}:{member}", view.topology.cluster);
        let reply = match ask(&mut connection, node, &identity, users).await? {
            Ok(capabilities) => return Ok(Some(capabilities)),
            Err(reply) => reply,
        };
        match refusal("REPLCONF", &reply) {
            LinkError::NotReady(_) => Ok(None),
            _ if reply.starts_with(UNKNOWN_OPTION) => Err(LinkError::Refused(
                "a standalone server has this address".to_owned(),
            )),
            error => Err(error),
        }
    };
    attempt.await.map_err(|error| error.to_string())
}

/// Returns the capabilities of a standalone replica's primary, if that is a standalone node which reports them.
pub(in crate::actors) async fn rehearse_standalone(
    (node, handshakes): (&Arc<Node>, &Handshakes),
    primary: (&str, u16),
) -> Result<Option<Capabilities>, String> {
    let attempt = async {
        let mut connection = Connection::dial(node, handshakes, primary).await?;
        login::authenticate(&mut connection, node, None).await?;
        // Any other server gets no digests of this node's passwords.
        let reply = ask(&mut connection, node, "-", Users::Skipped).await?;
        if reply.is_err() {
            return Ok(None);
        }
        Ok(ask(&mut connection, node, "-", Users::Compared).await?.ok())
    };
    attempt.await.map_err(|error: LinkError| error.to_string())
}

/// Returns the capabilities of the node with this `identity`, or else its reply as a line.
async fn ask(
    connection: &mut Connection,
    node: &Node,
    identity: &str,
    users: Users,
) -> Result<Result<Capabilities, String>, LinkError> {
    let digests = (users == Users::Compared).then(|| {
        let users = node.logins(node.params().cluster_secret.as_bytes());
        let logins = users.into_iter().flat_map(|it| it.logins);
        Vec::from_iter(logins.flat_map(|(digest, _)| digest.to_be_bytes()))
    });
    let mut words: Vec<&[u8]> = vec![b"REPLCONF", b"rehearse", identity.as_bytes()];
    if let Some(digests) = digests.as_deref() {
        words.extend([b"logins", digests]);
    }
    words.extend([b"capabilities".as_slice(), b"yes"]);
    let reply = connection.query(&words).await?;
    let text = reply.text().unwrap_or_default();
    let capabilities = match &reply {
        Value::Bulk(bytes) => Capabilities::decode(bytes, now_ms()),
        _ => return Ok(Err(format!("-{}", text.escape_debug()).replace("\\'", "'"))),
    };
    Ok(capabilities.ok_or_else(|| "the reply is not understood".to_owned()))
}

/// Logs in to the server that the group follows, as this replica would have to after its promotion.
pub(in crate::actors) async fn rehearse_source(
    node: &Arc<Node>,
    handshakes: &Handshakes,
    source: (&str, u16),
) -> Result<(), String> {
    let attempt = async {
        let mut connection = Connection::dial(node, handshakes, source).await?;
        login::authenticate(&mut connection, node, None).await?;
        let reply = connection.replconf("capa", "probes").await?;
        match refusal("REPLCONF", &reply) {
            _ if reply == "+PROBES" => super::source_group::learn(&mut connection, node).await,
            _ if reply.starts_with('+') => Ok(()),
            LinkError::NotReady(_) => Ok(()),
            error => Err(error),
        }
    };
    attempt.await.map_err(|error| error.to_string())
}
