//! The cold values that a probe needs, so that they can be read beforehand. Comparing them does not thaw their keys.

use almandine_storage::keyspace::tier::{Cold, Reads, Window};
use almandine_storage::{AnyKey, Stored, StoredKey, Value};

use super::{Answer, Dataset, Probe};

/// What one link has read for its current probe.
#[derive(Debug, Default)]
pub struct ColdValues {
    pub reads: Reads,
    /// The last decoded value, because a large one takes many probes.
    decoded: Option<(Cold, Value)>,
    /// The copy of the last compressed value.
    expanded: Option<Value>,
}

impl ColdValues {
    /// Starts reading `wanted`, and forgets all others.
    pub fn request(&mut self, wanted: &[Cold]) {
        self.decoded.take_if(|(cold, _)| !wanted.contains(cold));
        self.reads.request(wanted);
    }

    /// Returns the key with its value in memory, or `None` if that is unreadable.
    pub(crate) fn thawed<'a>(&'a mut self, entry: AnyKey<'a>) -> Option<StoredKey<'a>> {
        let cold = match entry.value {
            Stored::Warm(value) => return Some(entry.with(value)),
            Stored::Compressed(compressed) => {
                let value = self.expanded.insert(compressed.expand());
                return Some(entry.with(value.as_value_ref()));
            }
            Stored::Cold(cold) => cold,
        };
        if self.decoded.as_ref().is_none_or(|(last, _)| last != cold) {
            self.decoded = self
                .reads
                .value(cold)
                .ok()
                .map(|value| (cold.clone(), value));
        }
        Some(entry.with(self.decoded.as_ref()?.1.as_value_ref()))
    }
}

/// The cost of a cold value in a scan, which must be known before it is read.
pub(super) fn cost(entry: AnyKey<'_>) -> Option<usize> {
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
                    .and_then(|(.., db)| db.tables.cold(key).cloned()),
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
