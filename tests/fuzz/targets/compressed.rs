//! Estimates the decompressed size of RDB data. A megabyte of one letter compresses to 12 kB, so the file size alone
//! does not bound the memory needed to load it.

/// The first byte of a compressed string; its two lengths follow.
const COMPRESSED: u8 = 0xc3;
/// Three bytes of LZF expand to at most 264.
const EXPANSION_MAX: usize = 88;

/// Returns an upper bound in bytes: anything that resembles a compressed string is counted as one.
pub(crate) fn unpacked_len(rdb: &[u8]) -> usize {
    let starts = (0..rdb.len()).filter(|&at| rdb[at] == COMPRESSED);
    let strings = starts.filter_map(|at| declared_len(&rdb[at + 1..]));
    rdb.len() + strings.sum::<usize>()
}

/// Returns the declared decompressed length of a string, or `None` if the remaining bytes cannot expand to it.
fn declared_len(string: &[u8]) -> Option<usize> {
    let (packed, rest) = length(string)?;
    let (unpacked, rest) = length(rest)?;
    (packed <= rest.len() && unpacked <= packed * EXPANSION_MAX).then_some(unpacked)
}

/// Parses an RDB length and returns it with the remaining bytes.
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
    let length = low.iter().fold(usize::from(high), |length, &byte| {
        length << 8 | usize::from(byte)
    });
    Some((length, rest))
}
