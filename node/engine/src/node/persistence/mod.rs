//! Snapshot and AOF status. Written by the persistence actors; read by INFO, LASTSAVE and the commands that start a
//! save.

mod backup;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use almandine_catalog::params::{Params, SavePoint};
use almandine_resources::progress::Progress;
use almandine_resources::published::Published;

pub use self::backup::{Backup, Stage};

/// Delay before a failed snapshot is retried, if save points are configured.
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct PersistenceStatus {
    state: Mutex<State>,
    /// `None` without a complete AOF. Written by `PersistenceActor`, or under its mutex by a direct append.
    aof: Published<Option<AofStatus>>,
    /// Takes the place of the size in `aof`, because a new snapshot for each append would cost too much.
    aof_size: AtomicU64,
    /// Keyspace changes since startup, as last reported by the command thread.
    changes: AtomicU64,
    is_loading: AtomicBool,
}

#[derive(Debug, Clone)]
pub struct State {
    /// RDB saves.
    pub snapshot: Job,
    /// Rewrites of the append-only file.
    pub rewrite: Job,
    /// Whether the running save or rewrite is a periodic one, on which no client and no other work depends.
    pub may_postpone: bool,
    /// Completion time of the last snapshot, in Unix milliseconds.
    pub saved_ms: i64,
    /// The change count when the last snapshot started.
    pub saved_changes: u64,
    /// When the last successful snapshot started. It has every write before that.
    pub saved_until: Option<Instant>,
    /// See [`State::require_snapshot`].
    required_after: Option<Instant>,
    /// Whether the member's previous process stopped cleanly, with all of its data in its files.
    pub follows_clean_stop: bool,
    /// The data loaded at this start provably contains every write that earlier processes acknowledged or confirmed.
    pub has_synced_aof: bool,
    /// The files are damaged, and the node waits for another member's copy before it moves them aside.
    pub has_damaged_files: bool,
    /// Keys loaded from the snapshot at startup, and keys skipped as expired.
    pub loaded: (u64, u64),
    /// The expected size in bytes of a snapshot of the current dataset.
    pub snapshot_size: u64,
    /// Progress in bytes while the dataset is loading.
    pub loading: Option<Progress>,
    /// BACKUP.
    pub backup: Backup,
    /// When `almandine backup` last reported a complete backup, in Unix milliseconds.
    pub backed_up_ms: Option<i64>,
    /// When `almandine backup --follow` last reported that it is up to date.
    pub recorded_ms: Option<i64>,
}

/// Status of a recurring background job.
#[derive(Debug, Clone, Default)]
pub struct Job {
    /// Start time of the current run, if any.
    pub started: Option<Instant>,
    /// Whether a run starts as soon as no other job is running.
    pub is_scheduled: bool,
    /// Whether the last run failed.
    pub has_failed: bool,
    /// Duration of the last run.
    pub took: Option<Duration>,
    /// End time of the last run.
    pub ended: Option<Instant>,
    /// Total number of runs.
    pub count: u64,
    /// Total number of failed runs.
    pub failed: u64,
    pub consecutive_failures: u64,
}

/// Status of a complete AOF.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AofStatus {
    /// Total size of the AOF files in bytes.
    pub size: u64,
    /// Size after the last rewrite, or of the base file if that was before the last start.
    pub base_size: u64,
    /// Whether the last write failed because the disk was full.
    pub is_disk_full: bool,
}

impl Job {
    /// Records the start of a run.
    pub fn start(&mut self) {
        self.started = Some(Instant::now());
        self.is_scheduled = false;
    }

    /// Records the end of the current run.
    pub fn finish(&mut self, succeeded: bool) {
        let now = Instant::now();
        let took = self.started.take().map(|started| now - started);
        self.took = took.or(self.took);
        self.ended = Some(now);
        self.has_failed = !succeeded;
        self.count += 1;
        self.failed += u64::from(!succeeded);
        self.consecutive_failures = if succeeded {
            0
        } else {
            self.consecutive_failures + 1
        };
    }

    /// Returns whether a run is scheduled but has not started.
    pub fn is_pending(&self) -> bool {
        self.is_scheduled && self.started.is_none()
    }
}

impl PersistenceStatus {
    /// Creates the initial status, with `now_ms` as the last save time.
    pub fn new(now_ms: i64) -> Self {
        PersistenceStatus {
            state: Mutex::new(State {
                snapshot: Job::default(),
                rewrite: Job::default(),
                may_postpone: false,
                saved_ms: now_ms,
                saved_changes: 0,
                saved_until: None,
                required_after: None,
                follows_clean_stop: false,
                has_synced_aof: false,
                has_damaged_files: false,
                loaded: (0, 0),
                snapshot_size: 0,
                loading: None,
                backup: Backup::default(),
                backed_up_ms: None,
                recorded_ms: None,
            }),
            aof: Published::default(),
            aof_size: AtomicU64::new(0),
            changes: AtomicU64::new(0),
            is_loading: AtomicBool::new(false),
        }
    }

    /// Locks the status. Hold the guard only briefly.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        // Each field is valid independently, so poisoning is harmless.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the status of the AOF if it is complete. Takes no lock.
    pub fn aof(&self) -> Option<AofStatus> {
        self.aof.get().map(|status| AofStatus {
            size: self.aof_size.load(Ordering::Acquire),
            ..status
        })
    }

    /// Replaces the status of the AOF. Only its owner may call this.
    pub fn publish_aof(&self, status: Option<AofStatus>) {
        if let Some(status) = status {
            self.aof_size.store(status.size, Ordering::Release);
        }
        let rest = status.map(|status| AofStatus { size: 0, ..status });
        if **self.aof.get() != rest {
            self.aof.update(|published| *published = rest);
        }
    }

    /// Sets the number of keyspace changes since startup.
    pub fn set_changes(&self, changes: u64) {
        self.changes.store(changes, Ordering::Relaxed);
    }

    /// Returns the number of keyspace changes since startup, as last reported by the command thread.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Returns whether the dataset is being loaded from disk.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Relaxed)
    }

    pub fn set_loading(&self, is_loading: bool) {
        self.is_loading.store(is_loading, Ordering::Relaxed);
        self.lock().loading = None;
    }

    /// Returns whether a save point has been reached. A failed snapshot is retried regardless of changes, because
    /// writes may be rejected until one succeeds.
    pub fn is_due(&self, points: &[SavePoint], now_ms: i64) -> bool {
        let state = self.lock();
        if state.snapshot.has_failed {
            let ended = state.snapshot.ended;
            return !points.is_empty() && ended.is_none_or(|ended| ended.elapsed() > RETRY_DELAY);
        }
        let changes = self.changes.load(Ordering::Relaxed);
        let changes = changes.saturating_sub(state.saved_changes);
        let seconds = (now_ms - state.saved_ms) / 1000;
        points.iter().any(|point| {
            i128::from(changes) >= i128::from(point.changes) && seconds > point.seconds
        })
    }
}

impl State {
    /// Returns whether a snapshot or AOF rewrite is running.
    pub fn is_busy(&self) -> bool {
        self.snapshot.started.is_some() || self.rewrite.started.is_some()
    }

    /// Whether a restart would load a snapshot that the operator relies on: the node has no AOF, and it has save points
    /// or has saved or loaded a snapshot.
    pub fn relies_on_snapshots(&self, params: &Params) -> bool {
        let has_snapshot = self.saved_until.is_some() || self.loaded.0 > 0;
        !params.appendonly && (!params.save.is_empty() || has_snapshot)
    }

    /// Makes a snapshot of the current dataset due, because other copies of its keys are going away. Does nothing
    /// unless the node relies on snapshots.
    pub fn require_snapshot(&mut self, params: &Params) {
        if self.relies_on_snapshots(params) {
            self.required_after = Some(Instant::now());
        }
    }

    /// Whether the snapshot of [`State::require_snapshot`] is not on disk yet.
    pub fn lacks_required_snapshot(&self, params: &Params) -> bool {
        self.required_after > self.saved_until && self.relies_on_snapshots(params)
    }

    /// Whether that snapshot should start now. After a failure it waits like any other.
    pub fn is_required_snapshot_due(&self, params: &Params) -> bool {
        let Job {
            has_failed, ended, ..
        } = self.snapshot;
        let is_delayed = has_failed && ended.is_some_and(|it| it.elapsed() <= RETRY_DELAY);
        self.lacks_required_snapshot(params) && !is_delayed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn save_point_needs_both_time_and_changes() {
        let status = PersistenceStatus::new(0);
        let points = [
            SavePoint {
                seconds: 10,
                changes: 1,
            },
            SavePoint {
                seconds: 2,
                changes: 100,
            },
        ];
        assert!(!status.is_due(&points, 60_000), "nothing has changed");
        status.set_changes(1);
        assert!(status.is_due(&points, 11_000));
        assert!(!status.is_due(&points, 10_000));
        status.set_changes(100);
        assert!(status.is_due(&points, 3_000));
        assert!(!status.is_due(&[], 60_000));
        status.lock().saved_changes = 50;
        assert!(!status.is_due(&points, 3_000));
        status.lock().snapshot.start();
        status.lock().snapshot.finish(false);
        assert!(
            !status.is_due(&points, 60_000),
            "the retry delay has not passed"
        );
        status.lock().snapshot.ended = Instant::now().checked_sub(2 * RETRY_DELAY);
        assert!(
            status.is_due(&points, 0),
            "retries even if no save point is reached"
        );
        assert!(!status.is_due(&[], 0));
    }
}
