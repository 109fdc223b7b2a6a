//! Derives a replication ID for data files that record none, so that nodes restored from the same backup recognise each
//! other.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use almandine_journal::journal::Id;
use almandine_storage::formats::aof::ReadError;
use xxhash_rust::xxh3::Xxh3;

use super::LoadError;

/// Bytes hashed at each end of a file. An RDB file starts with its creation time and ends with a checksum of its
/// contents.
const SAMPLE_BYTES: u64 = 64 << 10;

/// Derives an ID from the length, the beginning and the end of each file.
pub(super) fn compute<'a>(paths: impl Iterator<Item = &'a Path>) -> Result<Id, LoadError> {
    let mut hasher = Xxh3::new();
    for path in paths {
        let io_error = |error| LoadError::File(path.to_owned(), ReadError::Io(error));
        hasher.update(&sample(path).map_err(io_error)?);
    }
    Ok(Id::new(hasher.digest()))
}

fn sample(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut bytes = length.to_le_bytes().to_vec();
    for start in [0, length.saturating_sub(SAMPLE_BYTES)] {
        file.seek(SeekFrom::Start(start))?;
        (&mut file).take(SAMPLE_BYTES).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}
