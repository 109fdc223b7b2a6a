//! The files of a metadata store that earlier releases have left.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Whether the `.ballast` file should be replaced. Releases up to 0.9 wrote zeros, which reserve no space on a file
/// system with compression.
pub(super) fn is_ballast_outdated(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?.take(64).read_to_end(&mut start)?;
    Ok(start.iter().all(|byte| *byte == 0))
}
