//! Cardinality estimation after Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches",
//! arXiv:1702.01284, algorithm 6.

use super::{COUNTED_BITS, REGISTER_MAX, REGISTERS};

/// The number of registers with each value.
pub(super) type Histogram = [u32; REGISTER_MAX as usize + 1];

/// 1 / (2 ln 2).
const ALPHA: f64 = 0.721_347_520_444_481_7;

pub(super) fn histogram(registers: &[u8; REGISTERS]) -> Histogram {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = crate::primitives::avx2::Avx2::detect() {
        return avx2.histogram(registers.as_chunks().0);
    }
    histogram_portable(registers)
}

/// The portable version of [`histogram`]. Most registers share a few values, so four tables avoid dependent increments.
pub(super) fn histogram_portable(registers: &[u8; REGISTERS]) -> Histogram {
    let mut tables = [[0; REGISTER_MAX as usize + 1]; 4];
    let (groups, _) = registers.as_chunks::<4>();
    for group in groups {
        for (table, value) in tables.iter_mut().zip(group) {
            table[usize::from(value & REGISTER_MAX)] += 1;
        }
    }
    std::array::from_fn(|value| tables.iter().map(|table| table[value]).sum())
}

/// Estimates the cardinality. Impossible register values can overflow the estimate, which then returns 2^63.
pub(super) fn cardinality(histogram: &Histogram) -> u64 {
    let registers = REGISTERS as f64;
    let count_of = |value: u32| f64::from(histogram[value as usize]);
    let mut z = registers * tau((registers - count_of(COUNTED_BITS + 1)) / registers);
    for value in (1..=COUNTED_BITS).rev() {
        z = (z + count_of(value)) * 0.5;
    }
    z += registers * sigma(count_of(0) / registers);
    let estimate = ALPHA * registers * registers / z;
    let overflow = 1_u64 << 63;
    match estimate < overflow as f64 {
        true => estimate.round() as u64,
        false => overflow,
    }
}

/// The correction for zero registers.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if z == before {
            return z;
        }
    }
}

/// The correction for saturated registers.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x) * (1.0 - x) * y;
        if z == before {
            return z / 3.0;
        }
    }
}
