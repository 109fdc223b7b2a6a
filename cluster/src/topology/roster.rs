//! The members of a topology, with indexes for the lookups that run on every message or tick.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use super::{Member, RaftId};
use crate::id::{NodeId, ShardId};

type Members = BTreeMap<NodeId, Member>;
/// Sorted pairs of a key and a member that has it, built on first use.
type Index<K> = OnceLock<Vec<(K, NodeId)>>;

/// A map of the members that clones share. Mutable access discards the indexes.
#[derive(Clone, Default)]
pub(super) struct Roster {
    members: Arc<Members>,
    indexes: Arc<Indexes>,
}

#[derive(Default)]
struct Indexes {
    raft_ids: Index<RaftId>,
    shards: Index<ShardId>,
    bus_addresses: Index<(Option<IpAddr>, u16)>,
}

impl Roster {
    pub(super) fn with_raft_id(&self, id: RaftId) -> Option<(NodeId, &Member)> {
        self.find(&self.indexes.raft_ids, |member| member.raft_id, id)
            .next()
    }

    pub(super) fn in_shard(&self, id: ShardId) -> impl Iterator<Item = (NodeId, &Member)> {
        self.find(&self.indexes.shards, |member| member.shard, id)
    }

    pub(super) fn at_bus_address(
        &self,
        ip: IpAddr,
        port: u16,
    ) -> impl Iterator<Item = (NodeId, &Member)> {
        self.find(
            &self.indexes.bus_addresses,
            |member| (member.address.ip, member.address.bus_port),
            (Some(ip), port),
        )
    }

    /// Returns the members that have `key`, ordered by node ID.
    fn find<'a, K: Ord>(
        &'a self,
        index: &'a Index<K>,
        key_of: fn(&Member) -> K,
        key: K,
    ) -> impl Iterator<Item = (NodeId, &'a Member)> {
        let pairs = index.get_or_init(|| {
            let mut pairs: Vec<_> = self
                .iter()
                .map(|(&node, member)| (key_of(member), node))
                .collect();
            pairs.sort_by(|(one, _), (other, _)| one.cmp(other));
            pairs
        });
        let first = pairs.partition_point(|(other, _)| *other < key);
        pairs[first..]
            .iter()
            .take_while(move |(other, _)| *other == key)
            .map(|(_, node)| (*node, &self.members[node]))
    }
}

impl From<Members> for Roster {
    fn from(members: Members) -> Roster {
        Roster {
            members: Arc::new(members),
            indexes: Arc::default(),
        }
    }
}

impl Deref for Roster {
    type Target = Members;

    fn deref(&self) -> &Members {
        &self.members
    }
}

impl DerefMut for Roster {
    fn deref_mut(&mut self) -> &mut Members {
        self.indexes = Arc::default();
        Arc::make_mut(&mut self.members)
    }
}

impl PartialEq for Roster {
    fn eq(&self, other: &Roster) -> bool {
        self.members == other.members
    }
}

impl Eq for Roster {}

impl fmt::Debug for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.members.fmt(f)
    }
}
