//! The thread pool for rounds, and how many of its threads a round uses.
//!
//! The shard's own thread belongs to the pool and runs every task that no other thread has taken, so a round never
//! waits for a sleeping thread to start.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::time::Duration;

use almandine_engine::execution::requests::round::Task;
use almandine_engine::node::Node;
use rayon_core::{ThreadPool, ThreadPoolBuilder};
use tracing::warn;

/// With less work for each thread, coordination costs more than it gains.
const WORK_PER_THREAD: Duration = Duration::from_micros(15);
/// How many times rounds are skipped after one that could take few of the requests, as in a load of scripts.
const BACKOFF: u32 = 16;

#[derive(Debug, Clone, Copy, Default)]
enum Threads {
    #[default]
    One,
    UpTo(usize),
    /// Set by `thread-busy-limit 0`, whatever the load.
    Exactly(usize),
}

#[derive(Debug, Default)]
pub(super) struct Parallelism {
    threads: Cell<Threads>,
    /// Started on first use; `None` if that failed.
    pool: OnceCell<Option<ThreadPool>>,
    /// The shard's command count and time at the last update.
    last_totals: Cell<(u64, Duration)>,
    /// The recent mean duration of a command.
    command_cost: Cell<Duration>,
    skips_left: Cell<u32>,
}

pub(super) fn join(left: Task<'_>, right: Task<'_>) {
    rayon_core::join(left, right);
}

impl Parallelism {
    /// Runs `work` on each thread of the pool, without waiting for the other threads.
    pub(super) fn broadcast(&self, work: fn()) {
        if let Some(Some(pool)) = self.pool.get() {
            pool.spawn_broadcast(move |_| work());
            pool.yield_local();
        }
    }

    #[inline]
    pub(super) fn is_enabled(&self) -> bool {
        !matches!(self.threads.get(), Threads::One)
    }

    /// Adopts the number of threads that CPUs are `available` for, and the shard's command count and time.
    pub(super) fn update(
        &self,
        node: &Arc<Node>,
        available: usize,
        (calls, took): (u64, Duration),
    ) {
        let params = node.params();
        let threads = match (params.thread_busy_limit, params.command_threads, available) {
            (0, 2.., _) => Threads::Exactly(params.shard_limit()),
            (1.., _, 2..) => Threads::UpTo(available),
            _ => Threads::One,
        };
        if matches!(threads, Threads::One) || self.pool.get_or_init(|| start_pool(node)).is_some() {
            self.threads.set(threads);
        }
        let (calls_before, took_before) = self.last_totals.replace((calls, took));
        if let Some(cost) = took
            .saturating_sub(took_before)
            .checked_div(calls.saturating_sub(calls_before) as u32)
        {
            self.command_cost.set(cost);
        }
    }

    /// Returns the number of threads for this many requests.
    pub(super) fn threads_for(&self, requests: usize) -> usize {
        match self.threads.get() {
            Threads::One => 1,
            Threads::Exactly(count) => count,
            Threads::UpTo(_) if self.skips_left.get() > 0 => {
                self.skips_left.update(|left| left - 1);
                1
            }
            Threads::UpTo(limit) => {
                let work = self.command_cost.get().as_nanos() * requests as u128;
                (work / WORK_PER_THREAD.as_nanos()).clamp(1, limit as u128) as usize
            }
        }
    }

    /// Records that rounds have run `done` of the `offered` requests.
    pub(super) fn record(&self, done: usize, offered: usize) {
        if done < offered / 4 {
            self.skips_left.set(BACKOFF);
        }
    }
}

fn start_pool(node: &Arc<Node>) -> Option<ThreadPool> {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let node = node.clone();
    ThreadPoolBuilder::new()
        .num_threads(node.params().shard_limit().min(cpus))
        .use_current_thread()
        .thread_name(|index| format!("shard-{index}"))
        .start_handler(move |_| node.add_executing_thread())
        .build()
        .inspect_err(|error| warn!(%error, "Cannot start more threads; commands stay on one"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up_to_eight() -> Parallelism {
        Parallelism {
            threads: Cell::new(Threads::UpTo(8)),
            command_cost: Cell::new(WORK_PER_THREAD / 100),
            ..Parallelism::default()
        }
    }

    #[test]
    fn threads_follow_the_waiting_work() {
        assert_eq!(
            [1, 199, 300, 9000].map(|requests| up_to_eight().threads_for(requests)),
            [1, 1, 3, 8]
        );
    }

    #[test]
    fn rounds_pause_while_few_requests_can_take_part() {
        let parallelism = up_to_eight();
        parallelism.record(10, 1000);
        assert!((0..BACKOFF).all(|_| parallelism.threads_for(1000) == 1));
        assert_eq!(parallelism.threads_for(1000), 8);
    }
}
