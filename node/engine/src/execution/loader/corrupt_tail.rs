//! Implements `aof-load-corrupt-tail-max-size`. The tail is saved first, because it may hold acknowledged writes.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_storage::formats::aof::{Coverage, Log, ReadError};
use almandine_storage::formats::disk::{Disk, RealDisk, parent, replace_file};
use tracing::warn;

use super::{Access, LoadError, Loader};

/// The tail that a loader may remove.
#[derive(Debug, Default)]
pub(super) struct CorruptTail {
    max_bytes: u64,
    /// The name of a member's AOF. Its peers may have the removed writes, so it must stop claiming to be complete.
    member_aof: Option<String>,
    /// The length of the tail, once it has been found.
    pub(super) bytes: u64,
}

impl CorruptTail {
    pub(super) fn new(params: &Params) -> Self {
        CorruptTail {
            max_bytes: params.aof_load_corrupt_tail_max_size,
            member_aof: params.runs_raft().then(|| params.appendfilename.clone()),
            bytes: 0,
        }
    }
}

impl Loader {
    /// Truncates the file to `valid_len`. Returns false, and changes nothing, if the parameter does not allow that.
    pub(super) fn remove_corrupt_tail(
        &mut self,
        path: &Path,
        valid_len: u64,
    ) -> Result<bool, LoadError> {
        let io_error = |error| LoadError::File(path.to_owned(), ReadError::Io(error));
        let length = RealDisk.length(path).map_err(io_error)?;
        let bytes = length.min(self.read_limit).saturating_sub(valid_len);
        if !self.files.is_empty() || !(1..=self.corrupt_tail.max_bytes).contains(&bytes) {
            return Ok(false);
        }
        self.corrupt_tail.bytes = bytes;
        if self.access == Access::Exclusive {
            let saved = save_tail(path, valid_len, self.now_ms).map_err(io_error)?;
            warn!(
                file = %path.display(),
                bytes,
                saved = %saved.display(),
                "The AOF has a corrupt tail; starting without the writes after offset {valid_len}"
            );
            if let (Some(name), Some(manifest)) =
                (&self.corrupt_tail.member_aof, &mut self.manifest)
            {
                manifest.coverage = Coverage::Behind;
                Log::mark(&RealDisk, parent(path), name, Coverage::Behind)
                    .map_err(LoadError::Aof)?;
            }
            RealDisk.truncate(path, valid_len).map_err(io_error)?;
        }
        Ok(true)
    }
}

/// Copies the file from `offset` on to a new one next to the AOF directory.
pub(super) fn save_tail(path: &Path, offset: u64, now_ms: i64) -> io::Result<PathBuf> {
    let (mut file, mut tail) = (RealDisk.read(path)?, Vec::new());
    file.seek(SeekFrom::Start(offset))?;
    file.read_to_end(&mut tail)?;
    let name = path.file_name().unwrap_or_default().display();
    let saved = parent(parent(path)).join(format!("corrupt-{name}-{offset}-{now_ms}.tail"));
    replace_file(&saved, &[&tail])?;
    Ok(saved)
}
