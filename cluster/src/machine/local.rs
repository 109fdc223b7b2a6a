//! This node as a participant in one Raft log, and the outbox of its effects.

use std::collections::{BTreeMap, BTreeSet};

use super::placement::RaftRole;
use super::{Effect, admission};
use crate::frame::{Body, ClusterSummary, Frame, Hello, VERSION};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::planted::Bug;
use crate::raft::state::JoinRequest;
use crate::raft::{RaftNode, ReadyBatch};
use crate::record::{Generation, Identity, Joining, Takeover};
use crate::refusal::{Obstacle, Refusal};
use crate::slot::SlotSet;
use crate::topology::{Address, Applied, Member, RaftId, Role, Shard, Topology};

/// The identity and the log are replaced together, so every frame carries the cluster and generation of its log.
#[derive(Debug)]
pub(crate) struct LocalNode {
    identity: Identity,
    raft: RaftNode,
    /// Senders of Raft messages, for replies to nodes that the topology does not list yet.
    routes: BTreeMap<RaftId, NodeId>,
    /// The last reported value of [`LocalNode::pending_demotions`].
    reported_demotions: BTreeSet<NodeId>,
    effects: Vec<Effect>,
    dropped_frames: u64,
}

impl LocalNode {
    pub(super) fn new(identity: Identity, raft: RaftNode) -> LocalNode {
        LocalNode {
            identity,
            raft,
            routes: BTreeMap::new(),
            reported_demotions: BTreeSet::new(),
            effects: Vec::new(),
            dropped_frames: 0,
        }
    }

    pub(super) fn install(&mut self, identity: Identity, raft: RaftNode) {
        self.identity = identity;
        self.raft = raft;
        // Raft IDs are valid for one log only.
        self.routes.clear();
    }

    pub(super) fn id(&self) -> NodeId {
        self.identity.node
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn raft(&self) -> &RaftNode {
        &self.raft
    }

    pub(super) fn raft_mut(&mut self) -> &mut RaftNode {
        &mut self.raft
    }

    pub(super) fn topology(&self) -> &Topology {
        &self.raft.state().topology
    }

    pub(super) fn member(&self, node: NodeId) -> Option<&Member> {
        self.topology().member(node)
    }

    pub(super) fn other_members(&self) -> Vec<NodeId> {
        let members = self.topology().members().keys().copied();
        members.filter(|&node| node != self.id()).collect()
    }

    /// Returns this node's shard, if it is the primary.
    pub(super) fn primary_shard(&self) -> Option<&Shard> {
        match self.topology().role(self.id())? {
            Role::Primary(shard) => self.topology().shards().get(&shard),
            _ => None,
        }
    }

    pub(super) fn is_joining(&self) -> bool {
        self.identity.joining.is_some()
    }

    pub(super) fn set_incarnation(&mut self, incarnation: u64) {
        self.identity.incarnation = incarnation;
    }

    /// Starts a join request with a new number.
    pub(super) fn start_join(&mut self, sponsor: Joining) {
        self.identity.join_seq += 1;
        self.identity.joining = Some(sponsor);
    }

    /// Changes the sponsor of the join request. `None` gives the request up.
    pub(super) fn set_sponsor(&mut self, sponsor: Option<Joining>) {
        self.identity.joining = sponsor;
    }

    pub(super) fn supersede(&mut self, generation: Generation, sponsor: Joining) {
        self.identity.newer_generation = Some(generation);
        self.start_join(sponsor);
        self.raft.step_down();
    }

    pub(super) fn add_route(&mut self, id: RaftId, node: NodeId) {
        self.routes.insert(id, node);
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn frame(&self, body: Body) -> Frame {
        Frame {
            version: VERSION,
            cluster: self.identity.cluster,
            generation: self.identity.generation,
            from: self.identity.node,
            body,
        }
    }

    pub(super) fn reply(&mut self, client: u64, outcome: Result<Applied, Refusal>) {
        self.effects.push(Effect::Reply { client, outcome });
    }

    pub(super) fn send(&mut self, to: NodeId, body: Body) {
        let member = self.member(to);
        let address = member.map(|member| member.address.clone());
        self.send_to(to, address, body);
    }

    pub(super) fn send_to(&mut self, to: NodeId, address: Option<Address>, body: Body) {
        let frame = self.frame(body);
        self.effects.push(Effect::Send { to, address, frame });
    }

    pub(super) fn drop_frame(&mut self) {
        self.dropped_frames += 1;
    }

    pub(super) fn dropped_frames(&self) -> u64 {
        self.dropped_frames
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Whether the node has applied any of its log. False between admission and the first snapshot.
    pub(super) fn has_log(&self) -> bool {
        self.raft.log().applied() > 0
    }

    pub(super) fn is_alone(&self) -> bool {
        self.topology().members().len() == 1 && self.has_log()
    }

    /// Whether the node has been admitted to another cluster but has no snapshot yet, and so knows only its sponsor,
    /// the member that it joined through.
    pub(super) fn is_newly_admitted(&self) -> bool {
        !self.has_log() && self.topology().cluster != self.identity.cluster
    }

    /// Whether the node has abandoned its log for a higher generation.
    pub(super) fn is_superseded(&self) -> bool {
        self.identity.newer_generation.is_some()
    }

    /// Whether a reply from `generation` concerns this node's current request to rejoin.
    pub(super) fn is_rejoining(&self, generation: Generation, join_seq: u64) -> bool {
        let newer = self.identity.newer_generation;
        newer.is_some_and(|newer| generation >= newer) && join_seq == self.identity.join_seq
    }

    /// Whether this node's cluster is moving into another one.
    pub(super) fn is_merging(&self) -> bool {
        self.is_joining() && self.may_merge()
    }

    pub(super) fn may_merge(&self) -> bool {
        self.identity.group.is_none()
            && self.has_log()
            && !self.is_superseded()
            && self.topology().members().len() > 1
    }

    /// Whether this node waits for the reply to its join request `join_seq`.
    pub(crate) fn awaits_admission(&self, join_seq: u64) -> bool {
        self.is_joining() && self.identity.join_seq == join_seq
    }

    /// Whether `raft_id` is a voter or a learner. A member may be neither: a new generation starts with only its
    /// creator in the Raft configuration.
    pub(super) fn is_in_raft_config(&self, raft_id: RaftId) -> bool {
        let conf = self.raft.log().conf();
        conf.voters.contains(&raft_id) || conf.learners.contains(&raft_id)
    }

    /// Returns the member's Raft role, or `None` if it has not joined this generation.
    pub(super) fn raft_role(&self, member: &Member) -> Option<RaftRole> {
        let log = self.raft.log();
        let (matched, is_active) = self.raft.progress_of(member.raft_id)?;
        Some(match member.raft_id {
            id if id == self.raft.id() => RaftRole::Leader,
            id if log.conf().voters.contains(&id) => RaftRole::Follower,
            _ if is_active && matched > 0 && matched >= log.commit() => RaftRole::Eligible,
            _ => RaftRole::Lagging,
        })
    }

    /// Maps a Raft ID to its node. A node that joins another cluster discards its log, but keeps its old topology until
    /// the leader's snapshot arrives. The Raft IDs in that topology are obsolete, so it is ignored meanwhile.
    pub(super) fn node_of(&self, id: RaftId) -> Option<NodeId> {
        let member = self.topology().member_by_raft_id(id);
        let node = member.map(|(node, _)| node);
        let node = node.filter(|_| self.has_log());
        node.or_else(|| self.routes.get(&id).copied())
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.node_of(self.raft.leader())
    }

    /// Picks a peer that may have newer state, round-robin by `attempt`.
    pub(super) fn pick_peer(&self, attempt: u32) -> Option<(NodeId, Option<Address>)> {
        let mut candidates = Vec::new();
        if !self.has_log() {
            let sponsor = self.identity.sponsor.iter();
            candidates.extend(sponsor.map(|sponsor| (sponsor.via, Some(sponsor.address.clone()))));
        }
        if !self.is_newly_admitted() {
            let members = self.topology().members().iter();
            let peers = members.filter(|&(&node, _)| node != self.identity.node);
            candidates.extend(peers.map(|(&node, member)| (node, Some(member.address.clone()))));
        }
        let count = candidates.len().max(1);
        candidates.into_iter().nth(attempt as usize % count)
    }

    /// Returns the node through which to join `generation`, or `None` if neither the sender nor the generation's
    /// creator is known.
    pub(super) fn rejoin_sponsor(&self, from: NodeId, generation: Generation) -> Option<Joining> {
        let member = |node: NodeId| {
            let address = self.member(node)?.address.clone();
            Some(Joining { via: node, address })
        };
        let sponsor = self.identity.sponsor.clone();
        let sponsor = sponsor.filter(|sponsor| sponsor.via == from && !self.has_log());
        member(from)
            .or(sponsor)
            .or_else(|| member(generation.creator))
    }

    /// Sends `Removed` to `from` if its Raft ID has been removed, and returns whether it has.
    pub(super) fn notify_if_removed(&mut self, from: NodeId, raft_id: RaftId) -> bool {
        let topology = self.topology();
        let is_member = topology.member_by_raft_id(raft_id).is_some();
        let is_removed = self.has_log() && !is_member && raft_id < topology.next_raft_id();
        if is_removed {
            // Raft IDs are never reused, so this is safe even on a node that lags behind.
            self.send(from, Body::Removed { raft_id });
        }
        is_removed
    }

    pub(super) fn send_accepted(&mut self, node: NodeId, join_seq: u64) -> bool {
        let member = self.member(node).filter(|it| it.join_seq == join_seq);
        let raft_id = member.map(|member| member.raft_id);
        let Some(raft_id) = raft_id.filter(|&id| self.is_in_raft_config(id)) else {
            return false;
        };
        self.send(node, Body::Accepted { raft_id, join_seq });
        true
    }

    /// Returns the primaries that an unapplied, possibly committed failover entry would demote.
    pub(crate) fn pending_demotions(&self) -> BTreeSet<NodeId> {
        let demoted = |(shard, candidate): (ShardId, NodeId)| {
            let primary = self.topology().shards().get(&shard)?.primary;
            (primary != candidate).then_some(primary)
        };
        let promotions = self.raft.pending_promotions();
        promotions.into_iter().filter_map(demoted).collect()
    }

    pub(super) fn report_pending_demotions(&mut self) {
        let demotions = self.pending_demotions();
        if self.reported_demotions != demotions {
            self.reported_demotions = demotions;
            self.effects.push(Effect::Changed);
        }
    }

    /// Reports the possible consequences of new entries locally, before any peer can act on them.
    pub(super) fn report_pending_changes(&mut self, batch: &ReadyBatch) {
        if batch.changes.changes_members() {
            // This node must stop relying on the old voters alone before a peer relies on the new ones.
            self.effects.push(Effect::Changed);
        }
        // A primary must learn that it may be demoted before a replica is promoted.
        self.report_pending_demotions();
    }

    pub(super) fn summary(&self, holds_keys: bool) -> ClusterSummary {
        let topology = self.topology();
        let shard = self.primary_shard();
        // In a group only keys count as data, because every group owns all slots. A replica's keys count too, since
        // they show that its group has data.
        let is_group = self.identity.group.is_some();
        let has_slots = !is_group && shard.is_some_and(|shard| !shard.slots.is_empty());
        let owns_keys =
            topology.owns_keys(self.identity.node) || (is_group && topology.members().len() > 1);
        let has_keys = holds_keys && owns_keys;
        ClusterSummary {
            members: u32::try_from(topology.members().len()).unwrap_or(u32::MAX),
            holds_data: has_slots || has_keys,
            precedence: if has_slots && has_keys && !Bug::SurrenderedSlots.is_planted() {
                u64::MAX
            } else {
                shard.map_or(0, |shard| shard.epoch)
            },
        }
    }

    pub(super) fn join_request(&self, address: &Address) -> JoinRequest {
        let shard = self.primary_shard();
        let member = self.member(self.id()).filter(|_| self.is_merging());
        JoinRequest {
            admission: admission(&self.identity, address),
            shard: member.map_or(self.identity.shard, |member| member.shard),
            slots: shard.map_or_else(SlotSet::default, |shard| shard.slots.clone()),
            epoch: shard.map_or(0, |shard| shard.epoch),
        }
    }

    /// Returns why neither this node nor the sender of `hello` can join the other. Returns `None` if one can, possibly
    /// after [`LocalNode::should_dissolve_for`].
    pub(crate) fn join_obstacle(
        &self,
        cluster: ClusterId,
        hello: &Hello,
        holds_keys: bool,
    ) -> Option<Obstacle> {
        if hello.group != self.identity.group {
            let theirs = hello.group.clone();
            return Some(Obstacle::GroupMismatch { theirs });
        }
        if cluster == self.identity.cluster || hello.group.is_none() {
            return None;
        }
        let have_keys = self.summary(holds_keys).holds_data && hello.summary.holds_data;
        have_keys.then_some(Obstacle::Keys)
    }

    /// Whether this node's group, if it has no keys, should dissolve and join the sender's. This reunites groups that
    /// formed separately. If neither has keys, the one with the lower cluster ID remains.
    pub(crate) fn should_dissolve_for(&self, cluster: ClusterId, hello: &Hello) -> bool {
        let is_same_group = hello.group.is_some() && hello.group == self.identity.group;
        let theirs = hello.summary;
        let is_outranked =
            theirs.holds_data || (theirs.members > 1 && cluster < self.identity.cluster);
        is_same_group && cluster != self.identity.cluster && self.has_log() && is_outranked
    }

    /// Returns the slots that the applicant would lose. In a group it becomes a replica, and `join/group.rs` decides.
    pub(super) fn taken_slots(&self, request: &JoinRequest) -> SlotSet {
        if request.slots.is_empty()
            || self.identity.group.is_some()
            || Bug::SurrenderedSlots.is_planted()
        {
            return SlotSet::default();
        }
        let owned = self.topology().shards().owned();
        request
            .slots
            .iter()
            .filter(|&slot| owned.contains(slot))
            .collect()
    }

    /// Returns the takeover that this node would perform now, if it is a replica.
    pub(super) fn pending_takeover(&self) -> Option<Takeover> {
        let Some(Role::Replica(id)) = self.topology().role(self.identity.node) else {
            return None;
        };
        let shard = self.topology().shards().get(&id)?;
        Some(Takeover {
            cluster: self.identity.cluster,
            shard: id,
            demoted: shard.primary,
            epoch: shard.epoch,
        })
    }

    /// Does nothing unless this node is the Raft leader and `node` a voter.
    pub(super) fn transfer_leadership_to(&mut self, node: NodeId) {
        let voters = &self.raft.log().conf().voters;
        let id = self.member(node).map(|member| member.raft_id);
        if let Some(id) = id.filter(|id| self.raft.is_leader() && voters.contains(id)) {
            self.raft.transfer_leader(id);
        }
    }
}
