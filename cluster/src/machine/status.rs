//! Read-only views of the state machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::data_role::{self, DataRole};
use super::{LocalNode, Machine};
use crate::failover::VoterSets;
use crate::frame::{Body, Frame, Hello};
use crate::id::NodeId;
use crate::record::Generation;
use crate::topology::{Address, Change, Layout, RaftId, Role, Topology};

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
    pub(super) fn of(local: &LocalNode) -> Voters {
        let log = local.raft().log();
        let nodes = |ids: &[RaftId]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids.iter().filter_map(|&id| local.node_of(id)).collect()
        };
        Voters {
            generation: local.identity().generation,
            term: local.raft().term(),
            leader: local.leader(),
            voters: nodes(&log.conf().voters),
            learners: nodes(&log.conf().learners),
            committed: log.commit(),
            applied: log.applied(),
        }
    }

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
        Voters::of(&self.local)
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
        self.local.leader()
    }

    /// Returns the voters that count for leases and failovers, or none if this [generation](crate::record::Generation)
    /// is superseded.
    pub fn voter_sets(&self) -> VoterSets {
        voter_sets(&self.local)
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

    /// Returns a `Hello` that makes the node at `ip` join if it is alone. Unlike MEET, it never starts a merge.
    pub fn invitation(&self, ip: IpAddr) -> Frame {
        self.frame(self.hello_body(Some(ip), false))
    }

    pub(super) fn hello_body(&self, receiver_ip: Option<IpAddr>, is_reply: bool) -> Body {
        Body::Hello(Hello {
            receiver_ip,
            is_reply,
            ..self.hello_with(self.holds_keys)
        })
    }

    /// Builds this node's `Hello` reply with the given `holds_keys` flag.
    pub(crate) fn hello_with(&self, holds_keys: bool) -> Hello {
        let mut summary = self.local.summary(holds_keys);
        // A node that starts from a Redis `nodes.conf` counts as a single node, so that it can join the new cluster.
        if self.is_adopting() {
            summary.members = 1;
        }
        Hello {
            summary,
            address: self.address(),
            receiver_ip: None,
            is_reply: true,
            group: self.identity().group.clone(),
        }
    }

    /// Whether this node has asked to join one cluster for so long that it may try another.
    pub(crate) fn has_join_expired(&self) -> bool {
        self.joins.has_expired(&self.local)
    }

    /// Whether this node is alone and has no sponsor, or one that may have died or left its cluster.
    pub fn needs_sponsor(&self) -> bool {
        self.is_unattached() || (self.local.is_alone() && self.joins.is_stalled())
    }

    /// Returns the next assignment of a replica in a restored cluster.
    pub(crate) fn next_restored_replica(&self, layout: Layout) -> Option<Change> {
        if !self.peers.has_locations(&self.local) {
            return self.topology().next_replica();
        }
        if self.peers.awaits_locations(&self.local) {
            return None;
        }
        self.topology()
            .next_restored_pairing(layout, |node| self.peers.location(node))
    }

    /// Returns the address at which peers reach this node, as far as it knows.
    pub(crate) fn address(&self) -> Address {
        self.own_address.current(&self.local)
    }

    /// Returns the current address if no peer observes it. The caller can confirm it by connecting to it.
    pub fn unconfirmed_address(&self) -> Option<Address> {
        self.own_address.is_unobserved().then(|| self.address())
    }

    /// Whether [`Machine::topology`] has caught up with the commit index at least once since startup or the last log
    /// replacement.
    pub fn is_current(&self) -> bool {
        self.read_index.is_current()
    }

    /// Returns the highest epoch that this node can have written to `nodes.conf`.
    ///
    /// The stored commit index lags behind the applied one, so after a restart [`Machine::topology`] can be older than the topology
    /// that the node showed before. The entries in between are in its log.
    pub fn logged_epoch(&self) -> u64 {
        self.local.raft().logged_epoch()
    }

    /// Returns the nodes whose `nodes.conf` is still missing, or `None` if no adoption is in progress.
    pub fn nodes_missing_from_import(&self) -> Option<BTreeSet<NodeId>> {
        let adoption = self.adoption.as_ref()?;
        Some(adoption.missing())
    }

    pub(super) fn is_adopting(&self) -> bool {
        self.adoption.is_some()
    }

    /// Returns the replication role that this node's view of the Raft log assigns to it.
    pub(crate) fn assigned_role(&self, replicates_over_tls: bool) -> DataRole {
        // The node may be the primary by an entry that it has not applied yet, or by a CLUSTER FAILOVER TAKEOVER that
        // it is about to repeat. Syncing from the listed primary could then discard its writes.
        let may_sync = self.is_current() && self.local_state.undone_takeover(&self.local).is_none();
        data_role::assigned(&self.local, may_sync, replicates_over_tls)
    }
}

/// A voter that is no longer a member is included under a placeholder ID; omitting it would make the quorum too small.
pub(super) fn voter_sets(local: &LocalNode) -> VoterSets {
    if local.is_superseded() {
        return VoterSets::default();
    }
    let node_of = |&id: &RaftId| local.node_of(id).unwrap_or_else(|| placeholder_id(id));
    let nodes = |ids: &[RaftId]| ids.iter().map(node_of).collect();
    VoterSets {
        voters: nodes(&local.raft().log().conf().voters),
        pending: nodes(&local.raft().pending_voters()),
    }
}

/// Returns an ID that no real node has, since real IDs are random.
fn placeholder_id(id: RaftId) -> NodeId {
    let mut bytes = [0; 20];
    bytes[12..].copy_from_slice(&id.to_be_bytes());
    NodeId::new(bytes)
}
