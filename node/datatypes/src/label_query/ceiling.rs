//! Keeps a query well below `cluster-stall-timeout`. The ordinary work limit grows with the data, of which one filter can
//! select all. Also bounds the memory of the samples that a query has decoded.

use std::time::{Duration, Instant};

use almandine_catalog::CommandError;

use super::Match;
use super::filter::size_of_labels;
use crate::CommandResult;
use crate::time_series::Rows;

/// The steps per millisecond of the timeout. A shorter timeout than the default does not lower the ceiling.
const STEPS_PER_MS: usize = 300_000;
const TIMEOUT_MIN_MS: u64 = 7000;
/// The steps for testing a series, and for looking up, sorting and returning a match.
pub(super) const CANDIDATE_STEPS: usize = 128;
pub(super) const MATCH_STEPS: usize = 1536;
/// The steps for decoding a sample, and for each aggregation of it.
pub(super) const SAMPLE_STEPS: usize = 5;
const VALUE_STEPS: usize = 128;

const EXCEEDED: CommandError = CommandError::new(
    "ERR work limit exceeded: the label query covers too many series or samples; narrow its filter or range, or raise cluster-stall-timeout",
);

/// The work of one node on a part of a query.
#[derive(Debug, Clone)]
pub struct Ceiling {
    steps_max: usize,
    /// Steps cannot predict a disk.
    tier_timeout: Duration,
    spent: usize,
    first_cold_read: Option<Instant>,
    /// What further samples may take, by their shortest encoding in a reply.
    sample_bytes: usize,
}

impl Ceiling {
    /// A timeout of 0 sets no ceiling on the work.
    pub fn new(stall_timeout_ms: u64, sample_bytes: usize) -> Ceiling {
        let timeout_ms = match stall_timeout_ms {
            0 => u64::MAX,
            ms => ms.max(TIMEOUT_MIN_MS),
        };
        Ceiling {
            steps_max: (timeout_ms as usize).saturating_mul(STEPS_PER_MS),
            tier_timeout: Duration::from_millis(timeout_ms / 2),
            spent: 0,
            first_cold_read: None,
            sample_bytes,
        }
    }

    /// Returns a number of rows of `width` values that no result can have.
    pub(super) fn too_many_rows(&self, width: usize) -> usize {
        let values = self.steps_max / VALUE_STEPS + 1;
        values
            .div_ceil(width)
            .min(Rows::too_many_for(self.sample_bytes, width))
    }

    pub(super) fn spend(&mut self, steps: usize) -> CommandResult {
        self.spent = self.spent.saturating_add(steps);
        (self.spent <= self.steps_max).then_some(()).ok_or(EXCEEDED)
    }

    pub(super) fn admit_cold_read(&mut self) -> CommandResult {
        let first = self.first_cold_read.get_or_insert_with(Instant::now);
        (first.elapsed() < self.tier_timeout)
            .then_some(())
            .ok_or(EXCEEDED)
    }

    pub(super) fn spend_on_values(&mut self, series: &Match) -> CommandResult {
        let left = self.sample_bytes.checked_sub(series.rows.reply_bytes_min());
        self.sample_bytes = left.ok_or(CommandError::REPLY_TOO_LARGE)?;
        self.spend(series.rows.values.len() * VALUE_STEPS)
    }

    /// Counts a match from any shard on the node that replies.
    pub fn admit(&mut self, series: &Match) -> CommandResult {
        self.spend(MATCH_STEPS + series.key.len() + size_of_labels(&series.labels))?;
        self.spend_on_values(series)
    }
}
