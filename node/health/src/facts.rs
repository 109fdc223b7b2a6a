//! The members of a deployment and their reports, at one moment. Nodes are identified by their index.

use std::fmt;

use serde::Serialize;

use super::{Copies, Fitness, NodeHealth, Redundancy, SiteFacts, State, Vitals};
use crate::defect::{Defect, DefectKind};
use almandine_cluster::id::NodeId;
use almandine_cluster::slot::SLOTS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// A primary, and the replicas that follow it through REPLICAOF.
    Standalone,
    Group,
    Cluster,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Primary,
    Replica,
    /// A cluster node with no slots, primary or replicas.
    Spare,
    /// A voter that holds no data.
    Witness,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A member's part in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Vote {
    Leader,
    Voter,
    Learner,
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Debug, Clone)]
pub struct NodeFacts {
    /// `None` on a standalone node.
    pub id: Option<NodeId>,
    /// Its host and port.
    pub name: String,
    pub region: Option<String>,
    pub zone: Option<String>,
    pub role: Role,
    /// A replica's primary.
    pub primary: Option<usize>,
    /// The slots of a primary. Outside a cluster it has all of them.
    pub slots: usize,
    /// `None` on a standalone node.
    pub vote: Option<Vote>,
    /// Whether its peers consider the node to be down.
    pub is_suspected: bool,
    /// Why the node could not be queried. Its report is then empty.
    pub error: Option<String>,
    pub report: NodeHealth,
}

impl NodeFacts {
    pub fn state(&self) -> State {
        match self.error {
            Some(_) if self.is_suspected => State::Down,
            Some(_) => State::Unreachable,
            None => (self.report).state_in_role(self.role == Role::Replica, self.owns_keys()),
        }
    }

    pub(super) fn owns_keys(&self) -> bool {
        self.slots > 0
    }

    pub(super) fn vitals(&self) -> &Vitals {
        &self.report.vitals
    }

    pub(super) fn host(&self) -> &str {
        self.name.rsplit_once(':').map_or("", |(host, _)| host)
    }

    pub(super) fn is_voter(&self) -> bool {
        matches!(self.vote, Some(Vote::Leader | Vote::Voter))
    }

    /// Whether the node is down or cut off, which explains all links to it that fail.
    fn is_absent(&self) -> bool {
        self.is_suspected || self.state() == State::NoQuorum
    }

    fn accepts_writes(&self) -> bool {
        self.report.state != State::Unknown && self.report.write_refusal.is_none()
    }
}

#[derive(Debug, Clone)]
pub struct Facts {
    pub mode: Mode,
    pub nodes: Vec<NodeFacts>,
}

impl Facts {
    /// Returns the report of the node that has the most recent Raft state.
    pub(super) fn reference(&self) -> Option<&NodeHealth> {
        let reporters = self.nodes.iter();
        let reporters = reporters.filter(|it| it.report.state != State::Unknown);
        let best = reporters.min_by_key(|it| (it.is_absent(), it.vote != Some(Vote::Leader)))?;
        Some(&best.report)
    }

    pub(super) fn site(&self) -> Option<&SiteFacts> {
        self.reference()?.site.as_ref()
    }

    pub(super) fn select(
        &self,
        is_wanted: impl Fn(&NodeFacts) -> bool,
    ) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |&at| is_wanted(&self.nodes[at]))
    }

    pub(super) fn replicas_of(&self, primary: usize) -> impl Iterator<Item = usize> {
        self.select(move |it| it.primary == Some(primary))
    }

    pub fn unowned_slots(&self) -> usize {
        SLOTS.saturating_sub(self.nodes.iter().map(|it| it.slots).sum())
    }

    /// Returns how many more voters could fail, or `None` without a quorum.
    pub(super) fn spare_voters(&self) -> Option<usize> {
        let running = self.select(|it| it.is_voter() && !it.is_suspected).count();
        running.checked_sub(self.select(NodeFacts::is_voter).count() / 2 + 1)
    }

    pub(super) fn lacks_quorum(&self) -> bool {
        self.mode != Mode::Standalone && self.spare_voters().is_none()
    }

    /// Returns two members of one shard that both accept writes, the one with the older epoch first.
    pub fn rival_primaries(&self) -> Option<[&NodeFacts; 2]> {
        let mut replicas = (self.nodes.iter()).filter(|it| it.id.is_some() && it.accepts_writes());
        replicas.find_map(|replica| {
            let primary = &self.nodes[replica.primary?];
            let mut rivals = [primary, replica];
            rivals.sort_by_key(|it| it.report.epoch);
            primary.accepts_writes().then_some(rivals)
        })
    }

    /// Returns each defect with the index of its node. Of the links to an absent node, only those count that it reports
    /// itself, because they may say why it is cut off.
    pub(super) fn defects(&self) -> impl Iterator<Item = (usize, &Defect)> {
        let nodes = self.nodes.iter().enumerate();
        let all = nodes.flat_map(|(at, it)| it.vitals().defects.iter().map(move |it| (at, it)));
        all.filter(|&(_, defect)| {
            let is_present =
                |peer| (self.nodes.iter()).any(|it| it.id == Some(peer) && !it.is_absent());
            defect.peer.is_none_or(is_present)
        })
    }

    fn describe(&self, reporter: usize, defect: &Defect) -> String {
        format!("{} {}", self.nodes[reporter].name, defect.text)
    }

    /// Returns why the replica at `index` is a bad choice for a primary, by its own report and by those of its peers.
    pub fn unfitness(&self, index: usize) -> Option<String> {
        let node = &self.nodes[index];
        let own = node.report.successor.iter().flat_map(Fitness::defects);
        // A node that is cut off reaches no peer, which says nothing about them.
        let concerns_node = |&(at, it): &(usize, &Defect)| {
            it.peer.is_some() && it.peer == node.id && !self.nodes[at].is_absent()
        };
        let mut all = (own.map(|it| (index, it))).chain(self.defects().filter(concerns_node));
        all.next().map(|(at, defect)| self.describe(at, defect))
    }

    /// Returns why the standby could not do the job of the active site, as far as this site knows.
    pub fn standby_unfitness(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let defects = node.report.standby.iter().flat_map(Fitness::defects);
            reasons.extend(defects.map(|it| self.describe(at, it)));
        }
        reasons
    }

    /// Describes the defects of these kinds, each with the name of its node.
    pub fn describe_defects(&self, kinds: &[DefectKind]) -> Vec<String> {
        let defects = self.defects().filter(|(_, it)| kinds.contains(&it.kind));
        defects.map(|(at, it)| self.describe(at, it)).collect()
    }

    /// Drops the defects of these kinds.
    pub fn ignore(&mut self, kinds: &[DefectKind]) {
        let is_kept = |it: &Defect| !kinds.contains(&it.kind);
        for NodeFacts { report, .. } in &mut self.nodes {
            report.vitals.defects.retain(is_kept);
            for fitness in report.successor.iter_mut().chain(&mut report.standby) {
                if let Fitness::Unfit(defects) = fitness {
                    defects.retain(is_kept);
                }
            }
        }
    }

    /// Returns where the votes and the current copies are.
    pub fn redundancy(&self) -> Redundancy {
        let settings = |at: usize| self.nodes[at].report.failover.unwrap_or_default();
        let copies = |primary: usize| {
            let replicas = self.replicas_of(primary);
            let synced = replicas.filter(|&it| self.nodes[it].state() == State::Up);
            let (successors, other_replicas) = synced.partition(|&it| settings(it).is_promotable);
            let own = settings(primary);
            Copies {
                primary,
                successors,
                other_replicas,
                required_replicas: own.required_replicas.max(own.in_sync_replicas),
                is_durable: own.is_durable,
                continues_alone: own.continues_alone,
            }
        };
        let is_running = |it: &NodeFacts| !it.is_suspected && it.error.is_none();
        Redundancy {
            voters: self.select(NodeFacts::is_voter).count(),
            running_voters: self.select(|it| it.is_voter() && is_running(it)).collect(),
            shards: self.select(NodeFacts::owns_keys).map(copies).collect(),
        }
    }
}
