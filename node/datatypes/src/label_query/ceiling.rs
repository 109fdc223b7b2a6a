//! Keeps a query well below `cluster-stall-timeout`. The ordinary work limit grows with the data, of which one filter can
//! select all.

use std::time::{Duration, Instant};

use almandine_catalog::CommandError;

use super::Match;
use super::filter::size_of_labels;
use crate::CommandResult;

const STEPS_MAX: usize = 1 << 31;
/// The steps for testing a series, and for looking up, sorting and returning a match.
pub(super) const CANDIDATE_STEPS: usize = 128;
pub(super) const MATCH_STEPS: usize = 1536;
/// The steps for decoding a sample, and for each aggregation of it.
pub(super) const SAMPLE_STEPS: usize = 5;
const VALUE_STEPS: usize = 128;
/// No result can have this many values.
pub(super) const TOO_MANY_VALUES: usize = STEPS_MAX / VALUE_STEPS + 1;
/// Steps cannot predict a disk.
const TIER_TIMEOUT: Duration = Duration::from_secs(2);

const EXCEEDED: CommandError = CommandError::new(
    "ERR work limit exceeded: the label query covers too many series or samples; narrow its filter or range",
);

/// The work of one node on a part of a query.
#[derive(Debug, Clone, Default)]
pub struct Ceiling {
    spent: usize,
    first_cold_read: Option<Instant>,
}

impl Ceiling {
    pub(super) fn spend(&mut self, steps: usize) -> CommandResult {
        self.spent = self.spent.saturating_add(steps);
        (self.spent <= STEPS_MAX).then_some(()).ok_or(EXCEEDED)
    }

    pub(super) fn admit_cold_read(&mut self) -> CommandResult {
        let first = self.first_cold_read.get_or_insert_with(Instant::now);
        (first.elapsed() < TIER_TIMEOUT)
            .then_some(())
            .ok_or(EXCEEDED)
    }

    pub(super) fn spend_on_values(&mut self, series: &Match) -> CommandResult {
        self.spend(series.rows.values.len() * VALUE_STEPS)
    }

    /// Counts a match from any shard on the node that replies.
    pub fn admit(&mut self, series: &Match) -> CommandResult {
        self.spend(MATCH_STEPS + series.key.len() + size_of_labels(&series.labels))?;
        self.spend_on_values(series)
    }
}
