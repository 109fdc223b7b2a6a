//! Variable-length integers (LEB128): seven bits per byte, least significant first, with the high bit as a continuation
//! flag.
//!
//! Only for trusted data written by this crate: reading past the end panics.

/// Maximum encoded size in bytes.
pub(crate) const MAX: usize = 10;

/// Appends a number.
#[inline]
pub(crate) fn write(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a number for [`read_reversed`].
#[inline]
pub(crate) fn write_reversed(out: &mut Vec<u8>, number: u64) {
    let start = out.len();
    write(out, number);
    out[start..].reverse();
}

/// Reads the number at `at` and advances `at` past it.
#[inline]
pub(crate) fn read(bytes: &[u8], at: &mut usize) -> u64 {
    decode(|| {
        *at += 1;
        bytes[*at - 1]
    })
}

/// Reads the number that ends at `end` and moves `end` to its start.
#[inline]
pub(crate) fn read_reversed(bytes: &[u8], end: &mut usize) -> u64 {
    decode(|| {
        *end -= 1;
        bytes[*end]
    })
}

/// Returns the encoded size in bytes.
#[inline]
pub(crate) fn size(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

#[inline(always)]
fn decode(mut next: impl FnMut() -> u8) -> u64 {
    let mut byte = next();
    let (mut number, mut shift) = (u64::from(byte & 0x7f), 7);
    while byte >= 0x80 {
        byte = next();
        number |= u64::from(byte & 0x7f) << shift;
        shift += 7;
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_in_both_directions() {
        for number in (0..64).flat_map(|shift| [1 << shift, (1 << shift) - 1, u64::MAX >> shift]) {
            let mut bytes = Vec::new();
            write(&mut bytes, number);
            write_reversed(&mut bytes, number);
            let (mut at, mut end) = (0, bytes.len());
            assert_eq!(read(&bytes, &mut at), number);
            assert_eq!(read_reversed(&bytes, &mut end), number);
            assert_eq!((at, end), (size(number), size(number)));
            assert!(at <= MAX);
        }
    }
}
