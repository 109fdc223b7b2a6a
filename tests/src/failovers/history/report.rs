//! The counts and findings of a linearizability test.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use super::Action;
use super::operation::{Histories, Operation, Outcome};

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    pub seed: u64,
    pub rounds: usize,
    /// How often each action was applied.
    pub actions: BTreeMap<Action, usize>,
    /// Completed operations, by kind of request.
    pub completed: BTreeMap<&'static str, usize>,
    /// Operations that got an error other than UNCERTAIN.
    pub refused: usize,
    /// Operations that got UNCERTAIN or no reply.
    pub indeterminate: usize,
    pub acknowledged_writes: usize,
    /// Acknowledged writes that were missing at the end of their round.
    pub lost_writes: usize,
    /// Histories that are not linearizable.
    pub anomalies: usize,
    /// Why the run could not continue: no recovery, an impossible reply, or no verdict from the checker.
    pub failure: Option<String>,
    /// The directory with the evidence of the failure, or else of the first anomaly.
    pub evidence: Option<PathBuf>,
}

impl Report {
    pub(super) fn new(seed: u64) -> Report {
        Report {
            seed,
            ..Report::default()
        }
    }

    /// Whether the run was completed and every history is linearizable.
    pub fn is_linearizable(&self) -> bool {
        self.failure.is_none() && self.anomalies == 0 && self.lost_writes == 0
    }

    /// Adds the operations of a round.
    pub(super) fn count_operations(&mut self, histories: &Histories) {
        for operation in histories.values().flatten() {
            let name = operation.request.name();
            match operation.outcome {
                Outcome::Completed(_) => *self.completed.entry(name).or_default() += 1,
                Outcome::Refused => self.refused += 1,
                Outcome::Indeterminate => self.indeterminate += 1,
            }
            self.acknowledged_writes += usize::from(operation.is_acknowledged_write());
        }
    }

    /// Adds and returns the number of acknowledged writes that the final reads of a round do not show.
    pub(super) fn count_lost_writes(&mut self, histories: &Histories) -> usize {
        let lost_in = |history: &Vec<Operation>| {
            let last = history.last()?.observation()?;
            Some(history.iter().filter(|it| it.is_lost(last)).count())
        };
        let lost = histories.values().filter_map(lost_in).sum();
        self.lost_writes += lost;
        lost
    }
}

fn list(counts: &BTreeMap<impl fmt::Display, usize>) -> String {
    let counts = counts.iter().map(|(name, count)| format!("{name} {count}"));
    counts.collect::<Vec<_>>().join(", ")
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed:       {}", self.seed)?;
        writeln!(f, "rounds:     {} ({})", self.rounds, list(&self.actions))?;
        writeln!(
            f,
            "operations: {} completed ({}), {} refused, {} indeterminate",
            self.completed.values().sum::<usize>(),
            list(&self.completed),
            self.refused,
            self.indeterminate,
        )?;
        let (acknowledged, lost) = (self.acknowledged_writes, self.lost_writes);
        writeln!(f, "writes:     {acknowledged} acknowledged, {lost} lost")?;
        write!(f, "anomalies:  {}", self.anomalies)?;
        if let Some(failure) = &self.failure {
            write!(f, "\nfailure:    {failure}")?;
        }
        if let Some(evidence) = &self.evidence {
            write!(f, "\nevidence:   {}", evidence.display())?;
        }
        Ok(())
    }
}
