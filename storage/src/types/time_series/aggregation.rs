//! Reduces the samples of a bucket to one value. Results are rounded as in Redis, because replicas compute them too.

use super::Sample;

/// The discriminants are the numbers in files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregation {
    Min = 1,
    Max,
    Sum,
    Avg,
    Count,
    First,
    Last,
    Range,
    StdP,
    StdS,
    VarP,
    VarS,
    /// The time-weighted average.
    Twa,
    CountNan,
    CountAll,
}

impl Aggregation {
    pub(super) const NAMES: [(Aggregation, &str); 15] = [
        (Self::Min, "min"),
        (Self::Max, "max"),
        (Self::Sum, "sum"),
        (Self::Avg, "avg"),
        (Self::Count, "count"),
        (Self::First, "first"),
        (Self::Last, "last"),
        (Self::Range, "range"),
        (Self::StdP, "std.p"),
        (Self::StdS, "std.s"),
        (Self::VarP, "var.p"),
        (Self::VarS, "var.s"),
        (Self::Twa, "twa"),
        (Self::CountNan, "countnan"),
        (Self::CountAll, "countall"),
    ];

    pub fn from_name(name: &[u8]) -> Option<Aggregation> {
        super::by_name(&Self::NAMES, name)
    }

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize - 1].1
    }
}

/// Divides time into buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Buckets {
    /// From 1 to [`super::TIME_MAX`].
    pub duration: u64,
    /// A time at which a bucket starts.
    pub alignment: u64,
}

impl Buckets {
    /// Returns the start and the exclusive end of the bucket of `time`. The first bucket is cut off at 0.
    pub fn around(self, time: u64) -> (u64, u64) {
        let offset = (time + self.duration - self.alignment % self.duration) % self.duration;
        (time.saturating_sub(offset), time + self.duration - offset)
    }
}

/// The area under the straight lines between samples. They may arrive in either order of time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Integral {
    pub(super) area: f64,
    pub(super) previous: Option<Sample>,
    /// The edges at which the samples enter and leave the bucket.
    pub(super) entry: u64,
    pub(super) exit: u64,
    /// The time at which the area begins.
    pub(super) origin: u64,
}

/// Returns the point at `time` on the line through two samples.
fn interpolate(one: Sample, other: Sample, time: u64) -> Sample {
    let (left, right) = if one.time < other.time {
        (one, other)
    } else {
        (other, one)
    };
    let rise = time.abs_diff(left.time) as f64 * (right.value - left.value);
    Sample {
        time,
        value: left.value + rise / (right.time - left.time) as f64,
    }
}

impl Integral {
    fn enter(&mut self, first: Sample) {
        self.previous = self
            .previous
            .map(|outside| interpolate(outside, first, self.entry));
        self.origin = self.previous.unwrap_or(first).time;
    }

    fn extend_to(&mut self, sample: Sample) {
        if let Some(previous) = self.previous.replace(sample) {
            self.area +=
                (previous.value + sample.value) * previous.time.abs_diff(sample.time) as f64 / 2.0;
        }
    }

    fn mean(mut self, next: Option<Sample>) -> Option<f64> {
        let last = self.previous?;
        if let Some(next) = next {
            self.extend_to(interpolate(last, next, self.exit));
        }
        Some(match self.previous?.time.abs_diff(self.origin) {
            0 => last.value,
            width => self.area / width as f64,
        })
    }

    fn mean_of_gap(self, next: Option<Sample>) -> Option<f64> {
        let (previous, next) = self.previous.zip(next)?;
        let height = |time| interpolate(previous, next, time).value;
        Some((height(self.entry) + height(self.exit)) / 2.0)
    }
}

/// The running state of an aggregation. Each kind uses only some fields.
#[derive(Debug, Clone)]
pub struct Accumulator {
    pub(super) kind: Aggregation,
    pub(super) count: u64,
    /// The sum, or the first or last value.
    pub(super) total: f64,
    /// Whether `total` is the mean, because the sum has overflowed.
    pub(super) is_mean: bool,
    pub(super) squares: f64,
    pub(super) min: f64,
    pub(super) max: f64,
    pub(super) integral: Integral,
}

impl Accumulator {
    pub fn new(kind: Aggregation) -> Accumulator {
        Accumulator::for_bucket(kind, (0, 0), None)
    }

    /// Starts a bucket with these edges, in the order in which samples pass them. `previous` precedes the bucket.
    pub fn for_bucket(
        kind: Aggregation,
        (entry, exit): (u64, u64),
        previous: Option<Sample>,
    ) -> Accumulator {
        Accumulator {
            kind,
            count: 0,
            total: 0.0,
            is_mean: false,
            squares: 0.0,
            min: f64::MAX,
            max: f64::MIN,
            integral: Integral {
                previous,
                entry,
                exit,
                ..Integral::default()
            },
        }
    }

    /// Whether no sample has counted.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a sample. Only `countnan` and `countall` consider NaN.
    #[inline(always)]
    pub fn add(&mut self, sample: Sample) {
        use Aggregation::*;
        let value = sample.value;
        if value.is_nan() != (self.kind == CountNan) && self.kind != CountAll {
            return;
        }
        self.count = self.count.saturating_add(1);
        match self.kind {
            Min | Max | Range => {
                // Unlike `f64::min`, comparisons choose between 0 and -0 in the same way on every CPU.
                if value < self.min {
                    self.min = value;
                }
                if value > self.max {
                    self.max = value;
                }
            }
            Avg if self.is_mean || (self.total + value).is_infinite() => {
                let count = self.count as f64;
                let weight = if self.is_mean { count - 1.0 } else { 1.0 };
                self.total = self.total / count * weight + value / count;
                self.is_mean = true;
            }
            Sum | Avg => self.total += value,
            Count | CountNan | CountAll => self.total += 1.0,
            First if self.count > 1 => {}
            First | Last => self.total = value,
            StdP | StdS | VarP | VarS => {
                self.total += value;
                self.squares += value * value;
            }
            Twa => {
                if self.count == 1 {
                    self.integral.enter(sample);
                }
                self.integral.extend_to(sample);
            }
        }
    }

    pub fn add_all(&mut self, samples: &[Sample]) {
        for sample in samples {
            self.add(*sample);
        }
    }

    pub fn value(&self) -> f64 {
        self.value_before(None)
    }

    /// Returns the result for a bucket that `next` follows.
    pub fn value_before(&self, next: Option<Sample>) -> f64 {
        use Aggregation::*;
        let count = self.count as f64;
        let value = match self.kind {
            Sum | Count | CountNan | CountAll => self.total,
            Twa if self.is_empty() => self.integral.mean_of_gap(next).unwrap_or(f64::NAN),
            Last if self.is_empty() => self
                .integral
                .previous
                .map_or(f64::NAN, |sample| sample.value),
            _ if self.is_empty() => f64::NAN,
            Min => self.min,
            Max => self.max,
            Range => self.max - self.min,
            Avg if !self.is_mean => self.total / count,
            Avg | First | Last => self.total,
            StdS | VarS if self.count == 1 => 0.0,
            VarP => self.variance(),
            StdP => self.variance().sqrt(),
            VarS => self.variance() * count / (count - 1.0),
            StdS => (self.variance() * count / (count - 1.0)).sqrt(),
            Twa => self.integral.mean(next).unwrap_or(f64::NAN),
        };
        super::canonical(value)
    }

    fn variance(&self) -> f64 {
        let count = self.count as f64;
        let mean = self.total / count;
        (self.squares - 2.0 * self.total * self.total / count + mean * mean * count) / count
    }
}
