//! AOF operations for replication: recording replication IDs, truncating, and replacing the dataset.

use std::io::Read;
use std::path::Path;

use super::super::checksums::Place;
use super::super::manifest::{Coverage, FileKind, IdSpan, KnownSnapshot, Manifest, Segment};
use super::{BaseFormat, Increment, Log, LogError, StartPosition};
use crate::formats::disk::Disk;

impl<D: Disk> Log<D> {
    /// Records the replication ID history in the manifest, if it has changed.
    pub fn set_id_spans(&mut self, id_spans: Vec<IdSpan>) -> Result<(), LogError> {
        if self.manifest.id_spans == id_spans {
            return Ok(());
        }
        self.commit(Manifest {
            id_spans,
            ..self.manifest.clone()
        })
    }

    /// Records in the manifest whether the files hold the node's latest writes, if that has changed.
    pub fn set_coverage(&mut self, coverage: Coverage) -> Result<(), LogError> {
        if self.manifest.coverage == coverage {
            return Ok(());
        }
        self.commit(Manifest {
            coverage,
            ..self.manifest.clone()
        })
    }

    /// Records the snapshot file next to the AOF. After an error, the next change of the manifest records it.
    pub fn set_snapshot(&mut self, snapshot: Option<KnownSnapshot>) -> Result<(), LogError> {
        if self.manifest.snapshot == snapshot {
            return Ok(());
        }
        self.manifest.snapshot = snapshot;
        self.commit(self.manifest.clone())
    }

    /// Returns the replication offset after the last byte, unless another server created the current increment.
    pub fn end_offset(&self) -> Option<u64> {
        let last = self.manifest.increments.last()?;
        let plain = self.current.length - self.current.annotation_bytes;
        Some(last.start_offset? + plain.saturating_sub(last.preamble))
    }

    /// Returns the increment that contains `offset`, or `None` if the base is newer.
    pub fn increment_at(&self, offset: u64) -> Option<&Segment> {
        let mut increments = self.manifest.increments.iter();
        increments.rfind(|it| it.start_offset.is_some_and(|start| start <= offset))
    }

    /// Drops the stream after `offset`, for which [`Log::increment_at`] has found a file. Later increments become history first,
    /// so a crash leaves a prefix of the stream.
    pub fn truncate(&mut self, offset: u64) -> Result<(), LogError> {
        // Truncating beyond the end would pad the file with zeros.
        assert!(
            !self.awaits_base && self.end_offset().is_some_and(|end| offset <= end),
            "cannot truncate an AOF that ends at {:?} to {offset}",
            self.end_offset()
        );
        let last = self.increment_at(offset).cloned();
        let last = last.ok_or_else(|| LogError::Missing(self.aof_dir.dir.clone()))?;
        let mut manifest = self.manifest.clone();
        let later = manifest.increments.extract_if(.., |it| it.seq > last.seq);
        let later = later.map(|it| Segment {
            kind: FileKind::History,
            ..it
        });
        manifest.history.extend(later);
        if let Some(snapshot) = &mut manifest.snapshot {
            snapshot.offset = snapshot.offset.min(offset);
        }
        if manifest != self.manifest {
            self.aof_dir.write_manifest(&manifest)?;
        }
        let path = self.aof_dir.path(&last.file);
        let mut length = offset - last.start_offset.unwrap_or(offset) + last.preamble;
        let failed = |error| LogError::Io("truncate", path.clone(), error);
        if last.has_checksums {
            let (mut file, mut place) = (
                self.aof_dir.disk.read(&path).map_err(failed)?,
                Place::default(),
            );
            let advanced = place.advance_to(length, |into, _| file.read_exact(into), |_| {});
            advanced.map_err(failed)?;
            length = place.position();
        }
        self.aof_dir.disk.truncate(&path, length).map_err(failed)?;
        let current = self.aof_dir.open_increment(&last)?;
        self.closed_files_size = self.aof_dir.closed_files_size(&manifest)?;
        self.manifest = manifest;
        self.current = current;
        if self.current.batch.is_some_and(|batch| !batch.is_empty()) {
            // The rest of the last batch needs a new checksum. If that does not fit, the next one covers it.
            let _partial = self.append(&[])?;
        }
        self.sync()
    }

    /// Replaces the AOF with the snapshot at `base` and an empty increment at `start` in the stream identified by
    /// the given replication IDs. The old files become history.
    ///
    /// `base` must be fsynced and on the same file system. A non-fatal error changes nothing, so the call can be
    /// retried.
    pub fn replace(
        &mut self,
        base: &Path,
        start: StartPosition,
        id_spans: Vec<IdSpan>,
    ) -> Result<(), LogError> {
        let seq = self.aof_dir.next_base_seq(&self.manifest, BaseFormat::Rdb);
        let segment = Segment {
            file: self.aof_dir.base_name(seq, BaseFormat::Rdb),
            seq,
            kind: FileKind::Base,
            start_offset: None,
            preamble: 0,
            has_checksums: false,
        };
        let path = self.aof_dir.path(&segment.file);
        let dir = self.aof_dir.open_dir()?;
        let (increment, current) =
            self.aof_dir
                .create_increment(&self.manifest, start, Increment::Listed)?;
        self.aof_dir.share_like_manifest(base)?;
        let renamed = self.aof_dir.disk.rename(base, &path);
        renamed.map_err(|error| LogError::Io("rename", base.to_owned(), error))?;
        // The directory entries must be durable before the manifest refers to them.
        self.aof_dir.sync_dir(&dir)?;
        let manifest = Manifest {
            history: self.manifest.retired(),
            base: Some(segment.clone()),
            increments: vec![increment],
            id_spans,
            coverage: self.manifest.coverage.clone(),
            starts_empty: false,
            snapshot: self.manifest.snapshot.clone().map(|it| KnownSnapshot {
                offset: start.offset,
                ..it
            }),
        };
        let sealed_size = self.aof_dir.length(&segment);
        let written = sealed_size.and_then(|sealed_size| {
            self.commit(manifest)?;
            Ok(sealed_size)
        });
        if written.as_ref().is_err_and(|error| !error.is_fatal()) {
            // Undo the rename so that the caller can retry.
            let restored = self.aof_dir.disk.rename(&path, base);
            restored.map_err(|error| LogError::Io("rename", path, error))?;
        }
        self.closed_files_size = written?;
        (self.current, self.preparation) = (current, None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;
    use crate::formats::aof::{Scan, Verdict};
    use crate::formats::disk::{CrashDisk, DiskFile};

    const DIR: &str = "/data/appendonlydir";
    const NAME: &str = "appendonly.aof";
    const SELECT: &str = "*2\r\n$6\r\nSELECT\r\n$1\r\n5\r\n";

    fn open(disk: &CrashDisk) -> Log<CrashDisk> {
        let manifest = Log::find(disk, Path::new(DIR), NAME).expect("valid AOF directory");
        let mut log = Log::open(
            disk,
            Path::new(DIR),
            NAME,
            manifest,
            StartPosition::default(),
        )
        .expect("open AOF");
        log.prepare().expect("prepare AOF");
        log
    }

    fn append(log: &mut Log<CrashDisk>, bytes: &[u8]) {
        let result = log.append(bytes).expect("no fatal append error");
        result.expect("disk has space");
        log.sync().expect("synced");
    }

    /// Concatenates all files in load order.
    fn read(disk: &CrashDisk) -> String {
        let manifest = Log::find(disk, Path::new(DIR), NAME).expect("valid AOF directory");
        let manifest = manifest.expect("a manifest");
        let mut text = String::new();
        for segment in manifest.base.iter().chain(&manifest.increments) {
            let file = disk.read(&Path::new(DIR).join(&segment.file));
            let read = file.and_then(|mut file| file.read_to_string(&mut text));
            read.expect("a file");
        }
        // Each of these files has at most one batch.
        text.split("#CRC:").next().unwrap_or_default().to_owned()
    }

    #[test]
    fn truncation_counts_no_annotations_and_renews_the_checksum() {
        let disk = CrashDisk::default();
        let mut log = open(&disk);
        append(&mut log, SELECT.as_bytes());
        append(&mut log, SELECT.repeat(2).as_bytes());
        let offset = 2 * SELECT.len() as u64;
        log.truncate(offset).expect("truncated");
        assert_eq!(open(&disk).end_offset(), Some(offset));
        let (_, verdict) = Scan::of(|| disk.read(&log.path())).expect("a file");
        assert_eq!(verdict, Verdict::Verified);
    }

    #[test]
    fn replace_is_atomic_across_power_loss() {
        for seed in 0..100 {
            let mut rng = Rng::new(seed);
            let disk = CrashDisk::default();
            let mut log = open(&disk);
            append(&mut log, b"old ");
            let base = Path::new(DIR).join("copy.rdb");
            let file = disk.create(&base).expect("a file");
            file.write_all(b"base ").expect("written");
            file.sync().expect("synced");
            assert_eq!(
                read(&disk.after_power_loss(&mut rng)),
                "old ",
                "seed {seed}"
            );
            let id_span = |id: &str, end| IdSpan { id: id.into(), end };
            let id_spans = vec![id_span("a", Some(50)), id_span("b", None)];
            let start = StartPosition { offset: 100, db: 5 };
            log.replace(&base, start, id_spans.clone())
                .expect("replace AOF");
            log.remove_history().expect("removed");
            assert_eq!(log.size(), 5 + SELECT.len() as u64);
            append(&mut log, b"new");
            let after = disk.after_power_loss(&mut rng);
            assert_eq!(
                read(&after),
                format!("base {SELECT}new"),
                "seed {seed}: the increment must start by selecting the stream's database"
            );
            let manifest = open(&after).manifest().clone();
            assert_eq!(manifest.id_spans, id_spans);
            let increment = &manifest.increments[0];
            assert_eq!(increment.start_offset, Some(100));
            assert_eq!(increment.preamble, SELECT.len() as u64);
            assert!(!after.exists(&Path::new(DIR).join("appendonly.aof.1.incr.aof")));
        }
    }

    #[test]
    fn persists_replication_ids_only_on_change() {
        let disk = CrashDisk::default();
        let mut log = open(&disk);
        let id_spans = vec![IdSpan {
            id: "a".into(),
            end: None,
        }];
        log.set_id_spans(id_spans.clone()).expect("written");
        assert_eq!(open(&disk).manifest().id_spans, id_spans);
        disk.set_sync_fails(true);
        log.set_id_spans(id_spans).expect("nothing is written");
        log.set_id_spans(Vec::new()).expect_err("the disk fails");
    }
}
