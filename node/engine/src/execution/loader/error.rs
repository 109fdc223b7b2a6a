//! The reasons why files cannot be loaded, each with its remedy.

use std::fmt;
use std::path::{Path, PathBuf};

use almandine_storage::formats::aof::{LogError, ReadError};
use almandine_storage::formats::rdb;

use super::continuity::Gap;

/// Why a node cannot start from its files.
#[derive(Debug)]
pub enum LoadError {
    /// The AOF directory or its manifest is unusable.
    Aof(LogError),
    /// A file is unreadable or malformed.
    File(PathBuf, ReadError),
    /// RDB data cannot be decoded.
    Snapshot(PathBuf, rdb::Error),
    /// Decoded RDB contents cannot be loaded into this node.
    Import(PathBuf, String),
    /// An AOF has an incomplete command at this offset and cannot be truncated, for the given reason.
    Torn(PathBuf, u64, &'static str),
    /// The command at this offset failed, for the given reason.
    Replay(PathBuf, u64, String),
    /// Writes are missing before this incremental file.
    Gap(PathBuf, Gap),
    /// The AOF has an incomplete command at this offset, and `aof-load-truncated` is off.
    Untruncated(PathBuf, u64),
    /// Neither the snapshot nor the AOF is known to be the newer.
    Ambiguous { snapshot: PathBuf, aof: PathBuf },
    /// The AOF seems to belong to another node in the same directory.
    Shared { snapshot: PathBuf, aof: PathBuf },
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadError::Aof(error) => error.fmt(f),
            LoadError::File(path, error) => {
                write!(f, "{}: {error}", path.display())?;
                match error {
                    ReadError::Format { offset, .. } => write_remedy(f, path, *offset),
                    ReadError::Io(_) => Ok(()),
                }
            }
            LoadError::Snapshot(path, error) => write!(f, "{}: {error}", path.display()),
            LoadError::Import(path, reason) => write!(f, "{}: {reason}", path.display()),
            LoadError::Torn(path, valid_len, reason) => {
                let file = path.display();
                write!(
                    f,
                    "{file}: incomplete command at offset {valid_len}: {reason}"
                )?;
                write_remedy(f, path, *valid_len)
            }
            LoadError::Untruncated(path, valid_len) => {
                let reason = "unexpected end of file (aof-load-truncated is no)";
                fmt::Display::fmt(&LoadError::Torn(path.clone(), *valid_len, reason), f)
            }
            LoadError::Ambiguous { snapshot, aof } => write!(
                f,
                "the snapshot '{0}' was not saved with the AOF '{1}', and does not continue it; nothing was changed. To \
                 load the snapshot, move '{1}' out of the directory. To load the AOF, move '{0}' out of it",
                snapshot.display(),
                aof.display()
            ),
            LoadError::Shared { snapshot, aof } => write!(
                f,
                "the AOF '{1}' was written with another dbfilename than '{0}'; nothing was changed. If nodes share this \
                 directory, give each its own appenddirname or appendfilename. To load the AOF, move any '{0}' out of \
                 the directory and set appendonly yes. To do without the AOF, move '{1}' out of it",
                snapshot.display(),
                aof.display()
            ),
            LoadError::Replay(path, offset, reason) => write!(
                f,
                "{}: at offset {offset} {reason}; nothing was changed",
                path.display()
            ),
            LoadError::Gap(path, Gap { from, to }) => write!(
                f,
                "{}: the AOF lacks the writes from replication offset {from} to {to}, where this file starts; nothing \
                 was changed. Restore the directory from a backup or, to load it without those writes, keep a copy and \
                 delete the lines that start with '# stream' from the manifest",
                path.display()
            ),
        }
    }
}

impl std::error::Error for LoadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            LoadError::Aof(error) => error.source(),
            LoadError::File(_, error) => error.source(),
            LoadError::Snapshot(_, error) => error.source(),
            LoadError::Torn(..)
            | LoadError::Replay(..)
            | LoadError::Import(..)
            | LoadError::Untruncated(..)
            | LoadError::Ambiguous { .. }
            | LoadError::Shared { .. }
            | LoadError::Gap(..) => None,
        }
    }
}

/// Appends recovery instructions for an AOF that is damaged at `offset`.
fn write_remedy(f: &mut fmt::Formatter<'_>, path: &Path, offset: u64) -> fmt::Result {
    write!(
        f,
        "; nothing was changed. Restore the file from a backup or, to discard everything from that offset on, keep a \
         copy and run: truncate -s {offset} '{}'",
        path.display()
    )
}
