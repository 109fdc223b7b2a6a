//! The replicas whose acknowledgements a primary requires before it replies.
//!
//! The journal's confirmed offset is the lowest that all these replicas have acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::id::NodeId;

use super::Replication;
use crate::journal::Journal;

impl Replication {
    /// Makes replies wait for all of `replicas`.
    pub fn await_replicas(&self, replicas: BTreeSet<NodeId>, journal: &Journal) {
        let mut awaited = self.awaited.lock();
        match replicas.is_empty() {
            true => journal.stop_awaiting_replicas(),
            false => journal.await_replicas(),
        }
        *awaited = replicas;
        self.confirm_for(&awaited, journal);
    }

    /// Recomputes the confirmed offset after an acknowledgement. Returns whether it advanced.
    pub fn update_confirmed(&self, journal: &Journal) -> bool {
        let awaited = self.awaited.lock();
        self.confirm_for(&awaited, journal)
    }

    fn confirm_for(&self, awaited: &BTreeSet<NodeId>, journal: &Journal) -> bool {
        let links = &self.state.get().replicas;
        let offset_of = |node: &NodeId| {
            let latest = links.values().rfind(|link| link.node == Some(*node))?;
            latest.confirmed()
        };
        let least = awaited.iter().map(offset_of).min();
        // A disconnected replica has confirmed nothing.
        least
            .flatten()
            .is_some_and(|offset| journal.confirm(offset))
    }

    /// Returns the confirmed offset of each connected replica. Only its latest connection counts, because it may have
    /// lost data since an earlier one.
    pub fn confirmed(&self) -> BTreeMap<NodeId, u64> {
        let mut confirmed = BTreeMap::new();
        for replica in self.state.get().replicas.values() {
            match (replica.node, replica.confirmed()) {
                (Some(node), Some(offset)) => drop(confirmed.insert(node, offset)),
                (Some(node), None) => drop(confirmed.remove(&node)),
                (None, _) => {}
            }
        }
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use almandine_catalog::params::JournalLimits;

    use super::super::{Replica, ReplicaState};
    use super::*;
    use crate::journal::Id;

    fn node(number: u8) -> NodeId {
        NodeId::new([number; 20])
    }

    fn add(replication: &Replication, number: u8) -> Arc<Replica> {
        let ip = "127.0.0.1".to_owned();
        let replica = Replica::new(number.into(), ip, 0, Some(node(number)));
        let replica = Arc::new(replica);
        replication.add(replica.clone());
        replica.set_state(ReplicaState::Online);
        replica
    }

    #[test]
    fn confirmed_offset_is_minimum_of_required_replicas() {
        let limits = JournalLimits {
            backlog: 64,
            reader: 300,
        };
        let (journal, replication) = (Journal::new(Id::new(1), limits), Replication::default());
        journal.push(b"12345");
        let set = |numbers: &[u8]| numbers.iter().map(|&number| node(number)).collect();
        let first = add(&replication, 1);
        replication.await_replicas(set(&[1, 2]), &journal);
        journal.push(b"678");
        first.confirm(8, None, 0);
        assert!(
            !replication.update_confirmed(&journal),
            "one replica is not connected"
        );
        assert_eq!(journal.confirmed(), Some(5));
        let second = add(&replication, 2);
        second.confirm(7, None, 0);
        assert!(replication.update_confirmed(&journal));
        assert_eq!(journal.confirmed(), Some(7));
        assert!(
            !replication.update_confirmed(&journal),
            "the offset has not advanced"
        );
        replication.await_replicas(set(&[1]), &journal);
        assert_eq!(journal.confirmed(), Some(8));
        replication.await_replicas(set(&[]), &journal);
        assert_eq!(journal.confirmed(), None);
    }
}
