//! Operations on an AOF that receives no more writes.

use std::path::{Path, PathBuf};

use super::super::manifest::{Coverage, Manifest};
use super::{AofDir, Log, LogError};
use crate::formats::disk::Disk;

impl<D: Disk> AofDir<D> {
    /// The name of the manifest while its files are being deleted.
    fn discarded_path(&self) -> PathBuf {
        self.path(&format!("{}.manifest.discarded", self.name))
    }
}

impl<D: Disk> Log<D> {
    /// Records the coverage of the AOF in `dir`, if there is one. No [`Log`] may be writing its manifest.
    pub fn mark(disk: &D, dir: &Path, name: &str, coverage: Coverage) -> Result<(), LogError> {
        match Log::find(disk, dir, name)? {
            Some(manifest) if manifest.coverage != coverage => {
                let manifest = Manifest {
                    coverage,
                    ..manifest
                };
                AofDir::new(disk, dir, name).write_manifest(&manifest)
            }
            _ => Ok(()),
        }
    }

    /// Deletes the AOF in `dir`. This needs no free space, and a crash leaves all of the AOF or none of it.
    pub fn discard(disk: &D, dir: &Path, name: &str) -> Result<(), LogError> {
        let aof_dir = AofDir::new(disk, dir, name);
        let (handle, manifest) = (aof_dir.open_dir()?, aof_dir.manifest_path());
        let renamed = disk.rename(&manifest, &aof_dir.discarded_path());
        renamed.map_err(|error| LogError::Io("rename", manifest, error))?;
        aof_dir.sync_dir(&handle)?;
        Log::finish_discard(disk, dir, name)
    }

    /// Completes an interrupted [`Log::discard`], if any. Call it before creating an AOF, which may reuse the file names.
    pub fn finish_discard(disk: &D, dir: &Path, name: &str) -> Result<(), LogError> {
        let aof_dir = AofDir::new(disk, dir, name);
        let path = aof_dir.discarded_path();
        if !disk.exists(&path) {
            return Ok(());
        }
        let handle = aof_dir.open_dir()?;
        // A server that ignores this file, such as Redis, may have started an AOF since.
        if !disk.exists(&aof_dir.manifest_path()) {
            for segment in aof_dir.read_manifest_at(path.clone())?.retired() {
                aof_dir.remove(&segment)?;
            }
        }
        let removed = disk.remove(&path);
        removed.map_err(|error| LogError::Io("remove", path, error))?;
        aof_dir.sync_dir(&handle)
    }
}
