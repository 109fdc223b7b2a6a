//! The replica's side of a comparison of all keys.
//!
//! The primary scans its keys and sends their digests, and those of large values in parts. Then the summaries are
//! compared. If anything differs, the replica may also have keys that the primary lacks, so it scans for those.

use almandine_cluster::slot::SlotSet;
use almandine_storage::keyspace::digest::{self, Complete, Position};

use super::answer::VALUE_COST_MAX;
use super::cold::ColdValues;
use super::scan::{Cursor, STEP_COST, Step};
use super::{Answer, Dataset, Malformed, Probe, Summary};

/// How many differing keys are named.
const SAMPLES_MAX: usize = 20;
/// Longer keys are truncated in the samples.
const SAMPLE_BYTES_MAX: usize = 256;

/// A key that differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub db: u64,
    pub key: Vec<u8>,
    /// `missing` or `extra` on the replica, or `changed`.
    pub kind: &'static str,
}

/// What a [`Run`] has found.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The keys of the primary that were compared.
    pub keys: u64,
    pub differing_keys: u64,
    /// The slots of all differing keys.
    pub slots: SlotSet,
    /// The first few of them.
    pub samples: Vec<Difference>,
    pub libraries_differ: bool,
    /// Whether the key counts were equal after the scan. They also include expired keys.
    pub has_same_counts: bool,
}

impl Findings {
    /// Describes the differences, if there are any.
    pub fn reason(&self) -> Option<String> {
        match (self.differing_keys, self.libraries_differ) {
            (0, false) => None,
            (0, true) => Some("the function libraries differ from the primary's".to_owned()),
            (1, _) => Some("1 key differs from the primary's".to_owned()),
            (count, _) => Some(format!("{count} keys differ from the primary's")),
        }
    }

    fn add(&mut self, dataset: &Dataset<'_>, db: u64, key: &[u8], kind: &'static str) {
        self.differing_keys += 1;
        self.slots.insert(dataset.slot(db, key));
        if self.samples.len() < SAMPLES_MAX {
            let key = key[..key.len().min(SAMPLE_BYTES_MAX)].to_vec();
            self.samples.push(Difference { db, key, kind });
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    PrimaryKeys(Cursor),
    Summary,
    OwnKeys(Cursor),
    Done,
}

/// One comparison of all keys.
#[derive(Debug)]
pub struct Run {
    stage: Stage,
    /// The next part of each large value that the last scan step has found.
    parts: Vec<Probe>,
    findings: Findings,
}

impl Default for Run {
    fn default() -> Self {
        Run {
            stage: Stage::PrimaryKeys(Cursor::default()),
            parts: Vec::new(),
            findings: Findings::default(),
        }
    }
}

impl Run {
    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Returns the probe whose answer [`Run::compare`] expects, or `None` when the run is complete.
    pub fn next_probe(&mut self, dataset: &Dataset<'_>) -> Option<Probe> {
        self.parts.pop().or_else(|| match self.stage {
            Stage::PrimaryKeys(from) => Some(Probe::Scan(from)),
            Stage::Summary => Some(Probe::Summary),
            Stage::OwnKeys(from) => {
                let mut keys = Vec::new();
                let step = dataset.scan(from, |entry| {
                    keys.push(entry.key.to_vec());
                    0
                })?;
                self.stage = step.next.map_or(Stage::Done, Stage::OwnKeys);
                Some(Probe::Exist { db: step.db, keys })
            }
            Stage::Done => None,
        })
    }

    /// Compares `dataset` with an answer from the same offset.
    ///
    /// # Errors
    /// The answer does not fit the probe.
    pub fn compare(
        &mut self,
        probe: Probe,
        answer: Answer,
        dataset: &Dataset<'_>,
        values: &mut ColdValues,
    ) -> Result<(), Malformed> {
        match (probe, answer) {
            (Probe::Scan(_), Answer::Nothing) => self.stage = Stage::Summary,
            (Probe::Scan(_), Answer::Keys { step, keys }) => {
                self.compare_keys(step, keys, dataset, values)
            }
            // The key has been deleted since the scan.
            (Probe::Part { .. }, Answer::Nothing) => {}
            (Probe::Part { db_id, key, at }, Answer::Part { db, part }) => {
                match dataset.find(db, &key) {
                    None => self.findings.add(dataset, db, &key, "missing"),
                    Some(entry)
                        if !values.thawed(entry).is_some_and(|entry| {
                            digest::has_part(entry, &at, STEP_COST, &part)
                        }) =>
                    {
                        self.findings.add(dataset, db, &key, "changed");
                    }
                    Some(_) => {
                        let next = part.next.map(|at| Probe::Part { db_id, key, at });
                        self.parts.extend(next);
                    }
                }
            }
            (Probe::Summary, Answer::Summary(primary)) => self.compare_summary(&primary, dataset),
            (Probe::Exist { db, keys }, Answer::Exist(exist)) if exist.len() == keys.len() => {
                for (key, exists) in keys.iter().zip(exist) {
                    if !exists && dataset.find(db, key).is_some() {
                        self.findings.add(dataset, db, key, "extra");
                    }
                }
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    fn compare_keys(
        &mut self,
        step: Step,
        keys: Vec<(Vec<u8>, Option<Complete>)>,
        dataset: &Dataset<'_>,
        values: &mut ColdValues,
    ) {
        self.stage = step.next.map_or(Stage::Summary, Stage::PrimaryKeys);
        self.findings.keys += keys.len() as u64;
        for (key, theirs) in keys {
            match (dataset.find(step.db, &key), theirs) {
                (None, _) => self.findings.add(dataset, step.db, &key, "missing"),
                // An equal value has an equal cost, so the replica does no more work than the primary did.
                (Some(entry), Some(Complete { cost, .. })) => {
                    if values
                        .thawed(entry)
                        .and_then(|entry| digest::complete(entry, cost.min(VALUE_COST_MAX)))
                        != theirs
                    {
                        self.findings.add(dataset, step.db, &key, "changed");
                    }
                }
                (Some(_), None) => self.parts.push(Probe::Part {
                    db_id: step.db_id,
                    key,
                    at: Position::default(),
                }),
            }
        }
    }

    fn compare_summary(&mut self, primary: &Summary, dataset: &Dataset<'_>) {
        let (own, findings) = (Summary::of(dataset), &mut self.findings);
        findings.libraries_differ = own.libraries != primary.libraries;
        findings.has_same_counts = own.has_same_counts(primary);
        self.stage = if findings.has_same_counts && findings.differing_keys == 0 {
            Stage::Done
        } else {
            Stage::OwnKeys(Cursor::default())
        };
    }
}
