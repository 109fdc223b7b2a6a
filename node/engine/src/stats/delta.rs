//! Statistics that the other command threads of a node pass to the first command thread for merging.

use std::collections::VecDeque;
use std::mem;

use almandine_storage::Databases;

use super::commandlog::Entry;
use super::commands::CommandStats;
use super::errors::ErrorStats;
use super::hot_keys::HotKeys;
use super::latency::LatencyMonitor;
use super::meter::Batches;
use super::slots::SlotStats;
use super::{Keyspace, Stats};

#[derive(Debug)]
pub struct StatsDelta {
    commands: CommandStats,
    errors: ErrorStats,
    log: [VecDeque<Entry>; 3],
    latency: LatencyMonitor,
    keyspace: Keyspace,
    batches: Batches,
    hot_keys: Option<HotKeys>,
    slots: Option<SlotStats>,
    changes: u64,
}

impl StatsDelta {
    pub fn is_empty(&self) -> bool {
        self.batches.count == 0
            && self.changes == 0
            && self.keyspace.expired == 0
            && self.keyspace.expired_fields == 0
            && self.keyspace.expiry_time.is_zero()
    }

    /// Returns the number of keyspace changes.
    pub fn changes(&self) -> u64 {
        self.changes
    }
}

impl Stats {
    /// Takes the statistics recorded since the last call, together with the count of keyspace `changes`.
    pub fn take_delta(&mut self, dbs: &mut Databases, changes: u64) -> StatsDelta {
        self.collect_lookups(dbs);
        StatsDelta {
            commands: self.commands.take(),
            errors: mem::take(&mut self.errors),
            log: self.log.take(),
            latency: self.latency.take(),
            keyspace: mem::take(&mut self.keyspace),
            batches: mem::take(&mut self.meter.batches),
            hot_keys: self.hot_keys.as_mut().map(|keys| keys.take()),
            slots: self.slots.as_mut().map(mem::take),
            changes,
        }
    }

    /// Adds the statistics of another command thread.
    pub fn merge(&mut self, delta: StatsDelta) {
        let StatsDelta {
            commands,
            errors,
            log,
            latency,
            keyspace,
            batches,
            hot_keys,
            slots,
            ..
        } = delta;
        if let Some((keys, more)) = self.hot_keys.as_mut().zip(hot_keys) {
            keys.merge(more);
        }
        if let Some((sum, more)) = self.slots.as_mut().zip(slots) {
            sum.merge(more);
        }
        self.commands.merge(&commands);
        for (code, replies) in errors.iter() {
            self.errors.count_many(code, replies);
        }
        self.log.merge(log);
        self.latency.merge(&latency);
        let sum = &mut self.keyspace;
        sum.expired += keyspace.expired;
        sum.expired_fields += keyspace.expired_fields;
        sum.expired_fields_active += keyspace.expired_fields_active;
        sum.evicted += keyspace.evicted;
        sum.hits += keyspace.hits;
        sum.misses += keyspace.misses;
        sum.expiry_time_cap_reached += keyspace.expiry_time_cap_reached;
        sum.expiry_time += keyspace.expiry_time;
        let sum = &mut self.meter.batches;
        sum.count += batches.count;
        sum.took += batches.took;
        self.secondary_batches += batches.count;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use almandine_catalog::params::Params;
    use almandine_storage::Layout;

    use super::*;
    use crate::commands::table;
    use crate::stats::latency;

    #[test]
    fn delta_is_merged_exactly_once() {
        let params = Params {
            latency_monitor_threshold: 5,
            ..Params::default()
        };
        let get = table::index().find(b"get").expect("GET exists");
        let mut dbs = Databases::new(1, Layout::Single, 1);
        let (mut one, mut other) = (
            Stats::new(&params, table::index()),
            Stats::new(&params, table::index()),
        );
        for stats in [&mut one, &mut other] {
            stats.commands.record(get, 3, Duration::from_micros(2));
            stats.commands.failed(get);
            stats.errors.count("WRONGTYPE");
            stats.keyspace.expired = 2;
            stats.meter.batches.count = 5;
            let took = Duration::from_millis(9);
            stats.latency.record(latency::COMMAND, took, 1000);
        }
        assert!(dbs[0].get(b"none").is_none());
        let delta = other.take_delta(&mut dbs, 7);
        assert!(!delta.is_empty());
        assert_eq!(delta.changes(), 7);
        one.merge(delta);
        let empty = other.take_delta(&mut dbs, 0);
        assert!(empty.is_empty());
        one.merge(empty);
        let row = one.commands.row(get);
        assert_eq!((row.calls, row.micros(), row.failed), (6, 12, 2));
        let distribution = row.distribution().expect("latency was tracked");
        assert_eq!(distribution.calls, 6);
        assert_eq!(one.commands.calls(), 6);
        assert_eq!(one.errors.iter().collect::<Vec<_>>(), [("WRONGTYPE", 2)]);
        assert_eq!((one.keyspace.expired, one.keyspace.misses), (4, 1));
        assert_eq!((one.meter.batches.count, one.secondary_batches), (10, 5));
        let series = one.latency.series(b"command").expect("event was recorded");
        assert_eq!(series.samples().len(), 1);
    }
}
