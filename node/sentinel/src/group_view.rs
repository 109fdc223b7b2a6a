//! The replication group as Sentinel clients see it: a primary, its replicas and the other Sentinel ports.

use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::topology::{Kind, Member, Shard, Topology};
use almandine_cluster::view::{EndpointType, Peer, Verdict};
use almandine_engine::cluster::{ClusterView, Observations};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GroupView {
    /// This node.
    pub(super) myself: NodeId,
    /// The master name that clients use.
    pub(super) name: String,
    /// Increases with every change of primary.
    pub(super) epoch: u64,
    /// Number of Raft voters. `reachable_voters` includes this node.
    pub(super) voters: usize,
    pub(super) reachable_voters: usize,
    pub(super) primary: Instance,
    /// Sorted by node ID.
    pub(super) replicas: Vec<Instance>,
    /// Peers with a known Sentinel port, sorted by node ID. Their `port` is the Sentinel port.
    pub(super) sentinels: Vec<Instance>,
}

/// One server of the group. Times are Unix times in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Instance {
    pub(super) node: NodeId,
    /// The announced host. Empty while the node does not know its address, in which case the IP that the client
    /// connected to is reported.
    pub(super) host: String,
    pub(super) port: u16,
    /// Whether the failure detector considers it reachable, suspected or failed.
    pub(super) verdict: Verdict,
    pub(super) is_connected: bool,
    /// Time of the last pong.
    pub(super) last_pong_ms: i64,
    /// Time at which the instance became unreachable.
    pub(super) down_since_ms: Option<i64>,
    /// Time of the last role change.
    pub(super) role_since_ms: i64,
    /// Replication offset.
    pub(super) offset: u64,
    /// For a replica, whether its link to the primary is up.
    pub(super) is_primary_link_up: bool,
    /// `replica-priority`.
    pub(super) priority: u32,
}

/// This node's state, which does not come from the cluster bus.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LocalState {
    pub(super) offset: u64,
    pub(super) is_primary_link_up: bool,
    pub(super) priority: u32,
    /// Whether the port's clients use TLS.
    pub(super) over_tls: bool,
}

impl GroupView {
    /// Builds the view, or returns `None` if the node has not joined its group yet.
    pub(super) fn new(
        name: &str,
        cluster_view: &ClusterView,
        observations: &Observations,
        local: LocalState,
        now_ms: i64,
    ) -> Option<GroupView> {
        let (id, group) = group(&cluster_view.topology)?;
        let observer = Observer {
            cluster_view,
            observations,
            local,
            now_ms,
        };
        let primary = cluster_view.topology.member(group.primary)?;
        let replicas = cluster_view.topology.replicas(id);
        let members = cluster_view.topology.members().iter();
        let peers = members.filter(|(node, member)| {
            // A witness votes but holds no data.
            let is_in_group = member.kind == Kind::Witness || member.shard == id;
            **node != cluster_view.myself && is_in_group
        });
        let voters = &cluster_view.voters.voters;
        let is_reachable = |node: &&NodeId| observer.peer(**node).verdict == Verdict::Reachable;
        Some(GroupView {
            myself: cluster_view.myself,
            name: name.to_owned(),
            epoch: group.epoch,
            voters: voters.len(),
            reachable_voters: voters.iter().filter(is_reachable).count(),
            primary: observer.instance(
                group.primary,
                primary,
                primary.address.port_for(local.over_tls),
            ),
            replicas: replicas
                .map(|(node, member)| {
                    observer.instance(node, member, member.address.port_for(local.over_tls))
                })
                .collect(),
            sentinels: peers
                .filter_map(|(&node, member)| {
                    let port = *observations.config.sentinel_ports.get(&node)?;
                    Some(observer.instance(node, member, port))
                })
                .collect(),
        })
    }

    /// Carries the role and down timestamps over from the previous view.
    pub(super) fn inherit_timestamps(&mut self, before: &GroupView) {
        let was_primary = before.primary.node;
        self.primary.inherit_timestamps(
            before
                .data_nodes()
                .find(|instance| instance.node == self.primary.node),
            was_primary == self.primary.node,
        );
        for replica in &mut self.replicas {
            let known = before.data_nodes().find(|known| known.node == replica.node);
            replica.inherit_timestamps(known, was_primary != replica.node);
        }
        for sentinel in &mut self.sentinels {
            let mut known = before.sentinels.iter();
            sentinel.inherit_timestamps(known.find(|known| known.node == sentinel.node), true);
        }
    }

    /// The primary and the replicas.
    pub(super) fn data_nodes(&self) -> impl Iterator<Item = &Instance> {
        std::iter::once(&self.primary).chain(&self.replicas)
    }

    /// Returns the size of a majority of the voters.
    pub(super) fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns whether the primary has failed and there is a replica to promote.
    pub(super) fn is_failing_over(&self) -> bool {
        self.primary.verdict == Verdict::Failed && !self.replicas.is_empty()
    }
}

impl Instance {
    /// Returns whether the instance is subjectively down (SDOWN).
    pub(super) fn is_down(&self) -> bool {
        self.verdict != Verdict::Reachable
    }

    /// Returns the host to report to a client that connected to `local_ip`.
    pub(super) fn host<'a>(&'a self, local_ip: &'a str) -> &'a str {
        match self.host.as_str() {
            "" => local_ip,
            host => host,
        }
    }

    fn inherit_timestamps(&mut self, before: Option<&Instance>, is_same_role: bool) {
        let Some(before) = before else { return };
        if is_same_role {
            self.role_since_ms = before.role_since_ms;
        }
        if self.is_down() {
            self.down_since_ms = before.down_since_ms.or(self.down_since_ms);
        }
    }
}

/// Returns the group. The topology stores it as a cluster in which one shard owns all slots.
fn group(topology: &Topology) -> Option<(ShardId, &Shard)> {
    let mut shards = topology.shards().iter();
    let (&id, group) = shards.find(|(_, shard)| !shard.slots.is_empty())?;
    Some((id, group))
}

/// Builds [`Instance`]s from this node's point of view.
struct Observer<'a> {
    cluster_view: &'a ClusterView,
    observations: &'a Observations,
    local: LocalState,
    now_ms: i64,
}

impl Observer<'_> {
    /// Returns the state of `node`. This node always considers itself reachable.
    fn peer(&self, node: NodeId) -> Peer {
        if node != self.cluster_view.myself {
            return self
                .observations
                .detector
                .peers
                .get(&node)
                .copied()
                .unwrap_or_default();
        }
        let LocalState {
            offset,
            is_primary_link_up,
            priority,
            ..
        } = self.local;
        Peer {
            is_connected: true,
            offset,
            is_linked: is_primary_link_up,
            priority,
            ..Peer::default()
        }
    }

    fn instance(&self, node: NodeId, member: &Member, port: u16) -> Instance {
        let peer = self.peer(node);
        let address = &member.address;
        let ip = || address.ip.map_or_else(String::new, |ip| ip.to_string());
        // Use an announced hostname everywhere, so that clients see one spelling of the address.
        let host = match self.cluster_view.endpoint_type {
            EndpointType::Hostname | EndpointType::Announced if !address.hostname.is_empty() => {
                address.hostname.clone()
            }
            _ => ip(),
        };
        let last_pong_ms = match peer.pong_received_ms {
            // No pong on record: this node does not ping every peer. Report the peer as just seen.
            0 => self.now_ms,
            last_pong_ms => i64::try_from(last_pong_ms).unwrap_or(self.now_ms),
        };
        let is_down = peer.verdict != Verdict::Reachable;
        Instance {
            node,
            host,
            port,
            verdict: peer.verdict,
            is_connected: peer.is_connected,
            last_pong_ms,
            down_since_ms: is_down.then_some(self.now_ms),
            role_since_ms: self.now_ms,
            offset: peer.offset,
            is_primary_link_up: peer.is_linked,
            priority: peer.priority,
        }
    }
}
