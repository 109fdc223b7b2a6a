//! Adopts a Redis or Valkey cluster from the `nodes.conf` files in its nodes' data directories.
//!
//! ```text
//!   every node ── Adoption (its nodes.conf) ──▶ the nodes with the lowest IDs
//!   once the lowest has every file, it creates the cluster that they describe
//!   every node ── Adoption ──▶ the founder ── Hello ──▶ the node joins in its old role
//! ```
//!
//! No node serves clients before that: a missing node may still be running Redis, and may have replaced a waiting
//! primary there. Nothing is persisted either, so a node can be rolled back to Redis until it joins the new cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::force::Forced;
use super::{Effect, Founder, Machine};
use crate::adoption::{AdoptedConfig, AdoptedConfigs};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId, ShardId};
use crate::nodes_conf::NodesConf;
use crate::raft::Engine;
use crate::raft::state::State;
use crate::record::{Generation, Identity};
use crate::refusal::Refusal;

/// The cluster ID of nodes that have not joined the new cluster yet.
const NOWHERE: ClusterId = ClusterId::new([0; 20]);
/// Interval at which a node resends its file (500 ms), and the silence after which a peer counts as missing again (2
/// s).
const AGAIN: u32 = 20;
const GONE: u32 = 80;
/// Interval between checks of the received files (100 ms). Merging many files is slow.
const LOOK: u32 = 4;
/// Number of nodes that receive the file. More than one, so that the founder is included even if the file lists
/// forgotten nodes.
const TOLD: usize = 8;

/// An adoption in progress.
#[derive(Debug)]
pub(super) struct Adoption {
    own: AdoptedConfig,
    legacies: AdoptedConfigs,
    /// Ticks since each peer last sent its file.
    heard: BTreeMap<NodeId, u32>,
    awaited: BTreeSet<NodeId>,
    /// Whether a file has changed or a peer has appeared since the last check.
    has_news: bool,
    age: u32,
}

impl Machine {
    /// Returns the highest epoch that this node can have written to `nodes.conf`.
    ///
    /// The stored commit index lags behind the applied one, so after a restart [`Machine::topology`] can be older than the topology
    /// that the node showed before. The entries in between are in its log.
    pub fn logged_epoch(&self) -> u64 {
        self.engine.logged_epoch()
    }

    /// Starts adopting the cluster that `conf` describes. The node keeps its node ID. Fails if the file is
    /// inconsistent.
    pub fn adopt(conf: NodesConf, founder: Founder) -> Result<(Machine, Vec<Effect>), String> {
        let own = AdoptedConfig {
            address: founder.address.clone(),
            conf,
        };
        let node = own.conf.myself;
        let mut legacies = AdoptedConfigs::default();
        legacies.insert(own.clone());
        let topology = legacies.topology(NOWHERE);
        let topology = topology.ok_or("it knows no node")?;
        let member = topology.member(node).ok_or("it does not know this node")?;
        let raft_id = member.raft_id;
        let identity = Identity {
            node,
            kind: founder.kind,
            shard: ShardId::new(node.bytes()),
            cluster: NOWHERE,
            generation: Generation {
                counter: 0,
                maker: NodeId::new([0; 20]),
            },
            raft_id,
            join: 0,
            joining: None,
            sponsor: None,
            superior: None,
            start: 1,
            group: None,
        };
        let awaited = legacies.awaited(&topology);
        let engine = Engine::new(raft_id, Engine::empty_log(State::new(topology)))?;
        let ids = super::IdGenerator::new(founder.seed);
        let mut machine = Machine::with(identity, engine, founder.address, ids, 1..1);
        machine.adoption = Some(Adoption {
            own,
            legacies,
            heard: BTreeMap::new(),
            awaited,
            has_news: false,
            age: 0,
        });
        machine.look_at_legacies();
        let effects = machine.take_effects();
        Ok((machine, effects))
    }

    /// Returns the nodes whose `nodes.conf` is still missing, or `None` if no adoption is in progress.
    pub fn awaits(&self) -> Option<BTreeSet<NodeId>> {
        let adoption = self.adoption.as_ref()?;
        Some(adoption.missing())
    }

    pub(super) fn is_adopting(&self) -> bool {
        self.adoption.is_some()
    }

    pub(super) fn tick_adoption(&mut self) {
        let address = self.address();
        let Some(adoption) = &mut self.adoption else {
            return;
        };
        adoption.own.address = address;
        adoption.heard.values_mut().for_each(|age| *age += 1);
        adoption.age += 1;
        if adoption.has_news && adoption.age % LOOK == 0 {
            return self.look_at_legacies();
        }
        if adoption.age % AGAIN != 1 {
            return;
        }
        let others = adoption
            .awaited
            .iter()
            .filter(|&&node| node != self.identity.node);
        let told: Vec<NodeId> = others.take(TOLD).copied().collect();
        for node in told {
            self.tell_legacy(node);
        }
    }

    pub(super) fn tell_legacy(&mut self, to: NodeId) {
        if let Some(adoption) = &self.adoption {
            let legacy = Box::new(adoption.own.clone());
            self.send(to, Body::Legacy(legacy));
        }
    }

    /// Handles a peer's `nodes.conf`. A node that is already in the new cluster invites the sender.
    pub(super) fn hear_legacy(&mut self, from: NodeId, legacy: AdoptedConfig) {
        if legacy.conf.myself != from {
            self.dropped += 1;
            return;
        }
        let Some(adoption) = &mut self.adoption else {
            let member = self.topology().member(from);
            if member.is_some_and(|member| !self.takes_part(member.raft_id)) {
                let hello = self.introduction(None, true);
                self.send(from, hello);
            }
            return;
        };
        let known = adoption.own.conf.nodes.contains_key(&from);
        if !known && !legacy.conf.nodes.contains_key(&self.identity.node) {
            self.dropped += 1;
            return;
        }
        let was_here = adoption.is_here(&from);
        adoption.heard.insert(from, 0);
        adoption.has_news |= adoption.legacies.insert(legacy) || !was_here;
    }

    /// Creates the cluster if all required nodes are present and this node has the lowest ID.
    fn look_at_legacies(&mut self) {
        let Some(adoption) = &mut self.adoption else {
            return;
        };
        let Some(topology) = adoption.legacies.topology(NOWHERE) else {
            return;
        };
        adoption.has_news = false;
        adoption.awaited = adoption.legacies.awaited(&topology);
        let is_first = adoption.awaited.first() == Some(&self.identity.node);
        if is_first && adoption.missing().is_empty() && self.identity.joining.is_none() {
            self.found_adopted(None);
        }
    }

    /// Handles a forced failover during adoption. TAKEOVER creates the cluster without the missing nodes.
    pub(super) fn force_adoption(&mut self, forced: Forced) {
        if forced.is_takeover {
            return self.found_adopted(Some(forced.client));
        }
        self.answer(forced.client, Err(Refusal::AdoptionIncomplete));
    }

    fn found_adopted(&mut self, client: Option<u64>) {
        let cluster = ClusterId::new(self.ids.id());
        let adoption = self.adoption.as_ref();
        let Some(topology) = adoption.and_then(|adoption| adoption.legacies.topology(cluster))
        else {
            return;
        };
        let node = self.identity.node;
        let Some(raft_id) = topology.member(node).map(|member| member.raft_id) else {
            return;
        };
        let identity = Identity {
            cluster,
            generation: Generation {
                counter: 1,
                maker: node,
            },
            raft_id,
            joining: None,
            ..self.identity.clone()
        };
        let log = Engine::first_log(raft_id, State::new(topology));
        self.begin_log(identity, log, Vec::new(), client);
    }
}

impl Adoption {
    fn is_here(&self, node: &NodeId) -> bool {
        let age = self.heard.get(node);
        *node == self.own.conf.myself || age.is_some_and(|&age| age < GONE)
    }

    fn missing(&self) -> BTreeSet<NodeId> {
        let missing = self.awaited.iter().filter(|node| !self.is_here(node));
        missing.copied().collect()
    }
}
