//! Copies of vectors with one byte for each component. Comparing long vectors is limited by the speed of memory, so a
//! search reads these first.
//!
//! A *sketch* knows how far it is from its vector. That bounds the error of a distance, so a scan stays exact, and a graph
//! search reads the vectors themselves where the sketches are too coarse.

use super::rows::Rows;
use super::{Metric, kernels};
use crate::primitives::compaction::Compactor;

/// Shorter vectors take too few cache lines for a sketch to gain anything.
const DIMENSIONS_MIN: usize = 64;
/// Covers the rounding of `f32` sums at the greatest dimension, relative to the product of the norms.
const ROUNDING: f32 = 1e-3;
/// Outside this range, products may overflow or lose precision.
const NORMS: std::ops::RangeInclusive<f32> = 1e-12..=1e12;
/// An estimate is usable if the squared distance of two vectors is this many times the bound on its error. The usual
/// error is some twenty times below that bound.
const MARGIN: f32 = 16.0;

#[derive(Debug, Clone, Copy)]
struct Scale {
    /// The value of 1 in the sketch.
    unit: f32,
    /// The length of the vector.
    norm: f32,
    /// At least the length of the difference between the vector and the sketch.
    error: f32,
}

#[derive(Debug, Clone)]
pub(super) struct Sketches {
    bytes: Rows<i8>,
    scales: Rows<Scale>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Sketch<'a>(&'a [i8], Scale);

/// What two sketches reveal about their vectors.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison {
    dot: f32,
    /// The most by which `dot` differs from the true dot product.
    error: f32,
    /// The sum of the squared norms.
    squares: f32,
}

impl Comparison {
    /// Returns a number that the distance is not below, or NaN.
    #[inline]
    pub(super) fn lower_bound(self, metric: Metric) -> f32 {
        let dot = self.dot + self.error;
        match metric {
            Metric::SquaredEuclidean => self.squares * (1.0 - ROUNDING) - 2.0 * dot,
            Metric::Cosine | Metric::InnerProduct => 1.0 - dot,
        }
    }

    /// Returns about the distance, unless the vectors are too close for the sketches to rank them.
    #[inline]
    pub(super) fn estimate(self, metric: Metric) -> Option<f32> {
        let squared = self.squares - 2.0 * self.dot;
        (squared > MARGIN * self.error).then_some(match metric {
            Metric::SquaredEuclidean => squared,
            Metric::Cosine | Metric::InnerProduct => 1.0 - self.dot,
        })
    }
}

impl Sketches {
    /// Returns `None` if vectors of this length need no sketches.
    pub(super) fn new(dimensions: usize) -> Option<Box<Sketches>> {
        (dimensions >= DIMENSIONS_MIN).then(|| {
            Box::new(Sketches {
                bytes: Rows::new(dimensions),
                scales: Rows::new(1),
            })
        })
    }

    pub(super) fn get(&self, row: u32) -> Sketch<'_> {
        Sketch(self.bytes.get(row), self.scales.get(row)[0])
    }

    pub(super) fn push(&mut self, vector: &[f32]) {
        // The bits of magnitudes have the same order as the numbers, and their maximum is vectorised.
        let magnitudes = vector.iter().map(|component| component.abs().to_bits());
        let unit = f32::from_bits(magnitudes.max().unwrap_or(0)) / f32::from(i8::MAX);
        let factor = unit.recip();
        let rounded = |component: &f32| (component * factor + 0.5_f32.copysign(*component)) as i8;
        self.bytes.push(vector.iter().map(rounded));
        let (mut squares, mut errors) = (0.0, 0.0);
        for (component, byte) in vector.iter().zip(self.bytes.get(self.scales.len())) {
            squares += component * component;
            errors += (component - unit * f32::from(*byte)).powi(2);
        }
        let norm = f32::sqrt(squares);
        let error = match NORMS.contains(&norm) {
            true => errors.sqrt() * (1.0 + 10.0 * ROUNDING) + norm * ROUNDING / 2.0,
            false => f32::INFINITY,
        };
        self.scales.push([Scale { unit, norm, error }]);
    }

    /// Compares `from` with each listed row.
    #[inline(always)]
    pub(super) fn compare(
        &self,
        Sketch(bytes, from): Sketch<'_>,
        rows: &[u32],
        mut visit: impl FnMut(u32, Comparison),
    ) {
        let mut sums = Vec::with_capacity(rows.len());
        kernels::dot_i8(bytes, &self.bytes, rows, &mut sums);
        for (at, &row) in rows.iter().enumerate() {
            let to = self.scales.get(row)[0];
            // Each term is symmetric, because a graph needs the same distance in both directions.
            let comparison = Comparison {
                dot: sums[at] * (from.unit * to.unit),
                error: from.norm * to.error + to.norm * from.error + from.error * to.error,
                squares: from.norm * from.norm + to.norm * to.norm,
            };
            visit(row, comparison);
        }
    }

    pub(super) fn swap(&mut self, one: u32, other: u32) {
        self.bytes.swap(one, other);
        self.scales.swap(one, other);
    }

    pub(super) fn swap_remove(&mut self, row: u32) {
        self.bytes.swap_remove(row);
        self.scales.swap_remove(row);
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes.memory() + self.scales.memory()
    }

    pub(super) fn compact_row(&mut self, row: u32, compactor: &mut Compactor) {
        self.bytes.compact_row(row, compactor);
        self.scales.compact_row(row, compactor);
    }
}
