//! The public keys by which members recognise each other on a bus that a password protects.
//!
//! A password admits a node, but it can change while a member is away. A key stays valid until its member is removed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Topology;
use crate::id::NodeId;

/// An X25519 public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberKey(pub [u8; 32]);

impl Topology {
    /// Returns the keys of the members that have registered one.
    pub fn member_keys(&self) -> &BTreeMap<NodeId, MemberKey> {
        &self.managed.member_keys
    }

    pub(super) fn set_member_key(&mut self, node: NodeId, key: Option<MemberKey>) {
        // The entry may follow the node's removal, and must not admit the node again.
        match key.filter(|_| self.members.contains_key(&node)) {
            Some(key) => self.managed.member_keys.insert(node, key),
            None => self.managed.member_keys.remove(&node),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::tests::plan::{node, shard};
    use crate::topology::tests::{admission, golden_node};
    use crate::topology::{Change, Kind};
    use crate::version::ClusterVersion;

    fn register(topology: &mut Topology, number: u8) -> Change {
        let change = Change::SetMemberKey {
            node: node(number.into()),
            key: Some(MemberKey([number; 32])),
        };
        topology.apply(&change).unwrap();
        topology.raise_version(change.version());
        change
    }

    #[test]
    fn a_removed_member_has_no_key() {
        let mut topology = golden_node();
        topology.admit(shard(1), admission(2, Kind::Data));
        register(&mut topology, 1);
        assert_eq!(topology.member_keys()[&node(1)], MemberKey([1; 32]));
        topology.remove_member(node(1)).unwrap();
        assert!(topology.member_keys().is_empty());
        register(&mut topology, 1);
        assert!(topology.member_keys().is_empty());
    }

    #[test]
    fn keys_neither_make_a_topology_managed_nor_replace_the_indexes_of_its_files() {
        let mut topology = golden_node();
        register(&mut topology, 0);
        assert!(!topology.is_managed() && !topology.defines_search_indexes());
        let golden = include_bytes!("../../../tests/data/golden/keys-without-search-19.msgpack");
        assert_eq!(rmp_serde::to_vec(&topology).unwrap(), golden);
        assert_eq!(rmp_serde::from_slice(golden).ok().as_ref(), Some(&topology));

        topology.raise_version(ClusterVersion(7));
        assert!(topology.defines_search_indexes());
    }

    #[test]
    fn keys_keep_their_bytes_of_cluster_version_19() {
        let mut topology = golden_node();
        topology.raise_version(ClusterVersion(7));
        let stored = (register(&mut topology, 0), topology);
        let golden = include_bytes!("../../../tests/data/golden/member-keys-19.msgpack");
        assert_eq!(rmp_serde::to_vec(&stored).unwrap(), golden);
        assert_eq!(rmp_serde::from_slice(golden).ok(), Some(stored));
    }
}
