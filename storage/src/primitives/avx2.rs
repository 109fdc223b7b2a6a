//! AVX2 versions of loops that the compiler does not vectorise well. Tests compare each with its portable counterpart.
#![expect(
    unsafe_code,
    reason = "CPU-specific intrinsics and casts between vectors and arrays"
)]

use std::arch::x86_64::*;
use std::mem::transmute;

use crate::primitives::table::prefetch;

/// Prefetch distance for bit counting, in bytes.
const PREFETCH_DISTANCE: usize = 1024;
/// Vector width in bytes.
const WIDTH: usize = 32;

/// Proof that the CPU supports AVX2 and POPCNT.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Avx2(());

impl Avx2 {
    pub(crate) fn detect() -> Option<Avx2> {
        let has_both = is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt");
        has_both.then_some(Avx2(()))
    }

    pub(crate) fn count_ones(self, blocks: &[[u8; 16 * WIDTH]]) -> usize {
        // SAFETY: `self` proves that the CPU supports AVX2 and POPCNT.
        unsafe { count_ones(blocks) }
    }

    /// Sets each byte of `to` to the maximum of itself and the corresponding 6-bit value in `packed`, 32 at a time.
    pub(crate) fn max_6bit(self, packed: &[u8], to: &mut [u8]) {
        // SAFETY: `self` proves that the CPU supports AVX2.
        unsafe { max_6bit(packed, to) }
    }

    /// Packs values below 64 into six bits each, 32 at a time.
    pub(crate) fn pack_6bit(self, values: &[u8], packed: &mut [u8]) {
        // SAFETY: `self` proves that the CPU supports AVX2.
        unsafe { pack_6bit(values, packed) }
    }

    /// Counts the occurrences of each value below 64.
    pub(crate) fn histogram(self, blocks: &[[u8; 32 * WIDTH]]) -> [u32; 64] {
        // SAFETY: `self` proves that the CPU supports AVX2.
        unsafe { histogram(blocks) }
    }
}

/// Harley-Seal popcount: carry-save adders fold sixteen vectors into one, and only that one is counted.
#[target_feature(enable = "avx2,popcnt")]
fn count_ones(blocks: &[[u8; 16 * WIDTH]]) -> usize {
    let count = |bits| {
        let [a, b, c, d] = words(bits);
        (a.count_ones() + b.count_ones() + c.count_ones() + d.count_ones()) as usize
    };
    let [mut ones, mut twos, mut fours, mut eights] = [_mm256_setzero_si256(); 4];
    let mut sixteens = 0;
    for block in blocks {
        for line in (0..block.len()).step_by(64) {
            prefetch(block.as_ptr().wrapping_add(PREFETCH_DISTANCE + line));
        }
        let (rows, _) = block.as_chunks::<WIDTH>();
        let mut two = |at: usize| add(&mut ones, load(rows[at]), load(rows[at + 1]));
        let mut four = |at: usize| add(&mut twos, two(at), two(at + 2));
        let first = add(&mut fours, four(0), four(4));
        let second = add(&mut fours, four(8), four(12));
        sixteens += count(add(&mut eights, first, second));
    }
    16 * sixteens + 8 * count(eights) + 4 * count(fours) + 2 * count(twos) + count(ones)
}

/// Carry-save adder: adds `a` and `b` bitwise to `sum` and returns the carries.
#[inline]
#[target_feature(enable = "avx2")]
fn add(sum: &mut __m256i, a: __m256i, b: __m256i) -> __m256i {
    let odd = _mm256_xor_si256(a, b);
    let carries = _mm256_or_si256(_mm256_and_si256(a, b), _mm256_and_si256(odd, *sum));
    *sum = _mm256_xor_si256(*sum, odd);
    carries
}

#[target_feature(enable = "avx2")]
fn max_6bit(packed: &[u8], to: &mut [u8]) {
    // Each 16-bit lane gets the two bytes that hold its two values. The upper half is loaded from byte 8.
    let shuffle = load([
        0, 1, 1, 2, 3, 4, 4, 5, 6, 7, 7, 8, 9, 10, 10, 11, 4, 5, 5, 6, 7, 8, 8, 9, 10, 11, 11, 12,
        13, 14, 14, 15,
    ]);
    let (groups, _) = packed.as_chunks::<24>();
    for (group, to) in groups.iter().zip(to.as_chunks_mut::<WIDTH>().0) {
        // SAFETY: both halves, of 16 bytes each, lie within the group.
        let halves =
            unsafe { _mm256_loadu2_m128i(group[8..].as_ptr().cast(), group.as_ptr().cast()) };
        // Shift the values in even lanes to bits 4 to 15, to match the odd lanes.
        let pairs = _mm256_shuffle_epi8(halves, shuffle);
        let pairs = _mm256_mullo_epi16(pairs, _mm256_set1_epi32(0x0001_0010));
        let low = _mm256_and_si256(_mm256_srli_epi16::<4>(pairs), _mm256_set1_epi16(0x003f));
        let high = _mm256_and_si256(_mm256_srli_epi16::<2>(pairs), _mm256_set1_epi16(0x3f00));
        *to = bytes(_mm256_max_epu8(load(*to), _mm256_or_si256(low, high)));
    }
}

#[target_feature(enable = "avx2")]
fn pack_6bit(values: &[u8], packed: &mut [u8]) {
    // Moves the low three bytes of each 32-bit lane to the start of its half.
    let shuffle = load([
        0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, 0, 0, 0, 0, 0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14,
        0, 0, 0, 0,
    ]);
    let join_halves = _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 0, 0);
    let (rows, _) = values.as_chunks::<WIDTH>();
    for (row, group) in rows.iter().zip(packed.as_chunks_mut::<24>().0) {
        let pairs = _mm256_maddubs_epi16(load(*row), _mm256_set1_epi16(0x4001));
        let fours = _mm256_madd_epi16(pairs, _mm256_set1_epi32(0x1000_0001));
        let halves = _mm256_shuffle_epi8(fours, shuffle);
        group.copy_from_slice(&bytes(_mm256_permutevar8x32_epi32(halves, join_halves))[..24]);
    }
}

/// Makes one pass per value between a block's minimum and maximum, about a dozen for a HyperLogLog.
#[target_feature(enable = "avx2")]
fn histogram(blocks: &[[u8; 32 * WIDTH]]) -> [u32; 64] {
    let (mut counts, zero) = ([0; 64], _mm256_setzero_si256());
    for block in blocks {
        let lowest = block.iter().fold(u8::MAX, |a, b| a.min(*b));
        let mut left = block.len() as u64;
        for value in lowest..64 {
            let (wanted, mut hits) = (_mm256_set1_epi8(value as i8), zero);
            for row in block.as_chunks::<WIDTH>().0 {
                // A match compares as -1.
                hits = _mm256_sub_epi8(hits, _mm256_cmpeq_epi8(wanted, load(*row)));
            }
            let [a, b, c, d] = words(_mm256_sad_epu8(hits, zero));
            let hits = a + b + c + d;
            counts[usize::from(value)] += hits as u32;
            left -= hits;
            if left == 0 {
                break;
            }
        }
    }
    counts
}

#[inline(always)]
fn load(bytes: [u8; WIDTH]) -> __m256i {
    // SAFETY: both types are 32 bytes, and every bit pattern is valid.
    unsafe { transmute(bytes) }
}

#[inline(always)]
fn bytes(vector: __m256i) -> [u8; WIDTH] {
    // SAFETY: both types are 32 bytes, and every bit pattern is valid.
    unsafe { transmute(vector) }
}

#[inline(always)]
fn words(vector: __m256i) -> [u64; 4] {
    // SAFETY: both types are 32 bytes, and every bit pattern is valid.
    unsafe { transmute(vector) }
}
