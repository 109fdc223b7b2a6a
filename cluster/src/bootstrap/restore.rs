//! Forms a cluster from new nodes, some of which have loaded the files of BACKUP SEAL.
//!
//! Such a node claims the slots of its backup while it is still alone, and brings them along when it joins. Owned slots
//! cancel the automatic [`Layout`], so the restored owner of slot 0 assigns the replicas instead.
//!
//! Every backup lists all whole databases, and the first node that has a peer records them.

use crate::id::NodeId;
use crate::machine::Machine;
use crate::slot::{Slot, SlotSet};
use crate::topology::{Change, DatabaseChange, Homes, Layout, Topology};

const OWNED_PREFIX: &str = "# slots ";
const COPIES_PREFIX: &str = "# slot-copies ";
const HOME_PREFIX: &str = "# whole-database ";
/// Follows [`HOME_PREFIX`] if all databases are sharded.
const NO_HOME: &str = "none";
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
    /// The whole databases of the cluster, also those on other shards. `None` if the manifest does not list them.
    pub homes: Option<Homes>,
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
        let homes = self.homes.iter().flat_map(Homes::iter);
        text.extend(homes.map(|(db, slot)| format!("{HOME_PREFIX}{db}={slot}\n")));
        if self.homes.as_ref().is_some_and(Homes::is_empty) {
            text.extend([HOME_PREFIX, NO_HOME, "\n"]);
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
        let lines = manifest
            .lines()
            .filter_map(|it| it.strip_prefix(HOME_PREFIX));
        let homes = match &Vec::from_iter(lines)[..] {
            [] => None,
            [NO_HOME] => Some(Homes::default()),
            pairs => Some(pairs.join(",").parse().ok()?),
        };
        let is_valid = !owned.is_empty() && owned.is_disjoint(&copies);
        is_valid.then_some(BackupSlots {
            owned,
            copies,
            homes,
        })
    }
}

/// A restored node's part in forming the cluster.
#[derive(Debug)]
pub(super) struct Restore {
    slots: SlotSet,
    homes: Homes,
    layout: Layout,
    /// The last change that was proposed, and the ticks since then.
    proposed: Option<(Change, u32)>,
    /// Ticks since all slots have an owner.
    age: u32,
}

impl Restore {
    pub(super) fn new(slots: SlotSet, homes: Homes, layout: Layout) -> Restore {
        Restore {
            slots,
            homes,
            layout,
            proposed: None,
            age: 0,
        }
    }

    /// Whether the cluster has formed, or CLUSTER LAYOUT has taken over.
    pub(super) fn is_done(&self, machine: &Machine) -> bool {
        let topology = machine.topology();
        let has_formed = topology.has_all_slots() && !topology.lacks_replicas(self.layout);
        (has_formed || topology.goal().is_some()) && !self.lacks_homes(topology)
    }

    fn lacks_homes(&self, topology: &Topology) -> bool {
        !self.homes.is_empty() && topology.databases().has_initial_kinds()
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
        // A cluster with whole databases joins no other, so a lone node that recorded them could be left out.
        let has_joined = machine.topology().members().len() > 1 || self.layout.nodes() == 1;
        if has_joined && self.lacks_homes(machine.topology()) {
            return Some(Change::Database(DatabaseChange::Restore(
                self.homes.clone(),
            )));
        }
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
        for (period, homes) in [(2, None), (3, Some("")), (1000, Some("0=7,3=8192"))] {
            let every = |rest| {
                Slot::all()
                    .filter(|slot| slot.index() / 7 % period == rest)
                    .collect()
            };
            let slots = BackupSlots {
                owned: every(0),
                copies: every(1),
                homes: homes.map(|it| it.parse().unwrap()),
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
            "# slots 0-9\n# whole-database 3",
            "# slots 0-9\n# whole-database 4096=1",
        ] {
            assert_eq!(BackupSlots::parse(text), None, "{text}");
        }
    }
}
