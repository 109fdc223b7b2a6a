//! Cluster membership, roles, replication lag and bus drop counters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use almandine_cluster::failover::{Availability, FailoverRecord};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::Voters;
use almandine_cluster::topology::{self, Address, Kind, Shard, Topology};
use almandine_cluster::view::{State, Verdict};
use almandine_resources::moment::{now_ms, steady_ms};

use super::Shared;
use super::fields::Fields;
use crate::clients::pause::Purpose;
use crate::cluster::bus_counters::DropReason;
use crate::cluster::{ClusterView, Failovers, Observations};

/// The cluster's members as seen by this node.
#[derive(Debug, Clone)]
pub struct Members {
    /// This node.
    pub myself: NodeId,
    /// Whether this node may act as primary, which needs a time-limited lease from the Raft voters and all its data.
    pub may_act_as_primary: bool,
    /// Whether a majority of the voters is reachable.
    pub has_quorum: bool,
    /// Whether `topology` has caught up with the Raft log.
    pub is_current: bool,
    /// Whether writes wait because the other site may have been promoted.
    pub awaits_other_site: bool,
    /// The state of the quorum and of this node's shard.
    pub availability: Availability,
    /// Whether this node is a replica in a shard with `ack-mode durable` and is not in the in-sync set: the replicas
    /// that have every acknowledged write.
    pub is_out_of_sync: bool,
    /// Whether this node is a replica in async mode, and too far behind for an automatic promotion.
    pub is_stale: bool,
    /// Whether `cluster_state` is `ok`.
    pub is_up: bool,
    /// The numeric fields of CLUSTER INFO.
    pub info_fields: Vec<(String, u64)>,
    /// Data nodes by shard.
    pub shards: Vec<ShardMembers>,
    /// Nodes that vote but hold no data.
    pub witnesses: Vec<Member>,
    pub has_endpoint: bool,
    /// Whether this node has long been unable to reach a primary that the others have not declared failed.
    pub is_cut_off_from_primary: bool,
    /// Failovers observed since this node started.
    pub failovers: Failovers,
    pub topology: Arc<Topology>,
    pub voters: Voters,
    /// The availability zones that nodes have announced.
    pub zones: BTreeMap<NodeId, String>,
    pub regions: BTreeMap<NodeId, String>,
}

/// A shard of the cluster.
#[derive(Debug, Clone)]
pub struct ShardMembers {
    pub id: ShardId,
    /// Number of slots owned.
    pub slots: u64,
    /// Increases with every change of primary.
    pub epoch: u64,
    /// The primary first.
    pub members: Vec<Member>,
}

/// A node of the cluster.
#[derive(Debug, Clone)]
pub struct Member {
    pub id: NodeId,
    pub address: Address,
    /// The failure detector's verdict.
    pub verdict: Verdict,
    /// The last reported replication offset, if any.
    pub offset: Option<u64>,
    /// Whether the member is in its shard's in-sync set.
    pub is_in_sync: bool,
}

/// Cluster bus and pub/sub relay counters.
#[derive(Debug, Clone)]
pub struct Bus {
    /// Drop counts by reason.
    pub dropped: [(DropReason, u64); DropReason::ALL.len()],
    /// Pub/sub bytes that wait for other nodes.
    pub pubsub_queued_bytes: u64,
    /// Pub/sub messages that other nodes did not get.
    pub pubsub_dropped: u64,
}

/// A primary that all nodes have lost is declared failed well within the time that this allows.
fn is_cut_off_from_primary(
    shared: Shared<'_>,
    view: &ClusterView,
    observations: &Observations,
) -> bool {
    let timeout_ms = shared
        .params
        .cluster_node_timeout
        .max_ms()
        .saturating_mul(2);
    let timeout_ms = timeout_ms.saturating_add(shared.params.endpoint_timeout);
    let is_cut_off = |primary| {
        let peer = observations.detector.peers.get(primary);
        let heard_ms = peer.map_or(0, |peer| peer.pong_received_ms);
        let silent_ms = (now_ms() as u64).saturating_sub(heard_ms);
        peer.is_none_or(|peer| peer.verdict == Verdict::Suspected)
            && silent_ms.min(shared.node.uptime_ms()) > timeout_ms
    };
    let mut shards = view.topology.shards().values();
    view.topology.standby().is_none()
        && shards
            .any(|it| !it.slots.is_empty() && it.primary != view.myself && is_cut_off(&it.primary))
}

impl Members {
    /// Collects the section, or returns `None` on a standalone node.
    pub fn collect(shared: Shared<'_>) -> Option<Members> {
        let (node, cluster_view) = (shared.node, shared.cluster_view?);
        let cluster = node.cluster.as_ref()?;
        let may_act_as_primary = cluster.may_act_as_primary(node.uptime_ms());
        let mut observations = cluster.observations();
        let peers = &mut Arc::make_mut(&mut observations.detector).peers;
        let own = Arc::make_mut(peers).entry(cluster_view.myself).or_default();
        own.offset = node.journal.offset();
        let is_primary = cluster_view.topology.is_primary(cluster_view.myself);
        let members = cluster_view.topology.members().iter();
        let witnesses = members.filter(|(_, member)| member.kind == Kind::Witness);
        let witnesses = witnesses
            .map(|(id, member)| Member::new(*id, member, None, cluster_view, &observations));
        let shards = cluster_view.topology.shards().iter();
        Some(Members {
            myself: cluster_view.myself,
            may_act_as_primary,
            has_quorum: observations.detector.has_quorum,
            is_current: cluster_view.is_current,
            awaits_other_site: node.pause.is_active(Purpose::SiteCheck, steady_ms()),
            availability: observations.detector.availability,
            is_out_of_sync: !is_primary
                && !shared.params.witness
                && cluster_view
                    .own_shard()
                    .is_some_and(|shard| !shard.may_promote(cluster_view.myself)),
            is_stale: cluster.is_stale_replica(),
            is_up: cluster_view.routing.state() == State::Ok && (may_act_as_primary || !is_primary),
            info_fields: cluster_view
                .view(&observations)
                .info_fields(&cluster.bus.traffic()),
            shards: shards
                .map(|(id, shard)| ShardMembers::new(*id, shard, cluster_view, &observations))
                .collect(),
            witnesses: witnesses.collect(),
            has_endpoint: shared.params.has_endpoint(),
            is_cut_off_from_primary: is_cut_off_from_primary(shared, cluster_view, &observations),
            failovers: Failovers::clone(&observations.detector.failovers),
            zones: observations.config.zones.clone(),
            regions: observations.config.regions.clone(),
            topology: cluster_view.topology.clone(),
            voters: cluster_view.voters.clone(),
        })
    }

    /// The shard of this node, unless it is a witness.
    pub fn own_shard(&self) -> Option<&ShardMembers> {
        let is_own =
            |shard: &&ShardMembers| shard.members.iter().any(|member| member.id == self.myself);
        self.shards.iter().find(is_own)
    }

    /// The last failovers, newest first.
    pub fn last_failovers(&self) -> impl Iterator<Item = &(ShardId, FailoverRecord)> {
        self.failovers.recent.iter()
    }

    /// Returns the address of `node` if it is still a member.
    pub fn address(&self, node: NodeId) -> Option<&Address> {
        let data = self.shards.iter().flat_map(|shard| &shard.members);
        let mut all = data.chain(&self.witnesses);
        all.find(|member| member.id == node)
            .map(|member| &member.address)
    }
}

impl ShardMembers {
    fn new(
        id: ShardId,
        shard: &Shard,
        cluster_view: &ClusterView,
        observations: &Observations,
    ) -> ShardMembers {
        let topology = &cluster_view.topology;
        let primary = topology.member(shard.primary);
        let primary = primary.map(|member| (shard.primary, member));
        let members = primary.into_iter().chain(topology.replicas(id));
        ShardMembers {
            id,
            slots: shard.slots.len() as u64,
            epoch: shard.epoch,
            members: members
                .map(|(id, member)| {
                    Member::new(id, member, Some(shard), cluster_view, observations)
                })
                .collect(),
        }
    }

    /// Returns the lag of `member` in bytes, if both it and the primary have reported an offset.
    pub fn lag(&self, member: &Member) -> Option<u64> {
        let primary = self.members.first()?.offset?;
        Some(primary.saturating_sub(member.offset?))
    }
}

impl Member {
    fn new(
        id: NodeId,
        member: &topology::Member,
        shard: Option<&Shard>,
        cluster_view: &ClusterView,
        observations: &Observations,
    ) -> Member {
        let peer = observations.detector.peers.get(&id);
        // A node never suspects itself.
        let verdict = peer.filter(|_| id != cluster_view.myself);
        Member {
            id,
            address: member.address.clone(),
            verdict: verdict.map(|peer| peer.verdict).unwrap_or_default(),
            offset: peer.map(|peer| peer.offset),
            is_in_sync: shard.is_some_and(|shard| shard.in_sync.contains(&id)),
        }
    }
}

impl Bus {
    /// Collects the section, or returns `None` on a standalone node.
    pub fn collect(shared: Shared<'_>) -> Option<Bus> {
        let cluster = shared.node.cluster.as_ref()?;
        let dropped = DropReason::ALL.map(|(reason, _)| (reason, cluster.bus.dropped(reason)));
        Some(Bus {
            dropped,
            pubsub_queued_bytes: cluster.publish_queue.queued_bytes() as u64,
            pubsub_dropped: cluster.publish_queue.dropped.load(Ordering::Relaxed),
        })
    }

    /// Writes the INFO fields: the total and the count per reason. Redis has no such fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.number("cluster_pubsub_queued_bytes", self.pubsub_queued_bytes);
        out.number("cluster_pubsub_dropped", self.pubsub_dropped);
        let all = self.dropped.iter().map(|(_, count)| count).sum();
        out.number("cluster_bus_dropped", all);
        for (reason, count) in &self.dropped {
            if *count > 0 {
                out.number(
                    &format!("cluster_bus_dropped_{}", drop_reason_name(*reason)),
                    *count,
                );
            }
        }
    }
}

/// Returns the name, in INFO fields and metric labels, of a reason for dropping a cluster bus frame or connection.
pub fn drop_reason_name(reason: DropReason) -> &'static str {
    match reason {
        DropReason::Greeting => "greeting",
        DropReason::Version => "version",
        DropReason::Outdated => "outdated",
        DropReason::Length => "length",
        DropReason::Kind => "kind",
        DropReason::Tag => "tag",
        DropReason::Replay => "replay",
        DropReason::Truncated => "truncated",
        DropReason::Cluster => "cluster",
        DropReason::UnexpectedNode => "stranger",
        DropReason::SelfConnection => "itself",
        DropReason::IdleTimeout => "silence",
        DropReason::TooManyConnections => "crowd",
        DropReason::Queue => "queue",
        DropReason::NoLink => "nolink",
        DropReason::Protected => "protected",
        DropReason::Plaintext => "plain",
        DropReason::Duplicate => "duplicate",
    }
}
