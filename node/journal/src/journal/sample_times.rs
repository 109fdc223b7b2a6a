//! The times that this node has given to samples that Redis replicated without one.
//!
//! The AOF cannot hold them, because its bytes are the primary's stream. A separate file therefore has the time at which
//! each such range of the stream was applied. That file becomes the old one when the AOF no longer needs its predecessor.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::mem;
use std::ops::Range;
use std::path::PathBuf;

use almandine_catalog::params::Params;
use almandine_storage::formats::disk::spare;
use tracing::error;

use super::Journal;

/// The start and the end of a range of offsets, and Unix milliseconds, each in little-endian order.
const RECORD_BYTES: u64 = 24;

#[derive(Debug, Default)]
pub struct SampleTimes {
    /// Whether the dataset may have times that differ from the primary's.
    pub are_local: bool,
    /// The time for the requests that are being replayed, if it is known.
    current_ms: Option<i64>,
    is_current_used: bool,
    /// While the AOF is loaded, the end and the time of each range, in ascending order.
    loaded: Vec<(u64, i64)>,
    file: Option<File>,
    /// The offset that the old file does not exceed. `None` if there are no files.
    old_end: Option<u64>,
    has_failed: bool,
}

/// Returns the paths of the old and the current file.
fn paths(params: &Params) -> [PathBuf; 2] {
    ["times.old", "times"].map(|suffix| {
        format!(
            "{}.{}.{suffix}",
            params.appenddirname, params.appendfilename
        )
        .into()
    })
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl SampleTimes {
    /// Reads the files before the AOF is loaded.
    ///
    /// # Errors
    /// Names the file that cannot be read.
    pub fn start_loading(&mut self, params: &Params) -> Result<(), (PathBuf, io::Error)> {
        for path in paths(params) {
            if let Some(bytes) = unless_missing(fs::read(&path)).map_err(|error| (path, error))? {
                self.parse(&bytes);
                self.are_local = true;
                self.old_end = Some(u64::MAX);
            }
        }
        Ok(())
    }

    fn parse(&mut self, bytes: &[u8]) {
        for record in bytes.as_chunks().0.as_chunks().0 {
            let [start, end, time] = record.map(u64::from_le_bytes);
            // A power loss can leave zeros.
            if start < end
                && let Ok(time) = i64::try_from(time)
            {
                // A range that had not reached the AOF before a crash was applied again.
                while self.loaded.pop_if(|earlier| earlier.0 > start).is_some() {}
                self.loaded.push((end, time));
            }
        }
    }

    /// Prepares for the request of the AOF that starts at `offset` of the stream.
    pub fn seek(&mut self, offset: u64) {
        let index = self.loaded.partition_point(|(end, _)| *end <= offset);
        self.current_ms = self.loaded.get(index).map(|(_, time)| *time);
    }

    pub fn finish_loading(&mut self) {
        self.loaded = Vec::new();
    }

    /// Prepares for requests from the primary.
    pub fn start_batch(&mut self, now_ms: i64) {
        self.current_ms = Some(now_ms);
        self.is_current_used = false;
    }

    /// Returns the time for a sample that has none, unless its record is missing.
    pub fn assign(&mut self) -> Option<i64> {
        self.are_local = true;
        self.is_current_used = true;
        self.current_ms
    }

    /// Records the batch's time if a sample got it. Must precede the write of `offsets` to the AOF.
    pub fn finish_batch(&mut self, offsets: Range<u64>, params: &Params) {
        if let Some(time) = self.current_ms
            && self.is_current_used
            && params.appendonly
        {
            self.old_end.get_or_insert(offsets.end);
            let record = [offsets.start, offsets.end, time.cast_unsigned()].map(u64::to_le_bytes);
            let written = self.append(record.as_flattened(), params);
            self.report(written);
        }
    }

    fn append(&mut self, bytes: &[u8], params: &Params) -> io::Result<()> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => {
                let [_, path] = paths(params);
                let mut file = spare::open(|| {
                    File::options()
                        .write(true)
                        .create(true)
                        .truncate(false)
                        .open(&path)
                })?;
                // This overwrites a torn record.
                let end = file.metadata()?.len() / RECORD_BYTES * RECORD_BYTES;
                file.seek(SeekFrom::Start(end))?;
                file
            }
        };
        file.write_all(bytes)?;
        self.file = Some(file);
        Ok(())
    }

    /// Drops the records that a rewrite of the AOF has made needless.
    pub fn prune(&mut self, journal: &Journal, params: &Params) {
        let Some(old_end) = &mut self.old_end else {
            return;
        };
        *old_end = journal.offset().min(*old_end);
        if journal
            .files
            .replay_start()
            .is_none_or(|start| start < *old_end)
        {
            return;
        }
        if !self.are_local {
            self.remove_files(params);
        } else if self.file.take().is_some() {
            // The remaining file also shows after a restart that the times are local.
            *old_end = journal.offset();
            let [old, current] = paths(params);
            self.report(fs::rename(current, old));
        }
    }

    /// Makes these times the shard's. The files stay until the AOF has been rewritten past `offset`.
    pub fn settle(&mut self, offset: u64) {
        self.are_local = false;
        self.old_end = self.old_end.map(|_| offset);
    }

    /// Forgets the times of a dataset that was replaced.
    pub fn clear(&mut self, params: &Params) {
        self.are_local = false;
        self.remove_files(params);
    }

    fn remove_files(&mut self, params: &Params) {
        self.file = None;
        if self.old_end.take().is_some() {
            for path in paths(params) {
                self.report(unless_missing(fs::remove_file(path)).map(drop));
            }
        }
    }

    fn report(&mut self, result: io::Result<()>) {
        if !mem::replace(&mut self.has_failed, result.is_err())
            && let Err(error) = result
        {
            error!(%error, "Cannot store the times of replicated TS.INCRBY samples; a restart may change them");
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn a_later_record_replaces_those_that_it_overlaps() {
        let records = [0, 10, 1, 10, 20, 2, 0, 0, 0, 10, 30, 3, 30].map(u64::to_le_bytes);
        let mut times = SampleTimes::default();
        times.parse(records.as_flattened());
        for (offset, expected) in [(9, Some(1)), (10, Some(3)), (30, None)] {
            times.seek(offset);
            assert_eq!(times.assign(), expected);
        }
    }

    #[test]
    fn arbitrary_bytes_yield_ordered_ranges_and_valid_times() {
        let (mut rng, mut times) = (Rng::new(1), SampleTimes::default());
        for length in 0..300 {
            times.parse(&Vec::from_iter((0..length).map(|_| rng.bits() as u8)));
            assert!(times.loaded.is_sorted() && times.loaded.iter().all(|(_, time)| *time >= 0));
        }
    }
}
