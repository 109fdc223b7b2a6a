//! The padding at the end of an increment, which the next appends overwrite.
//!
//! An fsync of bytes that the file already had stores no metadata, which halves its time. The padding is not all zeros,
//! so that writes which a disk has zeroed still differ from none. It has zeros, so that no parser takes it for a request.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

use crate::formats::disk::Disk;

/// The bytes at even and odd positions of the file.
const PATTERN: [u8; 2] = [b'~', 0];
/// Padding ends at a multiple of this, and so has only whole sectors.
const PAGE: u64 = 4096;
/// More padding would delay the reply that waits for its fsync.
const LENGTH_MAX: u64 = 256 << 10;
/// Padding doubles the bytes that reach the disk, which pays only if it serves this many fsyncs.
const BATCHES_MIN: u64 = 8;

pub(super) fn byte_at(position: u64) -> u8 {
    PATTERN[(position % 2) as usize]
}

/// Returns the padding for these positions.
pub(super) fn bytes(positions: Range<u64>) -> Vec<u8> {
    let length = (positions.end - positions.start) as usize;
    let pair = [byte_at(positions.start), byte_at(positions.start + 1)];
    let mut bytes = pair.repeat(length.div_ceil(2));
    bytes.truncate(length);
    bytes
}

/// Returns up to where a file of `length` bytes is padded for batches of `batch` bytes, if that pays.
pub(super) fn end_for(length: u64, batch: u64) -> Option<u64> {
    let end = (length + length.min(LENGTH_MAX)) / PAGE * PAGE;
    (end.saturating_sub(length) >= PAGE.max(BATCHES_MIN * batch)).then_some(end)
}

/// Returns the length of an increment with checksums, without its padding.
///
/// It reads backwards, so everything before that length is written even while a node appends.
///
/// # Errors
/// Returns the first I/O error.
pub fn unpadded_length(disk: &impl Disk, path: &Path) -> io::Result<u64> {
    let mut file = disk.read(path)?;
    let (mut end, mut block) = (file.seek(SeekFrom::End(0))?, Vec::new());
    while end > 0 {
        let start = file.seek(SeekFrom::Start(end.saturating_sub(LENGTH_MAX)))?;
        block.clear();
        (&mut file).take(end - start).read_to_end(&mut block)?;
        let is_data = |at: &usize| block[*at] != byte_at(start + *at as u64);
        if let Some(last) = (0..block.len()).rfind(is_data) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_batches_get_padding_and_at_most_double_the_file() {
        assert_eq!(end_for(3000, 50), None);
        assert_eq!(end_for(10_000, 50), Some(16_384));
        assert_eq!(end_for(10_000, 2000), None);
        assert_eq!(end_for(1 << 30, 32 << 10), Some((1 << 30) + LENGTH_MAX));
        assert_eq!(end_for(1 << 30, 33 << 10), None);
    }
}
