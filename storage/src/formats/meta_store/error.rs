//! Errors of the metadata store, which keeps a node's cluster state in the embedded database sled.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// A metadata store failure. The node must not continue as if its state were persisted.
#[derive(Debug)]
pub enum MetaStoreError {
    /// Another process holds the lock.
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The disk is full and the space reserved for that case has already been released.
    Full { path: PathBuf, source: io::Error },
    /// An I/O or permission error.
    Disk {
        /// The failed operation, as a verb.
        operation: &'static str,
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
    Corrupt {
        path: PathBuf,
        key: Vec<u8>,
        kind: Corruption,
    },
    /// The store is unusable because of an earlier error.
    Poisoned { path: PathBuf },
}

/// The kind of corruption detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Corruption {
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

impl MetaStoreError {
    pub(super) fn from_io(operation: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull => MetaStoreError::Full { path, source },
            _ => MetaStoreError::Disk {
                operation,
                path,
                source,
            },
        }
    }

    pub(super) fn corrupt(path: &Path, key: &[u8], kind: Corruption) -> Self {
        MetaStoreError::Corrupt {
            path: path.to_owned(),
            key: key.to_vec(),
            kind,
        }
    }

    pub(super) fn from_sled(operation: &'static str, path: &Path, error: &sled::Error) -> Self {
        match error {
            sled::Error::Io(source) => {
                let source = io::Error::new(source.kind(), source.to_string());
                MetaStoreError::from_io(operation, path, source)
            }
            other => MetaStoreError::Unreadable {
                path: path.to_owned(),
                reason: other.to_string(),
            },
        }
    }
}

impl fmt::Display for MetaStoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MetaStoreError::Locked { path } => {
                write!(f, "open {}: locked by another process", path.display())
            }
            MetaStoreError::Full { path, .. } => {
                write!(f, "write to {}: the disk is full", path.display())
            }
            MetaStoreError::Disk {
                operation, path, ..
            } => write!(f, "{operation} {}", path.display()),
            MetaStoreError::Unreadable { path, reason } => {
                write!(f, "read {}: {reason}", path.display())
            }
            MetaStoreError::Corrupt { path, key, kind } => {
                let key = key.escape_ascii();
                write!(f, "read \"{key}\" in {}: {kind}", path.display())
            }
            MetaStoreError::Poisoned { path } => {
                write!(
                    f,
                    "use {}: the store is unusable after an earlier error",
                    path.display()
                )
            }
        }
    }
}

impl Error for MetaStoreError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            MetaStoreError::Full { source, .. } | MetaStoreError::Disk { source, .. } => {
                Some(source)
            }
            MetaStoreError::Locked { .. }
            | MetaStoreError::Unreadable { .. }
            | MetaStoreError::Corrupt { .. }
            | MetaStoreError::Poisoned { .. } => None,
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Corruption::Missing => "missing data",
            Corruption::Length => "length mismatch",
            Corruption::Version => "unknown format version",
            Corruption::Checksum => "checksum mismatch",
            Corruption::Key => "malformed key",
        })
    }
}
