//! Finds the node that an operator has named.

use std::net::{SocketAddr, ToSocketAddrs};

use anyhow::{Context, Result, ensure};

use super::{Deployment, Node};
use crate::client::Address;

/// A shorter prefix of a node ID could be mistaken for a port.
const ID_PREFIX_MIN: usize = 6;

impl Deployment {
    /// Finds a node by its address or by a prefix of its ID.
    pub(crate) fn find(&self, name: &str) -> Result<&Node> {
        self.try_find(name)?.with_context(|| {
            format!("{name} is not a member; `almandine status` lists the members")
        })
    }

    /// Finds several nodes, and returns each once.
    pub(crate) fn find_all(&self, names: &[String]) -> Result<Vec<Node>> {
        let found = names
            .iter()
            .map(|name| self.find(name))
            .collect::<Result<Vec<_>>>()?;
        Ok(self
            .nodes
            .iter()
            .filter(|node| found.contains(node))
            .cloned()
            .collect())
    }

    /// Like [`Deployment::find`], but only an invalid or ambiguous name is an error.
    pub(crate) fn try_find(&self, name: &str) -> Result<Option<&Node>> {
        let has_prefix = |node: &&Node| {
            node.vote.is_some() && name.len() >= ID_PREFIX_MIN && node.id.starts_with(name)
        };
        let mut found: Vec<&Node> = self.nodes.iter().filter(has_prefix).collect();
        if found.is_empty() {
            let address: Address = name.parse()?;
            let resolved = resolve(&address);
            found.extend(self.nodes.iter().filter(|node| {
                node.address == address
                    || resolve(&node.address)
                        .iter()
                        .any(|it| resolved.contains(it))
            }));
        }
        ensure!(
            found.len() <= 1,
            "{name} matches several members; give the node's ID"
        );
        Ok(found.pop())
    }
}

fn resolve(address: &Address) -> Vec<SocketAddr> {
    (address.host.as_str(), address.port)
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .collect()
}
