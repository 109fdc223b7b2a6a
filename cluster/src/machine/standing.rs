//! What a machine tells of itself and of its peers.

use std::collections::BTreeSet;

use super::Machine;
use crate::failover::VoterSets;
use crate::frame::Standing;
use crate::id::{NodeId, ShardId};
use crate::record::Generation;
use crate::topology::{RaftId, Role};

/// CLUSTER VOTERS: who votes, who leads, what is committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voters {
    pub generation: Generation,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// Indexes of the log.
    pub committed: u64,
    pub applied: u64,
}

impl Machine {
    /// See [`Voters`]. Nodes are in the order in which they were taken in.
    pub fn voters(&self) -> Voters {
        let log = self.engine.log();
        let nodes = |ids: &[RaftId]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids.iter().filter_map(|&id| self.node_of(id)).collect()
        };
        Voters {
            generation: self.identity.generation,
            term: self.engine.term(),
            leader: self.leader(),
            voters: nodes(&log.conf().voters),
            learners: nodes(&log.conf().learners),
            committed: log.commit(),
            applied: log.applied(),
        }
    }

    /// The term of the log, as in [`Voters`].
    pub fn term(&self) -> u64 {
        self.engine.term()
    }

    /// Up to which index the topology is that of the log, as in [`Voters`].
    pub fn applied(&self) -> u64 {
        self.engine.log().applied()
    }

    /// Who leads, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.node_of(self.engine.leader())
    }

    /// Whose yes and no count for leases and failovers. A voter who is no member any more counts, under a name that nobody has:
    /// without it the others would be a majority too soon. Nobody's counts in a line that is over.
    pub fn voter_sets(&self) -> VoterSets {
        if self.is_superseded() {
            return VoterSets::default();
        }
        let node_of = |&id: &RaftId| self.node_of(id).unwrap_or_else(|| nobody(id));
        let nodes = |ids: &[RaftId]| ids.iter().map(node_of).collect();
        VoterSets {
            voters: nodes(&self.engine.log().conf().voters),
            coming: nodes(&self.engine.coming_voters()),
        }
    }

    /// The primaries whose shards the log gives to another by a failover which is not applied here yet, and may be decided.
    pub fn may_be_deposed(&self) -> BTreeSet<NodeId> {
        let deposed = |(shard, candidate): (ShardId, NodeId)| {
            let primary = self.topology().shards().get(&shard)?.primary;
            (primary != candidate).then_some(primary)
        };
        let coming = self.engine.coming_primaries();
        coming.into_iter().filter_map(deposed).collect()
    }

    /// Whether this node leads.
    pub fn is_leader(&self) -> bool {
        self.engine.is_leader()
    }

    /// Whom a name of the log stands for. What the node shows before its log has begun has the names of another log.
    pub(super) fn node_of(&self, id: RaftId) -> Option<NodeId> {
        let member = self.topology().member_by_raft_id(id);
        let node = member.map(|(node, _)| node);
        let node = node.filter(|_| self.knows_the_log());
        node.or_else(|| self.peers.route(id))
    }

    /// Whether the node has no peers and is not joining any.
    pub fn is_unattached(&self) -> bool {
        self.topology().members().len() == 1 && self.identity.joining.is_none()
    }

    /// Whether events are queued behind a disk write.
    pub(crate) fn is_persisting(&self) -> bool {
        self.store.is_writing()
    }

    pub(super) fn standing(&self) -> Standing {
        self.standing_with(self.holds_keys)
    }

    pub(super) fn standing_with(&self, holds_keys: bool) -> Standing {
        let topology = self.topology();
        let shard = match topology.role(self.identity.node) {
            Some(Role::Primary(shard)) => topology.shards().get(&shard),
            _ => None,
        };
        // Every node of a group has slots; a replica in it speaks for all.
        let is_group = self.identity.group.is_some();
        let has_slots = !is_group && shard.is_some_and(|shard| !shard.slots.is_empty());
        let are_own =
            topology.owns_keys(self.identity.node) || (is_group && topology.members().len() > 1);
        let has_keys = holds_keys && are_own;
        // A cluster that waits for its nodes is none yet: each of them may join another.
        let members = match self.is_adopting() {
            true => 1,
            false => topology.members().len(),
        };
        Standing {
            members: u32::try_from(members).unwrap_or(u32::MAX),
            holds_data: has_slots || has_keys,
            epoch: shard.map_or(0, |shard| shard.epoch),
        }
    }
}

/// Names are random: this is none.
fn nobody(id: RaftId) -> NodeId {
    let mut name = [0; 20];
    name[12..].copy_from_slice(&id.to_be_bytes());
    NodeId::new(name)
}
