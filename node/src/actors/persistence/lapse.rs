//! Keeps an AOF that no longer receives writes from passing for a current one after a restart.

use std::path::{self, PathBuf};

use almandine_catalog::params::Params;
use almandine_storage::formats::aof::{Coverage, Log};
use almandine_storage::formats::disk::RealDisk;
use tracing::warn;

use super::source_text;

/// A period without a complete AOF: it is turned off, or its first rewrite is still running.
#[derive(Debug)]
pub(super) struct Lapse {
    /// Snapshots with this ID or a higher one are later than the AOF on disk.
    first_later_snapshot: u64,
    /// The file that holds such a snapshot.
    later_snapshot: Option<PathBuf>,
    /// The directory and name of the old AOF, once this process has loaded it, closed it or started to replace it.
    given_up: Option<(PathBuf, String)>,
}

impl Lapse {
    /// Starts a lapse after which snapshots get IDs from `first_later_snapshot` on.
    pub(super) fn new(first_later_snapshot: u64) -> Lapse {
        Lapse {
            first_later_snapshot,
            later_snapshot: None,
            given_up: None,
        }
    }

    /// Records that the node has given up the AOF on disk, whose lock it holds.
    pub(super) fn give_up(&mut self, params: &Params) {
        let dir = path::absolute(&params.appenddirname).ok();
        self.given_up = dir.map(|dir| (dir, params.appendfilename.clone()));
        self.mark();
    }

    /// Records that `dbfilename` holds the snapshot `id`.
    pub(super) fn record_snapshot(&mut self, id: u64, params: &Params) {
        // A later snapshot under another name, such as a manual backup, does not make the first one older.
        if id >= self.first_later_snapshot && self.later_snapshot.is_none() {
            self.later_snapshot = path::absolute(&params.dbfilename).ok();
            self.mark();
        }
    }

    fn mark(&self) {
        let Some((dir, name)) = &self.given_up else {
            return;
        };
        let snapshot = self.later_snapshot.as_ref();
        let snapshot = snapshot.filter(|file| file.parent() == dir.parent());
        let coverage = match snapshot.and_then(|file| file.file_name()?.to_str()) {
            Some(file) => Coverage::SupersededBy(file.to_owned()),
            None => Coverage::Behind,
        };
        if let Err(error) = Log::mark(&RealDisk, dir, name, coverage) {
            let cause = source_text(&error);
            warn!(%error, cause, "Cannot mark the old AOF as outdated; a restart may load it");
        }
    }
}
