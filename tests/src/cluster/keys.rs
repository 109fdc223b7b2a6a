//! Writes and verifies keys across all slots, routing each to its owner.

use std::collections::BTreeMap;
use std::ops::Range;

use almandine_cluster::slot::Slot;

use super::nodes::Cluster;
use super::topology::Topology;
use crate::resp::Value;

impl Cluster {
    /// Sets `<prefix>:<n>` to `n` for each number, on the owner of its slot.
    ///
    /// # Panics
    /// If a write fails.
    #[track_caller]
    pub fn fill(&self, prefix: &str, numbers: Range<usize>) {
        for (owner, numbers) in self.by_owner(prefix, numbers) {
            let request =
                |n: &usize| vec!["SET".to_owned(), format!("{prefix}:{n}"), n.to_string()];
            let requests: Vec<Vec<String>> = numbers.iter().map(request).collect();
            let replies = self.client(owner).pipeline(&requests);
            for reply in replies.expect("node replies to every SET") {
                assert_eq!(reply, Value::ok(), "node {owner}\n{}", self.logs());
            }
        }
    }

    /// Checks that the current slot owners hold what [`Cluster::fill`] wrote.
    ///
    /// # Panics
    /// If a key is missing or wrong.
    #[track_caller]
    pub fn assert_filled(&self, prefix: &str, numbers: Range<usize>) {
        for (owner, numbers) in self.by_owner(prefix, numbers) {
            let request = |n: &usize| vec!["GET".to_owned(), format!("{prefix}:{n}")];
            let requests: Vec<Vec<String>> = numbers.iter().map(request).collect();
            let replies = self
                .client(owner)
                .pipeline(&requests)
                .expect("node replies to every GET");
            for (n, reply) in numbers.iter().zip(replies) {
                let expected = Value::bulk(n.to_string());
                assert_eq!(
                    reply,
                    expected,
                    "{prefix}:{n} at node {owner}\n{}",
                    self.logs()
                );
            }
        }
    }

    #[track_caller]
    fn by_owner(&self, prefix: &str, numbers: Range<usize>) -> BTreeMap<usize, Vec<usize>> {
        let topology = self.converged();
        let owners = self.owners(&topology);
        let mut by_owner: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for n in numbers {
            let slot = Slot::of(format!("{prefix}:{n}").as_bytes()).index();
            let owner = owners[slot].unwrap_or_else(|| panic!("slot {slot} has no owner"));
            by_owner.entry(owner).or_default().push(n);
        }
        by_owner
    }

    /// Returns the index of the running owner of each slot.
    fn owners(&self, topology: &Topology) -> Vec<Option<usize>> {
        let mut owners = vec![None; almandine_cluster::slot::SLOTS];
        for number in self.running() {
            let Some(node) = topology.nodes.get(&self.id(number)) else {
                continue;
            };
            for slot in node.slot_numbers() {
                owners[slot] = Some(number);
            }
        }
        owners
    }
}
