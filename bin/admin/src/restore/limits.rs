//! Compares the restored databases with their limits in the target.

use std::collections::BTreeSet;

use almandine_catalog::params::{Params, Policy};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Homes;
use anyhow::{Result, ensure};

use super::Contents;
use super::checks::share;
use super::inventory::Inventory;
use crate::client::Connector;
use crate::deployment::{Deployment, Usages, optional, read_settings};
use crate::output;

/// The part of its limit, in percent, up to which a database surely takes all restored keys.
const FITTING_PERCENT: u64 = 98;
/// Up to this part, a database with an eviction policy is a cache that was backed up at its limit.
const FULL_CACHE_PERCENT: u64 = 125;

/// Reads the limits and policies of the databases. A user that may not read them gets the defaults, which have no limit.
pub(super) fn read_database_settings(connector: &Connector, target: &Deployment) -> Result<Params> {
    let Some(node) = target.informant() else {
        return Ok(Params::default());
    };
    Ok(optional(read_settings(connector, node))?.unwrap_or_default())
}

/// Fails if a database would refuse or evict restored keys because of its limit. Returns the caches that are about as large
/// as their limits, and so may evict a few.
pub(super) fn check_database_limits(
    params: &Params,
    target: &Deployment,
    inventory: &Inventory,
    homes: &Homes,
) -> Result<BTreeSet<usize>> {
    let mut full_caches = BTreeSet::new();
    for (&db, &limit) in params.database_maxmemory.iter().filter(|it| *it.1 > 0) {
        let Some(database) = inventory.databases.get(&db) else {
            continue;
        };
        for primary in target.primaries() {
            let needed = match homes.get(db) {
                Some(_) => share(
                    database.memory_in(&SlotSet::full(), primary),
                    db,
                    homes,
                    primary,
                ),
                None => database.memory_in(&primary.slots, primary),
            };
            let limit = share(limit, db, homes, primary);
            if needed <= limit / 100 * FITTING_PERCENT {
                continue;
            }
            ensure!(
                params.policy_of(db) != Policy::NoEviction
                    && needed <= limit / 100 * FULL_CACHE_PERCENT,
                "database {db} would take about {} on {primary}, where its limit is {}; raise that for the restore with `almandine database set {db} --maxmemory SIZE`",
                output::bytes(needed),
                output::bytes(limit)
            );
            full_caches.insert(db);
        }
    }
    Ok(full_caches)
}

/// How many keys the primaries have evicted from the databases that a restore writes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evictions {
    pub(super) from_full_caches: u64,
    pub(super) from_others: u64,
}

impl Evictions {
    pub(super) fn since(self, earlier: Evictions) -> Evictions {
        Evictions {
            from_full_caches: self
                .from_full_caches
                .saturating_sub(earlier.from_full_caches),
            from_others: self.from_others.saturating_sub(earlier.from_others),
        }
    }

    pub(super) fn read(
        connector: &Connector,
        target: &Deployment,
        contents: &Contents,
    ) -> Result<Evictions> {
        // A recording can write to a database that its backup does not have.
        let writes_all = contents.history.is_some() && contents.source.target_db().is_none();
        let mut evictions = Evictions::default();
        for (db, usage) in Usages::read_counters(connector, target)?.iter() {
            if contents.full_caches.contains(&db) {
                evictions.from_full_caches += usage.evicted_keys;
            } else if writes_all || contents.inventory.databases.contains_key(&db) {
                evictions.from_others += usage.evicted_keys;
            }
        }
        Ok(evictions)
    }
}
