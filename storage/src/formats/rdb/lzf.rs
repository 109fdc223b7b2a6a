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
/// Minimum and maximum match length. The format allows three bytes, but such a match costs time and rarely saves any.
const COPY_MIN: usize = 4;
const COPY_MAX: usize = 264;
/// Matches of at least this length need an extra length byte.
const COPY_LONG: usize = 9;
/// Maximum match distance in bytes.
const WINDOW: usize = 1 << 13;
/// Runs up to this length are copied as one block.
const SHORT: usize = 16;
/// The search skips one more position after this many bytes without a match, because such data is probably incompressible.
const MISSES_PER_SKIP: usize = 128;
const SKIP_MAX: usize = 16;
const CODES_BYTES: usize = 256;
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

/// A hash table of the last position of each 4-byte sequence. It is reused across strings without clearing, because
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
        let (seen, base) = (&mut *self.seen, self.base);
        // Indexes four bytes, and returns the previous position with the same hash. A stale one wraps far ahead.
        let mut index = |bytes: u32, at: usize| {
            let slot = bytes.wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS);
            let position = base.wrapping_add(at as u32);
            std::mem::replace(&mut seen[slot as usize], position).wrapping_sub(base) as usize
        };
        let (mut at, mut literals) = (0, 0);
        // Codes collect here, because appending a few bytes to a vector costs more than finding them.
        let (mut codes, mut used) = ([0; CODES_BYTES], 0);
        while let Some(bytes) = prefix(input, at) {
            let from = index(bytes, at);
            if at.wrapping_sub(from).wrapping_sub(1) >= WINDOW || prefix(input, from) != Some(bytes)
            {
                at = at.wrapping_add(1 + ((at - literals) / MISSES_PER_SKIP).min(SKIP_MAX));
                continue;
            }
            if at - literals > SHORT
                || used > CODES_BYTES - 2 * SHORT
                || input.len() - literals < SHORT
            {
                if out.len() + used + (at - literals) > max_len {
                    return false;
                }
                out.extend_from_slice(&codes[..used]);
                put_literals(&input[literals..at], out);
                used = 0;
            } else {
                // An empty run has no control byte, and the copy overwrites the excess.
                let count = at - literals;
                codes[used] = count.wrapping_sub(1) as u8;
                codes[used + 1..][..SHORT].copy_from_slice(&input[literals..][..SHORT]);
                used += count + usize::from(count > 0);
            }
            let len = match_len(input, from, at);
            let (code, size) = copy_code(at - from, len);
            codes[used..][..code.len()].copy_from_slice(&code);
            used += size;
            // A position near the end of the match helps to find later ones.
            let end = at + len;
            prefix(input, end - 2).map(|bytes| index(bytes, end - 2));
            (at, literals) = (end, end);
        }
        if out.len() + used + input.len() - literals > max_len {
            return false;
        }
        out.extend_from_slice(&codes[..used]);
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
}

/// Returns the `N` bytes at `at`. Copies of a fixed size need no call of `memcpy`.
#[inline(always)]
fn block<const N: usize>(bytes: &[u8], at: usize) -> Option<&[u8; N]> {
    bytes.get(at..)?.first_chunk()
}

#[inline(always)]
fn prefix(input: &[u8], at: usize) -> Option<u32> {
    block::<COPY_MIN>(input, at).map(|bytes| u32::from_le_bytes(*bytes))
}

/// Counts the equal bytes at two positions, a word at a time.
#[inline(always)]
fn match_len(input: &[u8], from: usize, at: usize) -> usize {
    let max = COPY_MAX.min(input.len() - at);
    let mut len = COPY_MIN;
    while len < max {
        let (Some(left), Some(right)) = (block(input, from + len), block(input, at + len)) else {
            while len < max && input[from + len] == input[at + len] {
                len += 1;
            }
            break;
        };
        let difference = u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right);
        len += difference.trailing_zeros() as usize / 8;
        if difference != 0 {
            break;
        }
    }
    len.min(max)
}

fn put_literals(bytes: &[u8], out: &mut Vec<u8>) {
    for run in bytes.chunks(LITERAL_MAX) {
        out.push((run.len() - 1) as u8);
        out.extend_from_slice(run);
    }
}

/// Returns the code of a copy, and how many of its bytes count.
#[inline(always)]
fn copy_code(distance: usize, len: usize) -> ([u8; 3], usize) {
    let (back, short) = (distance - 1, (len - 2).min(7));
    let is_long = len >= COPY_LONG;
    let second = if is_long { len - COPY_LONG } else { back };
    let code = [(short << 5 | back >> 8) as u8, second as u8, back as u8];
    (code, 2 + usize::from(is_long))
}

/// Decompresses `input`, replacing `out`. Returns `false` if it is corrupt or does not yield exactly `len` bytes.
pub(super) fn decompress(input: &[u8], len: usize, out: &mut Vec<u8>) -> bool {
    out.clear();
    if len > input.len().saturating_mul(EXPANSION_MAX) {
        return false;
    }
    // A short copy may write beyond its end.
    out.reserve_exact(len + SHORT);
    out.resize(len + SHORT, 0);
    let written = decode(input, out);
    out.truncate(len);
    written == Some(len)
}

/// Returns the length of the output, or `None` if the input is corrupt or `out` is too short.
fn decode(input: &[u8], out: &mut [u8]) -> Option<usize> {
    let (mut read, mut written) = (0, 0);
    while let Some(&control) = input.get(read) {
        let (mut len, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        read += 1;
        if len == 0 {
            len = low + 1;
            match block::<SHORT>(input, read) {
                Some(bytes) if len <= SHORT => *out.get_mut(written..)?.first_chunk_mut()? = *bytes,
                _ => (out.get_mut(written..written + len)?)
                    .copy_from_slice(input.get(read..read + len)?),
            }
            read += len;
        } else {
            if len == 7 {
                len += usize::from(*input.get(read)?);
                read += 1;
            }
            len += 2;
            let distance = (low << 8 | usize::from(*input.get(read)?)) + 1;
            read += 1;
            copy_back(out, written.checked_sub(distance)?, written, len)?;
        }
        written += len;
    }
    Some(written)
}

#[inline(always)]
fn copy_back(out: &mut [u8], from: usize, mut to: usize, len: usize) -> Option<()> {
    if len <= SHORT && len <= to - from {
        let bytes = *block::<SHORT>(out, from)?;
        *out.get_mut(to..)?.first_chunk_mut()? = bytes;
        return Some(());
    }
    let end = Some(to + len).filter(|end| *end <= out.len())?;
    // A match that overlaps its own output repeats, so each copy can be twice as long as the previous one.
    while to < end {
        let count = (to - from).min(end - to);
        out.copy_within(from..from + count, to);
        to += count;
    }
    Some(())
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
