//! Verifies the checksums of a file before its commands run, and moves a member's damaged files aside.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use almandine_catalog::params::Params;
use almandine_cluster::planted::Bug;
use almandine_resources::moment::now_ms;
use almandine_storage::formats::aof::{LogError, ReadError, Scan, Verdict};
use almandine_storage::formats::disk::{Disk, RealDisk, sync_parent};
use almandine_storage::formats::rdb::{DecodeError, fails_checksum};
use tracing::warn;

use super::corrupt_tail::save_tail;
use super::{Access, LoadError, Loader};

impl Loader {
    /// Verifies a file with checksums, and limits the reading to its intact part if the rest may be removed.
    pub(super) fn verify(&mut self, path: &Path, preamble: u64) -> Result<(), LoadError> {
        let io_error = |error| LoadError::File(path.to_owned(), ReadError::Io(error));
        let limit = self.read_limit;
        let open = || io::Result::Ok(RealDisk.read(path)?.take(limit));
        let (scan, mut verdict) = Scan::of(open).map_err(io_error)?;
        let (mut offset, mut is_zeroed) = (scan.verified_len(), scan.has_zeroed_sector());
        let is_first_write_faulty = offset < preamble && scan.plain_len() > preamble;
        if matches!(verdict, Verdict::Damaged | Verdict::Unverified) && is_first_write_faulty {
            // The preamble was fsynced on its own, so an unwritten first sector is blank only after it.
            let blanked = || {
                let mut file = open()?;
                io::copy(&mut (&mut file).take(preamble), &mut io::sink())?;
                Ok(io::repeat(0).take(preamble).chain(file))
            };
            if Scan::of(blanked).map_err(io_error)?.1 == Verdict::Holes {
                (verdict, is_zeroed) = (Verdict::Holes, true);
            }
        }
        self.has_unverified_end = verdict == Verdict::Unverified && scan.plain_len() > preamble;
        // Every file but the last was fsynced before the next one started, and so was the last at a clean stop.
        let may_have_holes = self.files.is_empty() && self.closed_at.is_none();
        match verdict {
            Verdict::Verified | Verdict::Unverified => return Ok(()),
            _ if Bug::IgnoredChecksum.is_planted() => return Ok(()),
            Verdict::Holes if may_have_holes => {
                // The preamble selects the database in which the stream continues.
                offset = offset.max(preamble.min(scan.plain_len()));
                // The node may have confirmed zeroed writes, so a member must compare its offset with another's.
                self.has_removed_zeros = is_zeroed;
                self.remove_holes(path, offset)?;
            }
            Verdict::Holes | Verdict::Damaged => {
                if !self.remove_corrupt_tail(path, offset)? {
                    let reason = "the next commands do not match their checksum";
                    return Err(LoadError::File(
                        path.to_owned(),
                        ReadError::Format { offset, reason },
                    ));
                }
            }
        }
        self.read_limit = offset;
        Ok(())
    }

    /// Removes writes that a power loss has left with unwritten sectors. A disk that zeroes the sectors of the very last
    /// write leaves the same bytes, so they are saved first.
    fn remove_holes(&mut self, path: &Path, valid_len: u64) -> Result<(), LoadError> {
        self.check_truncation(path, valid_len)?;
        let io_error = |error| LoadError::File(path.to_owned(), ReadError::Io(error));
        let length = RealDisk.length(path).map_err(io_error)?;
        self.torn_bytes = length.min(self.read_limit).saturating_sub(valid_len);
        if self.access == Access::ReadOnly {
            return Ok(());
        }
        if self.has_removed_zeros {
            // The next start would find no sign of the removal.
            remove_durably(&self.synced_record).map_err(io_error)?;
        }
        // The volume may be full, and a lack of space for this copy must not keep the node from starting.
        let saved = match save_tail(path, valid_len, self.now_ms) {
            Ok(saved) => saved.display().to_string(),
            Err(error) => format!("nowhere ({error})"),
        };
        warn!(
            file = %path.display(),
            bytes = self.torn_bytes,
            saved,
            "The AOF ends with an incomplete command; truncating it to {valid_len} bytes"
        );
        RealDisk.truncate(path, valid_len).map_err(io_error)
    }
}

/// Returns the path of the record that a member's AOF has every write that the member has confirmed.
pub fn synced_record_path(params: &Params) -> PathBuf {
    Path::new(&params.appenddirname).join(format!("{}.synced", params.appendfilename))
}

fn remove_durably(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| sync_parent(path)),
    }
}

impl LoadError {
    /// Returns the file that has changed since it was written. Returns `None` for the other errors, such as those that
    /// another configuration or release would avoid.
    pub fn damaged_file(&self) -> Option<&Path> {
        match self {
            LoadError::Aof(LogError::Manifest(path, _) | LogError::Missing(path))
            | LoadError::File(path, ReadError::Format { .. })
            | LoadError::Torn(path, ..) => Some(path),
            LoadError::Snapshot(path, error) => {
                let is_damaged = match error.cause {
                    DecodeError::Io(_) => false,
                    // Damage can look like a type or a version from elsewhere.
                    DecodeError::Version(_)
                    | DecodeError::Unsupported(_)
                    | DecodeError::UnknownType(_) => {
                        let check = || fails_checksum(RealDisk.read(path)?, RealDisk.length(path)?);
                        check().is_ok_and(|fails| fails)
                    }
                    _ => true,
                };
                is_damaged.then_some(path)
            }
            _ => None,
        }
    }
}

/// Moves the `damaged` snapshot, or all files of the damaged AOF, to a new directory next to them, and returns that.
///
/// # Errors
/// Returns the first I/O error.
pub fn set_aside(damaged: &Path, params: &Params) -> io::Result<PathBuf> {
    match damaged.starts_with(&params.appenddirname) {
        true => set_aof_aside("damaged", params),
        false => move_aside(
            "damaged",
            Path::new("."),
            vec![damaged.display().to_string()],
        ),
    }
}

/// Moves all files of the AOF to a new directory whose name starts with `reason`, and returns that.
pub(super) fn set_aof_aside(reason: &str, params: &Params) -> io::Result<PathBuf> {
    move_aside(reason, Path::new(&params.appenddirname), aof_files(params)?)
}

fn move_aside(reason: &str, dir: &Path, files: Vec<String>) -> io::Result<PathBuf> {
    let target = dir.join(format!("{reason}-{}", now_ms()));
    RealDisk.create_dir(&target)?;
    for file in files {
        RealDisk.rename(&dir.join(&file), &target.join(&file))?;
        sync_parent(&target.join(&file))?;
        sync_parent(&target)?;
    }
    Ok(target)
}

/// Lists the AOF without reading its manifest. That comes first, so that a crash leaves no part that could be loaded.
fn aof_files(params: &Params) -> io::Result<Vec<String>> {
    let name = params.appendfilename.as_str();
    let is_numbered = |rest: &str| {
        let seq = rest.strip_prefix('.').and_then(|it| it.split_once('.'));
        seq.is_some_and(|(seq, _)| seq.parse::<u64>().is_ok())
    };
    let mut files = vec![format!("{name}.manifest")];
    for entry in fs::read_dir(&params.appenddirname)? {
        let file = entry?.file_name().to_string_lossy().into_owned();
        if file == name || file.strip_prefix(name).is_some_and(is_numbered) {
            files.push(file);
        }
    }
    Ok(files)
}
