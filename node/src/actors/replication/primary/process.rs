//! Keeps a process that runs on a copy of a member's directory from replicating from the original deployment.
//!
//! Copies of several members form a quorum among themselves, but their Raft log has the original's addresses until they
//! have committed new ones. The node at the primary's address then has the expected node ID too.

use almandine_engine::node::Node;

use super::connection::Connection;
use super::{LinkError, handshake};

/// Fails unless the primary's bus has admitted this process as the member. Does nothing outside a cluster or group.
pub(super) async fn confirm(connection: &mut Connection, node: &Node) -> Result<(), LinkError> {
    let cluster = node.cluster.as_ref();
    let process = cluster
        .filter(|it| it.cluster_view().primary().is_some())
        .and_then(|it| it.config.get().process);
    let Some(process) = process else {
        return Ok(());
    };
    let process = u64::from_be_bytes(process.0).to_string();
    let reply = connection
        .call(&[b"REPLCONF", b"process-id", process.as_bytes()])
        .await?;
    if reply.starts_with('+') || reply.starts_with(handshake::UNKNOWN_OPTION) {
        Ok(())
    } else {
        Err(handshake::refusal("REPLCONF", &reply))
    }
}
