//! Tallies: empty files whose names sum up the earlier segments, so that a listing can skip those.

use std::fmt;

use anyhow::Result;

use super::SegmentName;
use crate::store::{FileInfo, Location};

/// The number of names in one page of an S3 listing.
pub(super) const SEGMENTS_PER_TALLY: u64 = 1000;
/// Sorts before all segments, and after all other files of a backup.
const BEFORE_SEGMENTS: &str = "stream-";

/// Written once the segment after those that it counts is stored.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    pub(super) segments: u64,
    pub(super) bytes: u64,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "recorded-{:010}-{}", self.segments, self.bytes)
    }
}

impl Tally {
    pub(crate) fn parse(name: &str) -> Option<Tally> {
        let (segments, bytes) = name.strip_prefix("recorded-")?.split_once('-')?;
        Some(Tally {
            segments: segments.parse().ok()?,
            bytes: bytes.parse().ok()?,
        })
    }

    /// Lists a backup without the segments that its last tally counts. Also returns the size of all its files.
    pub(crate) fn list(dir: &Location) -> Result<(Vec<FileInfo>, u64)> {
        let with_size = |files: Vec<FileInfo>, skipped| {
            let bytes = files
                .iter()
                .map(|file| file.bytes)
                .fold(skipped, u64::saturating_add);
            Ok((files, bytes))
        };
        let head = dir.list_between(None, Some(BEFORE_SEGMENTS))?;
        if let Some(tally) = head.iter().rev().find_map(|file| Tally::parse(&file.name)) {
            let first = SegmentName {
                number: tally.segments,
                recorded: None,
            };
            let tail = dir.list_between(Some(&first.to_string()), None)?;
            // An interrupted deletion removes the last segments first.
            if tail
                .iter()
                .any(|file| SegmentName::parse(&file.name).is_some())
            {
                return with_size([head, tail].concat(), tally.bytes);
            }
        }
        with_size(dir.list()?.files, 0)
    }
}
