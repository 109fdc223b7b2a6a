//! LZF, the compression of strings in RDB files (the format of liblzf by Marc Lehmann).
//!
//! ```text
//! 000lllll                     l + 1 bytes follow as they are
//! lllddddd dddddddd            copy l + 2 bytes from d + 1 bytes back,  l = 1..6
//! 111ddddd llllllll dddddddd   copy l + 9 bytes from d + 1 bytes back
//! ```

use std::cell::RefCell;

/// Maximum length of a literal run.
const LITERAL_MAX: usize = 32;
/// Minimum and maximum match length.
const COPY_MIN: usize = 3;
const COPY_MAX: usize = 264;
/// Matches of at least this length need an extra length byte.
const COPY_LONG: usize = 9;
/// Maximum match distance in bytes.
const WINDOW: usize = 1 << 13;
const HASH_BITS: u32 = 13;
/// Maximum expansion ratio: three input bytes yield at most one longest match.
const EXPANSION_MAX: usize = COPY_MAX / 3;

thread_local! {
    /// Shared by all encoders, because clearing a new table costs more than compressing a short string.
    static COMPRESSOR: RefCell<Compressor> = RefCell::default();
}

/// Appends the compressed `input` to `out`. Returns `false` and leaves `out` unchanged if the result would exceed
/// `max_len` bytes.
pub(super) fn compress(input: &[u8], max_len: usize, out: &mut Vec<u8>) -> bool {
    out.reserve(max_len.min(WINDOW));
    COMPRESSOR.with_borrow_mut(|compressor| compressor.compress(input, max_len, out))
}

/// A hash table of the last position of each 3-byte sequence. It is reused across strings without clearing, because
/// stale positions are below `base`.
#[derive(Debug)]
struct Compressor {
    seen: Box<[u32; 1 << HASH_BITS]>,
    /// The position of the first byte of the next string; those of earlier strings are below.
    base: u32,
}

impl Default for Compressor {
    fn default() -> Self {
        Compressor {
            seen: Box::new([0; 1 << HASH_BITS]),
            base: 1,
        }
    }
}

impl Compressor {
    fn compress(&mut self, input: &[u8], max_len: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let Some(next_base) = self.reserve_positions(input.len()) else {
            return false;
        };
        let fits = self.encode(input, start + max_len, out);
        self.base = next_base;
        if !fits {
            out.truncate(start);
        }
        fits
    }

    /// Returns `false` as soon as `out` would exceed `max_len`.
    fn encode(&mut self, input: &[u8], max_len: usize, out: &mut Vec<u8>) -> bool {
        let (mut at, mut literals) = (0, 0);
        while at + COPY_MIN <= input.len() {
            let Some((from, len)) = self.find(input, at) else {
                at += 1;
                continue;
            };
            if out.len() + at - literals > max_len {
                return false;
            }
            put_literals(&input[literals..at], out);
            put_copy(at - from, len, out);
            // Also index the last two positions of the match, which help to find later matches.
            let end = at + len;
            for inside in end - 2..end {
                if inside + COPY_MIN <= input.len() {
                    self.index_position(input, inside);
                }
            }
            (at, literals) = (end, end);
        }
        if out.len() + input.len() - literals > max_len {
            return false;
        }
        put_literals(&input[literals..], out);
        out.len() <= max_len
    }

    /// Reserves `len` positions, resetting the table on overflow. Returns the next base.
    fn reserve_positions(&mut self, len: usize) -> Option<u32> {
        let len = u32::try_from(len).ok()?;
        if self.base.checked_add(len).is_none() {
            self.seen.fill(0);
            self.base = 1;
        }
        self.base.checked_add(len)
    }

    /// Returns the position and length of an earlier match for the bytes at `at`.
    #[inline]
    fn find(&mut self, input: &[u8], at: usize) -> Option<(usize, usize)> {
        let before = self.index_position(input, at).checked_sub(self.base)? as usize;
        if at - before > WINDOW {
            return None;
        }
        let len = common_prefix(&input[before..], &input[at..input.len().min(at + COPY_MAX)]);
        (len >= COPY_MIN).then_some((before, len))
    }

    /// Indexes the three bytes at `at` and returns the previous position with the same hash.
    #[inline]
    fn index_position(&mut self, input: &[u8], at: usize) -> u32 {
        let bytes = &input[at..][..COPY_MIN];
        let trigram = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]);
        let slot = trigram.wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS);
        std::mem::replace(&mut self.seen[slot as usize], self.base + at as u32)
    }
}

/// Counts the equal bytes at the start, a word at a time.
#[inline]
fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let mut len = 0;
    for (left, right) in left.as_chunks().0.iter().zip(right.as_chunks().0) {
        let difference = u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right);
        if difference != 0 {
            return len + difference.trailing_zeros() as usize / 8;
        }
        len += 8;
    }
    let rest = left[len..].iter().zip(&right[len..]);
    len + rest.take_while(|(left, right)| left == right).count()
}

#[inline]
fn put_literals(bytes: &[u8], out: &mut Vec<u8>) {
    for run in bytes.chunks(LITERAL_MAX) {
        out.push((run.len() - 1) as u8);
        out.extend_from_slice(run);
    }
}

#[inline]
fn put_copy(distance: usize, len: usize, out: &mut Vec<u8>) {
    let (back, short) = (distance - 1, len - 2);
    if len < COPY_LONG {
        out.push((short << 5 | back >> 8) as u8);
    } else {
        out.extend([(7 << 5 | back >> 8) as u8, (len - COPY_LONG) as u8]);
    }
    out.push(back as u8);
}

/// Decompresses `input`, replacing `out`. Returns `false` if it is corrupt or does not yield exactly `len` bytes.
pub(super) fn decompress(input: &[u8], len: usize, out: &mut Vec<u8>) -> bool {
    out.clear();
    if len > input.len().saturating_mul(EXPANSION_MAX) {
        return false;
    }
    out.reserve_exact(len);
    let mut rest = input;
    while let Some((&control, tail)) = rest.split_first() {
        let low = usize::from(control & 0x1f);
        let next = match control >> 5 {
            0 => literals(low + 1, tail, len, out),
            short => copy(usize::from(short), low, tail, len, out),
        };
        match next {
            Some(tail) => rest = tail,
            None => return false,
        }
    }
    out.len() == len
}

/// Copies a literal run. Returns `None` if it is truncated or the output would exceed `max_len`.
fn literals<'a>(run: usize, tail: &'a [u8], max_len: usize, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (bytes, tail) = tail.split_at_checked(run)?;
    if out.len() + run > max_len {
        return None;
    }
    out.extend_from_slice(bytes);
    Some(tail)
}

/// Copies a back-reference. Returns `None` if it points before the start or the output would exceed `max_len`.
fn copy<'a>(
    short: usize,
    high: usize,
    tail: &'a [u8],
    max_len: usize,
    out: &mut Vec<u8>,
) -> Option<&'a [u8]> {
    let (long, tail) = match short {
        7 => tail
            .split_first()
            .map(|(len, tail)| (usize::from(*len), tail))?,
        _ => (0, tail),
    };
    let (low, tail) = tail.split_first()?;
    let (distance, len) = ((high << 8 | usize::from(*low)) + 1, short + long + 2);
    let from = out.len().checked_sub(distance)?;
    let end = out.len() + len;
    if end > max_len {
        return None;
    }
    // A match that overlaps its own output repeats, so each copy can be twice as long as the previous one.
    while out.len() < end {
        out.extend_from_within(from..out.len().min(from + end - out.len()));
    }
    Some(tail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    /// Generates bytes with a random amount of repetition.
    fn sample(rng: &mut Rng) -> Vec<u8> {
        let mut bytes = Vec::new();
        let (len, letters) = (rng.below(20_000), 1 + rng.below(256));
        while bytes.len() < len {
            let from = rng.below(bytes.len() + 1);
            let run = rng.below(400).min(bytes.len() - from);
            if rng.below(3) == 0 {
                bytes.extend_from_within(from..from + run);
            } else {
                bytes.extend((0..rng.below(40)).map(|_| rng.below(letters) as u8));
            }
        }
        bytes
    }

    #[test]
    fn output_does_not_depend_on_earlier_strings() {
        for seed in 0..50 {
            let bytes = sample(&mut Rng::new(seed / 2));
            let (mut reused, mut fresh) = (Vec::new(), Vec::new());
            compress(&bytes, bytes.len(), &mut reused);
            Compressor::default().compress(&bytes, bytes.len(), &mut fresh);
            assert_eq!(reused, fresh, "seed {seed}");
        }
    }

    #[test]
    fn round_trips() {
        let (mut rng, mut compressor, mut back) = (Rng::new(1), Compressor::default(), Vec::new());
        let mut smaller = 0;
        for round in 0..600 {
            let bytes = sample(&mut rng);
            let mut out = b"before".to_vec();
            if round == 300 {
                compressor.base = u32::MAX - 5_000;
            }
            if compressor.compress(&bytes, bytes.len(), &mut out) {
                assert!(out.len() - 6 <= bytes.len());
                smaller += 1;
                assert!(decompress(&out[6..], bytes.len(), &mut back), "{round}");
                assert_eq!(back, bytes, "{round}");
                assert!(!decompress(&out[6..], bytes.len() + 1, &mut back));
                assert!(bytes.is_empty() || !decompress(&out[6..], bytes.len() - 1, &mut back));
                let exact = out.len() - 6;
                assert!(exact == 0 || !compressor.compress(&bytes, exact - 1, &mut out));
            }
            assert!(out.starts_with(b"before"));
        }
        assert!(smaller > 300, "{smaller}");
    }

    #[test]
    fn compresses_runs_but_not_noise() {
        let (mut compressor, mut out) = (Compressor::default(), Vec::new());
        assert!(compressor.compress(&[b'a'; 100], 96, &mut out));
        assert_eq!(out, [0, b'a', 0xe0, 90, 0]);
        out.clear();
        let noise: Vec<u8> = (0..=255).collect();
        assert!(!compressor.compress(&noise, 252, &mut out));
        assert_eq!(out, b"");
    }

    #[test]
    fn format_matches_liblzf() {
        let mut out = Vec::new();
        assert!(decompress(b"\x02abc\x20\x02\x40\x00\x00!", 11, &mut out));
        assert_eq!(out, b"abcabccccc!");
        for (bad, len) in [
            (&b"\x02ab"[..], 2),
            (b"\x00a\x20\x01", 4),
            (b"\x00a\x20", 4),
            (b"\x00a\xe0\xff", 265),
            (b"\x00a", usize::MAX),
            (b"\x00a", 2),
            (b"", 1),
        ] {
            assert!(!decompress(bad, len, &mut out), "{bad:?}");
        }
        assert!(decompress(b"", 0, &mut out));
    }

    #[test]
    fn corrupt_input_fails_or_yields_declared_length() {
        let (mut rng, mut compressor, mut back) = (Rng::new(2), Compressor::default(), Vec::new());
        for round in 0..20_000 {
            let bytes = sample(&mut rng);
            let bytes = &bytes[..bytes.len().min(300)];
            let mut out = Vec::new();
            if !compressor.compress(bytes, bytes.len() + 20, &mut out) || out.is_empty() {
                continue;
            }
            let at = rng.below(out.len());
            if rng.below(2) == 0 {
                out[at] ^= 1 << rng.below(8);
            } else {
                out.truncate(at);
            }
            let len = bytes.len() + rng.below(3);
            if decompress(&out, len, &mut back) {
                assert_eq!(back.len(), len, "round {round}");
            }
            assert!(back.capacity() <= 300 * 2 * EXPANSION_MAX, "round {round}");
        }
    }
}
