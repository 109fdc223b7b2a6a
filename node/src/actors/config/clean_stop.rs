//! The record that a member has stopped cleanly, with all of its data in its files.
//!
//! The file `CLUSTER-CONFIG-FILE.stopped` holds one line: the node ID, the number of the start that may rely on the
//! record, the fingerprint of the final snapshot or the word `aof`, `maxmemory`, and the inherited limit. Every start is
//! counted, so the record expires even if a run in between has left the file alone.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
use almandine_storage::formats::disk::replace_file;

use super::saved_limit::SavedLimit;
use crate::actors::state_files;

const AOF: &str = "aof";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CleanStop {
    pub(crate) file: FinalFile,
    /// Commit `06123b5` has no other record of the limit, and needs this one to read the line.
    pub(crate) limit: SavedLimit,
}

/// The file that had all of the node's data at its stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FinalFile {
    Aof,
    /// The fingerprint shows whether the file has been replaced since.
    Snapshot {
        fingerprint: String,
    },
}

impl FinalFile {
    /// Describes the snapshot that is on disk now.
    pub(crate) fn snapshot(params: &Params) -> io::Result<FinalFile> {
        let mut file = File::open(Path::new(&params.dir).join(&params.dbfilename))?;
        let mut checksum = [0; 8];
        let length = file.seek(SeekFrom::End(-8))? + 8;
        file.read_exact(&mut checksum)?;
        let fingerprint = format!("{length}-{:016x}", u64::from_le_bytes(checksum));
        Ok(FinalFile::Snapshot { fingerprint })
    }
}

impl CleanStop {
    /// Returns the record that is meant for this start of the node, if any.
    pub(super) fn read(params: &Params, node: NodeId, start: u64) -> Option<CleanStop> {
        let line = fs::read_to_string(path(params)).ok()?;
        let rest = line.strip_prefix(&format!("{node} {start} "))?;
        let (file, limit) = rest.split_once(' ')?;
        let file = match file {
            AOF => FinalFile::Aof,
            fingerprint => FinalFile::Snapshot {
                fingerprint: fingerprint.to_owned(),
            },
        };
        let limit = SavedLimit::parse(limit)?;
        Some(CleanStop { file, limit })
    }

    /// Leaves the record for the start that follows the current one, whose number is `start`.
    pub(crate) fn write(&self, params: &Params, node: NodeId, start: u64) -> io::Result<()> {
        let file = match &self.file {
            FinalFile::Aof => AOF,
            FinalFile::Snapshot { fingerprint } => fingerprint,
        };
        let line = format!("{node} {} {file} {}\n", start + 1, self.limit);
        replace_file(&path(params), &[line.as_bytes()])
    }

    /// Removes the record durably. The node must do this before it takes a write, or a crash would pass for a clean stop.
    pub(crate) fn remove(params: &Params) -> io::Result<()> {
        state_files::remove(&path(params))
    }
}

fn path(params: &Params) -> PathBuf {
    state_files::path(params, "stopped")
}
