//! Errors of the metadata store, which keeps a node's cluster state in the embedded database sled.

use std::io;
use std::path::{Path, PathBuf};

use almandine_platform::fs::is_volume_full;

/// A metadata store failure. The node must not continue as if its state were persisted.
#[derive(Debug, thiserror::Error)]
pub enum MetaStoreError {
    /// Another process holds the lock.
    #[error("open {path}: locked by another process")]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The disk is full and the space reserved for that case has already been released.
    #[error("write to {path}: the disk is full")]
    Full { path: PathBuf, source: io::Error },
    /// An I/O or permission error.
    #[error("{operation} {path}")]
    Disk {
        /// The failed operation, as a verb.
        operation: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// sled cannot read its files.
    #[error("read {path}: {reason}")]
    Unreadable {
        path: PathBuf,
        /// sled's error message.
        reason: String,
    },
    /// A stored value is corrupt.
    #[error("read \"{}\" in {path}: {kind}", .key.escape_ascii())]
    Corrupt {
        path: PathBuf,
        key: Vec<u8>,
        kind: Corruption,
    },
    /// The store is unusable because of an earlier error.
    #[error("use {path}: the store is unusable after an earlier error")]
    Poisoned { path: PathBuf },
}

/// The kind of corruption detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    /// A required key or chunk is missing.
    #[error("missing data")]
    Missing,
    /// The length does not match the header.
    #[error("length mismatch")]
    Length,
    /// The format version is unknown.
    #[error("unknown format version")]
    Version,
    /// The checksum does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// The chunk key is malformed.
    #[error("malformed key")]
    Key,
}

impl MetaStoreError {
    pub(super) fn from_io(operation: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        if is_volume_full(&source) {
            return MetaStoreError::Full { path, source };
        }
        MetaStoreError::Disk {
            operation,
            path,
            source,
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
