//! Decides how much of the node's volume replication may use. The AOF and the snapshot file come first.

use std::io;
use std::path::Path;
use std::time::Duration;

use almandine_engine::node::Node;
use almandine_platform::fs::free_space;

use super::disk::run_blocking;

/// Free bytes that are never taken, in addition to a share of the dataset.
const MARGIN_MIN: u64 = 8 << 20;
/// How long it may take to notice that space is needed, and to free it.
const RELEASE_TIME: Duration = Duration::from_millis(500);

/// The state of the volume of `dir` at one moment. Sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Volume {
    free: u64,
    /// A high estimate of the size of a snapshot.
    dataset: u64,
    files: Files,
    /// Whether a save or rewrite is running or queued.
    is_saving: bool,
    /// What the AOF will take within [`RELEASE_TIME`], if that is known.
    growth: u64,
}

/// What the node stores on the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Files {
    None,
    Snapshots,
    Aof,
}

impl Volume {
    pub(super) async fn measure(node: &Node) -> io::Result<Volume> {
        // If the file system does not report its free space, only write errors set a limit.
        let free = run_blocking(|| Ok(free_space(Path::new(".")).unwrap_or(u64::MAX))).await?;
        let params = node.params();
        let state = node.persistence.lock();
        let files = if params.appendonly {
            Files::Aof
        } else if state.relies_on_snapshots(&params) || state.is_busy() {
            Files::Snapshots
        } else {
            Files::None
        };
        Ok(Volume {
            free,
            dataset: state.snapshot_size,
            files,
            is_saving: state.is_busy(),
            growth: 0,
        })
    }

    /// Extrapolates the use of space since `earlier`. A save or rewrite writes much faster, but its space is reserved.
    pub(super) fn extrapolate(&mut self, earlier: Volume, elapsed: Duration) {
        if self.files == Files::Aof && !self.is_saving && !earlier.is_saving {
            let used = earlier.free.saturating_sub(self.free);
            self.growth = (used as f64 * RELEASE_TIME.div_duration_f64(elapsed)) as u64;
        }
    }

    /// The space for what the node writes between two measurements.
    fn margin(self) -> u64 {
        MARGIN_MIN + self.dataset / 16
    }

    /// Returns the bytes that can be taken without endangering the next save or causing an early rewrite.
    pub(super) fn spare(self) -> u64 {
        let reserved = match self.files {
            Files::None => 0,
            Files::Snapshots => self.dataset,
            Files::Aof => self.dataset + self.dataset / 2,
        };
        self.free.saturating_sub(reserved + 2 * self.margin())
    }

    /// Returns the bytes that can be taken in an emergency, including those of a save that is not due yet.
    pub(super) fn borrowable(self) -> u64 {
        let reserved = if self.is_saving { self.dataset } else { 0 };
        self.free.saturating_sub(reserved + 2 * self.margin())
    }

    /// Returns whether the node needs the `held` bytes back: the volume is about to fill up, or the AOF is about to
    /// grow so large that its rewrite would not fit even then.
    pub(super) fn must_release(self, held: u64) -> bool {
        let endangers_rewrite = self.files == Files::Aof
            && !self.is_saving
            && self.free.saturating_add(held) < self.dataset + self.dataset / 4;
        self.free.saturating_sub(self.growth) < self.margin() || endangers_rewrite
    }

    /// Returns the bytes that are missing for a quarantined snapshot and the full resync that follows it.
    pub(super) fn shortfall_for_healing(self) -> u64 {
        (2 * (self.dataset + self.margin())).saturating_sub(self.free)
    }

    /// Returns whether a healing that did not fit on `earlier` may fit now.
    pub(super) fn has_more_space_than(self, earlier: Volume) -> bool {
        self.shortfall_for_healing() == 0
            || self.free > earlier.free.saturating_add(earlier.free / 10)
            || self.dataset < earlier.dataset - earlier.dataset / 10
    }

    /// Accounts for `bytes` that were written since the measurement.
    pub(super) fn consume(&mut self, bytes: u64) {
        self.free = self.free.saturating_sub(bytes);
    }
}
