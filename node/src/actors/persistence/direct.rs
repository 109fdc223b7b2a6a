//! Lets the command thread append small batches to the AOF itself.
//!
//! A write to the page cache takes a few microseconds. A round trip to the disk thread takes ten times as long, which
//! halves the throughput of a single client. Anything that is likely to block stays on the disk thread: appends during an
//! fsync or a snapshot, large appends, and all appends for a while after a slow one. So do fsyncs, unless a standalone
//! node serves only clients that wait for them.

use std::sync::{Mutex, Weak};
use std::time::{Duration, Instant};

use super::{Pace, Persistence};
use crate::actors::shard::DirectFsync;

/// Appends larger than this many bytes go to the disk thread.
const DIRECT_MAX: u64 = 32 << 10;
/// An append that takes this long has blocked on the disk. Direct writes are then disabled for a multiple of its time.
const SLOW: Duration = Duration::from_millis(5);
const BACK_OFF_FACTOR: u32 = 20;
const BACK_OFF_MAX: Duration = Duration::from_secs(10);

/// A handle for appending to the AOF from a command thread.
#[derive(Debug, Clone)]
pub struct DirectWriter(pub(super) Weak<Mutex<Persistence>>);

impl DirectWriter {
    /// Writes the pending journal on the calling thread, without waiting for the lock. Returns `false` if
    /// `PersistenceActor` must do it.
    pub fn try_write(&self, fsync: DirectFsync) -> bool {
        let Some(state) = self.0.upgrade() else {
            return false;
        };
        state
            .try_lock()
            .is_ok_and(|mut state| state.write_directly(fsync))
    }
}

impl Persistence {
    fn write_directly(&mut self, fsync: DirectFsync) -> bool {
        if fsync == DirectFsync::Forbidden && self.needs_fsync() {
            return false;
        }
        let written = |me: &Self| me.node.journal.aof_written_and_synced().0;
        let end = self.node.journal.offset();
        if !self.is_idle() || end.saturating_sub(written(self)) > DIRECT_MAX {
            return false;
        }
        self.write_next(Pace::Immediate);
        written(self) >= end
    }

    /// Returns whether an append would meet no competing disk I/O from this node.
    fn is_idle(&self) -> bool {
        let is_busy = self.running_fsync.is_some()
            || self.machine.is_suspended()
            || self.disk_full_since.is_some()
            || self.is_short_of_space
            || self.is_space_check_due()
            || self.machine.running().is_some()
            || self.sealing_client.is_some();
        self.machine.files().is_some()
            && !is_busy
            && self.saved_id_changes == Some(self.node.journal.id_changes())
            && self.slow_until.is_none()
    }

    /// Records the duration of an append, on either thread.
    pub(super) fn record_append(&mut self, started: Instant) {
        let now = Instant::now();
        let took = now - started;
        if took > SLOW {
            let back_off = (took * BACK_OFF_FACTOR).min(BACK_OFF_MAX);
            self.slow_until = self.slow_until.max(Some(now + back_off));
        } else {
            self.slow_until.take_if(|until| now > *until);
        }
    }
}
