//! Progress tracking for the command threads and the AOF, read by heartbeats and health checks on other threads.
//!
//! An impairment is a reason why a running node is unable to serve, such as a stalled thread or disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use almandine_cluster::failover::Impairment;

use super::Node;
use crate::stats::process::ThreadClock;

/// A command that keeps using the CPU is tolerated for this multiple of `cluster-stall-timeout`.
const COMPUTING_FACTOR: u64 = 4;
/// A thread counts as computing if it has used at least 1/N of a core. The threshold is low because the host may be
/// overloaded.
const COMPUTING_SHARE: u32 = 50;

/// A thread's CPU clock and its reading at the last progress; `None` while a script runs.
type CpuReading = Option<(ThreadClock, Duration)>;

/// Times of the last progress, by [`Node::uptime_ms`]. Each command thread updates its entry, and the first also
/// updates `disk_ms`.
#[derive(Debug)]
pub(super) struct Progress {
    command_threads_ms: Box<[AtomicU64]>,
    cpu: Box<[Mutex<CpuReading>]>,
    disk_ms: AtomicU64,
    /// [`Node::locally_durable_offset`] at the previous tick.
    locally_durable_offset: AtomicU64,
}

impl Progress {
    pub(super) fn new(command_thread_count: usize) -> Progress {
        Progress {
            command_threads_ms: (0..command_thread_count)
                .map(|_| AtomicU64::default())
                .collect(),
            cpu: (0..command_thread_count)
                .map(|_| Mutex::default())
                .collect(),
            disk_ms: AtomicU64::default(),
            locally_durable_offset: AtomicU64::default(),
        }
    }

    fn cpu(&self, thread_index: usize) -> MutexGuard<'_, CpuReading> {
        self.cpu[thread_index]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Records that the command thread with this index is free to execute commands.
    pub fn record_progress(&self, thread_index: usize) {
        let (progress, now) = (&self.progress, self.uptime_ms());
        if thread_index == 0 {
            let (end, durable) = (self.journal.offset(), self.locally_durable_offset());
            let has_advanced = progress
                .locally_durable_offset
                .swap(durable, Ordering::Relaxed)
                != durable;
            if self.lacks_dataset()
                || ((has_advanced || durable >= end) && self.write_error().is_none())
            {
                progress.disk_ms.store(now, Ordering::Relaxed);
            }
        }
        progress.command_threads_ms[thread_index].store(now, Ordering::Relaxed);
        if self.cluster.is_some() {
            *progress.cpu(thread_index) =
                ThreadClock::of_this_thread().and_then(|clock| Some((clock, clock.time()?)));
        }
    }

    /// Records that a script occupies the command thread with this index. A script may loop forever, so its CPU use
    /// does not earn it the extra time that a slow command gets.
    pub fn record_script(&self, thread_index: usize) {
        *self.progress.cpu(thread_index) = None;
    }

    /// Whether a command has outlasted `cluster-stall-timeout` but is still using the CPU. Such a command finishes
    /// eventually, so the node does not count as stuck: a failover would lose the command's work.
    pub fn is_slow_command_computing(&self) -> bool {
        let (timeout, now) = (self.params().cluster_stall_timeout, self.uptime_ms());
        self.progress
            .command_threads_ms
            .iter()
            .enumerate()
            .any(|(thread_index, at)| {
                let age = now.saturating_sub(at.load(Ordering::Relaxed));
                (timeout..timeout.saturating_mul(COMPUTING_FACTOR)).contains(&age)
                    && self
                        .progress
                        .cpu(thread_index)
                        .is_some_and(|(clock, before)| {
                            clock.time()
                                >= Some(before + Duration::from_millis(age) / COMPUTING_SHARE)
                        })
            })
    }

    /// Returns the impairment that has lasted at least `for_ms`, if any.
    pub fn impairment(&self, for_ms: u64) -> Option<Impairment> {
        let now = self.uptime_ms();
        let is_old = |at: &AtomicU64| now.saturating_sub(at.load(Ordering::Relaxed)) >= for_ms;
        match self.progress.command_threads_ms.iter().any(is_old) {
            true => Some(Impairment::Stalled),
            false => is_old(&self.progress.disk_ms).then_some(Impairment::Disk),
        }
    }

    /// The impairment that health checks and INFO show. A stall under `REPORT_MS` is just a slow command, and must not
    /// make a load balancer react. `Isolated` means that this primary's replicas are running but cannot reach it.
    pub fn reported_impairment(&self) -> Option<Impairment> {
        const REPORT_MS: u64 = 3000;
        let is_isolated = self
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.observations().availability.is_isolated);
        self.impairment(REPORT_MS)
            .or(is_isolated.then_some(Impairment::Isolated))
    }

    /// Whether a command thread of a cluster or replication group member is stuck beyond `cluster-stall-timeout`. A
    /// standalone node has no replica to take over, so a restart by a liveness probe could lose its data.
    pub fn is_stuck(&self) -> bool {
        let timeout = self.params().cluster_stall_timeout;
        self.cluster.is_some()
            && timeout > 0
            && self.impairment(timeout) == Some(Impairment::Stalled)
            && !self.is_slow_command_computing()
    }
}
