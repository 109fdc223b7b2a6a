//! Follows the replication offset through the files of the AOF, and checks that they form one unbroken history from an
//! empty dataset or a base.

use std::cmp::Ordering;

use almandine_journal::journal::Id;
use almandine_storage::formats::aof::{Coverage, Manifest};
use tracing::error;

use super::LoadError;
use super::files::Segment;
use super::migrations::tolerates_gap;
use crate::node::alarm::Alarm;

/// A range of the replication stream that no file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    pub from: u64,
    pub to: u64,
}

#[derive(Debug)]
pub(super) struct Continuity {
    /// The replication IDs in the manifest. Other servers record none, and their offsets do not count bytes of the
    /// files, so nothing can be proved about them.
    ids: Vec<Id>,
    /// Whether the node may start despite a gap, because its peers can supply the data.
    can_resync: bool,
    /// The replication offset after the files read so far.
    offset: u64,
    /// The offset at which the next file must start, if it is known.
    expected: Option<u64>,
    /// Leading bytes of the current file that are not part of the stream.
    preamble: u64,
    /// Whether the current file has checksums. Its annotations are then not part of the stream.
    has_checksums: bool,
    /// The offset at which each file was taken to start.
    starts: Vec<Option<u64>>,
    has_gap: bool,
    /// See [`Continuity::record_skipped_command`].
    is_history_void: bool,
}

impl Continuity {
    pub(super) fn new(manifest: Option<&Manifest>, can_resync: bool) -> Continuity {
        let id_spans = manifest.into_iter().flat_map(|it| &it.id_spans);
        Continuity {
            ids: id_spans.filter_map(|it| it.id.parse().ok()).collect(),
            can_resync,
            offset: 0,
            expected: manifest.filter(|it| it.base.is_none()).map(|_| 0),
            preamble: 0,
            has_checksums: false,
            starts: Vec::new(),
            has_gap: false,
            is_history_void: false,
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn has_checksums(&self) -> bool {
        self.has_checksums
    }

    /// Returns the replication offset of a position in the current file, which follows `annotation_bytes`.
    pub(super) fn offset_at(&self, position: u64, annotation_bytes: u64) -> u64 {
        let skipped = if self.has_checksums {
            annotation_bytes
        } else {
            0
        };
        self.offset
            .saturating_add((position - skipped).saturating_sub(self.preamble))
    }

    /// Checks that `file` starts where the previous one ended.
    pub(super) fn start_file(&mut self, file: &Segment) -> Result<(), LoadError> {
        let (mut start, expected) = (file.start_offset, self.expected.take());
        if let Some((from, to)) = expected.zip(start) {
            match to.cmp(&from) {
                Ordering::Greater if !self.ids.is_empty() => {
                    self.accept_gap(file, Gap { from, to })?;
                    start = Some(from);
                }
                Ordering::Equal => {}
                // The offsets of the earlier files come from another server.
                Ordering::Less | Ordering::Greater => self.starts.fill(None),
            }
        }
        self.starts.push(start);
        (self.offset, self.preamble) = (start.unwrap_or(self.offset), file.preamble);
        self.has_checksums = file.has_checksums;
        Ok(())
    }

    fn accept_gap(&mut self, file: &Segment, gap: Gap) -> Result<(), LoadError> {
        if !self.has_gap {
            if !self.can_resync && !tolerates_gap(self.starts.len()) {
                return Err(LoadError::Gap(file.path.clone(), gap));
            }
            error!(
                file = %file.path.display(),
                from = gap.from,
                to = gap.to,
                "{}",
                Alarm::AofGap
            );
        }
        self.has_gap = true;
        Ok(())
    }

    /// Records the position that the current file, a snapshot, has stored.
    pub(super) fn record_base(&mut self, id: Id, offset: u64) {
        self.expected = self.ids.contains(&id).then_some(offset);
    }

    /// Records that the dataset is not what its offset stands for. A standalone node then gives up its history, so that
    /// its replicas resync. A member keeps it: its replicas may have stopped at that command, and must not be promoted
    /// in its place.
    pub(super) fn record_skipped_command(&mut self) {
        self.is_history_void |= !self.can_resync;
    }

    /// Records that the current file has `length` valid bytes, which include `annotation_bytes`.
    pub(super) fn finish_file(&mut self, length: u64, annotation_bytes: u64) {
        self.offset = self.offset_at(length, annotation_bytes);
        if matches!(self.starts.last(), Some(Some(_))) {
            self.expected = Some(self.offset);
        }
    }

    /// Removes from the loaded `manifest` every claim that the files do not support. After a gap the offsets are
    /// renumbered under no known replication ID, so no peer takes the dataset for a prefix of the shared stream.
    pub(super) fn correct(&self, manifest: &mut Manifest) {
        let increments = manifest.increments.iter_mut().rev();
        for (increment, start) in increments.zip(self.starts.iter().rev()) {
            increment.start_offset = *start;
        }
        if self.has_gap || self.is_history_void {
            manifest.id_spans.clear();
            manifest.coverage = Coverage::Behind;
        }
    }
}
