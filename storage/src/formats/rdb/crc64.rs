//! The checksum of RDB files and DUMP payloads: CRC-64/Jones as used by Redis (reflected, initial value 0).

use std::io::{self, BufRead, BufReader, Read};

use crc_fast::CrcAlgorithm::Crc64Redis;
use crc_fast::Digest;

/// A running checksum.
#[derive(Clone)]
pub(super) struct Checksum(Box<Digest>);

impl Checksum {
    pub(super) fn new() -> Self {
        Checksum(Box::new(Digest::new(Crc64Redis)))
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the checksum of all bytes added so far.
    pub(super) fn value(&self) -> u64 {
        self.0.finalize()
    }
}

impl std::fmt::Debug for Checksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Checksum({:x})", self.value())
    }
}

/// Returns whether an RDB file of `length` bytes is damaged, whatever types it holds. Without a checksum, only a missing
/// end shows that. A compressed file has its codec's checksum instead.
///
/// # Errors
/// Returns the first I/O error.
pub fn fails_checksum(file: impl Read, length: u64) -> io::Result<bool> {
    const EOF: u8 = 0xff;
    let mut contents = BufReader::new(file).take(length.saturating_sub(8));
    if contents.fill_buf()?.starts_with(super::envelope::MAGIC) {
        return Ok(false);
    }
    let (mut checksum, mut last) = (Checksum::new(), 0);
    while let block @ [.., end] = contents.fill_buf()? {
        checksum.add(block);
        last = *end;
        let read = block.len();
        contents.consume(read);
    }
    let mut stored = [0; 8];
    contents.into_inner().read_exact(&mut stored)?;
    Ok(last != EOF || ![0, checksum.value()].contains(&u64::from_le_bytes(stored)))
}

pub(super) fn checksum(bytes: &[u8]) -> u64 {
    crc_fast::checksum(Crc64Redis, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_redis() {
        assert_eq!(checksum(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(checksum(b""), 0);
        let text = b"parts make the same checksum as the whole";
        let mut parts = Checksum::new();
        text.chunks(5).for_each(|part| parts.add(part));
        assert_eq!(parts.value(), checksum(text));
    }

    #[test]
    fn a_changed_or_shortened_file_fails_its_checksum() {
        let fails = |file: &[u8]| fails_checksum(file, file.len() as u64).unwrap();
        let contents = b"REDIS0099unknown\xff".as_slice();
        let mut file = [contents, &checksum(contents).to_le_bytes()].concat();
        assert!(!fails(&file));
        assert!(fails(&file[..file.len() - 3]));
        file[10] ^= 1;
        assert!(fails(&file));
        assert!(!fails(&[contents, &[0; 8]].concat()), "rdbchecksum no");
    }
}
