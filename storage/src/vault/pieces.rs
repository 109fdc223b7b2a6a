//! Splits values into chunks. sled stores pages larger than a quarter segment in separate files that it never fsyncs. A
//! page holds at most a few dozen keys, so small chunks keep every page below that size.
//!
//! A chunk's key is `[key length u16][key][chunk index u32]`, big endian, so the chunks of a value sort in order.

use std::collections::BTreeMap;
use std::path::Path;

use sled::IVec;

use super::error::{Damage, VaultError};

/// Chunk size in bytes; sixteen chunks fill half of the largest safe page.
const PIECE: usize = 4096;

/// A chunk's sled key and data.
pub(super) type Piece = (IVec, IVec);

/// Each key's framed value and chunk count.
pub(super) type Gathered = BTreeMap<Vec<u8>, (Vec<u8>, u32)>;

/// Adds to `batch` the writes that replace `key`'s `before` chunks with `framed`, or delete them for `None`. Returns
/// the new chunk count.
pub(super) fn put(key: &[u8], framed: Option<&[u8]>, before: u32, batch: &mut sled::Batch) -> u32 {
    let mut after = 0;
    for piece in framed.into_iter().flat_map(|framed| framed.chunks(PIECE)) {
        batch.insert(name(key, after), piece);
        after += 1;
    }
    for number in after..before {
        batch.remove(name(key, number));
    }
    after
}

/// Returns whether a framed value fits in one chunk.
pub(super) fn is_single(framed: &[u8]) -> bool {
    framed.len() <= PIECE
}

/// Returns the only chunk of a small value.
pub(super) fn whole(key: &[u8], framed: &[u8]) -> Piece {
    assert!(is_single(framed), "this value needs several pieces");
    (name(key, 0).into(), framed.into())
}

/// Reassembles all values from their chunks. `path` is used in errors.
pub(super) fn gather(held: &[Piece], path: &Path) -> Result<Gathered, VaultError> {
    let mut gathered = Gathered::new();
    for (name, piece) in held {
        let damaged = |key: &[u8], why| VaultError::damaged(path, key, why);
        let (key, number) = parse(name).ok_or_else(|| damaged(name, Damage::Key))?;
        let (framed, pieces) = gathered.entry(key.to_vec()).or_default();
        if *pieces != number {
            return Err(damaged(key, Damage::Missing));
        }
        framed.extend_from_slice(piece);
        *pieces += 1;
    }
    Ok(gathered)
}

fn name(key: &[u8], number: u32) -> Vec<u8> {
    let length = u16::try_from(key.len()).expect("keys of the vault are names");
    [&length.to_be_bytes(), key, &number.to_be_bytes()].concat()
}

fn parse(name: &[u8]) -> Option<(&[u8], u32)> {
    let (length, rest) = name.split_first_chunk()?;
    let (key, number) = rest.split_last_chunk()?;
    let length = usize::from(u16::from_be_bytes(*length));
    (key.len() == length).then_some((key, u32::from_be_bytes(*number)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_pieces_come_apart_again_and_in_order() {
        for key in [&b""[..], b"a", b"a\0\0\0\0", &[255; 300]] {
            assert_eq!(parse(&name(key, 7)), Some((key, 7)));
            assert!(name(key, 255) < name(key, 256));
        }
        assert_eq!(parse(b"\x00\x02a\0\0\0\0"), None);
        assert_eq!(parse(b"\x00"), None);
    }
}
