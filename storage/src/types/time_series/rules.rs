//! Rules, which aggregate a source into destinations.
//!
//! Both series name each other, and a rule counts only while they agree. Deleting or replacing a key therefore needs no
//! cleanup, and the two can be restored in any order. A series only computes the [`Effects`] on its destinations.

use std::sync::Arc;

use super::last_bucket::LastBucket;
use super::{Accumulator, Aggregation, Buckets, Sample, TimeSeries};

#[derive(Debug, Clone)]
pub struct Rule {
    pub destination: Arc<[u8]>,
    pub buckets: Buckets,
    /// The start of the bucket that `state` covers.
    pub(super) open: Option<u64>,
    pub(super) state: Accumulator,
    pub(super) last_bucket: Option<Box<LastBucket>>,
}

/// A change to a destination.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Update {
    Closed(Sample),
    Recomputed(Sample),
    /// The samples in this inclusive range must be deleted.
    Emptied(u64, u64),
}

/// The consequences of writes.
#[derive(Debug, Default)]
pub struct Effects {
    pub updates: Vec<(Arc<[u8]>, Update)>,
    /// The number of samples that were decoded, encoded or aggregated.
    pub work: usize,
}

impl Rule {
    /// Creates a rule that starts with the next sample.
    pub fn new(destination: &[u8], kind: Aggregation, buckets: Buckets) -> Rule {
        Rule {
            destination: destination.into(),
            buckets,
            open: None,
            state: Accumulator::new(kind),
            last_bucket: None,
        }
    }

    pub fn aggregation(&self) -> Aggregation {
        self.state.kind
    }

    /// Returns the result so far of the bucket that the destination still lacks.
    pub fn open_bucket(&self) -> Option<Sample> {
        let time = self.open.filter(|_| !self.state.is_empty())?;
        Some(Sample {
            time,
            value: self.state.value(),
        })
    }

    fn emit(&self, update: Update, effects: &mut Effects) {
        effects
            .updates
            .push((Arc::clone(&self.destination), update));
    }

    pub(super) fn append(&mut self, sample: Sample, effects: &mut Effects) {
        let (start, end) = self.buckets.around(sample.time);
        if self.open != Some(start) {
            if let Some(time) = self
                .open
                .filter(|open| *open < start && !self.state.is_empty())
            {
                let value = self
                    .state
                    .value_before(Some(sample).filter(Sample::is_number));
                self.emit(Update::Closed(Sample { time, value }), effects);
            }
            self.open = Some(start);
            self.state = Accumulator::for_bucket(
                self.state.kind,
                (start, end),
                self.state.integral.previous,
            );
        }
        self.state.add(sample);
        self.last_bucket.take_if(|last| !last.follow(sample));
        effects.work += 1;
    }

    /// Returns the state of the bucket with these edges, and the number after it if `twa` needs that.
    fn aggregate(
        &mut self,
        series: &TimeSeries,
        (start, end): (u64, u64),
        effects: &mut Effects,
    ) -> (Accumulator, Option<Sample>) {
        let newest = series.last().filter(|it| (start..end).contains(&it.time));
        if let Some(last) = self.last_bucket.as_ref().filter(|_| newest.is_some())
            && last.applies_at(series.horizon())
        {
            return (last.state(), None);
        }
        let kind = self.state.kind;
        let (previous, next) = if kind == Aggregation::Twa {
            series.neighbours((start, end - 1), (0, super::TIME_MAX), |_| true)
        } else {
            (None, None)
        };
        effects.work += series.0.samples.cost(
            previous.map_or(start, |sample| sample.time),
            next.map_or(end, |sample| sample.time),
        );
        if let Some(newest) = newest {
            let last = LastBucket::new(series, kind, (start, end), (previous, newest));
            let state = last.state();
            self.last_bucket = Some(Box::new(last));
            return (state, None);
        }
        let mut state = Accumulator::for_bucket(kind, (start, end), previous);
        series
            .range(start, end - 1)
            .for_each(|sample| state.add(sample));
        (state, next)
    }

    /// Aggregates the bucket of `time` again. It is the open one unless it ends before `newest`. Returns whether it has
    /// samples.
    fn recompute(
        &mut self,
        series: &TimeSeries,
        time: u64,
        newest: u64,
        effects: &mut Effects,
    ) -> bool {
        let (start, end) = self.buckets.around(time);
        let kind = self.state.kind;
        let (state, next) = self.aggregate(series, (start, end), effects);
        let has_samples = !state.is_empty();
        if newest < end {
            self.open = has_samples.then_some(start);
            self.state = if has_samples {
                state
            } else {
                Accumulator::new(kind)
            };
        } else if has_samples {
            self.emit(
                Update::Recomputed(Sample {
                    time: start,
                    value: state.value_before(next),
                }),
                effects,
            );
        }
        has_samples
    }

    /// Takes the last bucket back from the destination, after the later ones up to `newest` were deleted.
    fn reopen(&mut self, series: &TimeSeries, newest: u64, effects: &mut Effects) {
        let Some(last) = series.last() else { return };
        let (start, _) = self.buckets.around(last.time);
        let retention = series.settings().retention;
        // Retention may have freed a part of an older bucket.
        if (retention == 0 || newest - start <= retention)
            && self.recompute(series, start, start, effects)
        {
            self.emit(Update::Emptied(start, start), effects);
        }
    }

    fn revise(
        &mut self,
        series: &TimeSeries,
        (from, to): (u64, u64),
        newest: u64,
        effects: &mut Effects,
    ) {
        let (first, first_end) = self.buckets.around(from);
        let (last, _) = self.buckets.around(to);
        let keeps_first = self.recompute(series, first, newest, effects);
        let keeps_last = match last > first {
            true => self.recompute(series, last, newest, effects),
            false => keeps_first,
        };
        // As in Redis, the range reaches from the start of the first emptied bucket to the start of the last.
        let from = if keeps_first { first_end } else { first };
        let to = match keeps_last {
            true => last.checked_sub(1).map(|time| self.buckets.around(time).0),
            false => Some(last),
        };
        if let Some(to) = to.filter(|to| from <= *to) {
            self.emit(Update::Emptied(from, to), effects);
        }
    }
}

impl TimeSeries {
    pub fn rules(&self) -> &[Rule] {
        self.0.links.as_ref().map_or(&[], |links| &links.rules)
    }

    pub fn rule(&self, destination: &[u8]) -> Option<&Rule> {
        self.rules()
            .iter()
            .find(|rule| *rule.destination == *destination)
    }

    pub fn rules_mut(&mut self) -> &mut Vec<Rule> {
        &mut self.0.links.get_or_insert_default().rules
    }

    /// Adds a rule that includes the existing samples of the newest bucket.
    pub fn resume_rule(
        &mut self,
        destination: &[u8],
        kind: Aggregation,
        duration: u64,
        alignment: u64,
    ) {
        let duration = duration.clamp(1, super::TIME_MAX);
        let mut rule = Rule::new(
            destination,
            kind,
            Buckets {
                duration,
                alignment,
            },
        );
        if let Some(last) = self.last() {
            rule.recompute(self, last.time, last.time, &mut Effects::default());
        }
        self.rules_mut().push(rule);
    }

    pub fn source(&self) -> Option<&[u8]> {
        self.0.links.as_ref()?.source.as_deref()
    }

    pub fn set_source(&mut self, source: Option<&[u8]>) {
        if source != self.source() {
            self.0.links.get_or_insert_default().source = source.map(Box::from);
        }
    }

    /// Whether the series names a source or a destination.
    pub fn is_linked(&self) -> bool {
        self.source().is_some() || !self.rules().is_empty()
    }

    /// Returns a copy without a source and rules.
    #[must_use]
    pub fn unlinked(&self) -> TimeSeries {
        let mut copy = self.clone();
        copy.0.links = None;
        copy
    }

    /// Turns a clone into an independent series. Compaction could never move the chunks that it shares.
    pub fn detach(&mut self) {
        self.0.links = None;
        self.0.samples.unshare();
    }

    /// Updates the rules after one sample has changed or an inclusive range was deleted. `newest` is the time of the last
    /// sample before that.
    pub(super) fn revise_rules(&mut self, range: (u64, u64), newest: u64, effects: &mut Effects) {
        let Some(mut links) = self.0.links.take() else {
            return;
        };
        let replacement = self
            .last()
            .filter(|last| range.0 == newest && last.time == newest);
        for rule in &mut links.rules {
            rule.last_bucket
                .take_if(|last| !replacement.is_some_and(|sample| last.follow(sample)));
            let was_open = rule.open.is_some();
            rule.revise(self, range, newest, effects);
            if was_open && rule.open.is_none() {
                rule.reopen(self, newest, effects);
            }
        }
        self.0.links = Some(links);
    }
}
