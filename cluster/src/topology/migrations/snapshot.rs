//! The stored form of a [`Topology`].

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::versions::SEARCH;
use crate::encoding::{DecodeError, decode, encode};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::topology::{
    ClientAddress, Copies, Databases, Goal, Layout, Managed, Member, MemberKey, Migrations, RaftId,
    Settings, Shard, Shards, Site, Topology,
};
use crate::version::ClusterVersion;

/// Ends a snapshot that has an annex. The length of the annex precedes it.
const ANNEX_MARK: &[u8; 8] = b"ALMcopy1";

/// The fields of a [`Topology`], in the order in which releases have added them.
///
/// Trailing fields are omitted while they are unused, because earlier releases reject them. Fields are positional, so an
/// unused one is written as `Some(None)` or as its default if a later one follows.
#[derive(Serialize, Deserialize)]
pub(in crate::topology) struct StoredTopology {
    cluster: ClusterId,
    current_epoch: u64,
    next_raft_id: RaftId,
    members: BTreeMap<NodeId, Member>,
    shards: BTreeMap<ShardId, Shard>,
    departed: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    layout: Option<Option<Layout>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    managed: Option<StoredManaged>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    site: Option<Option<Box<Site>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    databases: Option<Databases>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lease_limit_ms: Option<Option<u64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    member_keys: Option<BTreeMap<NodeId, MemberKey>>,
    /// Set if the log defines no search indexes, although its version would imply that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_search: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredManaged {
    version: ClusterVersion,
    migrations: Migrations,
    goal: Option<Goal>,
    goal_revision: u64,
    settings: Arc<Settings>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    client_addresses: BTreeMap<NodeId, ClientAddress>,
}

impl From<Topology> for StoredTopology {
    fn from(topology: Topology) -> StoredTopology {
        let managed = topology.managed;
        let lacks_search = managed.version >= SEARCH && !managed.defines_search_indexes;
        let has_keys = !managed.member_keys.is_empty() || lacks_search;
        let has_lease_limit = managed.lease_limit_ms.is_some() || has_keys;
        let has_databases = managed.databases != Databases::default() || has_lease_limit;
        let has_site = managed.site.is_some() || has_databases;
        let has_managed = managed != Managed::default();
        let has_layout = topology.layout.is_some() || has_managed;
        StoredTopology {
            cluster: topology.cluster,
            current_epoch: topology.current_epoch,
            next_raft_id: topology.next_raft_id,
            members: BTreeMap::clone(&topology.members),
            shards: topology.shards.0,
            departed: topology.departed,
            layout: has_layout.then_some(topology.layout),
            managed: has_managed.then_some(StoredManaged {
                version: managed.version,
                migrations: managed.migrations,
                goal: managed.goal,
                goal_revision: managed.goal_revision,
                settings: managed.settings,
                client_addresses: managed.client_addresses,
            }),
            site: has_site.then_some(managed.site),
            databases: has_databases.then_some(managed.databases),
            lease_limit_ms: has_lease_limit.then_some(managed.lease_limit_ms),
            member_keys: has_keys.then_some(managed.member_keys),
            lacks_search,
        }
    }
}

impl TryFrom<StoredTopology> for Topology {
    type Error = String;

    fn try_from(stored: StoredTopology) -> Result<Topology, String> {
        let managed = stored.managed.unwrap_or_default();
        let databases = stored.databases.unwrap_or_default();
        if !databases.is_valid() {
            return Err("a database is out of range".to_owned());
        }
        let mut topology = Topology {
            cluster: stored.cluster,
            current_epoch: stored.current_epoch,
            next_raft_id: stored.next_raft_id,
            members: stored.members.into(),
            shards: Shards(stored.shards),
            departed: stored.departed,
            layout: stored.layout.flatten(),
            managed: Managed {
                version: managed.version,
                migrations: managed.migrations,
                goal: managed.goal,
                goal_revision: managed.goal_revision,
                settings: managed.settings,
                client_addresses: managed.client_addresses,
                site: stored.site.flatten(),
                databases,
                lease_limit_ms: None,
                member_keys: stored.member_keys.unwrap_or_default(),
                defines_search_indexes: managed.version >= SEARCH && !stored.lacks_search,
            },
        };
        if let Some(limit_ms) = stored.lease_limit_ms.flatten() {
            topology.raise_lease_limit(limit_ms);
        }
        topology.check()?;
        Ok(topology)
    }
}

/// Encodes a Raft snapshot, which contains `topology`.
pub(crate) fn encode_snapshot(snapshot: &impl Serialize, topology: &Topology) -> Vec<u8> {
    let mut bytes = encode(snapshot);
    append_annex(topology, &mut bytes);
    bytes
}

/// Decodes a Raft snapshot. `topology` finds the topology in it.
pub(crate) fn decode_snapshot<T: DeserializeOwned>(
    bytes: &[u8],
    topology: fn(&mut T) -> &mut Topology,
) -> Result<T, DecodeError> {
    let mut snapshot = decode(bytes)?;
    read_annex(topology(&mut snapshot), bytes).map_err(DecodeError)?;
    Ok(snapshot)
}

/// Appends the [`Copies`] of all shards, unless there are none. Releases before 0.10.0 stop reading before them.
pub(super) fn append_annex(topology: &Topology, snapshot: &mut Vec<u8>) {
    let records = topology.shards.iter().map(|(id, it)| (*id, &it.copies));
    let records = BTreeMap::from_iter(records.filter(|(_, it)| **it != Copies::default()));
    if !records.is_empty() {
        let annex = encode(&records);
        snapshot.extend_from_slice(&annex);
        snapshot.extend_from_slice(&(annex.len() as u64).to_be_bytes());
        snapshot.extend_from_slice(ANNEX_MARK);
    }
}

pub(super) fn read_annex(topology: &mut Topology, snapshot: &[u8]) -> Result<(), String> {
    let Some(rest) = snapshot.strip_suffix(ANNEX_MARK) else {
        return Ok(());
    };
    let annex = rest.split_last_chunk().and_then(|(rest, length)| {
        let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
        rest.get(rest.len().checked_sub(length)?..)
    });
    let annex = annex.ok_or("the annex of the snapshot has an invalid length")?;
    let records: BTreeMap<ShardId, Copies> = decode(annex).map_err(|error| error.0)?;
    for (id, copies) in records {
        let shard = topology.shards.get_mut(&id);
        shard.ok_or("the annex names an unknown shard")?.copies = copies;
    }
    Ok(())
}
