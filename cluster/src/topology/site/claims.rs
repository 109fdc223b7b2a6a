//! Which shard of a standby has the latest copy of each slot.
//!
//! The streams of two shards arrive in any order. Each shard therefore *claims* the slots that its counterpart owned at
//! the point of the stream that it has reached, and a slot goes to the claim with the highest version.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::ShardId;
use crate::slot::SlotSet;
use crate::topology::Topology;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub version: u64,
    pub slots: SlotSet,
}

impl Claim {
    /// Returns the slots that the counterpart of `shard` has given away by this claim, and of which no other shard of
    /// the standby has a copy yet.
    pub fn slots_at_risk(&self, topology: &Topology, shard: ShardId) -> SlotSet {
        topology.standby().map_or_else(SlotSet::default, |site| {
            let later = site.claims.since(self.version.saturating_add(1));
            topology
                .complete_slots(shard)
                .without(&self.slots)
                .without(&later)
        })
    }
}

/// Disjoint sets of slots, by the version of the claim that won them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claims(BTreeMap<u64, SlotSet>);

impl Claims {
    /// Returns the slots that were won at `version` or later.
    pub(super) fn since(&self, version: u64) -> SlotSet {
        let mut all = SlotSet::default();
        for (_, slots) in self.0.range(version..) {
            all.union_with(slots);
        }
        all
    }

    pub(super) fn are_disjoint(&self) -> bool {
        self.0.values().map(SlotSet::len).sum::<usize>() == self.since(0).len()
    }

    pub(super) fn latest(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(&version, _)| version)
    }

    pub(super) fn won_by(&self, claim: &Claim) -> SlotSet {
        claim.slots.without(&self.since(claim.version))
    }

    pub(super) fn record(&mut self, version: u64, slots: &SlotSet) {
        self.release(slots);
        if !slots.is_empty() {
            self.0.entry(version).or_default().union_with(slots);
        }
    }

    pub(super) fn release(&mut self, released: &SlotSet) {
        self.0.retain(|_, slots| {
            slots.subtract(released);
            !slots.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_that_is_claimed_twice_is_detected() {
        let mut claims = Claims::default();
        claims.record(1, &SlotSet::full());
        claims.record(2, &SlotSet::full());
        assert!(claims.are_disjoint());
        claims.0.insert(1, SlotSet::full());
        assert!(!claims.are_disjoint());
    }
}
