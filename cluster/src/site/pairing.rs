//! Records where the peer's shards are, and gives each of them a counterpart.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Local, PeerShard, Summary};
use crate::id::ShardId;
use crate::topology::{Change, Site, SiteChange};

pub(super) fn locate(site: &Site, shards: &[PeerShard]) -> Option<SiteChange> {
    let mut located =
        BTreeMap::from_iter(shards.iter().map(|shard| (shard.id, shard.nodes.clone())));
    // A shard that the source has dissolved keeps its mirror until other shards have its slots.
    for pair in site.pairs.values() {
        if let Some(nodes) = site.peer_shards.get(&pair.peer) {
            located.entry(pair.peer).or_insert_with(|| nodes.clone());
        }
    }
    (located != site.peer_shards).then_some(SiteChange::Locate(located))
}

/// Returns the changes that give an active site the pairs of its standby.
pub(super) fn copy_pairs(local: &Local<'_>, site: &Site, standby: &Summary) -> Vec<SiteChange> {
    let obsolete = site
        .pairs
        .iter()
        .filter(|(shard, pair)| standby.pairs.get(shard) != Some(&pair.peer));
    let missing = standby.pairs.iter().filter(|(shard, _)| {
        !site.pairs.contains_key(shard) && local.topology.shards().contains_key(shard)
    });
    let unpaired = obsolete.map(|(&shard, _)| SiteChange::Unpair(shard));
    unpaired
        .chain(missing.map(|(&shard, &peer)| SiteChange::Pair { shard, peer }))
        .collect()
}

/// Returns the entries that pair the shards of a standby with `shards`.
pub(super) fn choose_pairs(local: &Local<'_>, site: &Site, shards: &[PeerShard]) -> Vec<Change> {
    let topology = local.topology;
    let own = topology.shards();
    let replicas = |id: ShardId| topology.replicas(id).count();
    let mut free = Vec::from_iter(own.keys().copied().filter(|id| {
        let primary = own[id].primary;
        !site.pairs.contains_key(id)
            && local.reachable.contains(&primary)
            && !topology.is_draining(primary)
    }));
    let mut entries = Vec::new();
    let mut new = Vec::new();
    for peer in shards
        .iter()
        .filter(|peer| site.shard_for(peer.id).is_none())
    {
        free.sort_by_cached_key(|&id| {
            let slots = &own[&id].slots;
            (
                slots.intersection(&peer.slots).len(),
                !slots.is_empty(),
                replicas(id),
                Reverse(id),
            )
        });
        let Some(shard) = free.pop() else { break };
        entries.push(local.entry(SiteChange::Pair {
            shard,
            peer: peer.id,
        }));
        new.push(shard);
    }
    // With a declared layout, the planner attaches the replicas.
    if topology.goal().is_none() {
        let with_slots = own.iter().filter(|(_, shard)| !shard.slots.is_empty());
        let wanted = with_slots.map(|(&id, _)| replicas(id)).min().unwrap_or(0);
        free.retain(|&id| own[&id].slots.is_empty() && replicas(id) == 0);
        let vacancies = new
            .iter()
            .flat_map(|&id| (replicas(id)..wanted).map(move |_| own[&id].primary));
        entries.extend(
            vacancies
                .zip(free)
                .map(|(primary, spare)| Change::Replicate {
                    node: own[&spare].primary,
                    primary,
                }),
        );
    }
    let synced = site.synced_slots();
    for (id, pair) in &site.pairs {
        let is_needed = shards.iter().any(|peer| peer.id == pair.peer)
            || own
                .get(id)
                .is_some_and(|shard| !shard.slots.is_disjoint(&synced));
        if !is_needed {
            entries.push(local.entry(SiteChange::Unpair(*id)));
        }
    }
    entries
}
