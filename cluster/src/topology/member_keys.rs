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
    use crate::id::ClusterId;
    use crate::topology::{Address, Admission, Change, Kind};

    fn admission(number: u8) -> Admission {
        Admission {
            node: node(number.into()),
            join_seq: 0,
            kind: Kind::Data,
            address: Address {
                ip: None,
                port: 7000,
                bus_port: 17000,
                hostname: String::new(),
                tls_port: 0,
            },
        }
    }

    fn register(topology: &mut Topology, number: u8) -> Change {
        let change = Change::SetMemberKey {
            node: node(number.into()),
            key: Some(MemberKey([number; 32])),
        };
        topology.apply(&change).unwrap();
        topology.raise_version(change.version());
        change
    }

    fn single_node() -> Topology {
        Topology::single_node(ClusterId::new([9; 20]), shard(0), admission(0))
    }

    #[test]
    fn a_removed_member_has_no_key() {
        let mut topology = single_node();
        topology.admit(shard(1), admission(1));
        register(&mut topology, 1);
        assert_eq!(topology.member_keys()[&node(1)], MemberKey([1; 32]));
        topology.remove_member(node(1)).unwrap();
        assert!(topology.member_keys().is_empty());
        register(&mut topology, 1);
        assert!(topology.member_keys().is_empty());
    }

    #[test]
    fn keys_keep_their_bytes_of_cluster_version_19() {
        let mut topology = single_node();
        let stored = (register(&mut topology, 0), topology);
        let golden = include_bytes!("../../../tests/data/golden/member-keys-19.msgpack");
        assert_eq!(rmp_serde::to_vec(&stored).unwrap(), golden);
        assert_eq!(rmp_serde::from_slice(golden).ok(), Some(stored));
    }
}
