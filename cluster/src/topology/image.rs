//! The serialized form of a topology.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Databases, Layout, Managed, Member, MemberKey, RaftId, Shard, Site, Topology};
use crate::id::{ClusterId, NodeId, ShardId};

/// The fields of a [`Topology`], not checked yet.
#[derive(Serialize, Deserialize)]
pub(super) struct SerializedTopology {
    cluster: ClusterId,
    current_epoch: u64,
    next_raft_id: RaftId,
    members: BTreeMap<NodeId, Member>,
    shards: BTreeMap<ShardId, Shard>,
    departed: Vec<NodeId>,
    /// Trailing fields are omitted while they are unused, because earlier releases reject them. Fields are positional,
    /// so an unset layout is written as `Some(None)` if `managed` follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    layout: Option<Option<Layout>>,
    /// Atomic slot migrations, the target set with CLUSTER LAYOUT, and cluster-wide settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    managed: Option<Managed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    site: Option<Option<Box<Site>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    databases: Option<Databases>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease_limit_ms: Option<Option<u64>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    member_keys: BTreeMap<NodeId, MemberKey>,
}

impl From<Topology> for SerializedTopology {
    fn from(topology: Topology) -> SerializedTopology {
        let member_keys = topology.managed.member_keys.clone();
        let mut managed = Some(topology.managed).filter(|it| *it != Managed::default());
        let site = managed.as_mut().and_then(|managed| managed.site.take());
        let databases = managed.as_ref().map(|managed| managed.databases.clone());
        let lease_limit_ms = managed.as_ref().and_then(|managed| managed.lease_limit_ms);
        let lease_limit_ms =
            Some(lease_limit_ms).filter(|it| it.is_some() || !member_keys.is_empty());
        let databases =
            databases.filter(|it| *it != Databases::default() || lease_limit_ms.is_some());
        SerializedTopology {
            cluster: topology.cluster,
            current_epoch: topology.current_epoch,
            next_raft_id: topology.next_raft_id,
            members: BTreeMap::clone(&topology.members),
            shards: topology.shards.0,
            departed: topology.departed,
            layout: Some(topology.layout).filter(|it| it.is_some() || managed.is_some()),
            site: Some(site).filter(|it| it.is_some() || databases.is_some()),
            databases,
            lease_limit_ms,
            member_keys,
            managed,
        }
    }
}

impl TryFrom<SerializedTopology> for Topology {
    type Error = String;

    fn try_from(image: SerializedTopology) -> Result<Topology, String> {
        let mut managed = image.managed.unwrap_or_default();
        managed.site = image.site.flatten();
        managed.databases = image.databases.unwrap_or_default();
        managed.member_keys = image.member_keys;
        if !managed.databases.is_valid() {
            return Err("a database is out of range".to_owned());
        }
        let mut topology = Topology {
            cluster: image.cluster,
            current_epoch: image.current_epoch,
            next_raft_id: image.next_raft_id,
            members: image.members.into(),
            shards: super::Shards(image.shards),
            departed: image.departed,
            layout: image.layout.flatten(),
            managed,
        };
        if let Some(limit_ms) = image.lease_limit_ms.flatten() {
            topology.raise_lease_limit(limit_ms);
        }
        topology.check()?;
        Ok(topology)
    }
}
