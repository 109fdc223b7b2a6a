//! Time series: compressed samples with labels, a retention period, and rules that aggregate them into other series.

mod aggregation;
mod chunk;
mod labels;
mod last_bucket;
mod reading;
mod rules;
mod samples;
#[cfg(test)]
mod tests;
mod text;
mod writing;

use std::sync::Arc;

pub use self::aggregation::{Accumulator, Aggregation, Buckets};
use self::chunk::Capacity;
pub use self::chunk::Chunk;
pub use self::labels::Labels;
pub use self::rules::{Effects, Rule, Update};
use self::samples::Samples;
pub use self::text::format_value;
pub(crate) use self::writing::Field;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

/// The limit of times and durations, so that the sum of two cannot overflow.
pub const TIME_MAX: u64 = i64::MAX as u64;
/// The size of an uncompressed sample.
const SAMPLE_BYTES: u32 = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Sample {
    /// Milliseconds, up to [`TIME_MAX`].
    pub time: u64,
    pub value: f64,
}

impl Sample {
    pub fn is_number(&self) -> bool {
        !self.value.is_nan()
    }
}

/// Gives every NaN the same bits. Those of a computed one depend on the CPU.
fn canonical(value: f64) -> f64 {
    if value.is_nan() { f64::NAN } else { value }
}

fn by_name<T: Copy>(names: &[(T, &str)], name: &[u8]) -> Option<T> {
    names
        .iter()
        .find(|(_, known)| known.as_bytes().eq_ignore_ascii_case(name))
        .map(|(item, _)| *item)
}

/// What a second sample for the same time does. The discriminants are the numbers in files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DuplicatePolicy {
    #[default]
    Block = 1,
    Last,
    First,
    Min,
    Max,
    Sum,
}

impl DuplicatePolicy {
    const NAMES: [(DuplicatePolicy, &str); 6] = [
        (Self::Block, "block"),
        (Self::Last, "last"),
        (Self::First, "first"),
        (Self::Min, "min"),
        (Self::Max, "max"),
        (Self::Sum, "sum"),
    ];

    pub fn from_name(name: &[u8]) -> Option<DuplicatePolicy> {
        by_name(&Self::NAMES, name)
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize - 1].1
    }

    fn resolve(self, old: f64, new: f64) -> Result<f64, Refusal> {
        match self {
            Self::Block => Err(Refusal::Duplicate),
            // NaN marks a missing measurement, so a number takes precedence.
            Self::Last => Ok(if new.is_nan() { old } else { new }),
            Self::First => Ok(if old.is_nan() { new } else { old }),
            _ if old.is_nan() != new.is_nan() => Err(Refusal::MixedNan),
            Self::Min => Ok(if old < new { old } else { new }),
            Self::Max => Ok(if old > new { old } else { new }),
            Self::Sum => Ok(old + new),
        }
    }
}

/// Why a sample was not added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    TooOld,
    Duplicate,
    /// The policy would combine a number with NaN.
    MixedNan,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Settings {
    /// Milliseconds before the newest sample; 0 means no limit.
    pub retention: u64,
    pub chunk_size: u32,
    /// The encoding in files. Samples in memory are always compressed.
    pub is_compressed: bool,
    /// `None` stands for the node's default.
    pub policy: Option<DuplicatePolicy>,
    /// The largest differences from the newest sample at which the policy `last` ignores a sample.
    pub ignored_time: u64,
    pub ignored_value: f64,
}

impl Settings {
    fn capacity(&self) -> Capacity {
        let bytes = self.chunk_size.min(Capacity::MAX.bytes);
        if self.is_compressed {
            Capacity {
                bytes,
                ..Capacity::MAX
            }
        } else {
            Capacity {
                samples: bytes / SAMPLE_BYTES,
                ..Capacity::MAX
            }
        }
    }
}

/// A series is boxed, so that it does not enlarge every [`crate::Value`].
#[derive(Debug, Clone)]
pub struct TimeSeries(Box<Parts>);

#[derive(Debug, Clone)]
struct Parts {
    settings: Settings,
    labels: Labels,
    samples: Samples,
    /// Most series have none.
    links: Option<Box<Links>>,
}

#[derive(Debug, Clone, Default)]
struct Links {
    source: Option<Box<[u8]>>,
    rules: Vec<Rule>,
}

impl TimeSeries {
    pub fn new(settings: Settings, labels: Labels) -> TimeSeries {
        TimeSeries(Box::new(Parts {
            settings,
            labels,
            samples: Samples::default(),
            links: None,
        }))
    }

    pub fn settings(&self) -> Settings {
        self.0.settings
    }

    pub fn set_settings(&mut self, settings: Settings) {
        self.0.settings = settings;
        self.drop_caches();
    }

    fn drop_caches(&mut self) {
        for rule in self.0.links.iter_mut().flat_map(|links| &mut links.rules) {
            rule.last_bucket = None;
        }
    }

    pub fn label_set(&self) -> &Labels {
        &self.0.labels
    }

    pub fn labels(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.0.labels.iter()
    }

    pub fn label(&self, name: &[u8]) -> Option<&[u8]> {
        self.0.labels.get(name)
    }

    pub fn set_labels(&mut self, labels: Labels) {
        self.0.labels = labels;
    }

    pub fn last(&self) -> Option<Sample> {
        self.0.samples.last()
    }

    pub fn chunks(&self) -> impl ExactSizeIterator<Item = &Chunk> {
        self.0.samples.chunks.iter().map(Arc::as_ref)
    }

    /// Returns the earliest time within the retention period.
    pub fn horizon(&self) -> u64 {
        match (self.0.settings.retention, self.last()) {
            (retention @ 1.., Some(last)) => last.time.saturating_sub(retention),
            _ => 0,
        }
    }

    /// Returns the number of samples, including those that retention has yet to free.
    pub fn stored_count(&self) -> usize {
        self.0.samples.count
    }

    pub fn retained_count(&self) -> usize {
        let horizon = self.horizon();
        let old = self
            .chunks()
            .take_while(|chunk| chunk.first_time() < horizon)
            .map(|chunk| {
                if chunk.last_time() < horizon {
                    chunk.sample_count()
                } else {
                    chunk
                        .samples()
                        .take_while(|sample| sample.time < horizon)
                        .count()
                }
            });
        self.stored_count() - old.sum::<usize>()
    }

    /// Returns the retained samples in an inclusive range.
    pub fn range(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + Clone {
        self.0.samples.ascending(from.max(self.horizon()), to)
    }

    /// Like [`TimeSeries::range`], newest first.
    pub fn reverse_range(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + Clone {
        self.0.samples.descending(from.max(self.horizon()), to)
    }

    /// Returns the most samples that reading an inclusive range decodes.
    pub fn range_cost(&self, from: u64, to: u64) -> usize {
        self.0.samples.cost(from.max(self.horizon()), to)
    }

    /// Returns the nearest numbers before and after an inclusive range, among those `within` another that pass a filter.
    pub fn neighbours(
        &self,
        (from, to): (u64, u64),
        within: (u64, u64),
        passes: impl Fn(&Sample) -> bool,
    ) -> (Option<Sample>, Option<Sample>) {
        let counts = |sample: &Sample| sample.is_number() && passes(sample);
        let before = from
            .checked_sub(1)
            .and_then(|end| self.reverse_range(within.0, end.min(within.1)).find(counts));
        (
            before,
            self.range(within.0.max(to + 1), within.1).find(counts),
        )
    }

    /// Whether `sample` is so close to the newest one that it should be dropped.
    pub fn ignores(&self, sample: Sample, policy: DuplicatePolicy) -> bool {
        policy == DuplicatePolicy::Last
            && self.source().is_none()
            && self.last().is_some_and(|last| {
                sample
                    .time
                    .checked_sub(last.time)
                    .is_some_and(|gap| gap <= self.0.settings.ignored_time)
                    && (sample.value - last.value).abs() <= self.0.settings.ignored_value
            })
    }

    pub fn add(
        &mut self,
        mut sample: Sample,
        policy: DuplicatePolicy,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        if sample.time < self.horizon() {
            return Err(Refusal::TooOld);
        }
        if let Some(last) = self.last().filter(|last| sample.time <= last.time) {
            if sample.time < last.time {
                effects.work += self.0.samples.cost(sample.time, sample.time);
            }
            if let Some(old) = self.0.samples.get(sample.time) {
                sample.value = policy.resolve(old.value, sample.value)?;
            }
            effects.work += self.store(sample);
            self.revise_rules((sample.time, sample.time), last.time, effects);
        } else {
            self.store(sample);
            for rule in self.0.links.iter_mut().flat_map(|links| &mut links.rules) {
                rule.append(sample, effects);
            }
        }
        Ok(())
    }

    /// Returns the number of samples that it has encoded.
    fn store(&mut self, mut sample: Sample) -> usize {
        sample.value = canonical(sample.value);
        let capacity = self.0.settings.capacity();
        if self.last().is_some_and(|last| sample.time <= last.time) {
            return self.0.samples.set(sample, capacity);
        }
        if !self.0.samples.extend_chunk(sample, capacity) {
            // The new sample does not count yet, so deleting one from the far future brings the others back.
            let horizon = self.horizon();
            self.0.samples.drop_chunks_before(horizon);
            self.0.samples.start_chunk(sample);
        }
        1
    }

    /// Deletes an inclusive range, and returns the number of its samples.
    pub fn delete(&mut self, from: u64, to: u64, effects: &mut Effects) -> usize {
        let Some(last) = self.last().filter(|last| from <= to.min(last.time)) else {
            return 0;
        };
        let capacity = self.0.settings.capacity();
        let count = self.0.samples.remove(from, to, capacity);
        self.revise_rules((from, to.min(last.time)), last.time, effects);
        count
    }

    /// Applies the result of a rule to its destination. Returns the number of samples that this has written or deleted.
    pub fn apply(&mut self, update: Update) -> usize {
        let capacity = self.0.settings.capacity();
        // A restored series can have both a source and rules.
        self.drop_caches();
        match update {
            Update::Closed(sample) if sample.time < self.horizon() => 0,
            Update::Closed(sample) | Update::Recomputed(sample) => self.store(sample),
            Update::Emptied(from, to) => self.0.samples.remove(from, to, capacity),
        }
    }

    /// Returns the heap usage in bytes, estimated from `samples` chunks (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        /// The pointer to a chunk, and its reference counts.
        const SHARING_BYTES: usize = 3 * size_of::<usize>();
        let count = self.chunks().len();
        let measured = if samples == 0 {
            count
        } else {
            samples.min(count)
        };
        let bytes: usize = self
            .chunks()
            .take(measured)
            .map(|chunk| chunk.memory() + SHARING_BYTES)
            .sum();
        let rules = self.rules().iter().map(|rule| {
            size_of::<Rule>()
                + rule.destination.len()
                + rule.last_bucket.as_deref().map_or(0, size_of_val)
        });
        size_of::<Parts>()
            + self.0.links.as_deref().map_or(0, size_of_val)
            + self.0.samples.before_last.as_deref().map_or(0, size_of_val)
            + self.0.labels.memory()
            + self.source().map_or(0, <[u8]>::len)
            + rules.sum::<usize>()
            + bytes.div_ceil(measured.max(1)) * count
    }
}

impl CompactInSteps for TimeSeries {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(shared) = self.0.samples.chunks.get_mut(at.position as usize) else {
            compactor.deque(&mut self.0.samples.chunks);
            if let Some(links) = &mut self.0.links {
                compactor.vec(&mut links.rules);
                compactor.boxed(links);
            }
            if let Some(tail) = &mut self.0.samples.before_last {
                compactor.boxed(tail);
            }
            compactor.boxed(&mut self.0);
            return true;
        };
        if let Some(chunk) = Arc::get_mut(shared) {
            compactor.vec(&mut chunk.words);
            if compactor.should_move(chunk) {
                let words = std::mem::take(&mut chunk.words);
                *shared = Arc::new(Chunk { words, ..*chunk });
            }
        } else {
            compactor.has_skipped = true;
        }
        at.position += 1;
        false
    }
}
