//! The pool of spare nodes, and the choice of one for a shard.

use std::cmp::Reverse;
use std::collections::BTreeMap;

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

/// The spares that this plan has not used yet, each with its empty shard.
#[derive(Debug, Default)]
pub(super) struct Spares<'a>(Vec<(ShardId, Node<'a>)>);

impl<'a> Spares<'a> {
    pub(super) fn add(&mut self, shard: ShardId, node: Node<'a>) {
        self.0.push((shard, node));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Takes the spare that overlaps least with `shard`, if `accepts` its overlap. Among equals it takes from the zone
    /// and host with the most spares, so that the last shards still have a choice.
    pub(super) fn take(
        &mut self,
        shard: &[Node<'_>],
        accepts: impl Fn(Overlap) -> bool,
    ) -> Option<(ShardId, Node<'a>)> {
        let (mut in_zone, mut on_host) = (BTreeMap::new(), BTreeMap::new());
        for (_, node) in &self.0 {
            *in_zone.entry(node.facts.zone).or_insert(0) += 1;
            *on_host.entry(node.host).or_insert(0) += 1;
        }
        let ranked = self.0.iter().enumerate().map(|(index, (_, node))| {
            let supply = (in_zone[node.facts.zone], on_host[&node.host]);
            (
                Overlap::of(node, shard),
                Reverse(supply),
                node.raft_id,
                index,
            )
        });
        let (overlap, .., index) = ranked.min()?;
        accepts(overlap).then(|| self.0.swap_remove(index))
    }
}
