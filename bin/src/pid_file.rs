//! The PID file.

use std::fs;
use std::path::PathBuf;

use tracing::warn;

/// A PID file that is removed on drop if it was written.
#[derive(Debug)]
pub(crate) struct PidFile {
    path: PathBuf,
    is_written: std::cell::Cell<bool>,
}

impl PidFile {
    /// Creates the handle without writing the file. An empty path disables it.
    pub(crate) fn new(path: &str) -> Self {
        PidFile {
            path: PathBuf::from(path),
            is_written: false.into(),
        }
    }

    /// Writes the PID. Call only after binding, so that a node whose port is in use does not overwrite the running
    /// node's file.
    pub(crate) fn write(&self) {
        if self.path.as_os_str().is_empty() {
            return;
        }
        match fs::write(&self.path, format!("{}\n", std::process::id())) {
            Ok(()) => self.is_written.set(true),
            Err(error) => warn!(%error, "Failed to write PID file {}", self.path.display()),
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if self.is_written.get() {
            // A stale file is harmless: the next start overwrites it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
