//! INFO databases: the size, the settings and the counters of each database.

use almandine_catalog::params::Policy;
use almandine_catalog::params::kind::Keywords;

use super::Source;
use super::fields::{Fields, Value};
use crate::stats::databases::Activity;

/// The databases that have keys, settings or counts, in order.
#[derive(Debug, Clone, Default)]
pub struct DatabaseUsages {
    pub all: Vec<DatabaseUsage>,
    /// Whether the sizes are being measured, and may be out of date until then.
    is_measuring: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct DatabaseUsage {
    pub number: usize,
    pub bytes: u64,
    /// This node's share of the limit, or 0.
    pub limit: u64,
    pub policy: Policy,
    pub activity: Activity,
}

impl DatabaseUsages {
    pub fn collect(source: &mut Source<'_>) -> DatabaseUsages {
        let (stats, params) = (&mut *source.stats, source.shared.params);
        stats.collect_lookups(source.dbs);
        stats.sizes.request(source.dbs);
        let mut all = Vec::new();
        for (number, db) in source.dbs.iter().enumerate() {
            let usage = DatabaseUsage {
                number,
                bytes: db.bytes() as u64,
                limit: db.limit().unwrap_or(0) as u64,
                policy: params.policy_of(number),
                activity: stats.databases.get(number),
            };
            let counts = usage.activity.evicted + usage.activity.hits + usage.activity.misses;
            let has_policy = params.database_maxmemory_policy.contains_key(&number);
            if usage.bytes > 0 || usage.limit > 0 || counts > 0 || has_policy {
                all.push(usage);
            }
        }
        let is_measuring = stats.sizes.is_running();
        DatabaseUsages { all, is_measuring }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        out.number("database_scan_in_progress", self.is_measuring.into());
        for db in &self.all {
            let Activity {
                evicted,
                hits,
                misses,
                ..
            } = db.activity;
            let text = format_args!(
                "used_memory={},maxmemory={},maxmemory_policy={},evicted_keys={evicted},keyspace_hits={hits},keyspace_misses={misses}",
                db.bytes,
                db.limit,
                db.policy.keyword()
            );
            out.field(&format!("database_{}", db.number), Value::Formatted(text));
        }
    }
}
