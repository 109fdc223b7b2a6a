//! Cluster membership, roles, replication lag and bus drop counters.

use std::sync::atomic::Ordering;

use almandine_cluster::failover::{Availability, Succession};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::topology::{self, Address, Kind, Shard};
use almandine_cluster::view::{State, Verdict};

use super::Shared;
use super::fields::Fields;
use crate::cluster::bus_counters::Fault;
use crate::cluster::{ClusterView, Failovers, Heard};

/// The cluster's members as seen by this node.
#[derive(Debug, Clone)]
pub struct Members {
    /// This node.
    pub myself: NodeId,
    /// Whether this node may act as primary if it has that role.
    pub may_lead: bool,
    /// Whether a majority of the voters is reachable.
    pub hears_majority: bool,
    /// The state of the quorum and of this node's shard.
    pub availability: Availability,
    /// Whether this node is a replica in a durable shard and is not in the in-sync set.
    pub is_out_of_sync: bool,
    /// Whether `cluster_state` is `ok`.
    pub is_up: bool,
    /// The numeric fields of CLUSTER INFO.
    pub figures: Vec<(String, u64)>,
    /// Data nodes by shard.
    pub shards: Vec<Group>,
    /// Nodes that vote but hold no data.
    pub witnesses: Vec<Member>,
    /// Failovers observed since this node started.
    pub failovers: Failovers,
}

/// A shard of the cluster.
#[derive(Debug, Clone)]
pub struct Group {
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
    pub dropped: [(Fault, u64); Fault::ALL.len()],
    /// Pub/sub bytes that wait for other nodes.
    pub pubsub_queued_bytes: u64,
    /// Pub/sub messages that other nodes did not get.
    pub pubsub_dropped: u64,
}

impl Members {
    /// Collects the section, or returns `None` on a standalone node.
    pub fn take(shared: Shared<'_>) -> Option<Members> {
        let (node, cluster_view) = (shared.node, shared.cluster_view?);
        let cluster = node.cluster.as_ref()?;
        let may_lead = cluster.may_lead(node.uptime_ms());
        let mut heard = cluster.heard().clone();
        let own = heard.peers.entry(cluster_view.myself).or_default();
        own.offset = node.journal.offset();
        let leads = cluster_view.topology.leads(cluster_view.myself);
        let members = cluster_view.topology.members().iter();
        let witnesses = members.filter(|(_, member)| member.kind == Kind::Witness);
        let witnesses =
            witnesses.map(|(id, member)| Member::of(*id, member, None, cluster_view, &heard));
        let shards = cluster_view.topology.shards().iter();
        Some(Members {
            myself: cluster_view.myself,
            may_lead,
            hears_majority: heard.hears_majority,
            availability: heard.availability,
            is_out_of_sync: !leads
                && cluster_view
                    .own_shard()
                    .is_some_and(|shard| !shard.may_succeed(cluster_view.myself)),
            is_up: cluster_view.routing.state() == State::Ok && (may_lead || !leads),
            figures: cluster_view.view(&heard).figures(&heard.traffic),
            shards: shards
                .map(|(id, shard)| Group::of(*id, shard, cluster_view, &heard))
                .collect(),
            witnesses: witnesses.collect(),
            failovers: heard.failovers,
        })
    }

    /// The shard of this node, unless it is a witness.
    pub fn own_shard(&self) -> Option<&Group> {
        let is_own = |group: &&Group| group.members.iter().any(|member| member.id == self.myself);
        self.shards.iter().find(is_own)
    }

    /// The last failovers, newest first.
    pub fn last_failovers(&self) -> impl Iterator<Item = &(ShardId, Succession)> {
        self.failovers.last.iter()
    }

    /// Returns the address of `node` if it is still a member.
    pub fn address(&self, node: NodeId) -> Option<&Address> {
        let data = self.shards.iter().flat_map(|group| &group.members);
        let mut all = data.chain(&self.witnesses);
        all.find(|member| member.id == node)
            .map(|member| &member.address)
    }
}

impl Group {
    fn of(id: ShardId, shard: &Shard, cluster_view: &ClusterView, heard: &Heard) -> Group {
        let topology = &cluster_view.topology;
        let primary = topology.member(shard.primary);
        let primary = primary.map(|member| (shard.primary, member));
        let members = primary.into_iter().chain(topology.replicas(id));
        Group {
            id,
            slots: shard.slots.len() as u64,
            epoch: shard.epoch,
            members: members
                .map(|(id, member)| Member::of(id, member, Some(shard), cluster_view, heard))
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
    fn of(
        id: NodeId,
        member: &topology::Member,
        shard: Option<&Shard>,
        cluster_view: &ClusterView,
        heard: &Heard,
    ) -> Member {
        let peer = heard.peers.get(&id);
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
    pub fn take(shared: Shared<'_>) -> Option<Bus> {
        let cluster = shared.node.cluster.as_ref()?;
        let dropped = Fault::ALL.map(|(fault, _)| (fault, cluster.bus.dropped(fault)));
        Some(Bus {
            dropped,
            pubsub_queued_bytes: cluster.relay.queued_bytes() as u64,
            pubsub_dropped: cluster.relay.dropped.load(Ordering::Relaxed),
        })
    }

    /// Writes the INFO fields: the total and the count per reason. Redis has no such fields.
    pub fn fields(&self, to: &mut dyn Fields) {
        to.number("cluster_pubsub_queued_bytes", self.pubsub_queued_bytes);
        to.number("cluster_pubsub_dropped", self.pubsub_dropped);
        let all = self.dropped.iter().map(|(_, count)| count).sum();
        to.number("cluster_bus_dropped", all);
        for (fault, count) in &self.dropped {
            if *count > 0 {
                to.number(&format!("cluster_bus_dropped_{}", name(*fault)), *count);
            }
        }
    }
}

/// Returns the name of `reason` in INFO fields and metric labels.
pub fn name(fault: Fault) -> String {
    let name = match fault {
        Fault::Greeting => "greeting",
        Fault::Version => "version",
        Fault::Length => "length",
        Fault::Kind => "kind",
        Fault::Tag => "tag",
        Fault::Replay => "replay",
        Fault::Truncated => "truncated",
        Fault::Cluster => "cluster",
        Fault::Stranger => "stranger",
        Fault::Itself => "itself",
        Fault::Silence => "silence",
        Fault::Crowd => "crowd",
        Fault::Queue => "queue",
        Fault::NoLink => "nolink",
        Fault::Protected => "protected",
        Fault::Plain => "plain",
        Fault::Duplicate => "duplicate",
    };
    name.to_owned()
}
