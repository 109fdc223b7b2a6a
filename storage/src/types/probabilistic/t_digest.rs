//! A merging t-digest (Dunning and Ertl 2019).
//!
//! The file format holds only sorted centroids. Redis therefore merges its buffer of new values on every save and read,
//! and its replicas drift. Here a save or read only sorts new values among the centroids, and only writes merge them.

use std::f64::consts::TAU;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use super::RdbItem::{self, Double, Uint};
use super::{Quantiles, Refusal};
use crate::Value;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::module_opcode;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

/// The most observations. Weights are stored as doubles, which are exact up to here.
const WEIGHT_MAX: u64 = 1 << 53;

/// Estimates the quantiles of a series of numbers.
#[derive(Debug, Clone)]
pub struct TDigest {
    compression: u32,
    min: f64,
    max: f64,
    centroids: LazilySorted,
    /// Kept from a read until the next write.
    quantiles: OnceLock<Box<Quantiles>>,
    weight: u64,
    compressions: u64,
    /// Only for TDIGEST.INFO; not stored.
    pub(crate) unmerged: (usize, u64),
}

/// The mean and the number of some adjacent observations.
#[derive(Debug, Clone, Copy)]
pub(super) struct Centroid {
    pub(super) mean: f64,
    pub(super) weight: u64,
}

/// Centroids that are sorted by their means when they are read. The sort is stable, so the result does not depend on
/// how often that happens.
#[derive(Debug, Default)]
struct LazilySorted(Mutex<Centroids>);

#[derive(Debug, Clone, Default)]
struct Centroids {
    all: Vec<Centroid>,
    needs_sort: bool,
}

impl Clone for LazilySorted {
    fn clone(&self) -> Self {
        LazilySorted(Mutex::new(self.unsorted().clone()))
    }
}

impl LazilySorted {
    fn unsorted(&self) -> MutexGuard<'_, Centroids> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sorted(&self) -> MutexGuard<'_, Centroids> {
        let mut centroids = self.unsorted();
        if std::mem::take(&mut centroids.needs_sort) {
            centroids.all.sort_by(|a, b| a.mean.total_cmp(&b.mean));
        }
        centroids
    }

    fn get_mut(&mut self) -> &mut Centroids {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Centroid {
    /// Merges the next higher centroid into this one.
    fn absorb(&mut self, next: Centroid) {
        self.weight += next.weight;
        let mut mean =
            self.mean + (next.mean - self.mean) * next.weight as f64 / self.weight as f64;
        if !mean.is_finite() {
            let share = next.weight as f64 / self.weight as f64;
            mean = self.mean * (1.0 - share) + next.mean * share;
        }
        self.mean = mean.clamp(self.mean, next.mean);
    }
}

impl TDigest {
    /// The largest compression. A merge, and the first read after a write, take time in proportion to it.
    pub const COMPRESSION_MAX: u32 = 100_000;

    pub fn new(compression: u32) -> Self {
        TDigest {
            compression,
            min: f64::MAX,
            max: f64::MIN,
            centroids: LazilySorted::default(),
            quantiles: OnceLock::new(),
            weight: 0,
            compressions: 0,
            unmerged: (0, 0),
        }
    }

    pub fn compression(&self) -> u32 {
        self.compression
    }

    /// Returns the number of centroids at which they are merged. With a compression below 5, more can remain.
    pub fn capacity(&self) -> usize {
        6 * self.compression as usize + 10
    }

    pub fn centroid_count(&self) -> usize {
        self.centroids.unsorted().all.len()
    }

    /// Returns how often centroids have been merged.
    pub fn compressions(&self) -> u64 {
        self.compressions
    }

    /// Returns the number and weight of the centroids that the last merge or load left.
    pub fn merged(&self) -> (usize, u64) {
        (
            self.centroid_count() - self.unmerged.0,
            self.weight - self.unmerged.1,
        )
    }

    /// Returns the number and weight of the centroids added since the last merge or load.
    pub fn unmerged(&self) -> (usize, u64) {
        self.unmerged
    }

    /// Returns the smallest and largest observation, if there is one.
    pub fn range(&self) -> Option<(f64, f64)> {
        (self.weight > 0).then_some((self.min, self.max))
    }

    /// Returns the estimated distribution, if there is an observation.
    pub fn quantiles(&self) -> Option<&Quantiles> {
        let range = self.range()?;
        Some(
            self.quantiles
                .get_or_init(|| Quantiles::new(self.compressed(), range).into()),
        )
    }

    /// Adds finite observations. An error leaves the digest unchanged.
    pub fn add(&mut self, values: &[f64]) -> Result<(), Refusal> {
        self.check_weight(values.len() as u64)?;
        self.extend(values.iter().map(|&mean| Centroid { mean, weight: 1 }));
        Ok(())
    }

    /// Adds the observations of another digest. An error leaves this one unchanged.
    pub fn merge(&mut self, other: &TDigest) -> Result<(), Refusal> {
        self.check_weight(other.weight)?;
        if self.weight > 0 {
            self.compress();
        }
        self.extend(other.compressed().into_iter());
        self.widen(other.min, other.max);
        Ok(())
    }

    fn check_weight(&self, more: u64) -> Result<(), Refusal> {
        (self.weight + more <= WEIGHT_MAX)
            .then_some(())
            .ok_or(Refusal::TooLarge)
    }

    /// Extends the range. `f64::min` would leave the sign of zero to the platform.
    fn widen(&mut self, min: f64, max: f64) {
        if min < self.min {
            self.min = min;
        }
        if max > self.max {
            self.max = max;
        }
    }

    fn extend(&mut self, centroids: impl Iterator<Item = Centroid>) {
        self.quantiles.take();
        for centroid in centroids {
            // Redis needs one free position in a digest that it has loaded.
            if self.centroids.get_mut().all.len() + 1 >= self.capacity() {
                self.compress();
            }
            self.centroids.get_mut().all.push(centroid);
            self.widen(centroid.mean, centroid.mean);
            self.weight += centroid.weight;
            self.unmerged = (self.unmerged.0 + 1, self.unmerged.1 + centroid.weight);
        }
        self.centroids.get_mut().needs_sort = true;
    }

    fn compress(&mut self) {
        self.centroids.get_mut().needs_sort = true;
        self.centroids.get_mut().all = self.compressed();
        self.compressions = self.compressions.saturating_add(1);
        self.unmerged = (0, 0);
    }

    /// Merges neighbours up to a weight that shrinks towards both ends of the distribution.
    fn compressed(&self) -> Vec<Centroid> {
        let total = self.weight as f64;
        let scale = f64::from(self.compression) / (TAU * total * total.ln());
        let limit = |rank: u64| rank as f64 / total * (1.0 - rank as f64 / total);
        let (mut centroids, mut below) = (self.centroids.sorted().all.clone(), 0);
        centroids.dedup_by(|next, last| {
            let weight = last.weight + next.weight;
            let fits = weight as f64 * scale <= limit(below).min(limit(below + weight));
            match fits {
                true => last.absorb(*next),
                false => below += last.weight,
            }
            fits
        });
        centroids
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let cached = self.quantiles.get().map_or(0, |it| it.heap_bytes());
        self.centroids.unsorted().all.capacity() * size_of::<Centroid>() + cached
    }

    pub(crate) fn rdb_items(&self, first: usize) -> impl Iterator<Item = RdbItem<'_>> {
        let head = [
            Double(self.compression.into()),
            Double(self.min),
            Double(self.max),
            Uint(self.capacity() as u64),
            Uint(self.centroid_count() as u64),
            Uint(0),
            Uint(self.compressions),
            Double(self.weight as f64),
            Double(0.0),
        ];
        let count = self.centroid_count();
        // All means precede all weights.
        let numbers = (first.saturating_sub(head.len())..2 * count).map(move |at| {
            let centroid = self.centroids.sorted().all[at % count];
            Double(if at < count {
                centroid.mean
            } else {
                centroid.weight as f64
            })
        });
        head.into_iter().skip(first).chain(numbers)
    }
}

/// Converts a stored double that must be an integer in `1..=max`.
fn positive_integer(stored: f64, max: u64) -> Option<u64> {
    Some(stored as u64).filter(|number| *number as f64 == stored && (1..=max).contains(number))
}

impl<I: Input> Decoder<I> {
    pub(crate) fn t_digest(&mut self) -> Result<Value, DecodeError> {
        const CORRUPT: DecodeError = DecodeError::Corrupt("corrupt t-digest");
        let compression =
            positive_integer(self.module_double()?, u32::MAX.into()).ok_or(CORRUPT)?;
        let mut digest = TDigest::new(compression as u32);
        let (min, max) = (self.module_double()?, self.module_double()?);
        let (capacity, count) = (self.module_uint()?, self.module_uint()?);
        let unmerged = self.module_uint()?;
        digest.compressions = self.module_uint()?;
        let weight = self.module_double()? + self.module_double()?;
        if capacity != digest.capacity() as u64 || !min.is_finite() || !max.is_finite() {
            return Err(CORRUPT);
        }
        let means = (0..count).map(|_| self.module_double());
        let means: Vec<f64> = means.collect::<Result<_, _>>()?;
        if !means.iter().all(|mean| mean.is_finite()) || !means.is_sorted() {
            return Err(CORRUPT);
        }
        for mean in means {
            let weight = positive_integer(self.module_double()?, WEIGHT_MAX - digest.weight)
                .ok_or(CORRUPT)?;
            digest
                .centroids
                .get_mut()
                .all
                .push(Centroid { mean, weight });
            digest.weight += weight;
            digest.widen(min, max);
            digest.widen(mean, mean);
        }
        // Redis neither merges nor stores the centroid of a digest with one observation, but that is the minimum.
        if (count, unmerged) == (0, 1) {
            digest.add(&[min]).map_err(|_| CORRUPT)?;
        }
        if digest.weight as f64 != weight {
            return Err(CORRUPT);
        }
        self.expect_opcode(module_opcode::END)?;
        Ok(Value::TDigest(digest))
    }
}

impl CompactInSteps for TDigest {
    fn compact_step(&mut self, _: &mut Cursor, compactor: &mut Compactor) -> bool {
        if let Ok(centroids) = self.centroids.0.get_mut() {
            compactor.vec(&mut centroids.all);
        }
        true
    }
}
