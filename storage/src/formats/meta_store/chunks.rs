//! Splits values into chunks. sled, the embedded database, stores pages larger than a quarter of a log segment in
//! separate files that it never fsyncs. A page holds at most a few dozen keys, so small chunks keep every page below
//! that size.
//!
//! A chunk's key is `[key length u16][key][chunk index u32]`, big endian, so the chunks of a value sort in order.

use std::collections::BTreeMap;
use std::path::Path;

use sled::IVec;

use super::error::{Corruption, MetaStoreError};

/// Chunk size in bytes; sixteen chunks fill half of the largest safe page.
const CHUNK_SIZE: usize = 4096;

/// A chunk's sled key and data.
pub(super) type Chunk = (IVec, IVec);

/// Each key's framed value (prefixed with its length and checksum) and chunk count.
pub(super) type FramedValues = BTreeMap<Vec<u8>, (Vec<u8>, u32)>;

/// Adds to `batch` the writes that replace `key`'s `before` chunks with `framed`, or delete them for `None`. Returns
/// the new chunk count.
pub(super) fn put(key: &[u8], framed: Option<&[u8]>, before: u32, batch: &mut sled::Batch) -> u32 {
    let mut after = 0;
    for chunk in framed
        .into_iter()
        .flat_map(|framed| framed.chunks(CHUNK_SIZE))
    {
        batch.insert(chunk_key(key, after), chunk);
        after += 1;
    }
    for index in after..before {
        batch.remove(chunk_key(key, index));
    }
    after
}

/// Returns whether a framed value fits in one chunk.
pub(super) fn is_single(framed: &[u8]) -> bool {
    framed.len() <= CHUNK_SIZE
}

/// Returns the only chunk of a small value.
pub(super) fn single(key: &[u8], framed: &[u8]) -> Chunk {
    assert!(is_single(framed), "value does not fit in one chunk");
    (chunk_key(key, 0).into(), framed.into())
}

/// Reassembles all values from their chunks. `path` is used in errors.
pub(super) fn reassemble(stored: &[Chunk], path: &Path) -> Result<FramedValues, MetaStoreError> {
    let mut values = FramedValues::new();
    for (sled_key, chunk) in stored {
        let corrupt = |key: &[u8], kind| MetaStoreError::corrupt(path, key, kind);
        let (key, index) = parse(sled_key).ok_or_else(|| corrupt(sled_key, Corruption::Key))?;
        let (framed, count) = values.entry(key.to_vec()).or_default();
        if *count != index {
            return Err(corrupt(key, Corruption::Missing));
        }
        framed.extend_from_slice(chunk);
        *count += 1;
    }
    Ok(values)
}

fn chunk_key(key: &[u8], index: u32) -> Vec<u8> {
    let length = u16::try_from(key.len()).expect("metadata keys are short");
    [&length.to_be_bytes(), key, &index.to_be_bytes()].concat()
}

fn parse(sled_key: &[u8]) -> Option<(&[u8], u32)> {
    let (length, rest) = sled_key.split_first_chunk()?;
    let (key, index) = rest.split_last_chunk()?;
    let length = usize::from(u16::from_be_bytes(*length));
    (key.len() == length).then_some((key, u32::from_be_bytes(*index)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_keys_round_trip_and_sort() {
        for key in [&b""[..], b"a", b"a\0\0\0\0", &[255; 300]] {
            assert_eq!(parse(&chunk_key(key, 7)), Some((key, 7)));
            assert!(chunk_key(key, 255) < chunk_key(key, 256));
        }
        assert_eq!(parse(b"\x00\x02a\0\0\0\0"), None);
        assert_eq!(parse(b"\x00"), None);
    }
}
