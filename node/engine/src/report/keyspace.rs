//! INFO keyspace: how many keys there are, and how long they live.

use almandine_storage::{Db, Rng};

use super::Source;
use super::fields::{Fields, Value};
use crate::cluster::spread::Holding;

/// Keys with a time to live that are looked at in a database for estimates.
const TTL_SAMPLES: usize = 32;

/// The databases that have keys, by number.
#[derive(Debug, Clone, Default)]
pub struct Keyspace(pub Vec<Database>);

/// See [`Keyspace`].
#[derive(Debug, Clone, Copy)]
pub struct Database {
    /// Its number.
    pub number: usize,
    /// Keys.
    pub keys: u64,
    /// Those of them with a time to live.
    pub expires: u64,
    /// Mean time that some of these have left, milliseconds.
    pub mean_ttl_ms: i64,
    /// Hashes with fields that have a time to live.
    pub timed_keys: u64,
}

impl Keyspace {
    /// How it is now.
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

    /// As INFO shows them.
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

/// The mean time to live of some keys, milliseconds; as in Redis, an estimate.
fn mean_ttl(db: &Db, rng: &mut Rng, now_ms: i64) -> i64 {
    let left = sampled_ends(db, rng).map(|at| (at - now_ms).max(0));
    let (sum, count) = left.fold((0i128, 0), |(sum, count), ttl| {
        (sum + i128::from(ttl), count + 1)
    });
    i64::try_from(sum / count.max(1)).unwrap_or(i64::MAX)
}

/// When the time of some keys is up, Unix time in milliseconds; one key may be drawn twice.
pub(super) fn sampled_ends(db: &Db, rng: &mut Rng) -> impl Iterator<Item = i64> {
    std::iter::from_fn(|| db.candidate(rng, true)?.expire_at()).take(TTL_SAMPLES)
}

/// What all shards together hold of a database.
pub(super) fn held(source: &Source<'_>, number: usize) -> Holding {
    let first = Holding::of(&source.dbs[number]);
    match number {
        0 => first + source.shared.node.spread.held(),
        _ => first,
    }
}
