//! The primary's side: answers a probe. It keeps no state between probes.

use almandine_storage::Usage;
use almandine_storage::keyspace::digest;

use super::cold::{self, ColdValues};
use super::scan::STEP_COST;
use super::{Answer, Dataset, Probe, Summary};

/// A value that costs more is compared in parts.
pub(super) const VALUE_COST_MAX: usize = STEP_COST / 2;
/// A key that has been idle for this long is not hot.
const HOT_IDLE_MAX_S: u64 = 3600;

impl Probe {
    pub fn answer(&self, dataset: &Dataset<'_>, values: &mut ColdValues) -> Answer {
        match self {
            Probe::Summary => Answer::Summary(Summary::of(dataset)),
            Probe::Scan(from) => {
                let mut keys = Vec::new();
                let step = dataset.scan(*from, |entry| {
                    let complete = values
                        .thawed(entry)
                        .and_then(|entry| digest::complete(entry, VALUE_COST_MAX));
                    keys.push((entry.key.to_vec(), complete));
                    cold::cost(entry).unwrap_or(complete.map_or(VALUE_COST_MAX, |it| it.cost))
                });
                step.map_or(Answer::Nothing, |step| Answer::Keys { step, keys })
            }
            Probe::Part { db_id, key, at } => {
                let db = dataset.db_from(*db_id).filter(|(_, id, _)| id == db_id);
                let found = db.and_then(|(index, _, db)| Some((index, db.stored(key)?)));
                found.map_or(Answer::Nothing, |(db, entry)| Answer::Part {
                    db,
                    // The default matches no readable value.
                    part: values
                        .thawed(entry)
                        .map(|entry| digest::part(entry, at, STEP_COST))
                        .unwrap_or_default(),
                })
            }
            Probe::Hot(from) => {
                let mut keys = Vec::new();
                let step = dataset.scan(*from, |entry| {
                    if entry.value.as_cold().is_none()
                        && !matches!(entry.usage, Usage::Idle(HOT_IDLE_MAX_S..))
                    {
                        keys.push((entry.key.to_vec(), entry.usage));
                    }
                    0
                });
                Answer::Hot {
                    db: step.map_or(0, |it| it.db),
                    next: step.and_then(|it| it.next),
                    keys,
                }
            }
            Probe::Exist { db, keys } => {
                let exists = |key: &Vec<u8>| dataset.find(*db, key).is_some();
                Answer::Exist(keys.iter().map(exists).collect())
            }
        }
    }
}
