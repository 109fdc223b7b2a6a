//! AOF rewrite: replaces the accumulated files with a snapshot.

use std::io;
use std::sync::Arc;

use super::super::manifest::{FileKind, Segment};
use super::{BaseForm, Beginning, Log, LogError, Rewrite};
use crate::disk::Disk;

impl<D: Disk> Log<D> {
    /// Switches to a new increment at `start`. The caller must take a snapshot at exactly that position.
    pub fn begin_rewrite(
        &mut self,
        beginning: Beginning,
        form: BaseForm,
    ) -> Result<Rewrite, LogError> {
        let first_increment = self.begin_increment(beginning)?;
        Ok(self.rewrite(first_increment, form))
    }

    /// Switches to a new increment, keeping the earlier files. Returns its sequence number.
    pub fn begin_increment(&mut self, beginning: Beginning) -> Result<u64, LogError> {
        self.sync()?;
        let (segment, file) = self.place.create_increment(&self.manifest, beginning)?;
        let (seq, length) = (segment.seq, segment.preamble);
        let mut manifest = self.manifest.clone();
        manifest.increments.push(segment);
        self.place.write_manifest(&manifest)?;
        self.manifest = manifest;
        self.file = Arc::new(file);
        self.earlier += std::mem::replace(&mut self.length, length);
        Ok(seq)
    }

    /// Installs the fsynced snapshot of `rewrite` as the base and marks the files it supersedes as history.
    pub fn finish_rewrite(&mut self, rewrite: &Rewrite) -> Result<(), LogError> {
        let seq = self.place.next_base(&self.manifest, rewrite.form);
        let base = Segment {
            file: self.place.base(seq, rewrite.form),
            seq,
            kind: FileKind::Base,
            start_offset: None,
            preamble: 0,
        };
        let path = self.place.path(&base.file);
        let done = self.put_in_place(rewrite, base);
        if done.as_ref().is_err_and(|error| !error.is_final()) {
            // No manifest lists the snapshot, so delete it. It exists under only one of the two names.
            let _ = self.place.disk.remove(&rewrite.temporary);
            let _ = self.place.disk.remove(&path);
        }
        done
    }

    fn put_in_place(&mut self, rewrite: &Rewrite, base: Segment) -> Result<(), LogError> {
        let (temporary, path) = (&rewrite.temporary, self.place.path(&base.file));
        let dir = self.place.open_dir()?;
        let renamed = self.place.disk.rename(temporary, &path);
        renamed.map_err(|error| LogError::Io("rename", temporary.clone(), error))?;
        // The rename must be durable before the manifest refers to the file.
        self.place.sync_names(&dir)?;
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
        let mut earlier = 0;
        for segment in manifest.base.iter().chain(&manifest.increments) {
            earlier += self.place.length(segment)?;
        }
        self.place.write_manifest(&manifest)?;
        self.manifest = manifest;
        self.earlier = earlier - self.length;
        Ok(())
    }

    /// Deletes history files. After a non-fatal error, the next call retries.
    pub fn remove_history(&mut self) -> Result<(), LogError> {
        if self.manifest.history.is_empty() {
            return Ok(());
        }
        for segment in &self.manifest.history {
            let path = self.place.path(&segment.file);
            match self.place.disk.remove(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(LogError::Io("remove", path, error));
                }
                _ => {}
            }
        }
        let mut manifest = self.manifest.clone();
        manifest.history.clear();
        self.place.write_manifest(&manifest)?;
        self.manifest = manifest;
        Ok(())
    }
}
