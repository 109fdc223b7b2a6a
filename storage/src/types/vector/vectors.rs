//! Storage for normalized, optionally quantised vectors.

use super::Metric;
use super::kernels;
use super::rows::Rows;
use super::search::Neighbour;
use super::sketch::{Comparison, Sketch, Sketches};
use super::{Quantization, Shape};
use crate::primitives::compaction::Compactor;

/// The largest number that a component is quantised to.
const BYTE_MAX: f32 = 127.0;
/// Bits per word of a binary vector.
const WORD: usize = 64;

/// All vectors of a set, by element index.
#[derive(Debug, Clone)]
pub(super) enum Vectors {
    /// Unquantised, and normalized only for the cosine. Only search indexes have sketches.
    Floats(Rows<f32>, Metric, Option<Box<Sketches>>),
    /// Components in `-127..=127`, and each vector's range: the value that 127 represents.
    Bytes(Rows<i8>, Rows<f32>),
    /// Sign bits, and the dimension.
    Bits(Rows<u64>, usize),
}

/// A borrowed vector.
#[derive(Debug, Clone, Copy)]
pub(super) enum VectorRef<'a> {
    Floats(&'a [f32], Option<Sketch<'a>>),
    Bytes(&'a [i8], f32),
    Bits(&'a [u64]),
}

impl Vectors {
    pub(super) fn new(shape: Shape) -> Self {
        let count = shape.dimensions;
        match shape.quantization {
            Quantization::None => Vectors::Floats(Rows::new(count), Metric::Cosine, None),
            Quantization::Int8 => Vectors::Bytes(Rows::new(count), Rows::new(1)),
            Quantization::Binary => Vectors::Bits(Rows::new(count.div_ceil(WORD)), count),
        }
    }

    /// Creates the storage of a search index.
    pub(super) fn sketched(dimensions: usize, metric: Metric) -> Self {
        Vectors::Floats(Rows::new(dimensions), metric, Sketches::new(dimensions))
    }

    pub(super) fn len(&self) -> u32 {
        match self {
            Vectors::Floats(rows, ..) => rows.len(),
            Vectors::Bytes(rows, _) => rows.len(),
            Vectors::Bits(rows, _) => rows.len(),
        }
    }

    /// Returns the size of one vector in bytes.
    pub(super) fn width(&self) -> usize {
        match self {
            Vectors::Floats(rows, ..) => rows.width() * size_of::<f32>(),
            Vectors::Bytes(rows, _) => rows.width(),
            Vectors::Bits(rows, _) => rows.width() * size_of::<u64>(),
        }
    }

    pub(super) fn get(&self, index: u32) -> VectorRef<'_> {
        match self {
            Vectors::Floats(rows, _, sketches) => {
                VectorRef::Floats(rows.get(index), sketches.as_ref().map(|it| it.get(index)))
            }
            Vectors::Bytes(rows, ranges) => VectorRef::Bytes(rows.get(index), ranges.get(index)[0]),
            Vectors::Bits(rows, _) => VectorRef::Bits(rows.get(index)),
        }
    }

    /// Normalizes and appends a vector. Returns its norm, or 1 for the zero vector.
    pub(super) fn push(&mut self, vector: &[f32]) -> f32 {
        let norm = l2_norm(vector);
        let unit = vector.iter().map(|component| component / norm);
        match self {
            Vectors::Floats(rows, metric, sketches) => {
                match metric {
                    Metric::Cosine => rows.push(unit),
                    _ => rows.push(vector.iter().copied()),
                }
                if let Some(sketches) = sketches {
                    sketches.push(rows.get(rows.len() - 1));
                }
            }
            Vectors::Bytes(rows, ranges) => {
                let larger = |max: f32, component: f32| {
                    if component.abs() > max {
                        component.abs()
                    } else {
                        max
                    }
                };
                let range = unit.clone().fold(0.0, larger);
                let scale = if range > 0.0 { BYTE_MAX / range } else { 0.0 };
                rows.push(unit.map(|component| (component * scale).round() as i8));
                ranges.push([range]);
            }
            Vectors::Bits(rows, _) => {
                let sign = |component: &f32| u64::from(*component > 0.0);
                let word = |components: &[f32]| {
                    let bits = components.iter().enumerate();
                    bits.fold(0, |word, (bit, component)| word | sign(component) << bit)
                };
                rows.push(vector.chunks(WORD).map(word));
            }
        }
        norm
    }

    /// Removes a vector and moves the last one to its index.
    pub(super) fn swap_remove(&mut self, index: u32) {
        match self {
            Vectors::Floats(rows, _, sketches) => {
                rows.swap_remove(index);
                sketches.iter_mut().for_each(|it| it.swap_remove(index));
            }
            Vectors::Bytes(rows, ranges) => {
                rows.swap_remove(index);
                ranges.swap_remove(index);
            }
            Vectors::Bits(rows, _) => drop(rows.swap_remove(index)),
        }
    }

    pub(super) fn swap(&mut self, one: u32, other: u32) {
        match self {
            Vectors::Floats(rows, _, sketches) => {
                rows.swap(one, other);
                sketches.iter_mut().for_each(|it| it.swap(one, other));
            }
            Vectors::Bytes(rows, ranges) => {
                rows.swap(one, other);
                ranges.swap(one, other);
            }
            Vectors::Bits(rows, _) => rows.swap(one, other),
        }
    }

    /// Like [`Vectors::exact_distances`], for a graph, which can work with estimates from the sketches.
    pub(super) fn distances(
        &self,
        from: VectorRef<'_>,
        indexes: &[u32],
        found: &mut Vec<Neighbour>,
    ) {
        self.distances_unless(from, indexes, found, Comparison::estimate);
    }

    /// Like [`Vectors::exact_distances`], but a distance above `limit` may be replaced by another number above it.
    pub(super) fn distances_up_to(
        &self,
        limit: f32,
        from: VectorRef<'_>,
        indexes: &[u32],
        found: &mut Vec<Neighbour>,
    ) {
        if limit == f32::INFINITY {
            return self.exact_distances(from, indexes, found);
        }
        self.distances_unless(from, indexes, found, |comparison, metric| {
            Some(comparison.lower_bound(metric)).filter(|bound| *bound > limit)
        });
    }

    /// Computes only those distances for which `shortcut` makes nothing of the sketches.
    #[inline]
    fn distances_unless(
        &self,
        from: VectorRef<'_>,
        indexes: &[u32],
        found: &mut Vec<Neighbour>,
        shortcut: impl Fn(Comparison, Metric) -> Option<f32>,
    ) {
        let (Vectors::Floats(_, metric, Some(sketches)), VectorRef::Floats(_, Some(sketch))) =
            (self, from)
        else {
            return self.exact_distances(from, indexes, found);
        };
        let (mut places, mut open) = (Vec::new(), Vec::new());
        found.reserve(indexes.len());
        sketches.compare(sketch, indexes, |index, comparison| {
            let distance = shortcut(comparison, *metric);
            if distance.is_none() {
                places.push(found.len());
                open.push(index);
            }
            found.push(Neighbour::new(distance.unwrap_or(0.0), index));
        });
        if !open.is_empty() {
            let mut exact = Vec::new();
            self.exact_distances(from, &open, &mut exact);
            for (place, neighbour) in places.into_iter().zip(exact) {
                found[place] = neighbour;
            }
        }
    }

    /// Appends the distance from `from` to each listed vector. A cosine distance is from 0 (same direction) to 2 (opposite).
    fn exact_distances(&self, from: VectorRef<'_>, indexes: &[u32], found: &mut Vec<Neighbour>) {
        let mut sums = Vec::with_capacity(indexes.len());
        match (self, from) {
            (Vectors::Floats(rows, Metric::SquaredEuclidean, _), VectorRef::Floats(from, _)) => {
                kernels::squared_distance(from, rows, indexes, &mut sums);
                push_distances(indexes, &sums, found, |sum, _| sum);
            }
            (Vectors::Floats(rows, ..), VectorRef::Floats(from, _)) => {
                kernels::dot_f32(from, rows, indexes, &mut sums);
                push_distances(indexes, &sums, found, |sum, _| nan_as_orthogonal(1.0 - sum));
            }
            (Vectors::Bytes(rows, ranges), VectorRef::Bytes(from, range)) => {
                kernels::dot_i8(from, rows, indexes, &mut sums);
                push_distances(indexes, &sums, found, |sum, index| {
                    let other = ranges.get(index)[0];
                    let scale = (range / BYTE_MAX) * (other / BYTE_MAX);
                    nan_as_orthogonal(1.0 - sum * scale).clamp(0.0, 2.0)
                });
            }
            (Vectors::Bits(rows, count), VectorRef::Bits(from)) => {
                kernels::hamming(from, rows, indexes, &mut sums);
                push_distances(indexes, &sums, found, |sum, _| sum * 2.0 / *count as f32);
            }
            _ => unreachable!("vectors of one set share a quantization"),
        }
    }

    /// Reconstructs the approximate original vector from its norm.
    pub(super) fn components(&self, index: u32, norm: f32) -> Vec<f32> {
        match self {
            Vectors::Floats(rows, ..) => rows.get(index).iter().map(|unit| unit * norm).collect(),
            Vectors::Bytes(rows, ranges) => {
                let (bytes, range) = (rows.get(index).iter(), ranges.get(index)[0]);
                let unit = bytes.map(|byte| f32::from(*byte) * range / BYTE_MAX);
                unit.map(|unit| unit * norm).collect()
            }
            Vectors::Bits(rows, count) => {
                let bit = |at: usize| rows.get(index)[at / WORD] >> (at % WORD) & 1;
                let sign = |at| if bit(at) == 1 { 1.0 } else { -1.0 };
                (0..*count).map(sign).collect()
            }
        }
    }

    /// Returns a vector's RDB bytes and, for int8, its range.
    pub(super) fn raw(&self, index: u32) -> (Vec<u8>, Option<f32>) {
        match self {
            Vectors::Floats(rows, ..) => {
                let floats = rows.get(index).iter();
                (floats.flat_map(|float| float.to_le_bytes()).collect(), None)
            }
            Vectors::Bytes(rows, ranges) => {
                let bytes = rows.get(index).iter().map(|byte| *byte as u8);
                (bytes.collect(), Some(ranges.get(index)[0]))
            }
            Vectors::Bits(rows, _) => {
                let words = rows.get(index).iter();
                (words.flat_map(|word| word.to_le_bytes()).collect(), None)
            }
        }
    }

    /// Returns heap usage in bytes.
    pub(super) fn memory(&self) -> usize {
        match self {
            Vectors::Floats(rows, _, sketches) => {
                rows.memory() + sketches.as_ref().map_or(0, |it| it.memory())
            }
            Vectors::Bytes(rows, ranges) => rows.memory() + ranges.memory(),
            Vectors::Bits(rows, _) => rows.memory(),
        }
    }
}

/// Converts each dot product or Hamming distance to a distance and appends it.
fn push_distances(
    indexes: &[u32],
    sums: &[f32],
    found: &mut Vec<Neighbour>,
    distance: impl Fn(f32, u32) -> f32,
) {
    let all = indexes.iter().zip(sums);
    found.extend(all.map(|(index, sum)| Neighbour::new(distance(*sum, *index), *index)));
}

/// Treats vectors with infinite or NaN components as orthogonal to every vector, like the zero vector.
fn nan_as_orthogonal(distance: f32) -> f32 {
    if distance.is_nan() { 1.0 } else { distance }
}

/// Returns the L2 norm, summed in Redis's order, or 1 for the zero vector.
fn l2_norm(vector: &[f32]) -> f32 {
    let (blocks, rest) = vector.as_chunks::<4>();
    let sum = blocks.iter().fold(0.0, |sum, [a, b, c, d]| {
        sum + (a * a + b * b + c * c + d * d)
    });
    match rest
        .iter()
        .fold(sum, |sum, component| sum + component * component)
    {
        0.0 => 1.0,
        squares => squares.sqrt(),
    }
}

impl Vectors {
    pub(super) fn compact_row(&mut self, row: u32, compactor: &mut Compactor) {
        match self {
            Vectors::Floats(rows, _, sketches) => {
                rows.compact_row(row, compactor);
                sketches
                    .iter_mut()
                    .for_each(|it| it.compact_row(row, compactor));
            }
            Vectors::Bytes(rows, ranges) => {
                rows.compact_row(row, compactor);
                ranges.compact_row(row, compactor);
            }
            Vectors::Bits(rows, _) => {
                rows.compact_row(row, compactor);
            }
        }
    }
}
