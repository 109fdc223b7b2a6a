//! A human-readable export of the metadata store. It is written after the store and never read by the node.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use crate::disk::sync_parent;

/// Atomically replaces the file at `path` with `text`.
///
/// # Errors
/// I/O fails; the file is never left partially written.
pub fn export(path: &Path, text: &str) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_parent(path)
}
