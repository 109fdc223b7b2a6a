//! Read-only views of the Raft and membership state.

use std::collections::BTreeSet;

use super::Machine;
use crate::failover::VoterSets;
use crate::frame::ClusterSummary;
use crate::id::{NodeId, ShardId};
use crate::record::Generation;
use crate::switches::{Rule, test_disables};
use crate::topology::{RaftId, Role};

/// The Raft status that CLUSTER VOTERS reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voters {
    pub generation: Generation,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// The commit index.
    pub committed: u64,
    pub applied: u64,
}

impl Machine {
    /// Returns the Raft status, with nodes in order of admission.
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

    /// Returns the size of the state in a Raft snapshot, which must fit in one bus frame.
    pub fn snapshot_bytes(&self) -> usize {
        self.engine.state().to_bytes().len()
    }

    /// Returns the current Raft term.
    pub fn term(&self) -> u64 {
        self.engine.term()
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.engine.log().applied()
    }

    /// Returns the Raft leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.node_of(self.engine.leader())
    }

    /// Returns the voters that count for leases and failovers, or none if this [generation](crate::record::Generation)
    /// is superseded.
    ///
    /// A voter that is no longer a member is included under a placeholder ID; omitting it would make the quorum too
    /// small.
    pub fn voter_sets(&self) -> VoterSets {
        if self.is_superseded() {
            return VoterSets::default();
        }
        let node_of = |&id: &RaftId| self.node_of(id).unwrap_or_else(|| placeholder_id(id));
        let nodes = |ids: &[RaftId]| ids.iter().map(node_of).collect();
        VoterSets {
            voters: nodes(&self.engine.log().conf().voters),
            pending: nodes(&self.engine.pending_voters()),
        }
    }

    /// Returns the primaries that an unapplied, possibly committed failover entry would demote.
    pub fn pending_demotions(&self) -> BTreeSet<NodeId> {
        let demoted = |(shard, candidate): (ShardId, NodeId)| {
            let primary = self.topology().shards().get(&shard)?.primary;
            (primary != candidate).then_some(primary)
        };
        let promotions = self.engine.pending_promotions();
        promotions.into_iter().filter_map(demoted).collect()
    }

    /// Whether this node is the Raft leader.
    pub fn is_leader(&self) -> bool {
        self.engine.is_leader()
    }

    /// Maps a Raft ID to its node. A node that joins another cluster discards its log, but keeps its old topology until
    /// the leader's snapshot arrives. The Raft IDs in that topology are obsolete, so it is ignored meanwhile.
    pub(super) fn node_of(&self, id: RaftId) -> Option<NodeId> {
        let member = self.topology().member_by_raft_id(id);
        let node = member.map(|(node, _)| node);
        let node = node.filter(|_| self.has_log());
        node.or_else(|| self.peers.route(id))
    }

    /// Whether the node has no peers and is not joining any.
    pub fn is_unattached(&self) -> bool {
        self.topology().members().len() == 1 && self.identity.joining.is_none()
    }

    /// Whether [`Event::HoldsKeys`](super::Event::HoldsKeys) with this value would change nothing.
    pub(crate) fn knows_keys(&self, holds_keys: bool) -> bool {
        self.holds_keys == holds_keys && !self.is_persisting()
    }

    /// Whether events are queued behind a disk write.
    pub(crate) fn is_persisting(&self) -> bool {
        self.store.is_writing()
    }

    pub(super) fn summary(&self) -> ClusterSummary {
        self.summary_with(self.holds_keys)
    }

    pub(super) fn summary_with(&self, holds_keys: bool) -> ClusterSummary {
        let topology = self.topology();
        let shard = match topology.role(self.identity.node) {
            Some(Role::Primary(shard)) => topology.shards().get(&shard),
            _ => None,
        };
        // In a group only keys count as data, because every group owns all slots. A replica's keys count too, since
        // they show that its group has data.
        let is_group = self.identity.group.is_some();
        let has_slots = !is_group && shard.is_some_and(|shard| !shard.slots.is_empty());
        let owns_keys =
            topology.owns_keys(self.identity.node) || (is_group && topology.members().len() > 1);
        let has_keys = holds_keys && owns_keys;
        // A node that starts from a Redis `nodes.conf` counts as a single node, so that it can join the new cluster.
        let members = match self.is_adopting() {
            true => 1,
            false => topology.members().len(),
        };
        ClusterSummary {
            members: u32::try_from(members).unwrap_or(u32::MAX),
            holds_data: has_slots || has_keys,
            precedence: if has_slots && has_keys && !test_disables(Rule::KeysKeepTheirSlots) {
                u64::MAX
            } else {
                shard.map_or(0, |shard| shard.epoch)
            },
        }
    }
}

/// Returns an ID that no real node has, since real IDs are random.
fn placeholder_id(id: RaftId) -> NodeId {
    let mut bytes = [0; 20];
    bytes[12..].copy_from_slice(&id.to_be_bytes());
    NodeId::new(bytes)
}
