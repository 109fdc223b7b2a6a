//! Gets a connection to another node admitted and authenticated.

use std::sync::Arc;

use almandine_acl::member;
use almandine_cluster::id::NodeId;
use almandine_engine::cluster::Cluster;
use almandine_engine::node::Node;

use super::LinkError;
use super::connection::{Connection, Target};
use crate::actors::handshake::Handshakes;
use crate::actors::listener::{CLAIM, FULL};
use crate::actors::site_link::auth;

/// Connects to the current primary and logs in.
pub(super) async fn connect(
    node: &Arc<Node>,
    handshakes: &Handshakes,
) -> Result<Connection, LinkError> {
    let mut connection = Connection::open(node, handshakes, Target::Primary).await?;
    let mut pong = connection.call(&[b"PING"]).await?;
    // Other servers do not know the claim, so it is sent only when it is needed.
    if pong == FULL.trim_end() {
        connection = Connection::open(node, handshakes, Target::Primary).await?;
        connection.send(CLAIM).await?;
        pong = connection.line().await?;
    }
    // A primary that cannot write its files needs its replicas most.
    let harmless = [
        "-NOAUTH",
        "-NOPERM",
        "-ERR operation not permitted",
        "-MISCONF",
    ];
    if !pong.starts_with('+') && !harmless.iter().any(|text| pong.starts_with(text)) {
        return Err(LinkError::NotReady(pong));
    }
    let cluster = node.cluster.as_ref();
    let primary = cluster.and_then(|it| it.cluster_view().primary());
    authenticate(&mut connection, node, primary).await?;
    Ok(connection)
}

/// Logs in as a member if the other node is a `member` that accepts a proof, and otherwise with `masterauth`.
pub(super) async fn authenticate(
    connection: &mut Connection,
    node: &Node,
    member: Option<NodeId>,
) -> Result<(), LinkError> {
    let params = node.params();
    if let Some(member) = member {
        for secret in member_secrets(node, member) {
            let reply = connection.call(&[b"CLIENT", b"MEMBER"]).await?;
            let Some(challenge) = reply.strip_prefix('+') else {
                break;
            };
            let proof = member::prove(&secret, member, challenge.as_bytes());
            if connection.call(&[b"CLIENT", b"MEMBER", &proof]).await? == "+OK" {
                return Ok(());
            }
        }
    }
    let login = auth(params.masteruser.as_bytes(), params.masterauth.as_bytes());
    if login.is_empty() {
        return Ok(());
    }
    let reply = connection.call(&login).await?;
    match reply.starts_with('+') {
        true => Ok(()),
        false => Err(LinkError::Unauthorized(reply)),
    }
}

/// Returns the secrets that are worth a proof to `member`. Each wrong one is a failed login in that node's ACL log.
fn member_secrets(node: &Node, member: NodeId) -> Vec<Vec<u8>> {
    let params = node.params();
    if !params.cluster_secret.is_empty() {
        return vec![params.cluster_secret.as_bytes().to_vec()];
    }
    let Some(protection) = node.cluster.as_ref().and_then(Cluster::protection) else {
        return Vec::new();
    };
    if params.masterauth.is_empty() {
        return protection.secrets_for(member).map(Vec::from).collect();
    }
    Vec::from_iter(protection.shared_secrets.get(&member).map(Vec::from))
}
