//! The cold values that a probe needs, so that they can be read beforehand. Comparing them does not thaw their keys.

use almandine_storage::StoredKey;
use almandine_storage::tier::{Cold, Reads, Window};

use super::{Answer, Dataset, Probe};

/// Calls `digest` with the value in memory. An unreadable value gets a digest that differs.
pub(super) fn thawed<T>(
    entry: StoredKey<'_>,
    reads: &Reads,
    digest: impl Fn(StoredKey<'_>) -> T,
) -> T {
    entry
        .with_value(reads, &digest)
        .unwrap_or_else(|_| digest(entry))
}

/// The cost of a cold value in a scan, which must be known before it is read.
pub(super) fn cost(entry: StoredKey<'_>) -> Option<usize> {
    entry.value.as_cold().map(|cold| 4 * cold.size())
}

impl Probe {
    pub fn cold_values(&self, dataset: &Dataset<'_>) -> Vec<Cold> {
        let mut found = Vec::new();
        match self {
            Probe::Scan(from) => {
                dataset.scan(*from, |entry| {
                    found.extend(entry.value.as_cold().cloned());
                    cost(entry).unwrap_or(0)
                });
            }
            Probe::Part { db_id, key, .. } => found.extend(
                dataset
                    .db_from(*db_id)
                    .and_then(|(.., db)| db.cold(key).cloned()),
            ),
            Probe::Summary | Probe::Exist { .. } | Probe::Hot(_) => {}
        }
        found
    }
}

impl Answer {
    pub fn cold_values(&self, probe: Option<&Probe>, dataset: &Dataset<'_>) -> Vec<Cold> {
        let cold = |db: u64, key: &[u8]| dataset.find(db, key)?.value.as_cold().cloned();
        match (self, probe) {
            (Answer::Keys { step, keys }, _) => keys
                .iter()
                .filter_map(|(key, digest)| digest.and_then(|_| cold(step.db, key)))
                .collect(),
            (Answer::Part { db, .. }, Some(Probe::Part { key, .. })) => {
                Vec::from_iter(cold(*db, key))
            }
            (Answer::Hot { db, keys, .. }, _) => {
                let mut window = Window::default();
                let hotter = keys.iter().filter_map(|(key, usage)| {
                    cold(*db, key).filter(|_| dataset.dbs[*db as usize].is_hotter(key, *usage))
                });
                hotter.take_while(|it| window.admit(it)).collect()
            }
            _ => Vec::new(),
        }
    }
}
