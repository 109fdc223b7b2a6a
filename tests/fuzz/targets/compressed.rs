//! How long RDB is with its compressed strings unpacked. Servers write a megabyte of one letter in 12 kB, so the length of a file
//! alone is no bound for what reading it takes.

/// The first byte of a compressed string; its two lengths follow.
const COMPRESSED: u8 = 0xc3;
/// Three bytes of LZF stand for 264 at most.
const EXPANSION_MAX: usize = 88;

/// Bytes, at most: whatever looks like a compressed string counts as one.
pub fn unpacked_len(rdb: &[u8]) -> usize {
    let starts = (0..rdb.len()).filter(|&at| rdb[at] == COMPRESSED);
    let strings = starts.filter_map(|at| stated_len(&rdb[at + 1..]));
    rdb.len() + strings.sum::<usize>()
}

/// The length of the string that begins with its two lengths; none if the bytes behind them cannot stand for as many.
fn stated_len(string: &[u8]) -> Option<usize> {
    let (packed, rest) = length(string)?;
    let (unpacked, rest) = length(rest)?;
    (packed <= rest.len() && unpacked <= packed * EXPANSION_MAX).then_some(unpacked)
}

/// A length, and what follows it.
fn length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    let (high, more) = match first {
        0x00..0x40 => (first, 0),
        0x40..0x80 => (first & 0x3f, 1),
        0x80 => (0, 4),
        0x81 => (0, 8),
        _ => return None,
    };
    let (low, rest) = rest.split_at_checked(more)?;
    let length = low.iter().fold(usize::from(high), |length, &byte| length << 8 | usize::from(byte));
    Some((length, rest))
}
