//! The pool of spare nodes (primaries without slots or replicas), and the choice of one for a shard.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Node;
use crate::id::ShardId;
use crate::location::Location;

/// How many other nodes of a shard share a node's region, its zone and its host. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Overlap {
    /// False for the shard's only node in the home region, without which its primary could not be there.
    is_optional: bool,
    region: usize,
    zone: usize,
    host: usize,
}

impl Overlap {
    pub(super) fn of(node: &Node<'_>, shard: &[Node<'_>]) -> Overlap {
        let peers = || shard.iter().filter(|peer| peer.id != node.id);
        Overlap {
            is_optional: !node.facts.is_at_home || peers().any(|peer| peer.facts.is_at_home),
            region: peers().filter(|it| it.region() == node.region()).count(),
            zone: peers()
                .filter(|peer| peer.facts.location == node.facts.location)
                .count(),
            host: peers().filter(|peer| peer.host == node.host).count(),
        }
    }
}

/// Counts the spares in each region, in each zone, or on each host.
#[derive(Debug)]
struct Supply<D> {
    indexes: BTreeMap<D, usize>,
    counts: Vec<usize>,
}

impl<D> Default for Supply<D> {
    fn default() -> Self {
        Supply {
            indexes: BTreeMap::new(),
            counts: Vec::new(),
        }
    }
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
    region: usize,
    zone: usize,
    host: usize,
}

/// The spares that this plan has not used yet.
#[derive(Debug, Default)]
pub(super) struct Spares<'a> {
    unused: Vec<Spare<'a>>,
    regions: Supply<&'a str>,
    zones: Supply<&'a Location>,
    hosts: Supply<Option<IpAddr>>,
}

impl<'a> Spares<'a> {
    pub(super) fn add(&mut self, shard: ShardId, node: Node<'a>) {
        self.unused.push(Spare {
            shard,
            node,
            region: self.regions.add(node.region()),
            zone: self.zones.add(node.facts.location),
            host: self.hosts.add(node.host),
        });
    }

    pub(super) fn len(&self) -> usize {
        self.unused.len()
    }

    /// Takes the spare that overlaps least with `shard`, if `accepts` its overlap. Among equals it takes from the region,
    /// zone and host with the most spares, so that the last shards still have a choice.
    pub(super) fn take(
        &mut self,
        shard: &[Node<'_>],
        accepts: impl Fn(Overlap) -> bool,
    ) -> Option<(ShardId, Node<'a>)> {
        let ranked = self.unused.iter().enumerate().map(|(index, spare)| {
            let supply = (
                self.regions.counts[spare.region],
                self.zones.counts[spare.zone],
                self.hosts.counts[spare.host],
            );
            (
                Overlap::of(&spare.node, shard),
                Reverse(supply),
                spare.node.raft_id,
                index,
            )
        });
        let (.., index) = ranked.min().filter(|&(overlap, ..)| accepts(overlap))?;
        let spare = self.unused.swap_remove(index);
        self.regions.counts[spare.region] -= 1;
        self.zones.counts[spare.zone] -= 1;
        self.hosts.counts[spare.host] -= 1;
        Some((spare.shard, spare.node))
    }
}
