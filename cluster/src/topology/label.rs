//! How log lines name a node.

use std::fmt;
use std::net::SocketAddr;

use super::Topology;
use crate::id::NodeId;

/// Displays as `10.0.0.1:6379/1a2b3c4d`, or as the short ID alone while the address is unknown.
#[derive(Debug, Clone, Copy)]
pub struct NodeLabel {
    node: NodeId,
    address: Option<SocketAddr>,
}

impl From<NodeId> for NodeLabel {
    fn from(node: NodeId) -> Self {
        NodeLabel {
            node,
            address: None,
        }
    }
}

impl fmt::Display for NodeLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(address) = self.address {
            write!(f, "{address}/")?;
        }
        f.write_str(&self.node.short())
    }
}

impl Topology {
    /// Names `node` by its client address and short ID.
    pub fn label(&self, node: NodeId) -> NodeLabel {
        let address = self.member(node).and_then(|member| {
            Some(SocketAddr::new(
                member.address.ip?,
                member.address.port_for(false),
            ))
        });
        NodeLabel { node, address }
    }
}
