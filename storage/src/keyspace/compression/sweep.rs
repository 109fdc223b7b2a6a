//! Sweeps the keys for values to compress, in short steps.

use super::compressor::{Compressor, Effort};
use super::{Reach, Swept};
use crate::Db;

/// The keys and buckets that one step visits, usually and after a whole sweep has gained nothing.
const VISITS_MAX: usize = 1024;
const VISITS_WHEN_EXHAUSTED: usize = 32;
/// A step also ends after it has encoded this many bytes.
const STEP_BYTES: usize = 8 << 10;
/// Saving this many bytes pays for one visit. Under pressure, about one value in a hundred then stays plain.
const SAVED_PER_VISIT: usize = 2;
/// Encoding this many bytes takes about as long as a visit.
const ENCODED_PER_VISIT: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Position {
    db: usize,
    cursor: u64,
    /// The entries of that bucket that the last step has dealt with, before it ran out of time.
    done: usize,
}

impl Position {
    pub(super) fn sweep_idle(&mut self, compressor: &mut Compressor, dbs: &mut [Db]) -> Swept {
        compressor.start_training_if_due(dbs[0].mode.now_ms());
        if compressor.trainer.is_pending() {
            return Swept::AwaitsTraining;
        }
        if !compressor.can_compress() && !compressor.trainer.is_sampling() {
            return Swept::Finished;
        }
        let mut effort = Effort::default();
        let has_wrapped = self.advance(compressor, dbs, Reach::Idle, VISITS_MAX, &mut effort);
        // The values that were only sampled have yet to be compressed, so the sweep goes on.
        if has_wrapped && !compressor.trainer.is_under_way() {
            Swept::Finished
        } else if effort.saved_bytes > 0 {
            Swept::Saved
        } else {
            Swept::Searching
        }
    }

    /// Returns whether it has passed the last key.
    fn advance(
        &mut self,
        compressor: &mut Compressor,
        dbs: &mut [Db],
        reach: Reach,
        visits_max: usize,
        effort: &mut Effort,
    ) -> bool {
        while effort.visits < visits_max && effort.encoded_bytes < STEP_BYTES {
            let (mut index, mut is_cut_short) = (0, false);
            let next = dbs[self.db].replace_in_bucket(self.cursor, &mut |entry, access| {
                index += 1;
                if index <= self.done {
                    return None;
                }
                if effort.encoded_bytes >= STEP_BYTES {
                    is_cut_short = true;
                    return None;
                }
                self.done = index;
                effort.visits += 1;
                compressor.shrink(entry, reach, access, effort)
            });
            effort.visits += 1;
            if is_cut_short {
                break;
            }
            (self.cursor, self.done) = (next, 0);
            if next == 0 {
                self.db = (self.db + 1) % dbs.len();
            }
            if next == 0 && self.db == 0 {
                compressor.trainer.record_wrap(dbs[0].mode.now_ms());
                return true;
            }
        }
        false
    }
}

/// A sweep that frees memory for a write. It gives up once it costs more than it gains.
#[derive(Debug, Default)]
pub(super) struct Search {
    position: Position,
    /// Visits that have not paid off.
    debt: usize,
    /// The calls that do nothing, after an exhausted search has spent time on values that do not shrink.
    skips: usize,
    has_started: bool,
}

impl Search {
    /// Lets the search pass all keys once more before it gives up.
    pub(super) fn resume(&mut self) {
        self.debt = 0;
        self.skips = 0;
    }

    pub(super) fn step(&mut self, compressor: &mut Compressor, dbs: &mut [Db]) -> Swept {
        if !self.has_started {
            self.has_started = true;
            compressor.trainer.hurry();
        }
        compressor.start_training_if_due(dbs[0].mode.now_ms());
        // Without any dictionary, a write waits for one attempt to make one. It does not wait for each retry.
        let awaits_dictionary = !compressor.can_compress() && compressor.trainer.is_awaited();
        if awaits_dictionary && compressor.trainer.is_pending() {
            return Swept::AwaitsTraining;
        }
        if !compressor.can_compress() && !compressor.trainer.is_sampling() {
            return Swept::Finished;
        }
        if self.skips > 0 && !awaits_dictionary {
            self.skips -= 1;
            return Swept::Finished;
        }
        // A sweep visits each key, and fewer buckets than keys.
        let debt_max = 2 * dbs.iter().map(|db| db.len() + 1).sum::<usize>();
        let visits_max = debt_max
            .saturating_sub(self.debt)
            .clamp(VISITS_WHEN_EXHAUSTED, VISITS_MAX);
        let mut effort = Effort::default();
        self.position
            .advance(compressor, dbs, Reach::All, visits_max, &mut effort);
        if awaits_dictionary {
            return Swept::Searching;
        }
        let encoding_cost = effort.encoded_bytes / ENCODED_PER_VISIT;
        let debt = debt_max.min(self.debt + effort.visits + encoding_cost);
        self.debt = debt.saturating_sub(effort.saved_bytes / SAVED_PER_VISIT);
        if effort.saved_bytes > 0 {
            Swept::Saved
        } else if self.debt < debt_max && compressor.can_compress() {
            Swept::Searching
        } else {
            self.skips = encoding_cost;
            Swept::Finished
        }
    }
}
