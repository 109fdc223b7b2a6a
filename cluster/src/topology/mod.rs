//! Membership, shards and slot ownership. The topology changes only by applying Raft log entries in order, so it is
//! identical on all nodes at the same index.

mod change;
mod check;
mod client_address;
mod copies;
mod counters;
mod databases;
mod epoch;
mod goal;
mod in_sync;
mod label;
mod layout;
mod managed;
mod member;
mod member_keys;
mod migrations;
mod pairing;
pub mod refusal;
mod roster;
mod settings;
mod shard;
mod shards;
mod site;
mod slot_migration;
mod slots;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::label::NodeLabel;
pub use change::{Applied, Change};
pub use client_address::{ClientAddress, IpFamily};
pub use copies::{Copies, CopiesUpdate, GroupSize};
pub(crate) use counters::Counters;
pub use databases::{DatabaseChange, DatabaseLayout, Databases, Homes};
pub(crate) use epoch::EPOCH_MAX;
pub use goal::{Goal, GoalChange, PlanBasis, PlanState, PlanStep, Report};
pub use in_sync::{AckMode, InSync};
pub use layout::Layout;
pub(crate) use layout::slot_share;
pub use member::{Address, Admission, Kind, Member, RaftId};
pub use member_keys::MemberKey;
pub(crate) use migrations::{decode_snapshot, encode_snapshot};
pub use settings::{
    HOME_REGION, Setting, SettingKey, SettingKind, SettingValue, Settings, SettingsDigest,
    SettingsUpdate,
};
pub use shard::{ExternalPrimary, Shard};
pub use shards::{Shards, SlotOperation};
pub(crate) use site::has_moving_slots;
pub use site::{
    Claim, MirrorState, Pair, PeerKind, PeerNode, Site, SiteCause, SiteChange, SiteRefusal,
    SiteRole, Switch, SwitchStage,
};
pub use slot_migration::{
    Attempt, Confirmed, Migration, MigrationChange, MigrationPhase, MigrationRequest,
    MigrationSide, Migrations,
};
pub use slots::EmptyShardPolicy;

use crate::id::{ClusterId, NodeId, ShardId};
use crate::planted::Bug;
use crate::refusal::Refusal;
use managed::Managed;
use migrations::StoredTopology;
use roster::Roster;

/// The replicated cluster configuration. Deserialization validates it with [`Topology::check`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredTopology", into = "StoredTopology")]
pub struct Topology {
    pub cluster: ClusterId,
    /// The highest epoch that was ever given to a shard.
    pub current_epoch: u64,
    /// Not reused within a [generation](crate::record::Generation): a node that lost its log gets a new one.
    next_raft_id: RaftId,
    members: Roster,
    shards: Shards,
    /// Recently removed nodes, oldest first. Tools send CLUSTER FORGET to every node, and each must reply with success.
    departed: Vec<NodeId>,
    /// The intended numbers of shards and replicas of a new cluster; cleared once any slot has an owner.
    layout: Option<Layout>,
    /// Atomic slot migrations, the target set with CLUSTER LAYOUT, and cluster-wide settings.
    managed: Managed,
}

/// Limit on `departed`; more nodes than any tool removes in one run.
const DEPARTED_MAX: usize = 256;

/// A node's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Primary(ShardId),
    Replica(ShardId),
    Witness,
}

impl Role {
    /// Returns the node's shard, or `None` for a witness.
    pub fn shard(self) -> Option<ShardId> {
        match self {
            Role::Primary(shard) | Role::Replica(shard) => Some(shard),
            Role::Witness => None,
        }
    }
}

/// The action that CLUSTER FORGET requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForgetAction {
    Remove,
    AlreadyRemoved,
}

impl Topology {
    /// Creates a single-node cluster, the initial topology of every node.
    pub fn single_node(cluster: ClusterId, shard: ShardId, founder: Admission) -> Topology {
        let mut topology = Topology {
            cluster,
            current_epoch: 0,
            next_raft_id: 1,
            members: Roster::default(),
            shards: Shards::default(),
            departed: Vec::new(),
            layout: None,
            managed: Managed::default(),
        };
        topology.admit(shard, founder);
        topology
    }

    /// Returns a node's topology after CLUSTER RESET SOFT: no peers and no slots, but the same epochs. The node must
    /// already have left this cluster if it has other members. `holds_copy` is whether the node was a replica.
    pub fn after_soft_reset(
        &self,
        cluster: ClusterId,
        shard: ShardId,
        founder: Admission,
        holds_copy: bool,
    ) -> Topology {
        let node = founder.node;
        let epoch = match self.role(node) {
            // A replica's epoch belongs to its primary.
            Some(Role::Primary(own_shard)) => self
                .shards
                .get(&own_shard)
                .map_or(0, |own_shard| own_shard.epoch),
            _ => 0,
        };
        let mut topology = Topology::single_node(cluster, shard, founder);
        topology.current_epoch = self.current_epoch;
        if let Some(own) = topology.shards.get_mut(&shard) {
            own.epoch = epoch;
            own.holds_copy = holds_copy;
        }
        topology
    }

    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    pub fn member_by_raft_id(&self, raft_id: RaftId) -> Option<(NodeId, &Member)> {
        self.members.with_raft_id(raft_id)
    }

    /// Returns the node's role, or `None` if it is not a member.
    pub fn role(&self, node: NodeId) -> Option<Role> {
        let member = self.members.get(&node)?;
        Some(match (member.kind, self.shards.get(&member.shard)) {
            (Kind::Data, Some(shard)) if shard.primary == node => Role::Primary(member.shard),
            (Kind::Data, _) => Role::Replica(member.shard),
            (Kind::Witness, _) => Role::Witness,
        })
    }

    /// Whether the node is the primary of its shard.
    pub fn is_primary(&self, node: NodeId) -> bool {
        matches!(self.role(node), Some(Role::Primary(_)))
    }

    /// Returns whether the node owns its keys, as opposed to holding a copy of another node's.
    pub fn owns_keys(&self, node: NodeId) -> bool {
        let Some(Role::Primary(shard)) = self.role(node) else {
            return false;
        };
        self.shards.get(&shard).is_some_and(|own| !own.holds_copy)
    }

    /// Returns the replicas of a shard, ordered by node ID.
    pub fn replicas(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &Member)> {
        let primary = self.shards.get(&shard).map(|shard| shard.primary);
        self.members
            .in_shard(shard)
            .filter(move |&(node, member)| member.kind == Kind::Data && primary != Some(node))
    }

    /// Returns whether the only members are a primary and its replica.
    pub fn is_pair(&self) -> bool {
        let has_replica = |&shard: &ShardId| self.replicas(shard).next().is_some();
        self.members().len() == 2 && self.shards.keys().any(has_replica)
    }

    /// The other members that have the bus address of `node`.
    pub(crate) fn sharing_address(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let bus = |member: &Member| Some((member.address.ip?, member.address.bus_port));
        let own = self.member(node).and_then(bus);
        let members = own
            .into_iter()
            .flat_map(|(ip, port)| self.members.at_bus_address(ip, port));
        members
            .map(|(other, _)| other)
            .filter(move |&other| other != node)
    }

    /// Whether the cluster is so large that heartbeats are sent less often, except those that renew a primary's
    /// permission to serve.
    pub fn is_large(&self) -> bool {
        self.members.len() > 16
    }

    /// Whether the heartbeats of all members take a noticeable part of a voter's core, so that it may lag behind them.
    pub(crate) fn is_very_large(&self) -> bool {
        self.members.len() > 64
    }

    /// Returns the Raft ID for the next admission. The leader proposes one admission at a time.
    pub fn next_raft_id(&self) -> RaftId {
        self.next_raft_id
    }

    /// Raises a member's join counter, which voids its earlier join requests.
    pub(crate) fn record_join(&mut self, node: NodeId, join_seq: u64) {
        if let Some(member) = self.members.get_mut(&node) {
            member.join_seq = member.join_seq.max(join_seq);
        }
    }

    /// Admits a node and returns its Raft ID. A data node becomes the primary of a new shard without slots.
    ///
    /// A member that rejoins gets a new Raft ID and keeps its role, but leaves the in-sync set, since it may have lost
    /// data.
    pub fn admit(&mut self, shard: ShardId, admission: Admission) -> RaftId {
        let node = admission.node;
        let old = self.members.get(&node).map(|known| known.raft_id);
        let raft_id = match old.filter(|_| Bug::ReusedRaftId.is_planted()) {
            Some(old) => old,
            None => self.next_raft_id,
        };
        self.next_raft_id = self.next_raft_id.max(raft_id + 1);
        self.departed.retain(|&departed| departed != node);
        let known = self.members.get(&node);
        if let Some(own_shard) = known
            .filter(|known| known.kind == admission.kind)
            .map(|known| known.shard)
        {
            let member = Member::new(raft_id, own_shard, admission);
            self.members.insert(node, member);
            if let Some(shard) = self.shards.get_mut(&own_shard) {
                shard.remove_from_in_sync(node);
            }
            return raft_id;
        }
        self.remove(node);
        if admission.kind == Kind::Data {
            // If the shard already exists, the node joins it as a replica.
            self.shards.entry(shard).or_insert_with(|| Shard::new(node));
        }
        let member = Member::new(raft_id, shard, admission);
        self.members.insert(node, member);
        raft_id
    }

    /// Returns whether the node was recently removed.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.departed.contains(&node)
    }

    /// Checks whether CLUSTER FORGET of `node` is allowed on the node `by`.
    pub fn may_forget(&self, by: NodeId, node: NodeId) -> Result<ForgetAction, Refusal> {
        let shard = self.members.get(&node).map(|member| member.shard);
        let is_own_shard = shard.is_some_and(|shard| self.role(by) == Some(Role::Replica(shard)));
        if is_own_shard && self.is_primary(node) {
            return Err(Refusal::ForgetsPrimary);
        }
        self.may_remove(by, node)
    }

    /// Checks whether `by` may propose the removal of `node`. Unlike CLUSTER FORGET, this allows its own primary.
    pub fn may_remove(&self, by: NodeId, node: NodeId) -> Result<ForgetAction, Refusal> {
        if !self.members.contains_key(&node) {
            return match self.has_left(node) {
                true => Ok(ForgetAction::AlreadyRemoved),
                false => Err(Refusal::UnknownNode(node)),
            };
        }
        if node == by {
            return Err(Refusal::ForgetsItself);
        }
        self.may_leave(node).map(|()| ForgetAction::Remove)
    }

    /// Removes a node, if present, for CLUSTER FORGET or its own CLUSTER RESET.
    ///
    /// Fails while the node owns slots: unlike in Redis, they would be unassigned cluster-wide and not just in one
    /// node's view. If it has replicas, one of them becomes primary.
    pub fn remove_member(&mut self, node: NodeId) -> Result<(), Refusal> {
        if !self.members.contains_key(&node) {
            return Ok(());
        }
        self.may_leave(node)?;
        self.remove(node);
        self.departed.push(node);
        let surplus = self.departed.len().saturating_sub(DEPARTED_MAX);
        self.departed.drain(..surplus);
        Ok(())
    }

    fn may_leave(&self, node: NodeId) -> Result<(), Refusal> {
        if self.members.len() == 1 {
            return Err(Refusal::LastNode);
        }
        match self.role(node) {
            Some(Role::Primary(shard)) if !self.shards[&shard].slots.is_empty() => {
                Err(Refusal::OwnsSlots(node))
            }
            _ => Ok(()),
        }
    }

    /// Removes a node unconditionally. A primary's shard passes to its first replica, or is removed if there is none.
    fn remove(&mut self, node: NodeId) {
        if !self.members.contains_key(&node) {
            return;
        }
        if let Some(Role::Primary(shard)) = self.role(node) {
            let successor = self.replicas(shard).next().map(|(successor, _)| successor);
            match (successor, self.shards.get_mut(&shard)) {
                (Some(successor), Some(own_shard)) => {
                    own_shard.promote(successor);
                    if let Ok(epoch) = self.next_epoch() {
                        self.set_epoch(shard, epoch);
                    }
                }
                _ => self.remove_shard(shard),
            }
        }
        if let Some(Role::Replica(shard)) = self.role(node)
            && let Some(shard) = self.shards.get_mut(&shard)
        {
            shard.remove_from_in_sync(node);
        }
        self.members.remove(&node);
        self.managed.member_keys.remove(&node);
        if let Some(goal) = &mut self.managed.goal {
            goal.draining.remove(&node);
        }
        self.managed.migrations.reconcile(&self.shards);
    }

    /// Removes a shard that has no members left.
    fn remove_shard(&mut self, shard: ShardId) {
        self.shards.dissolve(shard);
        if let Some(site) = &mut self.managed.site {
            site.pairs.remove(&shard);
        }
    }
}
