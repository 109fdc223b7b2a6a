//! The numbered databases of a cluster, and which of them are whole.
//!
//! Only an empty database may change its kind, and no single node knows whether it is empty:
//!
//! ```text
//!   open ── Begin ──▶ checking ── every shard confirms ──▶ announcing ── both sites are informed ──▶ open
//!     ▲                  │
//!     └──────────────────┘ a shard has keys, or Begin asks for the old kind
//! ```
//!
//! The database refuses all requests for keys in between. A primary confirms only after it has stored `Begin`, so it
//! never serves the database as the old kind again, even after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::Topology;
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::slot::{NotASlot, Slot};

/// The *home* of each whole database: the slot that all its keys belong to. It is written as `3=1,4=5462`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Homes(BTreeMap<usize, Slot>);

impl Homes {
    /// The field of a snapshot that has them, so that `backup` and `restore` know the slots of its keys.
    pub const AUX_NAME: &str = "whole-databases";

    #[inline]
    pub fn get(&self, db: usize) -> Option<Slot> {
        self.0.get(&db).copied()
    }

    /// Returns the slot that a key belongs to.
    #[inline]
    pub fn slot(&self, db: usize, key: &[u8]) -> Slot {
        self.get(db).unwrap_or_else(|| Slot::of(key))
    }

    pub fn set(&mut self, db: usize, home: Option<Slot>) {
        match home {
            Some(slot) => self.0.insert(db, slot),
            None => self.0.remove(&db),
        };
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, Slot)> {
        self.0.iter().map(|(&db, &slot)| (db, slot))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the whole database that lives in `slot`.
    pub fn database_in(&self, slot: Slot) -> Option<usize> {
        self.iter().find(|it| it.1 == slot).map(|it| it.0)
    }
}

impl fmt::Display for Homes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.iter().map(|(db, slot)| format!("{db}={slot}"));
        f.write_str(&Vec::from_iter(pairs).join(","))
    }
}

impl FromStr for Homes {
    type Err = NotASlot;

    fn from_str(text: &str) -> Result<Homes, NotASlot> {
        let pairs = text.split_terminator(',').map(|pair| {
            let (db, slot) = pair.split_once('=').ok_or(NotASlot)?;
            let db = db.parse().ok().filter(|&db| db < Databases::MAX);
            Ok((db.ok_or(NotASlot)?, slot.parse()?))
        });
        pairs.collect::<Result<_, _>>().map(Homes)
    }
}

/// What a standby copies from the active site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseLayout {
    /// The highest number that clients may select. It never falls.
    pub last: usize,
    pub homes: Homes,
    /// Whether each shard journals what is published on it, and delivers that to the subscribers of the endpoint, which
    /// thus outlast failovers. It starts with the first whole database, and nodes could not safely end it.
    pub journals_messages: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Databases {
    pub layout: DatabaseLayout,
    /// Counts the steps of all changes of kind, so that a late confirmation matches none.
    revision: u64,
    changing: Option<(usize, Stage)>,
    /// The nodes that know the latest kinds, until all with keys do.
    informed: Option<BTreeSet<NodeId>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    /// The future home, and the shards that have no key in the database.
    Checking(Option<Slot>, BTreeSet<ShardId>),
    /// The kind has changed. A replica that did not know would skip the rules between time series of different slots, and
    /// a promoted standby would look for keys on the wrong shards.
    Announcing,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DatabaseChange {
    /// Lets clients select the databases up to this one.
    Extend(usize),
    /// Starts making a database whole on the shard of `primary`, or sharded without one.
    Begin {
        db: usize,
        primary: Option<NodeId>,
    },
    Confirm {
        revision: u64,
        primary: NodeId,
        is_empty: bool,
    },
    Informed {
        revision: u64,
        node: NodeId,
    },
    /// The standby has the layout of this revision.
    Copied(u64),
    /// On a standby: adopts the active site's layout.
    Copy(DatabaseLayout),
    /// Gives a cluster that forms from the files of another the whole databases of those files. It does nothing once any
    /// kind has changed.
    Restore(Homes),
}

impl Databases {
    pub const MAX: usize = 4096;

    #[inline]
    pub fn count(&self) -> usize {
        self.layout.last + 1
    }

    #[inline]
    pub fn homes(&self) -> &Homes {
        &self.layout.homes
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether no database has ever started to change its kind.
    pub(crate) fn has_initial_kinds(&self) -> bool {
        self.revision == 0
    }

    /// Returns the database that is changing its kind.
    pub fn closed(&self) -> Option<usize> {
        self.changing.as_ref().map(|it| it.0)
    }

    /// Returns the database that `shard` must check for keys, and the revision for its confirmation.
    pub fn due_check(&self, topology: &Topology, shard: ShardId) -> Option<(usize, u64)> {
        let Some((db, Stage::Checking(_, confirmed))) = &self.changing else {
            return None;
        };
        // The last shard that was awaited may have lost its slots.
        let is_due = !confirmed.contains(&shard) || has_all(topology, confirmed);
        (is_due && topology.may_have_keys(shard)).then_some((*db, self.revision))
    }

    /// Returns the entry that opens the database, if it only waits for a standby that has `layout` by now.
    pub(crate) fn after_copy(&self, layout: &DatabaseLayout) -> Option<DatabaseChange> {
        let is_due = matches!(self.changing, Some((_, Stage::Announcing))) && !self.is_announcing();
        (is_due && layout.homes == *self.homes()).then_some(DatabaseChange::Copied(self.revision))
    }

    /// Whether some node of this site may still use an earlier kind.
    pub(crate) fn is_announcing(&self) -> bool {
        self.informed.is_some()
    }

    /// Returns the entry with which `node` says that it uses the latest kinds.
    pub fn due_receipt(&self, topology: &Topology, node: NodeId) -> Option<DatabaseChange> {
        let (informed, revision) = (self.informed.as_ref()?, self.revision);
        // The last node that was awaited may have been removed.
        let is_due =
            !informed.contains(&node) || holders(topology).all(|it| informed.contains(&it));
        (is_due && holders(topology).any(|it| it == node))
            .then_some(DatabaseChange::Informed { revision, node })
    }

    /// Returns the entry with which a standby catches up with `layout`.
    pub(crate) fn copy_of(&self, layout: &DatabaseLayout) -> Option<DatabaseChange> {
        let differs = layout.homes != *self.homes()
            || layout.last > self.layout.last
            || layout.journals_messages != self.layout.journals_messages;
        differs.then(|| DatabaseChange::Copy(layout.clone()))
    }

    /// Returns the database that lives in `slot`, or is about to.
    pub(super) fn database_in(&self, slot: Slot) -> Option<usize> {
        match self.changing {
            Some((db, Stage::Checking(Some(home), _))) if home == slot => Some(db),
            _ => self.homes().database_in(slot),
        }
    }

    pub(super) fn require_settled(&self) -> Result<(), Refusal> {
        (self.closed()).map_or(Ok(()), |db| Err(Refusal::DatabaseChanging(db)))
    }

    pub(super) fn end_change(&mut self) {
        self.changing = None;
    }

    pub(super) fn is_valid(&self) -> bool {
        let mut named = self.homes().iter().map(|it| it.0).chain(self.closed());
        self.layout.last < Databases::MAX && named.all(|db| db <= self.layout.last)
    }

    fn enter(&mut self, db: usize, stage: Stage) {
        self.revision += 1;
        self.changing = Some((db, stage));
    }

    fn set_kind(&mut self, db: usize, home: Option<Slot>) {
        self.layout.homes.set(db, home);
        self.layout.journals_messages = true;
        self.informed = Some(BTreeSet::new());
        self.enter(db, Stage::Announcing);
    }

    fn inform(&mut self, topology: &Topology, node: NodeId) {
        let is_complete = |informed: &mut BTreeSet<NodeId>| {
            informed.insert(node);
            holders(topology).all(|it| informed.contains(&it))
        };
        if self.informed.take_if(is_complete).is_some() && topology.site().is_none() {
            self.changing.take_if(|it| it.1 == Stage::Announcing);
        }
    }
}

/// Returns the nodes that can have keys.
fn holders(topology: &Topology) -> impl Iterator<Item = NodeId> {
    let shards = topology.shards().iter();
    shards
        .filter(|(id, _)| topology.may_have_keys(**id))
        .flat_map(|(&id, shard)| topology.replicas(id).map(|it| it.0).chain([shard.primary]))
}

fn has_all(topology: &Topology, confirmed: &BTreeSet<ShardId>) -> bool {
    let mut shards = topology.shards().keys();
    shards.all(|shard| confirmed.contains(shard) || !topology.may_have_keys(*shard))
}

impl DatabaseChange {
    pub(super) fn apply_to(&self, topology: &mut Topology) -> Result<(), Refusal> {
        let mut databases = topology.databases().clone();
        match self {
            &DatabaseChange::Extend(last) => {
                databases.layout.last = databases.layout.last.max(last)
            }
            &DatabaseChange::Begin { db, primary } => begin(topology, &mut databases, db, primary)?,
            &DatabaseChange::Confirm {
                revision,
                primary,
                is_empty,
            } => {
                let shard = topology.require_primary(primary, "DATABASE")?;
                if revision == databases.revision {
                    confirm(topology, &mut databases, is_empty.then_some(shard));
                }
            }
            &DatabaseChange::Informed { revision, node } if revision == databases.revision => {
                databases.inform(topology, node)
            }
            &DatabaseChange::Copied(revision) if revision == databases.revision => {
                databases.end_change()
            }
            DatabaseChange::Copy(layout) if topology.standby().is_some() => {
                databases.layout.last = databases.layout.last.max(layout.last);
                databases.layout.journals_messages = layout.journals_messages;
                if databases.layout.homes != layout.homes {
                    databases.layout.homes.clone_from(&layout.homes);
                    databases.informed = Some(BTreeSet::new());
                    databases.revision += 1;
                }
            }
            DatabaseChange::Restore(homes) if databases.has_initial_kinds() => {
                let numbers = homes.iter().map(|it| it.0);
                databases.layout = DatabaseLayout {
                    last: numbers.fold(databases.layout.last, usize::max),
                    homes: homes.clone(),
                    journals_messages: true,
                };
                databases.revision += 1;
            }
            DatabaseChange::Informed { .. }
            | DatabaseChange::Restore(_)
            | DatabaseChange::Copied(_)
            | DatabaseChange::Copy(_) => {}
        }
        if !databases.is_valid() {
            return Err(Refusal::NoDatabase);
        }
        topology.managed.databases = databases;
        Ok(())
    }
}

fn begin(
    topology: &Topology,
    databases: &mut Databases,
    db: usize,
    primary: Option<NodeId>,
) -> Result<(), Refusal> {
    if db > databases.layout.last {
        return Err(Refusal::NoDatabase);
    } else if databases.closed() != Some(db) {
        databases.require_settled()?;
    }
    let has_kind = databases.homes().get(db).is_some() == primary.is_some();
    match (&databases.changing, has_kind) {
        (Some((_, Stage::Checking(..))), true) => databases.end_change(),
        (Some((_, Stage::Checking(..))), false) | (_, true) => {}
        (changing, false) => {
            // A running attempt has decided which databases it copies.
            if !topology.migrations().active().is_empty() {
                return Err(Refusal::SlotsMoving);
            }
            let home = primary.map(|it| free_slot(topology, it)).transpose()?;
            if changing.is_some() {
                databases.set_kind(db, home);
            } else {
                databases.enter(db, Stage::Checking(home, BTreeSet::new()));
            }
        }
    }
    Ok(())
}

/// Each database has a separate slot, so that it can move alone. Moving slot 0 would disconnect all subscribers.
fn free_slot(topology: &Topology, primary: NodeId) -> Result<Slot, Refusal> {
    let shard = &topology.shards()[&topology.require_primary(primary, "DATABASE")?];
    let is_open = |slot: &Slot| {
        let mut shards = topology.shards().values();
        shards.any(|it| it.migrating.contains_key(slot) || it.importing.contains_key(slot))
    };
    let is_free = |slot: &Slot| {
        slot.index() > 0 && topology.databases().database_in(*slot).is_none() && !is_open(slot)
    };
    shard
        .slots
        .iter()
        .find(is_free)
        .ok_or(Refusal::NoFreeSlot(primary))
}

/// `empty` is the shard that has no keys, or `None` if a shard has some.
fn confirm(topology: &Topology, databases: &mut Databases, empty: Option<ShardId>) {
    let Some((db, Stage::Checking(home, confirmed))) = &mut databases.changing else {
        return;
    };
    let (db, home) = (*db, *home);
    confirmed.extend(empty);
    if empty.is_none() {
        databases.end_change();
    } else if has_all(topology, confirmed) {
        databases.set_kind(db, home);
    }
}

impl Topology {
    #[inline]
    pub fn databases(&self) -> &Databases {
        &self.managed.databases
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Change;

    #[test]
    fn the_entry_of_a_restore_keeps_its_bytes() {
        let change = Change::Database(DatabaseChange::Restore("3=8192".parse().unwrap()));
        let golden = include_bytes!("../../../tests/data/golden/restored-kinds-18.msgpack");
        assert_eq!(rmp_serde::to_vec(&change).unwrap(), golden);
        assert_eq!(rmp_serde::from_slice(golden).ok(), Some(change));
    }
}
