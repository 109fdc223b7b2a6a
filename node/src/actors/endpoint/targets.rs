//! The primaries that serve the endpoint: those of this site, or on a standby those of the other one.
//!
//! Relays know a shard by the ID of its *lane*. When the sites change roles, a shard takes over the lane of its
//! counterpart, so that a batch in doubt goes where its receipt is.

use std::collections::BTreeMap;
use std::rc::Rc;

use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::site::PeerShard;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{ExternalPrimary, Site, SwitchStage, Topology};
use almandine_engine::cluster::ClusterView;
use almandine_engine::execution::requests::forwarded;
use almandine_forwarding::wire;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Peer {
    Member(NodeId),
    /// An Almandine node at the other site.
    Remote(Rc<ExternalPrimary>),
    /// A Redis or Valkey node, to which each attachment has a connection instead of a link.
    Foreign(Rc<ExternalPrimary>),
}

#[derive(PartialEq, Eq)]
pub(super) struct Target {
    pub(super) peer: Peer,
    /// The shard's ID at its own site.
    pub(super) shard: ShardId,
    /// Known only at this site.
    pub(super) epoch: Option<u64>,
    pub(super) slots: SlotSet,
}

#[derive(Default, PartialEq, Eq)]
pub(super) struct Targets {
    pub(super) by_lane: BTreeMap<ShardId, Target>,
    lanes: BTreeMap<ShardId, ShardId>,
    pub(super) layout: Vec<(ShardId, u64)>,
    /// The primaries that take over if the running switch succeeds.
    pub(super) successors: Vec<Peer>,
    pub(super) is_standby: bool,
    /// Set while this site could replace a foreign source unnoticed. That source would still answer reads.
    pub(super) is_held: bool,
}

fn local(topology: &Topology) -> Vec<Target> {
    Vec::from_iter(topology.shards().iter().map(|(&id, shard)| Target {
        peer: Peer::Member(shard.primary),
        shard: id,
        epoch: Some(forwarded::epoch(topology, shard)),
        slots: shard.slots.clone(),
    }))
}

fn remote(site: &Site, shards: &[PeerShard]) -> Vec<Target> {
    let peer = if site.peer.is_foreign() {
        Peer::Foreign
    } else {
        Peer::Remote
    };
    Vec::from_iter(
        shards
            .iter()
            .filter(|_| site.is_paired())
            .filter_map(|shard| {
                Some(Target {
                    peer: peer(Rc::new(shard.nodes.first()?.address.clone())),
                    shard: shard.id,
                    epoch: None,
                    slots: shard.slots.clone(),
                })
            }),
    )
}

impl Targets {
    /// Returns the targets that follow these. `shards` are those of the other site.
    pub(super) fn next(
        &self,
        topology: &Topology,
        shards: &[PeerShard],
        has_quorum: bool,
    ) -> Targets {
        let mut next = Targets::default();
        let mut current = local(topology);
        if let Some(site) = topology.site() {
            let mut others = remote(site, shards);
            next.is_standby = site.is_standby();
            next.is_held = site.peer.is_foreign()
                && (!has_quorum || site.switch.stage == SwitchStage::Draining);
            if next.is_standby {
                std::mem::swap(&mut current, &mut others);
            }
            others.retain(|target| site.switch.is_running() && !target.slots.is_empty());
            next.successors = others.into_iter().map(|target| target.peer).collect();
        }
        current.sort_by_cached_key(|target| target.slots.iter().next());
        for target in current {
            let predecessor = match (self.is_standby, next.is_standby, topology.last_site()) {
                (false, true, Some(site)) => site.shard_for(target.shard),
                (true, false, Some(site)) => site.pairs.get(&target.shard).map(|pair| pair.peer),
                _ => Some(target.shard),
            };
            // Another shard may have inherited this one's ID.
            let salted = (0..=u8::MAX)
                .map(|salt| ShardId::new(target.shard.bytes().map(|byte| byte ^ salt)));
            let unused = salted.filter(|lane| !self.by_lane.contains_key(lane));
            let mut lanes = predecessor
                .and_then(|shard| self.lane(shard))
                .into_iter()
                .chain(unused);
            if let Some(lane) = lanes.find(|lane| !next.by_lane.contains_key(lane)) {
                next.layout.extend(
                    (!target.slots.is_empty()).then(|| (lane, wire::digest(&target.slots))),
                );
                next.lanes.insert(target.shard, lane);
                next.by_lane.insert(lane, target);
            }
        }
        next
    }

    pub(super) fn lane(&self, shard: ShardId) -> Option<ShardId> {
        self.lanes.get(&shard).copied()
    }

    pub(super) fn owner(&self, view: &ClusterView, slot: Slot) -> Option<ShardId> {
        match self.is_standby {
            true => self.find(|target| target.slots.contains(slot)),
            false => self.lane(view.routing.owner(slot)?.shard),
        }
    }

    pub(super) fn find(&self, matches: impl Fn(&Target) -> bool) -> Option<ShardId> {
        self.by_lane
            .iter()
            .find_map(|(&lane, target)| matches(target).then_some(lane))
    }

    /// Whether an attachment must end. The primary of a shard that was dissolved still answers, so its attachments stay.
    pub(super) fn has_replaced(&self, lane: ShardId, peer: &Peer) -> bool {
        match (self.by_lane.get(&lane), peer) {
            (Some(target), _) => target.peer != *peer,
            (None, Peer::Member(_)) => self.is_standby,
            (None, Peer::Remote(_)) => !self.is_standby,
            (None, Peer::Foreign(_)) => true,
        }
    }
}
