//! Metadata store errors.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// A metadata store failure. The node must not continue as if its state were persisted.
#[derive(Debug)]
pub enum VaultError {
    /// Another process holds the lock.
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The disk is full and the ballast has already been released.
    Full { path: PathBuf, source: io::Error },
    /// An I/O or permission error.
    Disk {
        /// The failed operation, as a verb.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// sled cannot read its files.
    Unreadable {
        path: PathBuf,
        /// sled's error message.
        reason: String,
    },
    /// A stored value is corrupt.
    Damaged {
        path: PathBuf,
        key: Vec<u8>,
        why: Damage,
    },
    /// The store is unusable because of an earlier error.
    Done { path: PathBuf },
}

/// The kind of corruption detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// A required key or chunk is missing.
    Missing,
    /// The length does not match the header.
    Length,
    /// The format version is unknown.
    Version,
    /// The checksum does not match.
    Checksum,
    /// The chunk key is malformed.
    Key,
}

impl VaultError {
    pub(super) fn of_disk(doing: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull => VaultError::Full { path, source },
            _ => VaultError::Disk {
                doing,
                path,
                source,
            },
        }
    }

    pub(super) fn damaged(path: &Path, key: &[u8], why: Damage) -> Self {
        VaultError::Damaged {
            path: path.to_owned(),
            key: key.to_vec(),
            why,
        }
    }

    pub(super) fn of_sled(doing: &'static str, path: &Path, error: &sled::Error) -> Self {
        match error {
            sled::Error::Io(source) => {
                let source = io::Error::new(source.kind(), source.to_string());
                VaultError::of_disk(doing, path, source)
            }
            other => VaultError::Unreadable {
                path: path.to_owned(),
                reason: other.to_string(),
            },
        }
    }
}

impl fmt::Display for VaultError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VaultError::Locked { path } => {
                write!(f, "open {}: another process uses it", path.display())
            }
            VaultError::Full { path, .. } => {
                write!(f, "write to {}: the disk is full", path.display())
            }
            VaultError::Disk { doing, path, .. } => write!(f, "{doing} {}", path.display()),
            VaultError::Unreadable { path, reason } => {
                write!(f, "read {}: {reason}", path.display())
            }
            VaultError::Damaged { path, key, why } => {
                let key = key.escape_ascii();
                write!(f, "read \"{key}\" in {}: {why}", path.display())
            }
            VaultError::Done { path } => {
                write!(f, "use {}: an earlier error has ended it", path.display())
            }
        }
    }
}

impl Error for VaultError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            VaultError::Full { source, .. } | VaultError::Disk { source, .. } => Some(source),
            VaultError::Locked { .. }
            | VaultError::Unreadable { .. }
            | VaultError::Damaged { .. }
            | VaultError::Done { .. } => None,
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Damage::Missing => "it is missing",
            Damage::Length => "it is too short or too long",
            Damage::Version => "it is of an unknown version",
            Damage::Checksum => "its checksum is wrong",
            Damage::Key => "it is no key of a vault",
        })
    }
}
