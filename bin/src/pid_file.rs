//! The PID file.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use almandine_platform::fs::make_public;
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
        let text = format!("{}\n", std::process::id());
        match self.create().and_then(|()| fs::write(&self.path, text)) {
            Ok(()) => self.is_written.set(true),
            Err(error) => warn!(%error, "Failed to write PID file {}", self.path.display()),
        }
    }

    /// Creates the file unless it exists. It is not private, because monitors read it as other users.
    fn create(&self) -> io::Result<()> {
        match File::create_new(&self.path) {
            Ok(file) => {
                if let Err(error) = make_public(&file) {
                    warn!(%error, "Failed to set the mode of PID file {}", self.path.display());
                }
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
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
