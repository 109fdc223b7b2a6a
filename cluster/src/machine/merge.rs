//! Merges two clusters of several nodes after CLUSTER MEET. The members of one move into the other, with their shards and slots.
//!
//! 1. The two nodes exchange topologies, and refuse if a slot is assigned in both.
//! 2. The Raft leader of the cluster that moves persists that it is joining, and so does every member that it reaches.
//!    A joining node is *frozen*: it proposes nothing, so once all have done so, the old cluster cannot promote the
//!    replica of a primary that has left.
//! 3. Each primary joins the other cluster, then its replicas do.
//!
//! Only the intent to join is persisted. A node that restarts learns the rest again from its peers.

use std::collections::{BTreeMap, BTreeSet};

use super::ready::AfterWrite;
use super::store::StoreState;
use super::{LocalNode, Machine};
use crate::frame::{Body, Merge};
use crate::id::{ClusterId, NodeId};
use crate::planted::Bug;
use crate::record::Joining;
use crate::refusal::Refusal;
use crate::slot::SLOTS;
use crate::topology::{Role, Topology};

/// The progress of the other members of a moving cluster.
#[derive(Debug, Default)]
pub(super) struct MergeProgress {
    /// The applied index of each member that has stopped proposing.
    frozen: BTreeMap<NodeId, u64>,
    arrived: BTreeSet<NodeId>,
    /// The applied index that this node is sure to reach again after a restart.
    durable: u64,
}

impl MergeProgress {
    /// Reports this node's progress to its peers. Returns the sponsor (the member of the other cluster to join
    /// through), once it is this node's turn.
    pub(super) fn advance(
        &mut self,
        via: &Joining,
        local: &mut LocalNode,
        store: &mut StoreState,
    ) -> Option<Joining> {
        let (myself, applied) = (local.id(), local.raft().log().applied());
        if self.durable != applied {
            // Persist the commit index now. It is normally written lazily, but after a restart the old cluster would
            // have no leader to send it again.
            self.durable = applied;
            store.persist_commit(AfterWrite::Nothing, local);
            return None;
        }
        let peers = local.other_members();
        for &peer in &peers {
            let via = via.clone();
            local.send(peer, Body::Merge(Merge::Frozen { via, applied }));
        }
        let topology = local.topology();
        if let Some(Role::Replica(shard)) = topology.role(myself)
            && !Bug::ReplicaMovesFirst.is_planted()
        {
            // The first member of a shard to arrive becomes its primary.
            let primary = *self.arrived.get(&topology.shards().get(&shard)?.primary)?;
            let address = topology.member(primary)?.address.clone();
            return Some(Joining {
                via: primary,
                address,
            });
        }
        let are_frozen = peers
            .iter()
            .all(|peer| self.frozen.get(peer) == Some(&applied));
        let own_shard = local.primary_shard();
        // A member without slots could complete the other cluster's layout, which would give all slots to empty nodes.
        let may_be_first = topology.shards().owned().is_empty()
            || own_shard.is_some_and(|shard| !shard.slots.is_empty())
            || Bug::SpareMovesFirst.is_planted()
            || Bug::ReplicaMovesFirst.is_planted();
        ((are_frozen && may_be_first) || !self.arrived.is_empty()).then(|| via.clone())
    }
}

impl Machine {
    pub(super) fn offer_merge(&mut self, to: NodeId, is_reply: bool) {
        if self.local.may_merge() && !self.local.is_merging() && self.is_current() {
            let topology = Box::new(self.topology().clone());
            self.local
                .send(to, Body::Merge(Merge::Offer { topology, is_reply }));
        }
    }

    /// Handles a merge message. `is_ours` is true if the frame is from this node's cluster and
    /// [generation](crate::record::Generation).
    pub(super) fn receive_merge(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        is_ours: bool,
        message: Merge,
    ) {
        if !self.local.may_merge() {
            return;
        }
        let is_foreign = cluster != self.identity().cluster;
        let is_member = self.local.member(from).is_some();
        match message {
            Merge::Offer { topology, is_reply } if is_foreign => {
                if !is_reply {
                    self.offer_merge(from, true);
                }
                self.consider_offer(from, &topology);
            }
            Merge::Start(via) if is_ours => self.start_merge(via),
            Merge::Frozen { via, applied } if is_ours && is_member => {
                self.merge.frozen.insert(from, applied);
                self.freeze(via);
            }
            Merge::Frozen { .. } if is_foreign => {
                self.local.send(from, Body::Merge(Merge::Left(cluster)))
            }
            Merge::Left(left) if left == self.identity().cluster && is_member => {
                self.merge.arrived.insert(from);
            }
            _ => self.dropped_frames += 1,
        }
    }

    fn consider_offer(&mut self, from: NodeId, theirs: &Topology) {
        let ours = self.topology();
        // The two are in the middle of a merge already.
        let mut members = ours.members().keys();
        if self.local.is_merging() || members.any(|&node| theirs.member(node).is_some()) {
            return;
        }
        if conflicts(ours, theirs) {
            let refusal = Refusal::MergeConflict;
            return self.meets.fail(from, &refusal, &mut self.local);
        }
        // The cluster with more than half of all slots stays, or else the one with the higher ID. The rule is coarse so
        // that both sides reach the same result, even if members or a few slots are added meanwhile.
        let weight = |topology: &Topology| {
            (
                topology.shards().owned().len() > SLOTS / 2,
                topology.cluster,
            )
        };
        let is_moving = weight(ours) < weight(theirs);
        let moving = if is_moving { ours } else { theirs };
        let staying = if is_moving { theirs } else { ours };
        let lost = moving.settings().missing_from(staying.settings()).next();
        let has_whole = [ours, theirs]
            .iter()
            .any(|it| !it.databases().homes().is_empty());
        let kind = (has_whole && !moving.shards().owned().is_empty())
            .then_some(Refusal::MergeLosesDatabase);
        if let Some(refusal) = lost
            .map(|it| Refusal::MergeLosesSetting(it.to_string()))
            .or(kind)
        {
            return self.meets.fail(from, &refusal, &mut self.local);
        }
        let Some(member) = theirs.member(from).filter(|_| is_moving) else {
            return;
        };
        let via = Joining {
            via: from,
            address: member.address.clone(),
        };
        match self.leader() {
            Some(leader) if !self.is_leader() => {
                self.local.send(leader, Body::Merge(Merge::Start(via)))
            }
            _ => self.start_merge(via),
        }
    }

    /// Starts the merge if every member is reachable. One that has not announced its location has had no link yet.
    fn start_merge(&mut self, via: Joining) {
        let mut members = self.topology().members().keys();
        let are_ready = members
            .all(|&node| self.peers.location(node).is_some() && self.peers.silence(node).is_none());
        if are_ready && self.local.raft().may_change_members() {
            self.freeze(via);
        }
    }

    fn freeze(&mut self, via: Joining) {
        if !self.local.is_joining() && self.may_start_join() {
            self.persist_joining(via);
        }
    }
}

/// Whether a merge would lose slots, or the state of a slot migration.
fn conflicts(ours: &Topology, theirs: &Topology) -> bool {
    let mut shards = ours.shards().values().chain(theirs.shards().values());
    !ours.shards().owned().is_disjoint(&theirs.shards().owned())
        || ours
            .shards()
            .keys()
            .any(|id| theirs.shards().contains_key(id))
        || [ours, theirs]
            .iter()
            .any(|it| !it.migrations().active().is_empty())
        || shards.any(|shard| !shard.migrating.is_empty() || !shard.importing.is_empty())
}
