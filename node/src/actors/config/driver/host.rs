//! Runs the [`Driver`](almandine_cluster::driver::Driver) on a real node.

use almandine_cluster::bootstrap::{IncompatiblePeer, LocalData};
use almandine_cluster::driver::{DataRole, Host, Input, Note, Output, SyncSource};
use almandine_cluster::failover::{Now, SeqNo};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::Topology;
use almandine_cluster::view::Verdict;
use almandine_engine::node::Node;
use almandine_engine::node::role::RoleMessage;
use almandine_journal::replication::ReplicaState;
use almandine_resources::moment::steady_ms;
use tracing::{info, warn};

use super::{ClusterDriver, PendingRequests};
use crate::actors::failure_detector::inputs;
use crate::actors::shard::messages::{
    AcceptData, ChangeRole, EndStartup, PauseWrites, ResumeWrites,
};

/// The longest that writes are paused while the node decides whether to join a peer.
const PAUSE_MS: i64 = 2000;

struct NodeHost<'a> {
    node: &'a Node,
    topology: &'a Topology,
    requests: &'a mut PendingRequests,
    is_loaded: bool,
}

pub(super) fn local_data(node: &Node) -> Option<LocalData> {
    let journal = &node.journal;
    Some(LocalData {
        holds_keys: node.cluster.as_ref()?.holds_keys(),
        is_linked: node.replication.is_linked(),
        position: journal
            .is_enabled()
            .then(|| (journal.history(), journal.offset())),
    })
}

impl Host for NodeHost<'_> {
    fn now(&self) -> Now {
        inputs::now(self.node)
    }

    fn request_id(&mut self) -> u64 {
        self.requests.internal_id()
    }

    fn data(&self) -> Option<LocalData> {
        self.is_loaded.then(|| local_data(self.node))?
    }

    fn has_lease_and_data(&self) -> bool {
        let cluster = self.node.cluster.as_ref();
        cluster.is_some_and(|it| it.has_lease_and_data(self.node.uptime_ms()))
    }

    fn replicates_over_tls(&self) -> bool {
        self.node.params().tls_replication
    }

    fn online_replicas(&self) -> Vec<(NodeId, u64)> {
        let Some(cluster) = &self.node.cluster else {
            return Vec::new();
        };
        let detector = cluster.detector.get();
        let is_reachable = |node: &NodeId| {
            let peer = detector.peers.get(node);
            peer.is_some_and(|peer| peer.verdict == Verdict::Reachable)
                && self.topology.member(*node).is_some()
        };
        let replicas = self.node.replication.replicas();
        let online = replicas
            .iter()
            .filter(|replica| replica.state() == ReplicaState::Online);
        online
            .filter_map(|replica| {
                Some((replica.node.filter(is_reachable)?, replica.acknowledged()))
            })
            .collect()
    }
}

impl ClusterDriver {
    pub(in super::super) fn drive(&mut self, input: Input) {
        let mut host = NodeHost {
            node: &self.node,
            topology: self.machine.topology(),
            requests: &mut self.requests,
            is_loaded: self.shard.is_some(),
        };
        let was_switching = self.driver.is_switching();
        let outputs = self.driver.handle(&self.machine, &mut host, input);
        self.outputs.extend(outputs);
        while let Some(output) = self.outputs.pop_front() {
            match output {
                Output::Machine(event) => self.handle(event),
                Output::Detector(input) => self.detect(input),
                Output::Send(to, body) => self.send_to(to, body),
                Output::AwaitSeeds(awaits) => self.shared().set_awaits_bootstrap(awaits),
                Output::Role { before, role } => self.change_role(before, role),
                Output::EndStartup => self.tell_shard(EndStartup),
                Output::PauseWrites => self.tell_shard(PauseWrites {
                    attempt: SeqNo::default(),
                    until_ms: steady_ms().saturating_add(PAUSE_MS),
                    reply_to: self.me.clone().recipient(),
                }),
                Output::ResumeWrites => self.tell_shard(ResumeWrites),
                Output::AcceptData => self.tell_shard(AcceptData),
                Output::Log(note) => self.log(note),
            }
        }
        let is_switching = self.driver.is_switching();
        if was_switching || is_switching {
            self.observe(|status| status.is_switching = is_switching);
            self.clock.wake();
        }
    }

    fn log(&self, note: Note) {
        match note {
            Note::LeavingGroup => info!(
                "Leaving this group for another one of the same name that has all of its data"
            ),
            Note::Incompatible(IncompatiblePeer { ip, port, obstacle }) => {
                let ip = ip.map_or_else(String::new, |ip| ip.to_string());
                let group = self.machine.identity().group.as_deref();
                let group = group.unwrap_or("none (cluster mode)");
                warn!(ip, port, group, reason = %obstacle, "Cannot join a peer");
            }
            Note::SlotConflict { ip, slots } => {
                let ip = ip.map_or_else(String::new, |ip| ip.to_string());
                warn!(ip, %slots, "Cannot join a peer: both sides own these slots. Run CLUSTER FLUSHSLOTS or DELSLOTS on the side whose keys are not wanted");
            }
            Note::SwitchoverAborted(reason) => info!(reason, "Failover aborted"),
            Note::SwitchoverForced => info!("Forcing the failover"),
            Note::TransferringLeadership(node) => {
                info!(node = %self.topology.label(node), "Transferring Raft leadership to a voter that reaches more members");
            }
            Note::Removing(node) => {
                info!(node = %self.topology.label(node), "Removing a member that is down, and whose data is not needed");
                self.node.record_removal(node);
            }
        }
    }

    fn change_role(&mut self, before: Option<DataRole>, role: DataRole) {
        self.notify_if_promoted(&role);
        self.tell_shard(ChangeRole(match role {
            DataRole::Primary { epoch } => {
                let mut shards = self.topology.shards().values();
                match shards.any(|it| it.primary == self.myself && !it.slots.is_empty()) {
                    true => info!(epoch, "This node is the primary of its shard"),
                    false => info!("This node is a primary without slots"),
                }
                RoleMessage::BecomePrimary
            }
            DataRole::Replica(source) | DataRole::ExternalReplica(source) => {
                let SyncSource { host, port, epoch } = source;
                info!(host, port, epoch, "This node is now a replica");
                RoleMessage::FollowPrimary { host, port }
            }
            DataRole::Unassigned => {
                info!("Waiting for the cluster to confirm this node's role");
                RoleMessage::Unassigned
            }
        }));
        self.record_demotion(before.as_ref());
    }
}
