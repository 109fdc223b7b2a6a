//! INFO keyspace: key counts and TTLs.

use almandine_storage::{Db, Rng};

use super::Source;
use super::fields::{Fields, Value};
use crate::cluster::spread::Holding;

/// Number of keys with a TTL sampled per database.
const TTL_SAMPLES: usize = 32;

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
    pub timed_keys: u64,
}

impl Keyspace {
    pub fn take(source: &mut Source<'_>) -> Keyspace {
        let mut databases = Vec::new();
        for number in 0..source.dbs.count() {
            let held = held(source, number);
            if held.keys > 0 {
                databases.push(Database {
                    number,
                    keys: held.keys,
                    expires: held.expires,
                    mean_ttl_ms: mean_ttl(&source.dbs[number], source.rng, source.now_ms),
                    timed_keys: held.timed_keys,
                });
            }
        }
        Keyspace(databases)
    }

    /// Writes the INFO fields.
    pub fn fields(&self, to: &mut dyn Fields) {
        for db in &self.0 {
            let text = format_args!(
                "keys={},expires={},avg_ttl={},subexpiry={}",
                db.keys, db.expires, db.mean_ttl_ms, db.timed_keys
            );
            to.field(&format!("db{}", db.number), Value::Composed(text));
        }
    }
}

impl std::ops::Sub for Holding {
    type Output = Holding;

    fn sub(self, other: Holding) -> Holding {
        Holding {
            keys: self.keys - other.keys,
            expires: self.expires - other.expires,
            timed_keys: self.timed_keys - other.timed_keys,
            tables: self.tables - other.tables,
        }
    }
}

/// Estimates the mean TTL in milliseconds from a sample, as Redis does.
fn mean_ttl(db: &Db, rng: &mut Rng, now_ms: i64) -> i64 {
    let left = sampled_ends(db, rng).map(|at| (at - now_ms).max(0));
    let (sum, count) = left.fold((0i128, 0), |(sum, count), ttl| {
        (sum + i128::from(ttl), count + 1)
    });
    i64::try_from(sum / count.max(1)).unwrap_or(i64::MAX)
}

/// Samples expiry times in Unix milliseconds, with replacement.
pub(super) fn sampled_ends(db: &Db, rng: &mut Rng) -> impl Iterator<Item = i64> {
    std::iter::from_fn(|| db.candidate(rng, true)?.expire_at()).take(TTL_SAMPLES)
}

/// Returns the size of a database summed over all shards.
pub(super) fn held(source: &Source<'_>, number: usize) -> Holding {
    let first = Holding::of(&source.dbs[number]);
    match number {
        0 => first + source.shared.node.spread.held(),
        _ => first,
    }
}
