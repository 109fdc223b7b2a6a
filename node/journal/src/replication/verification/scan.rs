//! Scans all databases in steps of bounded cost. As with SCAN, every key that exists throughout is visited.

use almandine_cluster::slot::Slot;
use almandine_storage::keyspace::digest::ELEMENT_COST;
use almandine_storage::{AnyKey, Db};

use super::Dataset;

/// The cost of one step: at most 1,024 keys or elements, or about 1 MiB of values.
pub(super) const STEP_COST: usize = 1 << 20;

/// Identifies a database on one node. Unlike its index, this follows the keys through SWAPDB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DbId(pub(super) u64);

impl DbId {
    /// Each database has a different hash seed, except in a cluster, which has no SWAPDB.
    fn of(index: u64, db: &Db) -> DbId {
        let hash = db.tables.hasher().hash(b"database");
        DbId(db.tables.slot_of_hash(hash).map_or(hash, |_| index))
    }
}

/// The position of a scan. The default is the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursor {
    pub(super) db: DbId,
    pub(super) within: u64,
}

/// The database that a step has scanned, and where the next step starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub(super) db: u64,
    pub(super) db_id: DbId,
    pub(super) next: Option<Cursor>,
}

impl<'a> Dataset<'a> {
    /// Returns a key, even if it has expired.
    pub(crate) fn find(&self, db: u64, key: &[u8]) -> Option<AnyKey<'a>> {
        let db = usize::try_from(db).ok().filter(|db| *db < self.dbs.count());
        self.dbs[db?].stored(key)
    }

    pub(super) fn slot(&self, db: u64, key: &[u8]) -> Slot {
        let home = || {
            self.dbs
                .iter()
                .nth(db.try_into().ok()?)?
                .tables
                .home()?
                .try_into()
                .ok()
        };
        home().unwrap_or_else(|| Slot::of(key))
    }

    /// Returns the non-empty database with the lowest ID from `first` on.
    pub(super) fn db_from(&self, first: DbId) -> Option<(u64, DbId, &'a Db)> {
        let dbs = (0..).zip(self.dbs.iter()).filter(|(_, db)| !db.is_empty());
        dbs.map(|(index, db)| (index, DbId::of(index, db), db))
            .filter(|(_, id, _)| *id >= first)
            .min_by_key(|(_, id, _)| *id)
    }

    /// Takes one step. `visit` returns the cost of its work. Returns `None` if no keys are left.
    ///
    /// Expired keys are skipped, because a standalone node drops them when it loads a snapshot.
    pub(super) fn scan(
        &self,
        from: Cursor,
        mut visit: impl FnMut(AnyKey<'_>) -> usize,
    ) -> Option<Step> {
        let (index, db_id, db) = self.db_from(from.db)?;
        let mut within = if db_id == from.db { from.within } else { 0 };
        let mut cost = 0;
        let next = loop {
            cost += ELEMENT_COST / 4;
            within = db.scan_stored(within, &mut |entry| {
                cost += ELEMENT_COST + entry.key.len();
                if entry.expire_at.is_none_or(|at| at > self.now_ms) {
                    cost += visit(entry);
                }
            });
            if within == 0 {
                break db_id.0.checked_add(1).map(DbId);
            } else if cost > STEP_COST {
                break Some(db_id);
            }
        };
        Some(Step {
            db: index,
            db_id,
            next: next.map(|db| Cursor { db, within }),
        })
    }
}
