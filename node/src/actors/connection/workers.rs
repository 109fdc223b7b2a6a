//! The worker threads that serve connections.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::ArbiterHandle;
use almandine_platform::process::ThreadClock;

use crate::actors::shard::link::ShardLink;

thread_local! {
    static SHARD: RefCell<Option<ShardLink>> = const { RefCell::new(None) };
}

/// Sets the link through which this thread's connections reach the shard.
pub fn set_shard(link: ShardLink) {
    SHARD.with(|shard| *shard.borrow_mut() = Some(link));
}

/// A handle to a worker thread.
#[derive(Debug, Clone)]
pub struct Worker(Arc<State>);

#[derive(Debug)]
struct State {
    index: usize,
    arbiter: ArbiterHandle,
    connections: AtomicUsize,
    /// Empty until the thread runs.
    clock: OnceLock<ThreadClock>,
    /// CPU time spent in idle busy polling.
    polling_ns: AtomicU64,
    /// Recent CPU utilization in percent.
    busy: AtomicU32,
    /// Whether the worker may be assigned connections.
    is_enabled: AtomicBool,
}

/// Counts a connection against a worker until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit(Worker);

impl Worker {
    /// Creates a worker on the thread of `arbiter`.
    pub fn new(index: usize, arbiter: ArbiterHandle) -> Self {
        let worker = Worker(Arc::new(State {
            index,
            arbiter,
            connections: AtomicUsize::default(),
            clock: OnceLock::new(),
            polling_ns: AtomicU64::default(),
            busy: AtomicU32::default(),
            is_enabled: AtomicBool::new(index == 0),
        }));
        let state = worker.0.clone();
        worker.0.arbiter.spawn_fn(move || {
            if let Some(clock) = ThreadClock::of_this_thread() {
                // This is the only writer.
                let _ = state.clock.set(clock);
            }
        });
        worker
    }

    /// Returns the worker's index. Worker 0 is the command thread.
    pub fn index(&self) -> usize {
        self.0.index
    }

    pub fn thread(&self) -> &ArbiterHandle {
        &self.0.arbiter
    }

    /// Returns the number of connections, including those still being set up.
    pub fn connections(&self) -> usize {
        self.0.connections.load(Ordering::Relaxed)
    }

    /// Returns the recent CPU utilization in percent.
    pub fn busy(&self) -> u32 {
        self.0.busy.load(Ordering::Relaxed)
    }

    pub fn set_busy(&self, percent: u32) {
        self.0.busy.store(percent, Ordering::Relaxed);
    }

    /// Returns whether the worker may be assigned connections: it is the first, already has some, or a CPU is free for
    /// it.
    pub fn is_enabled(&self) -> bool {
        self.0.is_enabled.load(Ordering::Relaxed)
    }

    pub fn set_enabled(&self, is_enabled: bool) {
        self.0.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Returns the CPU time used, excluding busy polling, if the OS reports it.
    pub fn cpu_time(&self) -> Option<Duration> {
        let polling = Duration::from_nanos(self.0.polling_ns.load(Ordering::Relaxed));
        Some(self.0.clock.get()?.time()?.saturating_sub(polling))
    }

    /// Records time spent in idle busy polling.
    pub(super) fn count_polling(&self, time: Duration) {
        (self.0.polling_ns).fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Assigns a connection to this worker.
    pub fn permit(&self) -> ConnectionPermit {
        self.0.connections.fetch_add(1, Ordering::Relaxed);
        ConnectionPermit(self.clone())
    }
}

impl ConnectionPermit {
    pub(super) fn worker(&self) -> &Worker {
        &self.0
    }

    /// Runs `start` on the worker's thread. Returns `false` if the thread has stopped.
    pub fn run(self, start: impl FnOnce(ShardLink, ConnectionPermit) + Send + 'static) -> bool {
        let worker = self.0.clone();
        worker.0.arbiter.spawn_fn(move || {
            if let Some(shard) = SHARD.with(|shard| shard.borrow().clone()) {
                start(shard, self);
            }
        })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
