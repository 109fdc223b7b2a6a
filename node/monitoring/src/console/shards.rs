//! The nodes of the deployment by shard, as this node knows them without querying a peer.

use almandine_cluster::id::NodeId;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::announced;
use almandine_engine::report::NodeReport;
use almandine_engine::report::members::{Member, Members, ShardMembers};
use almandine_engine::report::replication::ReplicaInfo;
use almandine_journal::replication::{LinkState, ReplicaState, Upstream};
use serde::{Serialize, Serializer};

/// A primary and its replicas.
#[derive(Serialize)]
pub(super) struct Shard {
    id: Option<String>,
    /// Number of slots, or `None` outside cluster mode.
    pub(super) slots: Option<u64>,
    /// The first and last slot of each range.
    pub(super) ranges: Vec<(u16, u16)>,
    pub(super) is_own: bool,
    pub(super) members: Vec<MemberStatus>,
}

#[derive(Serialize)]
pub(super) struct MemberStatus {
    pub(super) address: String,
    #[serde(serialize_with = "as_hex")]
    pub(super) id: Option<NodeId>,
    pub(super) is_self: bool,
    pub(super) is_primary: bool,
    pub(super) state: MemberState,
    /// Replication lag in bytes; `None` if unknown or for the primary.
    pub(super) lag: Option<u64>,
    /// Whether the member is in the in-sync set: the replicas that have every acknowledged write.
    pub(super) is_awaited: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MemberState {
    Up,
    /// In a full resync.
    #[serde(rename = "copying")]
    Syncing,
    /// Unreachable from this node.
    Suspected,
    /// Unreachable from a quorum.
    Down,
}

impl MemberState {
    pub(super) fn is_reachable(self) -> bool {
        matches!(self, MemberState::Up | MemberState::Syncing)
    }
}

fn as_hex<S: Serializer>(id: &Option<NodeId>, serializer: S) -> Result<S::Ok, S::Error> {
    id.map(NodeId::to_hex).serialize(serializer)
}

/// Returns the address of a member, or the short ID of a former member.
pub(super) fn name(members: &Members, node: NodeId) -> String {
    let short = || format!("{}…", node.short());
    members.address(node).map_or_else(short, announced::display)
}

/// Returns the cluster's shards or, for a standalone node, one shard made of the node, its primary and its replicas.
pub(super) fn shards(node: &NodeReport) -> Vec<Shard> {
    match &node.members {
        Some(members) => {
            let shards = members.shards.iter();
            let slots = |shard: &ShardMembers| node.server.is_cluster.then_some(shard.slots);
            let shards = shards.map(|shard| Shard {
                slots: slots(shard),
                ..cluster_shard(shard, members)
            });
            let mut shards: Vec<Shard> = shards.collect();
            shards.sort_by_key(|shard| (shard.ranges.is_empty(), shard.ranges.first().copied()));
            shards
        }
        None => vec![standalone_shard(node)],
    }
}

fn cluster_shard(shard: &ShardMembers, members: &Members) -> Shard {
    let statuses = shard.members.iter().enumerate().map(|(index, member)| {
        let is_primary = index == 0;
        MemberStatus {
            is_primary,
            lag: shard.lag(member).filter(|_| !is_primary),
            ..member_status(member, members)
        }
    });
    let ranges = members
        .topology
        .shards()
        .get(&shard.id)
        .into_iter()
        .flat_map(|it| it.slots.ranges());
    Shard {
        id: Some(shard.id.to_hex()),
        slots: None,
        ranges: ranges.map(|range| range.into_inner()).collect(),
        is_own: shard
            .members
            .iter()
            .any(|member| member.id == members.myself),
        members: statuses.collect(),
    }
}

pub(super) fn witnesses(node: &NodeReport) -> Vec<MemberStatus> {
    let members = node.members.iter();
    let witnesses =
        members.flat_map(|members| members.witnesses.iter().map(move |it| (it, members)));
    witnesses
        .map(|(it, members)| member_status(it, members))
        .collect()
}

fn member_status(member: &Member, members: &Members) -> MemberStatus {
    MemberStatus {
        address: announced::display(&member.address),
        id: Some(member.id),
        is_self: member.id == members.myself,
        is_primary: false,
        state: match member.verdict {
            Verdict::Reachable => MemberState::Up,
            Verdict::Suspected => MemberState::Suspected,
            Verdict::Failed => MemberState::Down,
        },
        lag: None,
        is_awaited: member.is_in_sync,
    }
}

fn standalone_shard(node: &NodeReport) -> Shard {
    let replication = &node.replication;
    let upstream = replication.upstream.as_ref();
    let link = upstream.map_or(LinkState::Connected, |upstream| upstream.state);
    let own = MemberStatus {
        address: format!(":{}", node.server.port),
        id: None,
        is_self: true,
        is_primary: upstream.is_none(),
        state: match link {
            LinkState::Connected => MemberState::Up,
            LinkState::Sync => MemberState::Syncing,
            _ => MemberState::Suspected,
        },
        lag: None,
        is_awaited: false,
    };
    let replicas = replication.replicas.iter();
    let replicas = replicas.map(|replica| replica_status(replica, replication.stream.offset));
    Shard {
        id: None,
        slots: None,
        ranges: Vec::new(),
        is_own: true,
        members: upstream
            .map(primary)
            .into_iter()
            .chain([own])
            .chain(replicas)
            .collect(),
    }
}

fn primary(upstream: &Upstream) -> MemberStatus {
    let is_up = matches!(upstream.state, LinkState::Connected | LinkState::Sync);
    MemberStatus {
        address: format!("{}:{}", upstream.host, upstream.port),
        id: None,
        is_self: false,
        is_primary: true,
        state: if is_up {
            MemberState::Up
        } else {
            MemberState::Suspected
        },
        lag: None,
        is_awaited: false,
    }
}

fn replica_status(replica: &ReplicaInfo, offset: u64) -> MemberStatus {
    let is_online = replica.state == ReplicaState::Online;
    MemberStatus {
        address: match replica.port {
            0 => replica.ip.clone(),
            port => format!("{}:{port}", replica.ip),
        },
        id: None,
        is_self: false,
        is_primary: false,
        state: if is_online {
            MemberState::Up
        } else {
            MemberState::Syncing
        },
        lag: is_online.then(|| offset.saturating_sub(replica.offset)),
        is_awaited: false,
    }
}
