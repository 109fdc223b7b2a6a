//! What a node knows about its peers outside the Raft log.

use std::collections::BTreeMap;

use crate::id::NodeId;
use crate::topology::RaftId;
use crate::version::ClusterVersion;

/// Reachability, availability zones and Raft IDs of peers. None of it is persisted.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// For how many ticks the failure detector has reported each unreachable node.
    silent: BTreeMap<NodeId, u32>,
    /// Announced zones. They are not in the log, which earlier releases must be able to read.
    zones: BTreeMap<NodeId, String>,
    /// The highest version of log entries and bus messages that each connected peer supports.
    versions: BTreeMap<NodeId, ClusterVersion>,
    /// Senders of Raft messages, for replies to nodes that the topology does not list yet.
    routes: BTreeMap<RaftId, NodeId>,
}

impl Peers {
    pub(super) fn tick(&mut self) {
        for age in self.silent.values_mut() {
            *age = age.saturating_add(1);
        }
    }

    pub(super) fn set_silent(&mut self, node: NodeId, is_silent: bool) {
        match is_silent {
            true => drop(self.silent.entry(node).or_insert(0)),
            false => drop(self.silent.remove(&node)),
        }
    }

    /// Returns for how many ticks `node` has been unreachable, or `None` if it is reachable.
    pub(super) fn silence(&self, node: NodeId) -> Option<u32> {
        self.silent.get(&node).copied()
    }

    pub(super) fn zone(&self, node: NodeId) -> Option<&str> {
        self.zones.get(&node).map(String::as_str)
    }

    pub(super) fn set_zone(&mut self, node: NodeId, zone: String) {
        self.zones.insert(node, zone);
    }

    pub(super) fn remove_zone(&mut self, node: NodeId) {
        self.zones.remove(&node);
    }

    pub(super) fn version(&self, node: NodeId) -> Option<ClusterVersion> {
        self.versions.get(&node).copied()
    }

    pub(super) fn set_version(&mut self, node: NodeId, version: ClusterVersion) {
        self.versions.insert(node, version);
    }

    pub(super) fn remove_version(&mut self, node: NodeId) {
        self.versions.remove(&node);
    }

    pub(super) fn route(&self, id: RaftId) -> Option<NodeId> {
        self.routes.get(&id).copied()
    }

    pub(super) fn add_route(&mut self, id: RaftId, node: NodeId) {
        self.routes.insert(id, node);
    }

    /// Raft IDs are valid for one log only.
    pub(super) fn clear_routes(&mut self) {
        self.routes.clear();
    }
}
