//! Temporary directories for servers and their files.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fs, io};

use super::build;

/// A temporary directory that can outlive a server. Removed on drop.
#[derive(Debug)]
pub struct Directory(pub(super) PathBuf);

impl Directory {
    /// Creates an empty directory.
    ///
    /// # Panics
    /// If it cannot be created.
    pub fn new() -> Directory {
        Directory(
            fresh_dir().unwrap_or_else(|error| panic!("cannot create a test directory: {error}")),
        )
    }

    /// Returns the path of `name` in this directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Writes a file, and returns its path.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).expect("write a file");
        path.display().to_string()
    }
}

impl Default for Directory {
    fn default() -> Self {
        Directory::new()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Best effort: `cargo clean` removes any leftovers.
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub(super) fn fresh_dir() -> io::Result<PathBuf> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let dir = build::scratch_dir().join(format!("{}-{number}", std::process::id()));
    // A process with our id may have been killed before it could clean up.
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir)?;
    Ok(dir)
}
