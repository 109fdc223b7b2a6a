//! INFO keyspace: key counts and TTLs.

use almandine_cluster::topology::Homes;
use almandine_storage::{Db, Rng};

use super::Source;
use super::fields::{Fields, Value};
use crate::stats::databases::DatabaseActivity;

/// The non-empty databases, in order.
#[derive(Debug, Clone, Default)]
pub struct Keyspace(pub Vec<Database>);

/// Statistics of one database.
#[derive(Debug, Clone, Copy)]
pub struct Database {
    pub number: usize,
    pub keys: u64,
    /// Keys with a TTL.
    pub expires: u64,
    /// Mean remaining TTL, estimated from a sample.
    pub mean_ttl_ms: i64,
    /// Hashes that have fields with a TTL.
    pub keys_with_field_ttls: u64,
}

impl Keyspace {
    pub fn collect(source: &mut Source<'_>) -> Keyspace {
        let mut databases = Vec::new();
        for (number, db) in source.dbs.iter().enumerate() {
            if db.tables.visible_len() > 0 {
                databases.push(Database {
                    number,
                    keys: db.tables.visible_len() as u64,
                    expires: db.expires() as u64,
                    mean_ttl_ms: mean_ttl(db, source.rng, source.now_ms),
                    keys_with_field_ttls: db.field_expiry.len() as u64,
                });
            }
        }
        Keyspace(databases)
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        for db in &self.0 {
            let text = format_args!(
                "keys={},expires={},avg_ttl={},subexpiry={}",
                db.keys, db.expires, db.mean_ttl_ms, db.keys_with_field_ttls
            );
            out.field(&format!("db{}", db.number), Value::Formatted(text));
        }
    }
}

/// The databases of a cluster that has several, or a whole one.
#[derive(Debug, Clone)]
pub struct ClusterDatabases {
    pub count: usize,
    pub homes: Homes,
    pub changing: Option<usize>,
    pub activity: DatabaseActivity,
    /// The lowest Raft ID in this node's shard. Of otherwise equal shards, the planner removes the one with the highest.
    seniority: Option<u64>,
}

impl ClusterDatabases {
    pub fn collect(source: &Source<'_>) -> Option<ClusterDatabases> {
        let view = source.shared.cluster_view?;
        let databases = view.topology.databases();
        let members = view.topology.members().values();
        let in_shard = members.filter(|member| Some(member.shard) == view.shard_id());
        let (count, homes, changing) = (
            databases.count(),
            databases.homes().clone(),
            databases.closed(),
        );
        (count > 1 || !homes.is_empty() || changing.is_some()).then(|| ClusterDatabases {
            count,
            homes,
            changing,
            seniority: in_shard.map(|member| member.raft_id).min(),
            activity: source.stats.databases.clone(),
        })
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        let used = (0..self.count)
            .map(|db| (db, self.activity.get(db).requests_per_second))
            .filter(|it| it.1 > 0);
        let requests = Vec::from_iter(used.map(|(db, count)| format!("{db}={count}"))).join(",");
        out.field(
            "cluster_databases",
            Value::Formatted(format_args!("{}", self.count)),
        );
        out.field(
            "cluster_whole_databases",
            Value::Formatted(format_args!("{}", self.homes)),
        );
        if let Some(seniority) = self.seniority {
            out.number("cluster_shard_seniority", seniority);
        }
        if let Some(db) = self.changing {
            out.field(
                "cluster_changing_database",
                Value::Formatted(format_args!("{db}")),
            );
        }
        out.field(
            "cluster_database_requests_per_sec",
            Value::Formatted(format_args!("{requests}")),
        );
    }
}

/// Estimates the mean TTL in milliseconds from a sample, as Redis does.
fn mean_ttl(db: &Db, rng: &mut Rng, now_ms: i64) -> i64 {
    let left = db
        .sampler()
        .expiry_times(rng, 32)
        .map(|at| (at - now_ms).max(0));
    let (sum, count) = left.fold((0i128, 0), |(sum, count), ttl| {
        (sum + i128::from(ttl), count + 1)
    });
    i64::try_from(sum / count.max(1)).unwrap_or(i64::MAX)
}
