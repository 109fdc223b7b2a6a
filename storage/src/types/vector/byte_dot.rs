//! The dot product of two byte vectors, with the widest instructions of the CPU. The compiler's own version uses a quarter
//! of each register.
#![cfg_attr(
    target_arch = "x86_64",
    expect(unsafe_code, reason = "CPU-specific intrinsics")
)]

/// The sum fits in 32 bits even at the maximum dimension. Both slices have the same length.
pub(super) type ByteDot = fn(&[i8], &[i8]) -> i32;

/// Returns the versions that this CPU can run, the fastest first.
#[inline]
fn versions() -> impl Iterator<Item = ByteDot> {
    #[cfg(target_arch = "x86_64")]
    let specific = x86::versions().into_iter().flatten();
    #[cfg(not(target_arch = "x86_64"))]
    let specific = std::iter::empty();
    specific.chain([portable as ByteDot])
}

#[inline]
pub(super) fn fastest() -> ByteDot {
    versions().next().unwrap_or(portable)
}

#[inline(always)]
fn portable(one: &[i8], other: &[i8]) -> i32 {
    let mut sum = 0_i32;
    for at in 0..one.len().min(other.len()) {
        sum = sum.wrapping_add(i32::from(one[at]).wrapping_mul(i32::from(other[at])));
    }
    sum
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use std::arch::x86_64::*;
    use std::mem::transmute;

    use super::{ByteDot, portable};

    #[inline]
    pub(super) fn versions() -> [Option<ByteDot>; 2] {
        // SAFETY: the function is returned only if the CPU has the feature.
        let wide: ByteDot = |one, other| unsafe { avx512(one, other) };
        // SAFETY: as above.
        let narrow: ByteDot = |one, other| unsafe { avx2(one, other) };
        [
            is_x86_feature_detected!("avx512bw").then_some(wide),
            is_x86_feature_detected!("avx2").then_some(narrow),
        ]
    }

    #[target_feature(enable = "avx512bw")]
    fn avx512(mut one: &[i8], mut other: &[i8]) -> i32 {
        let widen = |block: &[i8; 32]| {
            // SAFETY: any 32 bytes are a valid vector.
            _mm512_cvtepi8_epi16(unsafe { transmute::<[i8; 32], __m256i>(*block) })
        };
        let mut sums = _mm512_setzero_si512();
        while let (Some(left), Some(right)) = (one.split_first_chunk(), other.split_first_chunk()) {
            sums = _mm512_add_epi32(sums, _mm512_madd_epi16(widen(left.0), widen(right.0)));
            (one, other) = (left.1, right.1);
        }
        _mm512_reduce_add_epi32(sums).wrapping_add(portable(one, other))
    }

    #[target_feature(enable = "avx2")]
    fn avx2(mut one: &[i8], mut other: &[i8]) -> i32 {
        let widen = |block: &[i8; 16]| {
            // SAFETY: any 16 bytes are a valid vector.
            _mm256_cvtepi8_epi16(unsafe { transmute::<[i8; 16], __m128i>(*block) })
        };
        let mut sums = _mm256_setzero_si256();
        while let (Some(left), Some(right)) = (one.split_first_chunk(), other.split_first_chunk()) {
            sums = _mm256_add_epi32(sums, _mm256_madd_epi16(widen(left.0), widen(right.0)));
            (one, other) = (left.1, right.1);
        }
        let mut sum = portable(one, other);
        // SAFETY: any 32 bytes are eight integers.
        for lane in unsafe { transmute::<__m256i, [i32; 8]>(sums) } {
            sum = sum.wrapping_add(lane);
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn every_version_gives_the_portable_result() {
        let mut rng = Rng::new(1);
        for length in 0..200 {
            let mut random = || Vec::from_iter((0..length).map(|_| rng.bits() as i8));
            let (one, other) = (random(), random());
            for version in versions() {
                assert_eq!(version(&one, &other), portable(&one, &other), "{length}");
            }
        }
    }
}
