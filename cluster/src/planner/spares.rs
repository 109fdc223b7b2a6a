//! The pool of spare nodes (primaries without slots or replicas), and the choice of one for a shard.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Node;
use crate::id::ShardId;

/// How many other nodes of a shard share a node's zone, and its host. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Overlap {
    zone: usize,
    host: usize,
}

impl Overlap {
    pub(super) fn of(node: &Node<'_>, shard: &[Node<'_>]) -> Overlap {
        let peers = || shard.iter().filter(|peer| peer.id != node.id);
        Overlap {
            zone: peers()
                .filter(|peer| peer.facts.zone == node.facts.zone)
                .count(),
            host: peers().filter(|peer| peer.host == node.host).count(),
        }
    }
}

/// Counts the spares in each zone, or on each host.
#[derive(Debug, Default)]
struct Supply<D> {
    indexes: BTreeMap<D, usize>,
    counts: Vec<usize>,
}

impl<D: Ord> Supply<D> {
    /// Counts a spare, and returns the index of its domain in `counts`.
    fn add(&mut self, domain: D) -> usize {
        let index = *self.indexes.entry(domain).or_insert(self.counts.len());
        self.counts.resize(self.indexes.len(), 0);
        self.counts[index] += 1;
        index
    }
}

/// A spare with its empty shard and its [`Supply`] indexes.
#[derive(Debug)]
struct Spare<'a> {
    shard: ShardId,
    node: Node<'a>,
    zone: usize,
    host: usize,
}

/// The spares that this plan has not used yet.
#[derive(Debug, Default)]
pub(super) struct Spares<'a> {
    unused: Vec<Spare<'a>>,
    zones: Supply<&'a str>,
    hosts: Supply<Option<IpAddr>>,
}

impl<'a> Spares<'a> {
    pub(super) fn add(&mut self, shard: ShardId, node: Node<'a>) {
        let (zone, host) = (self.zones.add(node.facts.zone), self.hosts.add(node.host));
        self.unused.push(Spare {
            shard,
            node,
            zone,
            host,
        });
    }

    pub(super) fn len(&self) -> usize {
        self.unused.len()
    }

    /// Takes the spare that overlaps least with `shard`, if `accepts` its overlap. Among equals it takes from the zone
    /// and host with the most spares, so that the last shards still have a choice.
    pub(super) fn take(
        &mut self,
        shard: &[Node<'_>],
        accepts: impl Fn(Overlap) -> bool,
    ) -> Option<(ShardId, Node<'a>)> {
        let ranked = self.unused.iter().enumerate().map(|(index, spare)| {
            let supply = (self.zones.counts[spare.zone], self.hosts.counts[spare.host]);
            (
                Overlap::of(&spare.node, shard),
                Reverse(supply),
                spare.node.raft_id,
                index,
            )
        });
        let (.., index) = ranked.min().filter(|&(overlap, ..)| accepts(overlap))?;
        let spare = self.unused.swap_remove(index);
        self.zones.counts[spare.zone] -= 1;
        self.hosts.counts[spare.host] -= 1;
        Some((spare.shard, spare.node))
    }
}
