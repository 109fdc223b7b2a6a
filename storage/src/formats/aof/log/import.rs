//! Initializes a directory that has no manifest from a pre-Redis 7 AOF or an RDB snapshot.

use std::io;
use std::path::{Path, PathBuf};

use super::super::manifest::{FileKind, Manifest, Segment};
use super::{AofDir, BaseFormat, Log, LogError, temporary_base};
use crate::formats::disk::{Disk, DiskFile};

/// Bytes copied at a time.
const COPY_CHUNK: usize = 1 << 20;

impl<D: Disk> AofDir<D> {
    /// Returns whether [`Log::import_snapshot`] has yet to finish: the manifest lists only a base, which does not
    /// exist.
    pub(super) fn is_import_pending(&self, manifest: &Manifest) -> bool {
        let base = manifest.base.as_ref();
        let rdb_base = base.filter(|base| base.file == self.base_name(base.seq, BaseFormat::Rdb));
        manifest.increments.is_empty()
            && rdb_base.is_some_and(|base| !self.disk.exists(&self.path(&base.file)))
    }

    fn copy(&self, from: &Path, to: &Path) -> Result<(), LogError> {
        let failed = |operation, path: &Path| {
            let path = path.to_owned();
            move |error| LogError::Io(operation, path, error)
        };
        let mut source = self.disk.read(from).map_err(failed("read", from))?;
        let copy = self.disk.create(to).map_err(failed("create", to))?;
        let mut bytes = vec![0; COPY_CHUNK];
        loop {
            let count = io::Read::read(&mut source, &mut bytes).map_err(failed("read", from))?;
            if count == 0 {
                break;
            }
            let written = copy.write_all(&bytes[..count]);
            written.map_err(failed("write", to))?;
        }
        copy.sync().map_err(failed("sync", to))
    }
}

impl<D: Disk> Log<D> {
    /// Returns the manifest that [`Log::upgrade`] would write, or `None` if it would do nothing. Writes nothing.
    pub fn plan_upgrade(disk: &D, dir: &Path, name: &str) -> Result<Option<Manifest>, LogError> {
        let aof_dir = AofDir::new(disk, dir, name);
        if !disk.exists(Path::new(name)) || disk.exists(&aof_dir.path(name)) {
            return Ok(None);
        }
        let base = Segment {
            file: name.to_owned(),
            seq: 1,
            kind: FileKind::Base,
            start_offset: None,
            preamble: 0,
            has_checksums: false,
        };
        let manifest = Manifest {
            base: Some(base),
            ..Manifest::default()
        };
        let has_other_aof =
            disk.exists(&aof_dir.manifest_path()) && aof_dir.read_manifest()? != manifest;
        Ok((!has_other_aof).then_some(manifest))
    }

    /// Moves the pre-Redis 7 AOF `name` from the working directory into `dir` as its base. Returns `false` if there is
    /// no such file or `dir` already holds an AOF.
    pub fn upgrade(disk: &D, dir: &Path, name: &str) -> Result<bool, LogError> {
        let Some(manifest) = Log::plan_upgrade(disk, dir, name)? else {
            return Ok(false);
        };
        let aof_dir = AofDir::new(disk, dir, name);
        let old = Path::new(name);
        // Write the manifest first, so that after a crash the next startup can complete the rename.
        if !disk.exists(&aof_dir.manifest_path()) {
            let created = disk.create_dir(dir);
            created.map_err(|error| LogError::Io("create", dir.to_owned(), error))?;
            aof_dir.write_manifest(&manifest)?;
        }
        let dir_handle = aof_dir.open_dir()?;
        let renamed = disk.rename(old, &aof_dir.path(name));
        renamed.map_err(|error| LogError::Io("rename", old.to_owned(), error))?;
        aof_dir.sync_dir(&dir_handle)?;
        Ok(true)
    }

    /// Returns an initial manifest for `dir` with a snapshot as its base. Writes nothing; call [`Log::import_snapshot`]
    /// after loading the snapshot.
    pub fn plan_import(disk: &D, dir: &Path, name: &str) -> Manifest {
        let aof_dir = AofDir::new(disk, dir, name);
        let seq = aof_dir.next_base_seq(&Manifest::default(), BaseFormat::Rdb);
        let base = Segment {
            file: aof_dir.base_name(seq, BaseFormat::Rdb),
            seq,
            kind: FileKind::Base,
            start_offset: None,
            preamble: 0,
            has_checksums: false,
        };
        Manifest {
            base: Some(base),
            ..Manifest::default()
        }
    }

    /// Copies `snapshot` to the base listed in `manifest`. Does nothing if the base already exists.
    pub fn import_snapshot(
        disk: &D,
        dir: &Path,
        name: &str,
        manifest: &Manifest,
        snapshot: &Path,
    ) -> Result<(), LogError> {
        let aof_dir = AofDir::new(disk, dir, name);
        if !aof_dir.is_import_pending(manifest) {
            return Ok(());
        }
        let Some(base) = &manifest.base else {
            return Ok(());
        };
        let created = disk.create_dir(dir);
        created.map_err(|error| LogError::Io("create", dir.to_owned(), error))?;
        let (temporary, path): (PathBuf, PathBuf) =
            (temporary_base(dir, name), aof_dir.path(&base.file));
        let copied = aof_dir.copy(snapshot, &temporary);
        if copied.is_err() {
            // Remove the partial copy; the disk may be full.
            let _ = disk.remove(&temporary);
        }
        copied?;
        // Write the manifest first, so that an interrupted import can be detected.
        aof_dir.write_manifest(manifest)?;
        let dir_handle = aof_dir.open_dir()?;
        let renamed = disk.rename(&temporary, &path);
        renamed.map_err(|error| LogError::Io("rename", temporary, error))?;
        aof_dir.sync_dir(&dir_handle)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::Rng;
    use crate::formats::aof::StartPosition;
    use crate::formats::disk::CrashDisk;

    const DIR: &str = "/data/appendonlydir";
    const NAME: &str = "appendonly.aof";
    const DUMP: &str = "/data/dump.rdb";

    fn disk_with_snapshot() -> CrashDisk {
        let disk = CrashDisk::default();
        let file = disk.create(Path::new(DUMP)).expect("a file");
        file.write_all(b"keys").expect("written");
        file.sync().expect("synced");
        crate::formats::disk::DiskDir::sync_entries(
            &disk.open_dir(Path::new("/data")).expect("open directory"),
        )
        .expect("synced");
        disk
    }

    fn read(disk: &CrashDisk, path: &Path) -> String {
        let mut text = String::new();
        let mut file = disk.read(path).expect("file exists");
        file.read_to_string(&mut text).expect("text");
        text
    }

    /// Mimics the startup of a node that has a snapshot but no AOF.
    fn start(disk: &CrashDisk) -> Result<Log<CrashDisk>, LogError> {
        let dir = Path::new(DIR);
        let found = Log::find(disk, dir, NAME)?;
        let manifest = found.unwrap_or_else(|| Log::plan_import(disk, dir, NAME));
        Log::import_snapshot(disk, dir, NAME, &manifest, Path::new(DUMP))?;
        Log::open(disk, dir, NAME, Some(manifest), StartPosition::default())
    }

    #[test]
    fn snapshot_import_survives_power_loss() {
        for seed in 0..200 {
            let (disk, mut rng) = (disk_with_snapshot(), Rng::new(seed));
            // Interrupt the import at a random point.
            disk.set_free_space(Some(rng.below(400) as u64));
            let first_attempt = start(&disk);
            let disk = disk.after_power_loss(&mut rng);
            let log = start(&disk).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let base = log.manifest().base.as_ref().expect("a base");
            assert_eq!(read(&disk, &log.path_of(base)), "keys", "{first_attempt:?}");
            assert_eq!(read(&disk, Path::new(DUMP)), "keys");
        }
    }

    #[test]
    fn preserves_orphaned_files() {
        let disk = disk_with_snapshot();
        let files = ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof"];
        let path = |name: &str| Path::new(DIR).join(name);
        for name in files {
            let file = disk.create(&path(name)).expect("a file");
            file.write_all(b"old").expect("written");
        }
        let log = start(&disk).expect("start AOF");
        let base = log.manifest().base.as_ref().expect("a base");
        assert_eq!(base.file, "appendonly.aof.2.base.rdb");
        assert_eq!(
            log.manifest().increments[0].file,
            "appendonly.aof.2.incr.aof"
        );
        for name in files {
            assert_eq!(read(&disk, &path(name)), "old");
        }
    }
}
