//! Read-only views of the Raft and membership state.

use super::Machine;
use crate::failover::VoterSets;
use crate::id::NodeId;
use crate::record::Generation;
use crate::topology::{RaftId, Role, Topology};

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

impl Voters {
    /// Returns the other node of a pair: the only two voters are `node` and another member of its shard.
    pub fn partner(&self, node: NodeId, topology: &Topology) -> Option<NodeId> {
        let other = match self.voters[..] {
            [one, other] | [other, one] if one == node => other,
            _ => return None,
        };
        let shard = |node| topology.role(node).and_then(Role::shard);
        (shard(node)? == shard(other)?).then_some(other)
    }
}

impl Machine {
    /// Returns the Raft status, with nodes in order of admission.
    pub fn voters(&self) -> Voters {
        let log = self.local.raft().log();
        let nodes = |ids: &[RaftId]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids.iter()
                .filter_map(|&id| self.local.node_of(id))
                .collect()
        };
        Voters {
            generation: self.identity().generation,
            term: self.local.raft().term(),
            leader: self.leader(),
            voters: nodes(&log.conf().voters),
            learners: nodes(&log.conf().learners),
            committed: log.commit(),
            applied: log.applied(),
        }
    }

    /// Returns the size of the state in a Raft snapshot, which must fit in one bus frame.
    pub fn snapshot_bytes(&self) -> usize {
        self.local.raft().state().to_bytes().len()
    }

    /// Returns the current Raft term.
    pub fn term(&self) -> u64 {
        self.local.raft().term()
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.local.raft().log().applied()
    }

    /// Returns the Raft leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.local.node_of(self.local.raft().leader())
    }

    /// Returns the voters that count for leases and failovers, or none if this [generation](crate::record::Generation)
    /// is superseded.
    ///
    /// A voter that is no longer a member is included under a placeholder ID; omitting it would make the quorum too
    /// small.
    pub fn voter_sets(&self) -> VoterSets {
        if self.local.is_superseded() {
            return VoterSets::default();
        }
        let node_of = |&id: &RaftId| self.local.node_of(id).unwrap_or_else(|| placeholder_id(id));
        let nodes = |ids: &[RaftId]| ids.iter().map(node_of).collect();
        VoterSets {
            voters: nodes(&self.local.raft().log().conf().voters),
            pending: nodes(&self.local.raft().pending_voters()),
        }
    }

    /// Whether `node` is in this node's region, as all are without regions.
    pub(crate) fn is_neighbour(&self, node: NodeId) -> bool {
        let region = |node| self.peers.location(node).map_or("", |it| &it.region);
        region(node) == region(self.local.id())
    }

    /// Whether this node is the Raft leader.
    pub fn is_leader(&self) -> bool {
        self.local.raft().is_leader()
    }

    /// Whether the node has no peers and is not joining any.
    pub fn is_unattached(&self) -> bool {
        self.topology().members().len() == 1 && !self.local.is_joining()
    }

    /// Whether [`Event::HoldsKeys`](super::Event::HoldsKeys) with this value would change nothing.
    pub(crate) fn knows_keys(&self, holds_keys: bool) -> bool {
        self.holds_keys == holds_keys && !self.is_persisting()
    }

    /// Whether events are queued behind a disk write.
    pub(crate) fn is_persisting(&self) -> bool {
        self.store.is_writing()
    }
}

/// Returns an ID that no real node has, since real IDs are random.
fn placeholder_id(id: RaftId) -> NodeId {
    let mut bytes = [0; 20];
    bytes[12..].copy_from_slice(&id.to_be_bytes());
    NodeId::new(bytes)
}
