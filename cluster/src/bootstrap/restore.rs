//! Forms a cluster from new nodes, some of which have loaded the files of BACKUP SEAL.
//!
//! Such a node claims the slots of its backup while it is still alone, and brings them along when it joins. Owned slots
//! cancel the automatic [`Layout`], so the restored owner of slot 0 assigns the replicas instead.

use crate::id::NodeId;
use crate::machine::Machine;
use crate::slot::{Slot, SlotSet};
use crate::topology::{Change, Layout};

const OWNED_PREFIX: &str = "# slots ";
const COPIES_PREFIX: &str = "# slot-copies ";
/// Ticks after which a change that has not been applied is proposed again (1 s).
const RETRY_TICKS: u32 = 40;
/// Ticks for which the shards serve without replicas, so that all nodes can be paired by zone (60 s).
const ZONE_WAIT_TICKS: u32 = 2400;

/// The slots of a node's shard when its backup was sealed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupSlots {
    pub owned: SlotSet,
    /// Slots of other shards for which a migration may have left keys in the backup.
    pub copies: SlotSet,
}

impl BackupSlots {
    /// Returns comments for the AOF manifest. Each range has a line, because Redis limits their length.
    pub fn to_comments(&self) -> String {
        let mut text = String::new();
        for (prefix, slots) in [(OWNED_PREFIX, &self.owned), (COPIES_PREFIX, &self.copies)] {
            text.extend(
                slots
                    .ranges()
                    .iter()
                    .map(|range| format!("{prefix}{}-{}\n", range.start(), range.end())),
            );
        }
        text
    }

    /// Returns `None` if the manifest lists no slots, or invalid ones.
    pub fn parse(manifest: &str) -> Option<BackupSlots> {
        let listed = |prefix| {
            let mut slots = SlotSet::default();
            for range in manifest
                .lines()
                .filter_map(|line| line.strip_prefix(prefix))
            {
                // Both bounds are always written, so a single number is a truncated line.
                slots.extend(Slot::parse_range(range).filter(|_| range.contains('-'))?);
            }
            Some(slots)
        };
        let (owned, copies) = (listed(OWNED_PREFIX)?, listed(COPIES_PREFIX)?);
        (!owned.is_empty() && owned.is_disjoint(&copies)).then_some(BackupSlots { owned, copies })
    }
}

/// A restored node's part in forming the cluster.
#[derive(Debug)]
pub(super) struct Restore {
    slots: SlotSet,
    layout: Layout,
    /// The last change that was proposed, and the ticks since then.
    proposed: Option<(Change, u32)>,
    /// Ticks since all slots have an owner.
    age: u32,
}

impl Restore {
    pub(super) fn new(slots: SlotSet, layout: Layout) -> Restore {
        Restore {
            slots,
            layout,
            proposed: None,
            age: 0,
        }
    }

    /// Whether the cluster has formed, or CLUSTER LAYOUT has taken over.
    pub(super) fn is_done(&self, machine: &Machine) -> bool {
        let topology = machine.topology();
        topology.goal().is_some()
            || (topology.has_all_slots() && !topology.lacks_replicas(self.layout))
    }

    /// Returns the change to propose on this tick.
    pub(super) fn tick(&mut self, machine: &Machine) -> Option<Change> {
        self.age = self
            .age
            .saturating_add(machine.topology().has_all_slots().into());
        let change = self.next_change(machine, machine.identity().node)?;
        match &mut self.proposed {
            Some((last, age)) if *last == change && *age < RETRY_TICKS => {
                *age += 1;
                None
            }
            proposed => Some(proposed.insert((change, 0)).0.clone()),
        }
    }

    fn next_change(&self, machine: &Machine, myself: NodeId) -> Option<Change> {
        if super::is_new_cluster(machine) {
            return Some(Change::AddSlots {
                node: myself,
                slots: self.slots.clone(),
            });
        }
        let topology = machine.topology();
        let (first, _) = topology.shards().owner(Slot::all().next()?)?;
        // After a failover this node continues as a replica: its successor was not restored, and does not take over.
        (topology.member(myself)?.shard == first && topology.has_all_slots()).then(|| {
            machine.next_restored_replica(self.layout).or_else(|| {
                topology
                    .next_replica()
                    .filter(|_| self.age > ZONE_WAIT_TICKS)
            })
        })?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_round_trip_and_invalid_ones_are_rejected() {
        for period in [2, 3, 1000] {
            let every = |rest| {
                Slot::all()
                    .filter(|slot| slot.index() / 7 % period == rest)
                    .collect()
            };
            let slots = BackupSlots {
                owned: every(0),
                copies: every(1),
            };
            assert_eq!(
                BackupSlots::parse(&format!("file a seq 1 type b\n{}", slots.to_comments())),
                Some(slots)
            );
        }
        for text in [
            "",
            "# slots 5",
            "# slots 9-5",
            "# slots 0-16384",
            "# slots 0-9\n# slot-copies 9-9",
        ] {
            assert_eq!(BackupSlots::parse(text), None, "{text}");
        }
    }
}
