//! Gets a connection to another node admitted and authenticated.

use std::sync::Arc;

use almandine_acl::member;
use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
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
    authenticate(&mut connection, &node.params(), primary).await?;
    Ok(connection)
}

/// Logs in with the cluster secret if the other node is a `member` that accepts it, and otherwise with `masterauth`.
pub(super) async fn authenticate(
    connection: &mut Connection,
    params: &Params,
    member: Option<NodeId>,
) -> Result<(), LinkError> {
    let secret = params.cluster_secret.as_bytes();
    if let Some(member) = member.filter(|_| !secret.is_empty())
        && let reply = connection.call(&[b"CLIENT", b"MEMBER"]).await?
        && let Some(challenge) = reply.strip_prefix('+')
    {
        let proof = member::prove(secret, member, challenge.as_bytes());
        if connection.call(&[b"CLIENT", b"MEMBER", &proof]).await? == "+OK" {
            return Ok(());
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
