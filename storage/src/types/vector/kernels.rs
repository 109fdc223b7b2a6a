//! SIMD distance functions with runtime CPU dispatch.
//!
//! Each function compares one vector with a batch of rows, so dispatch happens once and later rows can be prefetched.

use multiversion::multiversion;

use super::byte_dot;
use super::rows::Rows;
use crate::primitives::table::prefetch;

/// Prefetch distance in vectors.
const PREFETCH_DISTANCE: usize = 6;
const CACHE_LINE: usize = 64;

/// Accumulator lanes for float sums, as many as Redis uses with AVX2.
const LANES: usize = 16;

/// Calls `sum` with each row, and appends what it returns.
#[inline(always)]
fn for_each_row<T>(
    rows: &Rows<T>,
    row_ids: &[u32],
    sums: &mut Vec<f32>,
    sum: impl Fn(&[T]) -> f32,
) {
    let count = row_ids.len();
    for ahead in 0..count + PREFETCH_DISTANCE.min(count) {
        if ahead < count {
            let row = rows.get(row_ids[ahead]);
            let mut offset = 0;
            while offset < size_of_val(row) {
                prefetch(row.as_ptr().cast::<u8>().wrapping_add(offset));
                offset += CACHE_LINE;
            }
        }
        if let Some(at) = ahead.checked_sub(PREFETCH_DISTANCE.min(count)) {
            sums.push(sum(rows.get(row_ids[at])));
        }
    }
}

/// For each row, adds up `term` over all pairs of components. Reading several rows together overlaps their cache misses.
#[inline(always)]
fn sum_rows(
    from: &[f32],
    rows: &Rows<f32>,
    row_ids: &[u32],
    sums: &mut Vec<f32>,
    term: impl Fn(f32, f32) -> f32 + Copy,
) {
    for row_id in row_ids {
        prefetch(rows.get(*row_id).as_ptr().cast::<u8>());
    }
    let (fours, rest) = row_ids.as_chunks::<4>();
    for four in fours {
        sum_together(from, rows, *four, sums, term);
    }
    match *rest {
        [a] => sum_together(from, rows, [a], sums, term),
        [a, b] => sum_together(from, rows, [a, b], sums, term),
        [a, b, c] => sum_together(from, rows, [a, b, c], sums, term),
        _ => {}
    }
}

#[inline(always)]
#[expect(
    clippy::needless_range_loop,
    reason = "`zip` is not inlined without LTO"
)]
fn sum_together<const N: usize>(
    from: &[f32],
    rows: &Rows<f32>,
    row_ids: [u32; N],
    sums: &mut Vec<f32>,
    term: impl Fn(f32, f32) -> f32,
) {
    let blocks = from.as_chunks::<LANES>().0;
    let mut others = [blocks; N];
    for row in 0..N {
        others[row] = &rows.get(row_ids[row]).as_chunks().0[..blocks.len()];
    }
    let mut lanes = [[0.0_f32; LANES]; N];
    for block in 0..blocks.len() {
        for row in 0..N {
            for lane in 0..LANES {
                lanes[row][lane] += term(blocks[block][lane], others[row][block][lane]);
            }
        }
    }
    for row in 0..N {
        let mut sum = total(lanes[row]);
        for at in blocks.len() * LANES..from.len() {
            sum += term(from[at], rows.get(row_ids[row])[at]);
        }
        sums.push(sum);
    }
}

/// Not inlined, so that the caller keeps the lanes in SIMD registers.
#[inline(never)]
fn total(lanes: [f32; LANES]) -> f32 {
    lanes.iter().sum()
}

/// Computes `f32` dot products.
#[multiversion(targets("x86_64+avx512f", "x86_64+avx2+fma"))]
pub(super) fn dot_f32(from: &[f32], rows: &Rows<f32>, row_ids: &[u32], sums: &mut Vec<f32>) {
    sum_rows(from, rows, row_ids, sums, |from, to| from * to);
}

/// Computes squared Euclidean distances.
#[multiversion(targets("x86_64+avx512f", "x86_64+avx2+fma"))]
pub(super) fn squared_distance(
    from: &[f32],
    rows: &Rows<f32>,
    row_ids: &[u32],
    sums: &mut Vec<f32>,
) {
    sum_rows(from, rows, row_ids, sums, |from, to| {
        (from - to) * (from - to)
    });
}

/// Computes `i8` dot products.
pub(super) fn dot_i8(from: &[i8], rows: &Rows<i8>, row_ids: &[u32], sums: &mut Vec<f32>) {
    let dot = byte_dot::fastest();
    for_each_row(rows, row_ids, sums, |to| dot(from, to) as f32);
}

/// Computes Hamming distances.
#[multiversion(targets("x86_64+avx2+popcnt"))]
pub(super) fn hamming(from: &[u64], rows: &Rows<u64>, row_ids: &[u32], sums: &mut Vec<f32>) {
    for_each_row(rows, row_ids, sums, |to| {
        let mut sum = 0_u32;
        for (from, to) in from.iter().zip(to) {
            sum = sum.wrapping_add((from ^ to).count_ones());
        }
        sum as f32
    });
}
