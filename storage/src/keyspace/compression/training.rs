//! Decides when to train a dictionary, collects the samples, and judges the result.

use std::sync::Arc;

use zstd::zstd_safe;

use super::dictionary::{Counters, Dictionary, Encoder};

/// Training on more takes longer, and gains little.
pub(super) const SAMPLE_BYTES: usize = 2 << 20;
/// With less data, a dictionary and its encoder would take more memory than they save.
pub(super) const SAMPLE_BYTES_MIN: usize = 1 << 20;
/// Only the start of a longer value is sampled, so that many values take part.
const SAMPLE_LENGTH_MAX: usize = 8 << 10;
const DICTIONARY_BYTES: usize = 64 << 10;
/// One in this many samples is kept out of the training, to judge the dictionary.
const HELD_OUT: usize = 8;
/// A new dictionary must reduce the size to this percentage of that with the present one, or with none.
const SIZE_PERCENT_MAX: usize = 88;
/// The plain bytes over which the present dictionary is judged.
const WINDOW_BYTES: usize = 512 << 10;
/// The data has changed once it compresses to this percentage of the size that was expected.
const CHANGED_PERCENT: usize = 125;
/// The rest after a training that has gained nothing. It doubles with each.
const REST_MIN_MS: i64 = 5_000;
const DOUBLINGS_MAX: u32 = 7;
const REST_MAX_MS: i64 = REST_MIN_MS << DOUBLINGS_MAX;
/// The shortest rest also ends when the dataset has grown by this many bytes, and a longer one in proportion.
const REST_GROWTH_BYTES: usize = 16 << 20;

/// Bytes before and after compression.
#[derive(Debug, Clone, Copy, Default)]
struct Sizes {
    plain: usize,
    stored: usize,
}

#[derive(Debug, Default)]
pub(super) struct Samples {
    training: Vec<u8>,
    lengths: Vec<usize>,
    held_out: Vec<Vec<u8>>,
    held_out_bytes: usize,
    /// How often a sweep has passed the last key meanwhile.
    wraps: u8,
}

impl Samples {
    pub(super) fn add(&mut self, plain: &[u8]) {
        let sample = &plain[..plain.len().min(SAMPLE_LENGTH_MAX)];
        if (self.lengths.len() + self.held_out.len()).is_multiple_of(HELD_OUT) {
            self.held_out.push(sample.to_vec());
            self.held_out_bytes += sample.len();
        } else {
            self.training.extend_from_slice(sample);
            self.lengths.push(sample.len());
        }
    }

    fn memory(&self) -> usize {
        let lists = self.lengths.capacity() * size_of::<usize>()
            + self.held_out.capacity() * size_of::<Vec<u8>>();
        self.training.capacity() + self.held_out_bytes + lists
    }

    pub(super) fn train(&self, ordinal: u64, counters: &Arc<Counters>) -> Option<Encoder> {
        let mut content = Vec::with_capacity(DICTIONARY_BYTES);
        zstd_safe::train_from_buffer(&mut content, &self.training, &self.lengths).ok()?;
        Encoder::new(Dictionary::new(content, ordinal, counters)?)
    }
}

/// The work of one training, which takes too long for the command thread.
#[derive(Debug)]
pub struct Training {
    samples: Samples,
    present: Option<Arc<Dictionary>>,
    counters: Arc<Counters>,
    number: u64,
}

/// The result of [`Training::run`].
#[derive(Debug)]
pub struct Trained {
    /// The encoder of a better dictionary, and how well it has done.
    better: Option<(Encoder, Sizes)>,
    number: u64,
}

impl Training {
    /// About the memory that [`Training::run`] allocates, which is that of one encoder.
    pub const RUN_BYTES: usize = 1 << 20;

    /// Returns the memory of the samples.
    pub fn memory(&self) -> usize {
        self.samples.memory()
    }

    pub fn run(&self) -> Trained {
        Trained {
            better: self.find_better(),
            number: self.number,
        }
    }

    fn find_better(&self) -> Option<(Encoder, Sizes)> {
        let before = match &self.present {
            Some(present) => self.try_out(&mut Encoder::new(present.clone())?)?.stored,
            None => self.samples.held_out_bytes,
        };
        let ordinal = self.present.as_ref().map_or(0, |it| it.ordinal + 1);
        let mut encoder = self.samples.train(ordinal, &self.counters)?;
        let sizes = self.try_out(&mut encoder)?;
        (sizes.stored * 100 <= before * SIZE_PERCENT_MAX).then_some((encoder, sizes))
    }

    fn try_out(&self, encoder: &mut Encoder) -> Option<Sizes> {
        let (mut sizes, mut frame) = (Sizes::default(), Vec::new());
        for sample in &self.samples.held_out {
            encoder.compress(sample, &mut frame)?;
            sizes.plain += sample.len();
            sizes.stored += frame.len().min(sample.len());
        }
        Some(sizes)
    }
}

#[derive(Debug, Default)]
enum Phase {
    /// No training is wanted, or the last one has gained nothing.
    #[default]
    Idle,
    Sampling(Samples),
    Sampled(Samples),
    Running,
}

/// The pause after an attempt that has brought no dictionary.
#[derive(Debug)]
struct Rest {
    until_ms: i64,
    growth_left: usize,
    /// The trainings in a row that have gained nothing. It is 0 if there were only too few samples.
    failures: u32,
}

#[derive(Debug, Default)]
pub(super) struct Trainer {
    phase: Phase,
    /// The last one, even if it is over.
    rest: Option<Rest>,
    /// How the present dictionary did on its samples. `None` without one, or once the data has changed.
    expected: Option<Sizes>,
    window: Sizes,
    /// Identifies the running training. A result with another number has been overtaken by a reset.
    number: u64,
}

impl Trainer {
    /// Forgets all samples, and any training that is running.
    pub(super) fn reset(&mut self) {
        *self = Trainer {
            number: self.number + 1,
            ..Trainer::default()
        };
    }

    /// Takes the place of `earlier`, whose running training must not be mistaken for one of this.
    pub(super) fn succeed(&mut self, earlier: &Trainer) {
        self.number = earlier.number + 1;
    }

    pub(super) fn start_if_due(&mut self, now_ms: i64) {
        // A clock that was set back must not prolong the rest.
        let is_resting = self.rest.as_ref().is_some_and(|rest| {
            (1..=REST_MAX_MS).contains(&(rest.until_ms - now_ms)) && rest.growth_left > 0
        });
        if matches!(self.phase, Phase::Idle) && self.expected.is_none() && !is_resting {
            self.phase = Phase::Sampling(Samples::default());
        }
    }

    pub(super) fn memory(&self) -> usize {
        match &self.phase {
            Phase::Idle | Phase::Running => 0,
            Phase::Sampling(samples) | Phase::Sampled(samples) => samples.memory(),
        }
    }

    pub(super) fn is_sampling(&self) -> bool {
        matches!(self.phase, Phase::Sampling(_))
    }

    /// Whether the samples are complete, and the result is not there yet.
    pub(super) fn is_pending(&self) -> bool {
        matches!(self.phase, Phase::Sampled(_) | Phase::Running)
    }

    pub(super) fn is_under_way(&self) -> bool {
        !matches!(self.phase, Phase::Idle)
    }

    /// Whether an attempt is under way that is no retry.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_under_way() && self.rest.is_none()
    }

    pub(super) fn add_sample(&mut self, plain: &[u8]) {
        let Phase::Sampling(samples) = &mut self.phase else {
            return;
        };
        samples.add(plain);
        if samples.training.len() + SAMPLE_LENGTH_MAX > SAMPLE_BYTES {
            self.phase = Phase::Sampled(std::mem::take(samples));
        }
    }

    /// Notes that a sweep has passed the last key. The sampling began anywhere, so only the second time ends it.
    pub(super) fn record_wrap(&mut self, now_ms: i64) {
        let Phase::Sampling(samples) = &mut self.phase else {
            return;
        };
        samples.wraps += 1;
        if samples.wraps < 2 {
            return;
        }
        if samples.training.len() >= SAMPLE_BYTES_MIN {
            self.phase = Phase::Sampled(std::mem::take(samples));
        } else {
            self.start_rest(now_ms, self.failures());
        }
    }

    /// Ends the rest if the last attempt has only lacked samples. Call it when there may be more.
    pub(super) fn hurry(&mut self) {
        if self.failures() == 0 {
            self.rest = None;
        }
    }

    fn failures(&self) -> u32 {
        self.rest.as_ref().map_or(0, |rest| rest.failures)
    }

    fn start_rest(&mut self, now_ms: i64, failures: u32) {
        let factor = 1 << failures.saturating_sub(1).min(DOUBLINGS_MAX);
        self.phase = Phase::Idle;
        self.rest = Some(Rest {
            until_ms: now_ms + REST_MIN_MS * factor,
            growth_left: REST_GROWTH_BYTES * factor as usize,
            failures,
        });
    }

    pub(super) fn record_growth(&mut self, bytes: usize) {
        self.hurry();
        if let Some(rest) = &mut self.rest {
            rest.growth_left = rest.growth_left.saturating_sub(bytes);
        }
    }

    /// Notes how well a value has compressed, to notice that the data has changed.
    pub(super) fn record_result(&mut self, plain: usize, stored: usize) {
        self.window.plain += plain;
        self.window.stored += stored.min(plain);
        if self.window.plain < WINDOW_BYTES {
            return;
        }
        let window = std::mem::take(&mut self.window);
        let has_changed = |expected: Sizes| {
            window.stored * expected.plain * 100 > expected.stored * window.plain * CHANGED_PERCENT
        };
        if self.expected.is_some_and(has_changed) {
            self.expected = None;
        }
    }

    pub(super) fn take_training(
        &mut self,
        present: Option<&Encoder>,
        counters: &Arc<Counters>,
    ) -> Option<Training> {
        let Phase::Sampled(samples) = &mut self.phase else {
            return None;
        };
        let samples = std::mem::take(samples);
        self.phase = Phase::Running;
        Some(Training {
            samples,
            present: present.map(|it| it.dictionary.clone()),
            counters: counters.clone(),
            number: self.number,
        })
    }

    /// Notes that the running training will have no result.
    pub(super) fn abandon(&mut self, now_ms: i64) {
        if matches!(self.phase, Phase::Running) {
            self.start_rest(now_ms, self.failures() + 1);
        }
    }

    /// Returns the encoder that replaces the present one.
    pub(super) fn finish(&mut self, trained: Trained, now_ms: i64) -> Option<Encoder> {
        if trained.number != self.number {
            return None;
        }
        let Some((encoder, sizes)) = trained.better else {
            self.start_rest(now_ms, self.failures() + 1);
            return None;
        };
        *self = Trainer {
            expected: Some(sizes),
            number: self.number,
            ..Trainer::default()
        };
        Some(encoder)
    }
}
