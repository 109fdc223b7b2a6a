//! Adopts a Redis or Valkey cluster from the `nodes.conf` files in its nodes' data directories.
//!
//! ```text
//!   every node ── Adoption (its nodes.conf) ──▶ the nodes with the lowest IDs
//!   once the lowest has every file, it creates the cluster that they describe
//!   every node ── Adoption ──▶ that node ── Hello ──▶ the node joins in its old role
//! ```
//!
//! No node serves clients before that: a missing node may still be running Redis, and may have replaced a waiting
//! primary there. Nothing is persisted either, so a node can be rolled back to Redis until it joins the new cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::{LocalNode, NodeOptions};
use crate::adoption::{AdoptedConfig, AdoptedConfigs};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::nodes_conf::NodesConf;
use crate::raft::state::State;
use crate::raft::{Log, RaftNode};
use crate::record::{Generation, Identity};
use crate::topology::Address;

/// The cluster ID of nodes that have not joined the new cluster yet.
const NO_CLUSTER: ClusterId = ClusterId::new([0; 20]);
/// Interval at which a node resends its file (500 ms), and the silence after which a peer counts as missing again (2
/// s).
const RESEND_TICKS: u32 = 20;
const PEER_TIMEOUT_TICKS: u32 = 80;
/// Interval between checks of the received files (100 ms). Merging many files is slow.
const CHECK_TICKS: u32 = 4;
/// Number of nodes that receive the file. More than one, so that the node that creates the cluster is included even if
/// the file lists forgotten nodes.
const FANOUT: usize = 8;

/// An adoption in progress.
#[derive(Debug)]
pub(super) struct Adoption {
    local: AdoptedConfig,
    configs: AdoptedConfigs,
    /// Ticks since each peer last sent its file.
    peer_ages: BTreeMap<NodeId, u32>,
    required: BTreeSet<NodeId>,
    /// Whether a file has changed or a peer has appeared since the last check.
    needs_check: bool,
    age: u32,
}

impl Adoption {
    /// Also returns the node as it waits, with an empty log. Fails if the file is inconsistent.
    pub(super) fn new(
        conf: NodesConf,
        options: &NodeOptions,
    ) -> Result<(Adoption, LocalNode), String> {
        let local = AdoptedConfig {
            address: options.address.clone(),
            conf,
        };
        let node = local.conf.myself;
        let mut configs = AdoptedConfigs::default();
        configs.insert(local.clone());
        let topology = configs.topology(NO_CLUSTER);
        let topology = topology.ok_or("it lists no nodes")?;
        let member = topology.member(node).ok_or("it does not list this node")?;
        let raft_id = member.raft_id;
        let identity = Identity {
            node,
            generation: Generation {
                counter: 0,
                creator: NodeId::new([0; 20]),
            },
            raft_id,
            group: None,
            ..options.identity(NO_CLUSTER, ShardId::new(node.bytes()))
        };
        let required = configs.required_nodes(&topology);
        let raft = RaftNode::new(raft_id, RaftNode::empty_log(State::new(topology)))?;
        let adoption = Adoption {
            local,
            configs,
            peer_ages: BTreeMap::new(),
            required,
            needs_check: false,
            age: 0,
        };
        Ok((adoption, LocalNode::new(identity, raft)))
    }

    /// Records the `nodes.conf` of a peer, if either file lists the other node.
    pub(super) fn receive(&mut self, config: AdoptedConfig, local: &mut LocalNode) {
        let from = config.conf.myself;
        let known = self.local.conf.nodes.contains_key(&from);
        if !known && !config.conf.nodes.contains_key(&local.id()) {
            return local.drop_frame();
        }
        let was_present = self.is_present(&from);
        self.peer_ages.insert(from, 0);
        self.needs_check |= self.configs.insert(config) || !was_present;
    }

    /// Returns the identity and the log of the cluster that the received files describe.
    pub(super) fn cluster(&self, cluster: ClusterId, local: &LocalNode) -> Option<(Identity, Log)> {
        let (node, topology) = (local.id(), self.configs.topology(cluster)?);
        let raft_id = topology.member(node)?.raft_id;
        let identity = Identity {
            cluster,
            generation: Generation {
                counter: 1,
                creator: node,
            },
            raft_id,
            joining: None,
            ..local.identity().clone()
        };
        let log = RaftNode::initial_log(raft_id, State::new(topology));
        Some((identity, log))
    }

    /// Returns whether this node must create the cluster now.
    pub(super) fn tick(&mut self, address: Address, local: &mut LocalNode) -> bool {
        self.local.address = address;
        self.peer_ages.values_mut().for_each(|age| *age += 1);
        self.age += 1;
        if self.needs_check && self.age.is_multiple_of(CHECK_TICKS) {
            return self.check(local);
        }
        if self.age % RESEND_TICKS == 1 {
            let myself = local.id();
            let peers = self.required.iter().filter(|&&node| node != myself);
            for &node in peers.take(FANOUT) {
                self.send_config(node, local);
            }
        }
        false
    }

    pub(super) fn send_config(&self, to: NodeId, local: &mut LocalNode) {
        local.send(to, Body::Adoption(Box::new(self.local.clone())));
    }

    /// Returns whether all required nodes are present and this node has the lowest ID.
    pub(super) fn check(&mut self, local: &LocalNode) -> bool {
        let Some(topology) = self.configs.topology(NO_CLUSTER) else {
            return false;
        };
        self.needs_check = false;
        self.required = self.configs.required_nodes(&topology);
        let is_first = self.required.first() == Some(&local.id());
        is_first && self.missing().is_empty() && !local.is_joining()
    }

    fn is_present(&self, node: &NodeId) -> bool {
        let age = self.peer_ages.get(node);
        *node == self.local.conf.myself || age.is_some_and(|&age| age < PEER_TIMEOUT_TICKS)
    }

    pub(super) fn missing(&self) -> BTreeSet<NodeId> {
        let missing = self.required.iter().filter(|node| !self.is_present(node));
        missing.copied().collect()
    }
}
