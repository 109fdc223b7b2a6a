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

use super::Context;
use super::attempt::JoinAttempt;
use crate::frame::{Body, Merge};
use crate::id::NodeId;
use crate::machine::LocalNode;
use crate::machine::ready::AfterWrite;
use crate::machine::store::StoreState;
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
    pub(super) fn record_frozen(&mut self, node: NodeId, applied: u64) {
        self.frozen.insert(node, applied);
    }

    pub(super) fn record_arrival(&mut self, node: NodeId) {
        self.arrived.insert(node);
    }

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

/// Sends this node's topology to a member of the other cluster.
pub(super) fn offer(to: NodeId, is_reply: bool, cx: &mut Context<'_>) {
    if cx.local.may_merge() && !cx.local.is_merging() && cx.is_current {
        let topology = Box::new(cx.local.topology().clone());
        cx.local
            .send(to, Body::Merge(Merge::Offer { topology, is_reply }));
    }
}

/// Returns the sponsor if this node's cluster must move into `theirs`, which `from` has offered.
pub(super) fn consider_offer(
    from: NodeId,
    theirs: &Topology,
    local: &LocalNode,
) -> Result<Option<Joining>, Refusal> {
    let ours = local.topology();
    // The two are in the middle of a merge already.
    let mut members = ours.members().keys();
    if local.is_merging() || members.any(|&node| theirs.member(node).is_some()) {
        return Ok(None);
    }
    if conflicts(ours, theirs) {
        return Err(Refusal::MergeConflict);
    }
    // The cluster with more than half of all slots stays, or else the one with the higher ID. The rule is coarse so
    // that both sides reach the same result, even if members or a few slots are added meanwhile.
    let weight = |it: &Topology| (it.shards().owned().len() > SLOTS / 2, it.cluster);
    let is_moving = weight(ours) < weight(theirs);
    let moving = if is_moving { ours } else { theirs };
    let staying = if is_moving { theirs } else { ours };
    if let Some(lost) = moving.settings().missing_from(staying.settings()).next() {
        return Err(Refusal::MergeLosesSetting(lost.to_string()));
    }
    let has_whole = [ours, theirs]
        .iter()
        .any(|it| !it.databases().homes().is_empty());
    if has_whole && !moving.shards().owned().is_empty() {
        return Err(Refusal::MergeLosesDatabase);
    }
    let member = theirs.member(from).filter(|_| is_moving);
    Ok(member.map(|member| Joining {
        via: from,
        address: member.address.clone(),
    }))
}

/// Starts the merge if every member is reachable. One that has not announced its location has had no link yet.
pub(super) fn start(via: Joining, attempt: &mut JoinAttempt, cx: &mut Context<'_>) {
    let mut members = cx.local.topology().members().keys();
    let are_ready =
        members.all(|&node| cx.peers.location(node).is_some() && cx.peers.silence(node).is_none());
    if are_ready && cx.local.raft().may_change_members() {
        freeze(via, attempt, cx);
    }
}

pub(super) fn freeze(via: Joining, attempt: &mut JoinAttempt, cx: &mut Context<'_>) {
    if !cx.local.is_joining() && !cx.has_pending_changes {
        attempt.persist(via, cx);
    }
}

/// Whether a merge would lose slots, or the state of a slot migration.
fn conflicts(ours: &Topology, theirs: &Topology) -> bool {
    let mut ids = ours.shards().keys();
    let mut shards = ours.shards().values().chain(theirs.shards().values());
    !ours.shards().owned().is_disjoint(&theirs.shards().owned())
        || ids.any(|id| theirs.shards().contains_key(id))
        || !ours.migrations().active().is_empty()
        || !theirs.migrations().active().is_empty()
        || shards.any(|shard| !shard.migrating.is_empty() || !shard.importing.is_empty())
}
