//! Balances connections across workers, and decides how many threads may execute commands.
//!
//! Commands run on worker 0, whose connections reach the keyspace without a message, so all connections stay there
//! while it has capacity. An overloaded worker offloads some to a later one and takes them back when they fit again.
//! Offloading requires enough idle CPU for another busy thread; otherwise the messages between threads cost more than
//! they gain. If worker 0 is still overloaded when it has nothing left to offload, commands get more threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use almandine_engine::clients::Client;
use almandine_engine::node::Node;
use almandine_platform::process;
use almandine_resources::moment::now_ms;
use tracing::debug;

use crate::actors::connection::workers::Worker;

/// The interval between load samples.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// An overloaded worker offloads one in this many of its active connections at a time.
const OFFLOAD_DIVISOR: usize = 4;
/// Consecutive samples with spare capacity that are needed before connections move back.
const RETURN_SAMPLES: u32 = 20;
/// The maximum number of connections moved at once.
const MOVES_MAX: usize = 256;
/// The kernel counts idle time in ticks of 10 ms, which is this percentage of a sample.
const IDLE_RESOLUTION: u32 = 10;

/// The previous load sample.
pub(super) struct Balancer {
    workers: Vec<Worker>,
    at: Instant,
    times: Vec<Option<Duration>>,
    /// The CPU utilization of each worker, in percent.
    busy: Vec<u32>,
    idle: Option<Duration>,
    /// The host's idle CPU, in percent of one core.
    spare: u32,
    low_samples: u32,
    /// How many threads may execute commands.
    command_threads: usize,
    cpus: usize,
}

/// A move that would improve the balance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rebalance {
    /// Move some connections to a later worker.
    Offload { from: usize, to: usize },
    /// Move all connections back to an earlier worker.
    Return { from: usize, to: usize },
}

/// Chooses the worker for a new connection: the first whose CPU utilization is below `limit` percent, or else the one
/// with the fewest connections.
pub(super) fn choose(workers: &[Worker], limit: u32) -> Option<&Worker> {
    let enabled = || {
        let all = workers.iter();
        all.filter(move |worker| limit == 0 || worker.is_enabled())
    };
    let free = enabled().find(|worker| worker.busy() < limit);
    free.or_else(|| enabled().min_by_key(|worker| worker.connections()))
}

impl Balancer {
    pub(super) fn new(workers: Vec<Worker>) -> Self {
        Balancer {
            at: Instant::now(),
            times: workers.iter().map(Worker::cpu_time).collect(),
            busy: vec![0; workers.len()],
            idle: process::idle_time(),
            spare: 0,
            low_samples: 0,
            command_threads: 1,
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            workers,
        }
    }

    pub(super) fn command_threads(&self) -> usize {
        self.command_threads
    }

    /// Whether there is no load, and nothing to undo after one.
    pub(super) fn is_idle(&self) -> bool {
        self.busy.iter().all(|&busy| busy == 0)
            && self.command_threads == 1
            && self.low_samples == 0
    }

    /// Samples the load and moves connections if needed.
    pub(super) fn rebalance(&mut self, node: &Node) {
        if self.workers.len() < 2 {
            return;
        }
        let limit = node.params().thread_busy_limit;
        let has_spare = self.measure(limit);
        let busy: Vec<u32> = self.workers.iter().map(Worker::busy).collect();
        // An overloaded worker can only shed load through its active connections.
        let count = |worker: &Worker| match limit > 0 && worker.busy() >= limit {
            true => active(node, worker.index()).len(),
            false => worker.connections(),
        };
        let connections: Vec<usize> = self.workers.iter().map(count).collect();
        let plan = plan(&busy, &connections, has_spare, limit);
        // The host's idle time does not reflect a CPU quota, but `cpus` does.
        let free_cpus = self
            .cpus
            .saturating_sub((busy[1..].iter().sum::<u32>() as usize + 50) / 100);
        let can_grow = has_spare && !matches!(plan, Some(Rebalance::Offload { from: 0, .. }));
        let threads = next_thread_count(self.command_threads, busy[0], self.spare, can_grow, limit);
        self.command_threads = threads.min(free_cpus).clamp(1, node.params().shard_limit());
        self.low_samples = match plan {
            Some(Rebalance::Return { .. }) => self.low_samples + 1,
            _ => 0,
        };
        let (chosen, to) = match plan {
            Some(Rebalance::Offload { from, to }) => (
                active(node, from)
                    .into_iter()
                    .step_by(OFFLOAD_DIVISOR)
                    .collect(),
                to,
            ),
            Some(Rebalance::Return { from, to }) if self.low_samples >= RETURN_SAMPLES => {
                (clients_on(node, from), to)
            }
            _ => return,
        };
        debug!(
            connections = chosen.len(),
            "Moving connections between workers"
        );
        for client in chosen.iter().take(MOVES_MAX) {
            client.relocate(to);
        }
    }

    /// Updates the workers' utilization and returns whether at least `limit` percent of a core is idle. Each value is
    /// the lower of the last two samples, so that one slow command has no effect.
    fn measure(&mut self, limit: u32) -> bool {
        let elapsed = self.at.elapsed().max(Duration::from_millis(1));
        self.at += elapsed;
        let idle = process::idle_time();
        let unused = idle.zip(self.idle);
        let unused = unused.map(|(now, before)| now.saturating_sub(before));
        // If the OS does not report idle time, assume a free core.
        let spare = unused.map_or(100, |unused| percent(unused, elapsed));
        let has_spare = spare.min(self.spare) + IDLE_RESOLUTION >= limit;
        (self.idle, self.spare) = (idle, spare);
        for (index, worker) in self.workers.iter().enumerate() {
            let time = worker.cpu_time();
            let used = time
                .zip(self.times[index])
                .map(|(now, before)| now.saturating_sub(before));
            // If the OS does not report thread times, treat all workers as busy, which distributes connections evenly.
            let busy = used.map_or(100, |used| percent(used, elapsed));
            worker.set_busy(busy.min(self.busy[index]));
            worker.set_enabled(index == 0 || worker.connections() > 0 || has_spare);
            (self.times[index], self.busy[index]) = (time, busy);
        }
        has_spare
    }
}

fn percent(part: Duration, total: Duration) -> u32 {
    (part.as_secs_f64() / total.as_secs_f64() * 100.0) as u32
}

fn plan(busy: &[u32], connections: &[usize], has_spare: bool, limit: u32) -> Option<Rebalance> {
    if busy.iter().any(|busy| *busy >= limit) {
        // Moving a worker's only active connection would gain nothing.
        let from = (0..busy.len())
            .find(|from| has_spare && busy[*from] >= limit && connections[*from] > 1)?;
        let to = (from + 1..busy.len()).find(|to| busy[*to] < limit)?;
        return Some(Rebalance::Offload { from, to });
    }
    let from = (1..connections.len()).rfind(|worker| connections[*worker] > 0)?;
    // The combined load must stay under two thirds of the limit, so that the connections are not offloaded again.
    let to = (0..from).find(|to| busy[*to] + busy[from] < limit * 2 / 3)?;
    Some(Rebalance::Return { from, to })
}

/// Adds a thread for commands while worker 0 is overloaded. Removes one when it has capacity again, or when it
/// loses time on a host without idle CPU: all threads of a round wait for one that is preempted.
fn next_thread_count(current: usize, busy: u32, spare: u32, can_grow: bool, limit: u32) -> usize {
    if busy >= limit && can_grow {
        current + 1
    } else if busy < limit / 2 || (busy < limit * 3 / 4 && spare < IDLE_RESOLUTION) {
        current - 1
    } else {
        current
    }
}

fn clients_on(node: &Node, worker: usize) -> Vec<Arc<Client>> {
    let mut clients = node.clients.direct();
    clients.retain(|client| client.worker.load(Ordering::Relaxed) == worker);
    clients
}

/// Returns the worker's recently active clients.
fn active(node: &Node, worker: usize) -> Vec<Arc<Client>> {
    let since = now_ms() - 2 * INTERVAL.as_millis() as i64;
    let mut clients = clients_on(node, worker);
    clients.retain(|client| client.active_ms.load(Ordering::Relaxed) >= since);
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offloads_to_next_worker_with_capacity() {
        let offload = |from, to| Some(Rebalance::Offload { from, to });
        assert_eq!(plan(&[89, 0], &[50, 0], true, 90), None);
        assert_eq!(plan(&[90, 0], &[50, 0], true, 90), offload(0, 1));
        assert_eq!(plan(&[90, 95, 10], &[9, 9, 0], true, 90), offload(0, 2));
        assert_eq!(plan(&[70, 95, 10], &[9, 9, 0], true, 90), offload(1, 2));
        assert_eq!(
            plan(&[99, 99], &[9, 9], true, 90),
            None,
            "all workers are busy"
        );
        assert_eq!(
            plan(&[70, 95], &[9, 9], true, 90),
            None,
            "only later workers take over connections"
        );
    }

    #[test]
    fn a_worker_with_one_connection_does_not_hold_up_the_others() {
        assert_eq!(
            plan(&[99, 95, 0], &[1, 9, 0], true, 90),
            Some(Rebalance::Offload { from: 1, to: 2 })
        );
    }

    #[test]
    fn commands_get_threads_only_under_load_and_with_idle_cpu() {
        assert_eq!(next_thread_count(2, 95, 200, true, 90), 3);
        assert_eq!(next_thread_count(2, 95, 50, false, 90), 2);
        assert_eq!(next_thread_count(2, 70, 200, true, 90), 2);
        assert_eq!(next_thread_count(2, 95, 0, false, 90), 2);
        assert_eq!(next_thread_count(2, 60, 0, false, 90), 1);
        assert_eq!(next_thread_count(2, 30, 200, true, 90), 1);
    }

    #[test]
    fn does_not_offload_without_idle_cpu() {
        assert_eq!(plan(&[95, 0], &[50, 0], false, 90), None);
        let back = Some(Rebalance::Return { from: 1, to: 0 });
        assert_eq!(plan(&[20, 10], &[9, 9], false, 90), back);
    }

    #[test]
    fn returns_connections_with_hysteresis() {
        let back = |from, to| Some(Rebalance::Return { from, to });
        assert_eq!(plan(&[40, 20], &[9, 9], true, 90), None);
        assert_eq!(plan(&[40, 19], &[9, 9], true, 90), back(1, 0));
        assert_eq!(
            plan(&[40, 19], &[9, 0], true, 90),
            None,
            "no connections to move back"
        );
        assert_eq!(plan(&[59, 30, 10], &[9, 9, 9], true, 90), back(2, 1));
    }

    #[test]
    fn zero_limit_disables_rebalancing() {
        assert_eq!(plan(&[0, 0], &[9, 9], true, 0), None);
        assert_eq!(plan(&[100, 0], &[9, 9], true, 0), None);
    }
}
