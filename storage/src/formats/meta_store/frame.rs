//! The on-disk value format: `[length u32][version u8][crc32c u32][bytes]`, little endian. The checksum also covers the
//! key, length and version, so a value stored under the wrong key is detected.

use crc::{CRC_32_ISCSI, Crc};

use super::error::Corruption;

const CRC: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);
const VERSION: u8 = 1;
const HEADER: usize = 9;

/// Adds the header to the value of `key`.
pub(super) fn frame(key: &[u8], value: &[u8]) -> Vec<u8> {
    // Such a large value would be a bug; do not silently truncate its length.
    let length = u32::try_from(value.len()).expect("metadata values are far below 4 GiB");
    let mut framed = Vec::with_capacity(HEADER + value.len());
    framed.extend_from_slice(&length.to_le_bytes());
    framed.push(VERSION);
    framed.extend_from_slice(&checksum(key, length, VERSION, value).to_le_bytes());
    framed.extend_from_slice(value);
    framed
}

/// Verifies `framed` against `key` and returns its value.
pub(super) fn deframe<'a>(key: &[u8], framed: &'a [u8]) -> Result<&'a [u8], Corruption> {
    let Some((header, value)) = framed.split_first_chunk::<HEADER>() else {
        return Err(Corruption::Length);
    };
    let [a, b, c, d, version, e, f, g, h] = *header;
    let length = u32::from_le_bytes([a, b, c, d]);
    if value.len() as u64 != u64::from(length) {
        return Err(Corruption::Length);
    }
    if version != VERSION {
        return Err(Corruption::Version);
    }
    if u32::from_le_bytes([e, f, g, h]) != checksum(key, length, version, value) {
        return Err(Corruption::Checksum);
    }
    Ok(value)
}

fn checksum(key: &[u8], length: u32, version: u8, value: &[u8]) -> u32 {
    let mut digest = CRC.digest();
    digest.update(key);
    digest.update(&length.to_le_bytes());
    digest.update(&[version]);
    digest.update(value);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn frame_format_is_stable() {
        let framed = frame(b"k", b"value");
        assert_eq!(framed, b"\x05\x00\x00\x00\x01lT\x87\xd1value");
        assert_eq!(deframe(b"k", &framed), Ok(&b"value"[..]));
        assert_eq!(deframe(b"k", &frame(b"k", b"")), Ok(&b""[..]));
    }

    #[test]
    fn detects_value_under_wrong_key() {
        assert_eq!(
            deframe(b"l", &frame(b"k", b"value")),
            Err(Corruption::Checksum)
        );
    }

    #[test]
    fn rejects_corrupt_frames() {
        let mut rng = Rng::new(7);
        for _ in 0..20_000 {
            let key: Vec<u8> = (0..rng.below(20)).map(|_| rng.bits() as u8).collect();
            let value: Vec<u8> = (0..rng.below(300)).map(|_| rng.bits() as u8).collect();
            let original = frame(&key, &value);
            let mut framed = original.clone();
            match rng.below(4) {
                0 => framed.truncate(rng.below(original.len())),
                1 => framed.extend((0..=rng.below(9)).map(|_| rng.bits() as u8)),
                // CRC-32 detects every burst error of up to 32 bits.
                2 => {
                    let at = rng.below(original.len());
                    framed[at] ^= 1 << rng.below(8);
                }
                _ => {
                    let (at, other) = (rng.below(original.len()), rng.below(original.len()));
                    framed.swap(at, other);
                }
            }
            if framed != original {
                assert!(deframe(&key, &framed).is_err(), "{key:?} {framed:?}");
            }
        }
    }
}
