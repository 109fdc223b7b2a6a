//! The part of a dataset that takes no time to compare.

use std::collections::{BTreeMap, BTreeSet};

use almandine_catalog::params::Params;
use almandine_storage::keyspace::digest;

use super::Dataset;

/// Returns whether a node with these parameters, as a replica, adds or deletes keys that its primary knows nothing of.
pub fn may_change_replicated_keys(params: &Params) -> bool {
    !params.replica_read_only || (params.maxmemory > 0 && !params.replica_ignore_maxmemory)
}

/// The number of keys in a database, including the expired ones that are still stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct KeyCount {
    pub(super) stored: u64,
    /// Without the hidden copies of a slot migration.
    pub(super) visible: u64,
}

/// Key counts and function libraries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// By database; empty ones are left out.
    pub(super) counts: BTreeMap<u64, KeyCount>,
    pub(super) libraries: u64,
    pub(super) is_exempt: bool,
}

impl Summary {
    pub fn of(dataset: &Dataset<'_>) -> Summary {
        let dbs = (0..).zip(dataset.dbs.iter());
        let counts = dbs.filter(|(_, db)| !db.is_empty()).map(|(index, db)| {
            let (stored, visible) = (db.len() as u64, db.tables.visible_len() as u64);
            (index, KeyCount { stored, visible })
        });
        Summary {
            counts: counts.collect(),
            libraries: digest::unordered(dataset.libraries.iter().copied()),
            is_exempt: dataset.is_exempt,
        }
    }

    /// Describes the first database in which this replica and its `primary` differ. An exempt primary counts too,
    /// because it may have changed keys while it was a replica.
    pub fn count_difference(&self, primary: &Summary) -> Option<String> {
        if self.is_exempt || primary.is_exempt {
            return None;
        }
        // Each node hides slots when it applies the Raft log, not at a replication offset, so one equal count is enough.
        let differs = |own: KeyCount, theirs: KeyCount| {
            own.stored != theirs.stored && own.visible != theirs.visible
        };
        let (db, own, theirs) = self.pairs(primary).find(|it| differs(it.1, it.2))?;
        Some(format!(
            "database {db} has {} keys here and {} on the primary",
            own.stored, theirs.stored
        ))
    }

    /// Whether all databases store the same number of keys.
    pub(super) fn has_same_counts(&self, other: &Summary) -> bool {
        self.pairs(other)
            .all(|(_, own, theirs)| own.stored == theirs.stored)
    }

    fn pairs<'a>(&'a self, other: &'a Summary) -> impl Iterator<Item = (u64, KeyCount, KeyCount)> {
        let dbs: BTreeSet<&u64> = self.counts.keys().chain(other.counts.keys()).collect();
        let count = |summary: &Summary, db| summary.counts.get(db).copied().unwrap_or_default();
        dbs.into_iter()
            .map(move |db| (*db, count(self, db), count(other, db)))
    }
}
