//! AOF rewrite: replaces the accumulated files with a snapshot.

use super::super::manifest::{FileKind, Segment};
use super::{BaseFormat, Increment, Log, LogError, Rewrite, StartPosition, UNLISTED};
use crate::formats::disk::Disk;

impl<D: Disk> Log<D> {
    /// Switches to a new increment at `start`. The caller must take a snapshot at exactly that position.
    pub fn begin_rewrite(
        &mut self,
        start: StartPosition,
        format: BaseFormat,
    ) -> Result<Rewrite, LogError> {
        let first_increment = self.begin_increment(start)?;
        Ok(self.rewrite(first_increment, format))
    }

    /// Switches to a new increment, keeping the earlier files. Returns its sequence number.
    pub fn begin_increment(&mut self, start: StartPosition) -> Result<u64, LogError> {
        let kind = if self.awaits_base {
            Increment::Unlisted
        } else {
            Increment::Listed
        };
        self.switch_to(start, kind)
    }

    pub(super) fn switch_to(
        &mut self,
        start: StartPosition,
        kind: Increment,
    ) -> Result<u64, LogError> {
        // A gap or an overlap would give every later write a wrong replication offset.
        assert!(
            self.end_offset().is_none_or(|end| end == start.offset),
            "the AOF ends at {:?}, but its next file starts at {}",
            self.end_offset(),
            start.offset
        );
        self.finish_file()?;
        let (segment, current) = self.aof_dir.create_increment(&self.manifest, start, kind)?;
        let seq = segment.seq;
        let mut manifest = self.manifest.clone();
        manifest.increments.push(segment);
        self.commit(manifest)?;
        self.closed_files_size += self.current.length;
        self.current = current;
        Ok(seq)
    }

    /// Installs the fsynced snapshot of `rewrite` as the base and marks the files it supersedes as history.
    pub fn finish_rewrite(&mut self, rewrite: &Rewrite) -> Result<(), LogError> {
        // Otherwise the files were replaced or truncated meanwhile, and the snapshot belongs to another history.
        let mut increments = self.manifest.increments.iter();
        assert!(
            increments.any(|it| it.seq == rewrite.first_increment),
            "the file that follows the new base is not part of the AOF"
        );
        let seq = self.aof_dir.next_base_seq(&self.manifest, rewrite.format);
        let base = Segment {
            file: self.aof_dir.base_name(seq, rewrite.format),
            seq,
            kind: FileKind::Base,
            start_offset: None,
            preamble: 0,
            has_checksums: false,
        };
        let path = self.aof_dir.path(&base.file);
        let result = self.install_base(rewrite, base);
        if result.as_ref().is_err_and(|error| !error.is_fatal()) {
            // No manifest lists the snapshot, so delete it. It exists under only one of the two names.
            let _ = self.aof_dir.disk.remove(&rewrite.temporary);
            let _ = self.aof_dir.disk.remove(&path);
        }
        result
    }

    fn install_base(&mut self, rewrite: &Rewrite, base: Segment) -> Result<(), LogError> {
        let (temporary, path) = (&rewrite.temporary, self.aof_dir.path(&base.file));
        let dir = self.aof_dir.open_dir()?;
        self.aof_dir.share_like_manifest(temporary)?;
        let renamed = self.aof_dir.disk.rename(temporary, &path);
        renamed.map_err(|error| LogError::Io("rename", temporary.clone(), error))?;
        for segment in &mut self.manifest.increments {
            if let Some(name) = segment
                .file
                .strip_suffix(UNLISTED)
                .filter(|_| self.awaits_base)
            {
                let from = self.aof_dir.path(&segment.file);
                let renamed = self.aof_dir.disk.rename(&from, &self.aof_dir.path(name));
                renamed.map_err(|error| LogError::Io("rename", from, error))?;
                segment.file = name.to_owned();
            }
        }
        // The renames must be durable before the manifest refers to the files.
        self.aof_dir.sync_dir(&dir)?;
        let mut manifest = self.manifest.clone();
        let old_base = manifest.base.replace(base);
        let is_old = |segment: &Segment| segment.seq < rewrite.first_increment;
        let old = manifest
            .increments
            .extract_if(.., |segment| is_old(segment));
        let old: Vec<Segment> = old_base.into_iter().chain(old).collect();
        for mut segment in old {
            segment.kind = FileKind::History;
            manifest.history.push(segment);
        }
        let closed_files_size = self.aof_dir.closed_files_size(&manifest)?;
        self.commit(manifest)?;
        self.closed_files_size = closed_files_size;
        Ok(())
    }

    /// Deletes history files. After a non-fatal error, the next call retries.
    pub fn remove_history(&mut self) -> Result<(), LogError> {
        if self.manifest.history.is_empty() || self.awaits_base {
            return Ok(());
        }
        for segment in &self.manifest.history {
            // A manifest from elsewhere may list one file twice.
            if self.manifest.files().all(|it| it.file != segment.file) {
                self.aof_dir.remove(segment)?;
            }
        }
        let mut manifest = self.manifest.clone();
        manifest.history.clear();
        self.commit(manifest)
    }
}
