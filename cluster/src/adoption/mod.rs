//! Adoption: rebuilds the topology of a Redis or Valkey cluster from the `nodes.conf` files of its nodes.
//!
//! Some files may be stale. As in Redis, a node is authoritative for its own role, and the higher epoch wins a
//! conflicting slot claim.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::{ClusterId, NodeId, ShardId};
use crate::nodes_conf::{NodeEntry, NodesConf};
use crate::slot::SlotSet;
use crate::topology::{Address, Admission, Change, EPOCH_MAX, Kind, Role, Topology};

/// A node's `nodes.conf` and its current address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedConfig {
    pub conf: NodesConf,
    pub address: Address,
}

/// The files received so far, keyed by the node that wrote them.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdoptedConfigs(BTreeMap<NodeId, AdoptedConfig>);

impl AdoptedConfigs {
    /// Stores a file. Returns whether it is new or has changed.
    pub(crate) fn insert(&mut self, config: AdoptedConfig) -> bool {
        let author = config.conf.myself;
        let before = self.0.insert(author, config);
        before.as_ref() != self.0.get(&author)
    }

    /// Returns every node that is listed in any file.
    fn known(&self) -> BTreeSet<NodeId> {
        let files = self.0.values();
        files
            .flat_map(|config| config.conf.nodes.keys().copied())
            .collect()
    }

    /// Returns `(matching, total)` over the entries for `node` in the other nodes' files.
    fn count(
        &self,
        node: NodeId,
        predicate: impl Fn(Option<&NodeEntry>) -> bool,
    ) -> (usize, usize) {
        let other_files = self.0.iter().filter(|&(&author, _)| author != node);
        let (mut matching, mut total) = (0, 0);
        for (_, config) in other_files {
            total += 1;
            matching += usize::from(predicate(config.conf.nodes.get(&node)));
        }
        (matching, total)
    }

    /// Returns whether a majority of the other files omit the node.
    fn is_forgotten(&self, node: NodeId) -> bool {
        let (omitted, total) = self.count(node, |known| known.is_none());
        2 * omitted > total
    }

    fn is_failed(&self, node: NodeId) -> bool {
        let (failed, total) = self.count(node, |known| known.is_some_and(|known| known.is_failed));
        2 * failed > total
    }

    /// Returns the last known members of the cluster.
    fn members(&self) -> BTreeSet<NodeId> {
        let mut members = self.known();
        members.retain(|&node| !self.is_forgotten(node));
        members
    }

    /// Returns the nodes whose files are required before adoption proceeds. A node sends its file once it runs
    /// Almandine, so none of them still runs Redis by then. Failed nodes without slots may be missing.
    pub(crate) fn required_nodes(&self, topology: &Topology) -> BTreeSet<NodeId> {
        let mut required_nodes = self.members();
        required_nodes.retain(|&node| {
            self.0.contains_key(&node) || is_owner(topology, node) || !self.is_failed(node)
        });
        required_nodes
    }

    /// Returns the node's entry from its own file, or else the entry with the highest epoch.
    fn entry(&self, node: NodeId) -> Option<&NodeEntry> {
        let own = self.0.get(&node).and_then(|own| own.conf.nodes.get(&node));
        own.or_else(|| self.latest(node))
    }

    /// Returns the node's entry with the highest epoch. Its own file breaks ties.
    fn latest(&self, node: NodeId) -> Option<&NodeEntry> {
        let lines = self.0.iter().filter_map(|(&author, config)| {
            let known = config.conf.nodes.get(&node)?;
            Some((known.epoch, author == node, known))
        });
        let latest = lines.max_by_key(|&(epoch, is_own, _)| (epoch, is_own));
        latest.map(|(_, _, known)| known)
    }

    /// Builds a topology with the same nodes, shards and slots. Returns `None` if there are no members.
    pub(crate) fn topology(&self, cluster: ClusterId) -> Option<Topology> {
        let members = self.members();
        let entries = members
            .iter()
            .filter_map(|&node| Some((node, self.entry(node)?)));
        let entries: BTreeMap<NodeId, &NodeEntry> = entries.collect();
        let claims = |&(node, entry): &(NodeId, &NodeEntry)| match entry.primary {
            None => self.latest(node).map(|known| (known.epoch, &known.slots)),
            Some(_) => None,
        };
        let mut sorted: Vec<(NodeId, &NodeEntry)> = entries
            .iter()
            .map(|(&node, &entry)| (node, entry))
            .collect();
        // Slot owners come first, by descending epoch, and primaries precede replicas.
        sorted.sort_by_key(|pair| {
            let (epoch, slots) = claims(pair).unzip();
            let owns = slots.is_some_and(|slots: &SlotSet| !slots.is_empty());
            std::cmp::Reverse((owns, pair.1.primary.is_none(), epoch))
        });
        let mut partial: Option<Topology> = None;
        for pair in &sorted {
            let &(node, entry) = pair;
            let (epoch, slots) = claims(pair).unwrap_or((0, &entry.slots));
            let admission = self.admission(node, entry);
            let shard = shard_of(node, entry, partial.as_ref());
            let topology = match &mut partial {
                Some(topology) => {
                    topology.admit(shard, admission);
                    topology
                }
                None => partial.insert(Topology::single_node(cluster, shard, admission)),
            };
            if entry.primary.is_none() {
                // If the shard already has a primary, this fails and the node stays a replica without slots.
                let slots = slots.clone();
                let _ = topology.apply(&Change::AdoptSlots { node, slots, epoch });
            }
        }
        let mut topology = partial?;
        self.attach_replicas(&sorted, &mut topology);
        let epochs = self.0.values().map(|config| config.conf.current_epoch);
        let highest = epochs.max().unwrap_or(0).min(EPOCH_MAX);
        topology.current_epoch = topology.current_epoch.max(highest);
        Some(topology)
    }

    fn admission(&self, node: NodeId, entry: &NodeEntry) -> Admission {
        let own = self.0.get(&node).map(|own| &own.address);
        let mut address = own.unwrap_or(&entry.address).clone();
        address.ip = address.ip.or(entry.address.ip);
        Admission {
            node,
            join_seq: 0,
            kind: Kind::Data,
            address,
        }
    }

    /// Attaches each replica to the current primary of the node that it replicated from. A primary that lost its last
    /// slot while it was down becomes a replica of the new owner.
    fn attach_replicas(&self, sorted: &[(NodeId, &NodeEntry)], topology: &mut Topology) {
        for &(node, entry) in sorted {
            let lost = match entry.primary {
                None if !is_owner(topology, node) => entry.slots.iter().next(),
                _ => None,
            };
            let successor = lost.and_then(|slot| Some(topology.shards().owner(slot)?.1.primary));
            let wanted = entry.primary.or(successor);
            let role = wanted.and_then(|wanted| topology.role(wanted));
            let shard = role.and_then(Role::shard);
            let Some(primary) =
                shard.and_then(|shard| Some(topology.shards().get(&shard)?.primary))
            else {
                continue;
            };
            // This fails if the files contradict each other, leaving the node a primary without slots.
            let _ = topology.apply(&Change::Replicate { node, primary });
        }
        self.restore_migrations(topology);
    }

    /// Restores the MIGRATING and IMPORTING states of slots.
    fn restore_migrations(&self, topology: &mut Topology) {
        for (&node, config) in &self.0 {
            let Some(own) = config.conf.nodes.get(&node) else {
                continue;
            };
            let migrating = own
                .migrating
                .iter()
                .map(|(&slot, &to)| Change::MarkMigrating { node, slot, to });
            let importing = own
                .importing
                .iter()
                .map(|(&slot, &from)| Change::MarkImporting { node, slot, from });
            for mark in migrating.chain(importing) {
                // Skip states that are no longer valid.
                let _ = topology.apply(&mark);
            }
        }
    }
}

fn is_owner(topology: &Topology, node: NodeId) -> bool {
    let shard = topology.role(node).and_then(Role::shard);
    let shard = shard.and_then(|shard| topology.shards().get(&shard));
    shard.is_some_and(|shard| shard.primary == node && !shard.slots.is_empty())
}

/// Returns a node's shard ID. It is derived from the node ID if the files have none, or if the node owns slots and its
/// shard already has another primary.
fn shard_of(node: NodeId, entry: &NodeEntry, partial: Option<&Topology>) -> ShardId {
    let has_primary =
        |shard: &ShardId| partial.is_some_and(|partial| partial.shards().contains_key(shard));
    let is_taken =
        |shard: &ShardId| entry.primary.is_none() && !entry.slots.is_empty() && has_primary(shard);
    let named = entry.shard.filter(|shard| !is_taken(shard));
    named.unwrap_or(ShardId::new(node.bytes()))
}

#[cfg(test)]
pub(crate) mod tests;
