//! Data that this node had and its primary did not, saved before a resync replaces it. The divergent range of the
//! replication stream is stored as RESP commands for `redis-cli --pipe`. If those commands are not available, the
//! entire dataset is stored as an RDB snapshot. Quarantined data is never loaded automatically.
//!
//! ```text
//!   mod.rs        file names, LIST, SHOW, DROP and the size limit
//!   writer.rs     writes and fsyncs a file before any data is replaced
//!   affected.rs   the keys that the commands have changed
//!   states.rs     the states of those keys
//! ```
//! Files are named `NODE-REPLID-FROM-TO-TIME.resp` or `.rdb`. The fields are hex or decimal digits, so a
//! client-supplied name cannot escape the directory.

mod affected;
mod states;
mod writer;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use almandine_catalog::stream::{Next, RequestSplitter};
use almandine_storage::formats::disk::sync_parent;

pub use self::affected::AffectedKeys;
pub use self::states::States;
pub use self::writer::{Outcome, PendingFile};
use crate::journal::Id;

/// The end of this node's replication stream, from the point where it diverges from its primary's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DivergentRange {
    /// The node's ID: 40 hex digits.
    pub node: String,
    /// The stream's last replication ID.
    pub replid: Id,
    /// The offset before its first byte.
    pub from: u64,
    /// The offset after its last byte.
    pub to: u64,
}

/// Metadata of a quarantine file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantineFile {
    pub divergent_range: DivergentRange,
    pub format: FileFormat,
    /// Creation time in Unix milliseconds.
    pub time_ms: u64,
    /// File size.
    pub bytes: u64,
}

/// The quarantine directory.
#[derive(Debug)]
pub struct Quarantine {
    dir: PathBuf,
    /// The name of a file that [`Quarantine::shrink`] leaves alone.
    kept: Option<String>,
}

/// The format of a quarantine file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFormat {
    /// The commands of the divergent range.
    Commands,
    /// All keys and functions as of the end of the divergent range.
    Snapshot,
}

impl FileFormat {
    const ALL: [FileFormat; 2] = [FileFormat::Commands, FileFormat::Snapshot];

    fn extension(self) -> &'static str {
        match self {
            FileFormat::Commands => "resp",
            FileFormat::Snapshot => "rdb",
        }
    }
}

const READ_SIZE: usize = 256 << 10;
/// Number of hex digits in a node ID.
const NODE_ID_LEN: usize = 40;

impl QuarantineFile {
    /// The name of the file.
    pub fn name(&self) -> String {
        let DivergentRange {
            node,
            replid,
            from,
            to,
        } = &self.divergent_range;
        let (time_ms, extension) = (self.time_ms, self.format.extension());
        format!("{node}-{replid}-{from}-{to}-{time_ms}.{extension}")
    }

    /// Parses a file name. Returns `None` if it is not a quarantine file.
    fn parse(name: &str, bytes: u64) -> Option<QuarantineFile> {
        let (stem, extension) = name.rsplit_once('.')?;
        let format = FileFormat::ALL
            .into_iter()
            .find(|format| format.extension() == extension)?;
        let mut parts = stem.split('-');
        let node = parts.next()?;
        let is_hex = node.len() == NODE_ID_LEN && node.bytes().all(|byte| byte.is_ascii_hexdigit());
        let replid = parts.next()?.parse().ok()?;
        let mut number = || parts.next()?.parse::<u64>().ok();
        let file = QuarantineFile {
            divergent_range: DivergentRange {
                node: node.to_owned(),
                replid,
                from: number()?,
                to: number()?,
            },
            format,
            time_ms: number()?,
            bytes,
        };
        // The round trip rejects non-canonical numbers and trailing fields.
        (is_hex && file.name() == name).then_some(file)
    }
}

impl Default for Quarantine {
    /// Uses `quarantine` in the working directory.
    fn default() -> Self {
        Quarantine::new("quarantine")
    }
}

impl Quarantine {
    pub fn new(dir: impl AsRef<Path>) -> Self {
        Quarantine {
            dir: dir.as_ref().to_owned(),
            kept: None,
        }
    }

    /// Exempts the file with this name from the size limit.
    #[must_use]
    pub fn keeping(self, kept: Option<String>) -> Self {
        Quarantine { kept, ..self }
    }

    /// Returns all files, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self) -> io::Result<Vec<QuarantineFile>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            found.extend(
                name.to_str()
                    .and_then(|name| QuarantineFile::parse(name, 0)),
            );
        }
        for file in &mut found {
            file.bytes = fs::metadata(self.path(file))?.len();
        }
        found.sort_by_key(|file| (file.time_ms, file.name()));
        Ok(found)
    }

    /// Looks up a file by its client-supplied name.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find(&self, name: &[u8]) -> io::Result<Option<QuarantineFile>> {
        let mut files = self.list()?.into_iter();
        Ok(files.find(|file| file.name().as_bytes() == name))
    }

    /// Returns up to `count` requests of a file, after the first `skipped`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn requests(
        &self,
        saved: &QuarantineFile,
        skipped: usize,
        count: usize,
    ) -> io::Result<Vec<Vec<Vec<u8>>>> {
        let mut file = File::open(self.path(saved))?;
        let (mut splitter, mut chunk) = (RequestSplitter::default(), vec![0; READ_SIZE]);
        let (mut requests, mut number) = (Vec::new(), 0);
        while requests.len() < count {
            let length = file.read(&mut chunk)?;
            if length == 0 {
                break;
            }
            splitter.add(&chunk[..length], |args, _| {
                number += 1;
                if number > skipped {
                    let words = (0..args.len()).map(|i| args.at(i).to_vec());
                    requests.push(words.collect());
                }
                Ok(match requests.len() < count {
                    true => Next::Continue,
                    false => Next::Stop,
                })
            })?;
        }
        Ok(requests)
    }

    /// Removes a file durably, and then its states.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn remove(&self, file: &QuarantineFile) -> io::Result<()> {
        let path = self.path(file);
        fs::remove_file(&path)?;
        sync_parent(&path)?;
        self.remove_orphaned_states()
    }

    /// Removes and returns the oldest files of one format until the rest fit in `max_bytes`, always keeping the newest.
    /// Formats are counted separately, so that a few commands never displace a snapshot. The largest snapshot is not
    /// counted while it is over twice the size of the newest.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn shrink(&self, format: FileFormat, max_bytes: u64) -> io::Result<Vec<QuarantineFile>> {
        let mut files = self.list()?;
        files.retain(|file| file.format == format && Some(file.name()) != self.kept);
        // Exported keys, whose range is empty, can be a whole dataset and must not displace unreplicated writes.
        let has_keys = |it: &QuarantineFile| {
            format == FileFormat::Commands && it.divergent_range.from == it.divergent_range.to
        };
        let newest = files.last().map(has_keys);
        files.retain(|file| Some(has_keys(file)) == newest);
        // A primary that keeps restarting empty must not displace the only copy of what it first lost.
        let newest_bytes = files.last().map_or(0, |file| file.bytes);
        let largest = (0..files.len()).max_by_key(|&index| files[index].bytes);
        if let Some(index) = largest
            && format == FileFormat::Snapshot
            && files[index].bytes / 2 > newest_bytes
        {
            files.remove(index);
        }
        let size = |file: &QuarantineFile| file.bytes + self.states_bytes(file);
        let mut bytes: u64 = files.iter().map(size).sum();
        let older = files.len().saturating_sub(1);
        let mut removed = Vec::new();
        for file in files.into_iter().take(older) {
            if bytes <= max_bytes {
                break;
            }
            bytes = bytes.saturating_sub(size(&file));
            self.remove(&file)?;
            removed.push(file);
        }
        Ok(removed)
    }

    fn path(&self, file: &QuarantineFile) -> PathBuf {
        self.dir.join(file.name())
    }
}

#[cfg(test)]
mod tests;
