//! File permissions on Windows, where files have no mode and inherit the ACL of their directory.

use std::fs::{File, Metadata};
use std::io;
use std::path::Path;

pub fn make_new_files_private() {}

pub fn restore_umask() {}

pub fn make_public(_: &File) -> io::Result<()> {
    Ok(())
}

/// ACLs are not checked.
pub fn is_exposed(_: &Path) -> bool {
    false
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileAccess;

impl FileAccess {
    pub fn of(_: &Metadata) -> Option<FileAccess> {
        None
    }

    pub fn writable(self) -> FileAccess {
        self
    }

    pub fn for_secrets(self) -> FileAccess {
        self
    }

    pub fn apply(self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}
