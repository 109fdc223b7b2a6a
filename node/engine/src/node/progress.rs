//! Progress tracking for the command thread and the AOF, read by heartbeats and health checks on other threads.
//!
//! An impairment is a reason why a running node is unable to serve, such as a stalled thread or disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use almandine_cluster::failover::{Impairment, size_allowance_ms};
use almandine_platform::process::ThreadClock;
use parking_lot::Mutex;

use super::Node;

/// An impairment is reported once it has lasted this long.
const REPORT_MS: u64 = 3000;
/// A command that keeps using the CPU is tolerated for this multiple of `cluster-stall-timeout`.
const COMPUTING_FACTOR: u64 = 4;
/// A thread counts as computing if it has used at least 1/N of a core. The threshold is low because the host may be
/// overloaded.
const COMPUTING_SHARE: u32 = 50;

/// Times of the last progress, by [`Node::uptime_ms`], which the command thread updates.
#[derive(Debug, Default)]
pub(super) struct Progress {
    commands_ms: AtomicU64,
    cpu: Mutex<CpuUse>,
    disk_ms: AtomicU64,
    /// Until this time, the size of the running append explains why it has not ended.
    append_due_ms: AtomicU64,
    /// [`Node::locally_durable_offset`] at the previous tick.
    locally_durable_offset: AtomicU64,
}

/// The CPU time of the threads that execute commands.
#[derive(Debug, Default)]
struct CpuUse {
    clocks: Vec<ThreadClock>,
    /// The total at the last progress; `None` while a script runs.
    before: Option<Duration>,
}

impl CpuUse {
    fn total(&self) -> Duration {
        self.clocks.iter().filter_map(|clock| clock.time()).sum()
    }
}

impl Node {
    /// Registers the calling thread as one that executes commands.
    pub fn add_executing_thread(&self) {
        self.progress
            .cpu
            .lock()
            .clocks
            .extend(ThreadClock::of_this_thread());
    }

    /// Records that the command thread is free to execute commands.
    pub fn record_progress(&self) {
        let (progress, now) = (&self.progress, self.uptime_ms());
        let (end, durable) = (self.journal.offset(), self.locally_durable_offset());
        let has_advanced = progress
            .locally_durable_offset
            .swap(durable, Ordering::Relaxed)
            != durable;
        let is_on_time = now < progress.append_due_ms.load(Ordering::Relaxed);
        let is_storing = has_advanced || durable >= end || is_on_time;
        if self.lacks_dataset() || (is_storing && self.write_error().is_none()) {
            progress.disk_ms.store(now, Ordering::Relaxed);
        }
        self.tier.iter().for_each(|tier| tier.record_progress(now));
        progress.commands_ms.store(now, Ordering::Relaxed);
        if self.cluster.is_some() {
            let mut cpu = progress.cpu.lock();
            cpu.before = Some(cpu.total());
        }
    }

    /// Records how many bytes the AOF is storing now. No offset advances until all of them are stored.
    pub fn set_running_append(&self, bytes: usize) {
        let allowance_ms = size_allowance_ms(bytes as u64);
        let due_ms = match allowance_ms {
            0 => 0,
            _ => self.uptime_ms() + allowance_ms,
        };
        self.progress.append_due_ms.store(due_ms, Ordering::Relaxed);
    }

    /// Records that a script occupies the command thread. A script may loop forever, so its CPU use does not earn it the
    /// extra time that a slow command gets.
    pub fn record_script(&self) {
        self.progress.cpu.lock().before = None;
    }

    /// Whether a command has outlasted `cluster-stall-timeout` but is still using the CPU. Such a command finishes
    /// eventually, so the node does not count as stuck: a failover would lose the command's work.
    pub fn is_slow_command_computing(&self) -> bool {
        let timeout = self.params().cluster_stall_timeout;
        let age = self
            .uptime_ms()
            .saturating_sub(self.progress.commands_ms.load(Ordering::Relaxed));
        if !(timeout..timeout.saturating_mul(COMPUTING_FACTOR)).contains(&age) {
            return false;
        }
        let cpu = self.progress.cpu.lock();
        cpu.before.is_some_and(|before| {
            cpu.total() >= before + Duration::from_millis(age) / COMPUTING_SHARE
        })
    }

    /// Returns the impairment that has lasted at least `for_ms`, if any.
    pub fn impairment(&self, for_ms: u64) -> Option<Impairment> {
        let now = self.uptime_ms();
        let is_old = |at: &AtomicU64| now.saturating_sub(at.load(Ordering::Relaxed)) >= for_ms;
        let has_failing_tier = self
            .tier
            .as_ref()
            .is_some_and(|it| now.saturating_sub(it.healthy_ms()) >= for_ms);
        match is_old(&self.progress.commands_ms) {
            true => Some(Impairment::Stalled),
            false => {
                (has_failing_tier || is_old(&self.progress.disk_ms)).then_some(Impairment::Disk)
            }
        }
    }

    /// The impairment that health checks and INFO show. A stall under `REPORT_MS` is just a slow command, and must not
    /// make a load balancer react. `Isolated` means that this primary's replicas are running but cannot reach it.
    pub fn reported_impairment(&self) -> Option<Impairment> {
        let is_isolated = self
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.detector.get().availability.is_isolated);
        self.impairment(REPORT_MS)
            .or(is_isolated.then_some(Impairment::Isolated))
    }

    /// Whether the reported impairment holds writes back. A failing tier only fails the commands that need a cold value.
    pub(crate) fn is_too_impaired_to_write(&self) -> bool {
        match self.reported_impairment() {
            Some(Impairment::Disk) => {
                let stored_at = self.progress.disk_ms.load(Ordering::Relaxed);
                self.uptime_ms().saturating_sub(stored_at) >= REPORT_MS
            }
            impairment => impairment.is_some(),
        }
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

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::sync::Arc;

    use almandine_catalog::params::Params;
    use almandine_protocol::{Batch, Limits, Parser};
    use almandine_resources::moment::Moment;

    use super::*;
    use crate::commands::table;
    use crate::execution::{Engine, Requests};

    #[test]
    fn only_a_large_append_counts_as_progress_before_it_ends() {
        let params = Params {
            appendonly: true,
            ..Params::default()
        };
        let node = Arc::new(Node::new(params, table::index(), 1));
        node.replication.become_replica("127.0.0.1", 1, 0);
        node.journal.set_aof_enabled(true);
        let mut engine = Engine::new(node.clone(), Rc::default(), 1);
        let (buffer, batch) = (b"SET k v\r\n", &mut Batch::default());
        let parsed = Parser::default().parse(buffer, &Limits::default(), batch);
        parsed.expect("an inline request");
        let applied = engine.apply_stream(Moment::now(), Requests { buffer, batch });
        applied.expect("a valid request");
        engine.flush_journal();
        for (bytes, is_progress) in [(100, false), (500 << 20, true), (100, false)] {
            node.set_running_append(bytes);
            node.progress.disk_ms.store(u64::MAX, Ordering::Relaxed);
            node.record_progress();
            let stored_at = node.progress.disk_ms.load(Ordering::Relaxed);
            assert_eq!(stored_at != u64::MAX, is_progress, "{bytes} bytes");
        }
    }
}
