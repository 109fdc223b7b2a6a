//! Bit counting and bitwise operations on strings (BITCOUNT, BITOP).

mod combine;

use multiversion::multiversion;
use multiversion::target::match_target;

pub use self::combine::{Operation, combine, condense};

/// Cache line size in bytes. Loads that span two lines cost a third more.
const CACHE_LINE: usize = 64;

/// Returns the number of set bits.
pub fn count_ones(bytes: &[u8]) -> usize {
    let (head, aligned) = bytes.split_at(bytes.as_ptr().align_offset(CACHE_LINE).min(bytes.len()));
    count_by_words(head) + count_aligned(aligned)
}

#[multiversion(targets("x86_64+avx512f+avx512vpopcntdq"))]
fn count_aligned(bytes: &[u8]) -> usize {
    match_target! {
        // One instruction counts a whole cache line.
        "x86_64+avx512vpopcntdq" => count_by_words(bytes),
        _ => count_by_blocks(bytes),
    }
}

fn count_by_blocks(bytes: &[u8]) -> usize {
    #[cfg(target_arch = "x86_64")]
    if let Some(avx2) = crate::primitives::avx2::Avx2::detect() {
        let (blocks, rest) = bytes.as_chunks();
        return avx2.count_ones(blocks) + count_by_words(rest);
    }
    count_by_words(bytes)
}

#[inline(always)]
fn count_by_words(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    // An overflow check would prevent vectorisation.
    let sum = words.fold(0_u64, |sum, word| {
        sum.wrapping_add(word.count_ones().into())
    });
    let rest: u32 = rest.iter().map(|byte| byte.count_ones()).sum();
    sum as usize + rest as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn counts_bits_at_any_length() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let forced = [0, 0xff][rng.below(2)];
            let bytes: Vec<u8> = (0..rng.below(3000))
                .map(|_| rng.bits() as u8 | forced)
                .collect();
            let expected: usize = bytes.iter().map(|byte| byte.count_ones() as usize).sum();
            assert_eq!(count_ones(&bytes), expected, "seed {seed}");
            assert_eq!(count_by_blocks(&bytes), expected, "seed {seed}");
            assert_eq!(count_by_words(&bytes), expected, "seed {seed}");
        }
    }
}
