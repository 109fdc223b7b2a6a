//! Returns unused memory to the OS.
//!
//! The allocator retains freed memory and releases it only during later allocations and frees. Without purging, a node
//! would stay at its peak size after a large dataset or client is gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use actix::{AsyncContext, Context, System};
use almandine_engine::node::Node;
use almandine_platform::process::resident_memory;
use almandine_resources::memory;
use tracing::warn;

use super::NodeActor;
use crate::actors::task;

const INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive samples in which memory must be free. Freed memory is often needed again soon, and reusing it is cheaper
/// than getting it from the OS.
const SAMPLES: usize = 3;
/// Free memory that is always tolerated, so that ordinary churn causes no purge.
const SLACK: usize = 16 << 20;
/// Additional tolerance, as a divisor of the used memory.
const SLACK_DIVISOR: usize = 4;
/// Subtracted from the retained bytes at each sample, so that a purge is retried after about 15 seconds.
const DECAY: usize = SLACK / 16;

/// The state of the last purge.
#[derive(Debug, Default)]
struct Scavenger {
    /// Unused memory that stayed resident after the last purge. Partly used pages cannot be released, so an immediate
    /// retry would not help. The value decays, because it may include memory that was freed during the purge.
    retained: AtomicUsize,
    is_busy: AtomicBool,
}

/// Starts a timer that checks once a second whether a purge is due.
pub(super) fn start(node: &Arc<Node>, ctx: &mut Context<NodeActor>) {
    let purge = node.process.allocator.purge;
    let scavenger = Arc::new(Scavenger::default());
    let mut samples = FreeSamples::default();
    ctx.run_interval(INTERVAL, move |_, _| {
        let Some(free) = free_memory() else {
            return;
        };
        if scavenger.is_due(samples.push_and_min(free), memory::used()) {
            scavenge(&scavenger, purge);
        }
    });
}

/// Purges on a separate thread, because releasing a gigabyte takes many heartbeat intervals.
fn scavenge(scavenger: &Arc<Scavenger>, purge: fn()) {
    let shared = scavenger.clone();
    let work = move || {
        purge();
        shared.done(free_memory().unwrap_or(0));
    };
    if let Err(error) = task::spawn_thread(System::current(), "scavenger", work) {
        warn!(%error, "Cannot start the thread that returns memory to the OS");
        scavenger.done(0);
    }
}

/// Returns the resident bytes that are not in use, if the OS reports the resident size.
fn free_memory() -> Option<usize> {
    Some(resident_memory()?.saturating_sub(memory::used()))
}

/// The most recent samples of free memory, initially zero.
#[derive(Debug, Default)]
struct FreeSamples([usize; SAMPLES]);

impl FreeSamples {
    /// Adds a sample and returns the minimum of the window.
    fn push_and_min(&mut self, free: usize) -> usize {
        self.0.rotate_left(1);
        self.0[SAMPLES - 1] = free;
        self.0.into_iter().min().unwrap_or(0)
    }
}

impl Scavenger {
    /// Returns whether enough memory is free for a purge. If so, no other purge is due until [`Scavenger::done`].
    fn is_due(&self, free: usize, used: usize) -> bool {
        let retained = self
            .retained
            .load(Ordering::Relaxed)
            .saturating_sub(DECAY)
            .min(free);
        self.retained.store(retained, Ordering::Relaxed);
        free - retained > SLACK + used / SLACK_DIVISOR
            && !self.is_busy.swap(true, Ordering::Relaxed)
    }

    fn done(&self, retained: usize) {
        self.retained.store(retained, Ordering::Relaxed);
        self.is_busy.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn uses_minimum_of_samples() {
        let mut samples = FreeSamples::default();
        for _ in 1..SAMPLES {
            assert_eq!(samples.push_and_min(500 * MB), 0);
        }
        assert_eq!(samples.push_and_min(400 * MB), 400 * MB);
        assert_eq!(samples.push_and_min(30 * MB), 30 * MB);
        for _ in 1..SAMPLES {
            assert_eq!(samples.push_and_min(500 * MB), 30 * MB);
        }
        assert_eq!(samples.push_and_min(500 * MB), 500 * MB);
    }

    #[test]
    fn runs_one_purge_at_a_time() {
        let scavenger = Scavenger::default();
        assert!(!scavenger.is_due(16 * MB, 100 * MB));
        assert!(!scavenger.is_due(41 * MB, 100 * MB));
        assert!(scavenger.is_due(42 * MB, 100 * MB));
        assert!(!scavenger.is_due(42 * MB, 100 * MB));
        scavenger.done(10 * MB);
        assert!(!scavenger.is_due(50 * MB, 100 * MB));
        assert!(scavenger.is_due(51 * MB, 100 * MB));
    }

    #[test]
    fn retries_retained_memory_later() {
        let scavenger = Scavenger::default();
        assert!(scavenger.is_due(500 * MB, 0));
        scavenger.done(400 * MB);
        let rounds = (1..).find(|_| scavenger.is_due(400 * MB, 0));
        assert_eq!(rounds, Some(17));
    }

    #[test]
    fn does_not_retry_retained_memory_immediately() {
        let scavenger = Scavenger::default();
        assert!(scavenger.is_due(400 * MB, 100 * MB));
        scavenger.done(300 * MB);
        assert!(!scavenger.is_due(300 * MB, 100 * MB));
        assert!(
            scavenger.is_due(340 * MB, 60 * MB),
            "more has been freed since"
        );
        scavenger.done(340 * MB);
        // The retained memory was reused or released, which lowers the baseline.
        assert!(!scavenger.is_due(10 * MB, 390 * MB));
        assert!(scavenger.is_due(300 * MB, 100 * MB));
    }
}
