//! Rebuilds the topology of a Redis or Valkey cluster from the `nodes.conf` files of its nodes.
//!
//! Some files may be stale. As in Redis, a node is authoritative for its own role, and the higher epoch wins a
//! conflicting slot claim.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::{ClusterId, NodeId, ShardId};
use crate::nodes_conf::{Known, NodesConf};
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
    pub(crate) fn insert(&mut self, legacy: AdoptedConfig) -> bool {
        let of = legacy.conf.myself;
        let before = self.0.insert(of, legacy);
        before.as_ref() != self.0.get(&of)
    }

    /// Returns every node that is listed in any file.
    fn known(&self) -> BTreeSet<NodeId> {
        let files = self.0.values();
        files
            .flat_map(|legacy| legacy.conf.nodes.keys().copied())
            .collect()
    }

    /// Returns `(matching, total)` over the entries for `node` in the other nodes' files.
    fn count(&self, node: NodeId, says: impl Fn(Option<&Known>) -> bool) -> (usize, usize) {
        let others = self.0.iter().filter(|&(&of, _)| of != node);
        let (mut yes, mut all) = (0, 0);
        for (_, legacy) in others {
            all += 1;
            yes += usize::from(says(legacy.conf.nodes.get(&node)));
        }
        (yes, all)
    }

    /// Returns whether a majority of the other files omit the node.
    fn is_forgotten(&self, node: NodeId) -> bool {
        let (forgot, all) = self.count(node, |known| known.is_none());
        2 * forgot > all
    }

    fn is_failed(&self, node: NodeId) -> bool {
        let (failed, all) = self.count(node, |known| known.is_some_and(|known| known.is_failed));
        2 * failed > all
    }

    /// Returns the last known members of the cluster.
    fn members(&self) -> BTreeSet<NodeId> {
        let mut members = self.known();
        members.retain(|&node| !self.is_forgotten(node));
        members
    }

    /// Returns the nodes whose files are required before adoption proceeds, which ensures that none of them still runs
    /// Redis. Failed nodes without slots may be missing.
    pub(crate) fn awaited(&self, topology: &Topology) -> BTreeSet<NodeId> {
        let mut awaited = self.members();
        awaited.retain(|&node| {
            self.0.contains_key(&node) || is_owner(topology, node) || !self.is_failed(node)
        });
        awaited
    }

    /// Returns the node's entry from its own file, or else the entry with the highest epoch.
    fn place(&self, node: NodeId) -> Option<&Known> {
        let own = self.0.get(&node).and_then(|own| own.conf.nodes.get(&node));
        own.or_else(|| self.latest(node))
    }

    /// Returns the node's entry with the highest epoch. Its own file breaks ties.
    fn latest(&self, node: NodeId) -> Option<&Known> {
        let lines = self.0.iter().filter_map(|(&of, legacy)| {
            let known = legacy.conf.nodes.get(&node)?;
            Some((known.epoch, of == node, known))
        });
        let latest = lines.max_by_key(|&(epoch, is_own, _)| (epoch, is_own));
        latest.map(|(_, _, known)| known)
    }

    /// Builds a topology with the same nodes, shards and slots. Returns `None` if there are no members.
    pub(crate) fn topology(&self, cluster: ClusterId) -> Option<Topology> {
        let members = self.members();
        let places = members
            .iter()
            .filter_map(|&node| Some((node, self.place(node)?)));
        let places: BTreeMap<NodeId, &Known> = places.collect();
        let claims = |&(node, place): &(NodeId, &Known)| match place.primary {
            None => self.latest(node).map(|known| (known.epoch, &known.slots)),
            Some(_) => None,
        };
        let mut order: Vec<(NodeId, &Known)> =
            places.iter().map(|(&node, &place)| (node, place)).collect();
        // Slot owners come first, by descending epoch, and primaries precede replicas.
        order.sort_by_key(|of| {
            let (epoch, slots) = claims(of).unzip();
            let owns = slots.is_some_and(|slots: &SlotSet| !slots.is_empty());
            std::cmp::Reverse((owns, of.1.primary.is_none(), epoch))
        });
        let mut drawn: Option<Topology> = None;
        for of in &order {
            let &(node, place) = of;
            let (epoch, slots) = claims(of).unwrap_or((0, &place.slots));
            let admission = self.admission(node, place);
            let shard = shard_of(node, place, drawn.as_ref());
            let topology = match &mut drawn {
                Some(topology) => {
                    topology.admit(shard, admission);
                    topology
                }
                None => drawn.insert(Topology::alone(cluster, shard, admission)),
            };
            if place.primary.is_none() {
                // If the shard already has a primary, this fails and the node stays a replica without slots.
                let slots = slots.clone();
                let _ = topology.apply(&Change::Bring { node, slots, epoch });
            }
        }
        let mut topology = drawn?;
        self.join_primaries(&order, &mut topology);
        let epochs = self.0.values().map(|legacy| legacy.conf.current_epoch);
        let highest = epochs.max().unwrap_or(0).min(EPOCH_MAX);
        topology.current_epoch = topology.current_epoch.max(highest);
        Some(topology)
    }

    fn admission(&self, node: NodeId, place: &Known) -> Admission {
        let own = self.0.get(&node).map(|own| &own.address);
        let mut address = own.unwrap_or(&place.address).clone();
        address.ip = address.ip.or(place.address.ip);
        Admission {
            node,
            join: 0,
            kind: Kind::Data,
            address,
        }
    }

    /// Attaches each replica to the current primary of the node that it replicated from. A primary that lost its last
    /// slot while it was down becomes a replica of the new owner.
    fn join_primaries(&self, order: &[(NodeId, &Known)], topology: &mut Topology) {
        for &(node, place) in order {
            let lost = match place.primary {
                None if !is_owner(topology, node) => place.slots.iter().next(),
                _ => None,
            };
            let successor = lost.and_then(|slot| Some(topology.owner(slot)?.1.primary));
            let wanted = place.primary.or(successor);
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
        self.open_slots(topology);
    }

    /// Restores the MIGRATING and IMPORTING states of slots.
    fn open_slots(&self, topology: &mut Topology) {
        for (&node, legacy) in &self.0 {
            let Some(own) = legacy.conf.nodes.get(&node) else {
                continue;
            };
            let leaving = own
                .migrating
                .iter()
                .map(|(&slot, &to)| Change::MarkMigrating { node, slot, to });
            let coming = own
                .importing
                .iter()
                .map(|(&slot, &from)| Change::MarkImporting { node, slot, from });
            for mark in leaving.chain(coming) {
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
fn shard_of(node: NodeId, place: &Known, drawn: Option<&Topology>) -> ShardId {
    let is_led = |shard: &ShardId| drawn.is_some_and(|drawn| drawn.shards().contains_key(shard));
    let is_taken =
        |shard: &ShardId| place.primary.is_none() && !place.slots.is_empty() && is_led(shard);
    let named = place.shard.filter(|shard| !is_taken(shard));
    named.unwrap_or(ShardId::new(node.bytes()))
}

#[cfg(test)]
pub(crate) mod tests;
