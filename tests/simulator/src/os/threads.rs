//! The clock, and the threads of all hosts with what they wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use almandine_storage::Rng;

use super::HostId;
use super::descriptors::Object;
use super::fiber::Fiber;

pub(super) type ThreadId = usize;

/// What can wake a thread before its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signal {
    Futex(usize),
    Ready(Object),
    Exit(ThreadId),
    /// Nothing ends a sleep.
    Sleep,
    /// Nor the duration of a call.
    Latency,
}

struct Thread {
    host: HostId,
    /// Absent while the thread runs.
    fiber: Option<Fiber>,
    waits_for: Option<(Signal, Duration)>,
    /// Whether its last wait was between two pieces of work, where it holds no lock that hosts share.
    is_idle: bool,
}

#[derive(Default)]
pub(super) struct Threads {
    pub(super) now: Duration,
    current: (ThreadId, HostId),
    last_id: ThreadId,
    all: BTreeMap<ThreadId, Thread>,
    runnable: Vec<ThreadId>,
    waiting: BTreeSet<(Signal, ThreadId)>,
    deadlines: BTreeSet<(Duration, ThreadId)>,
    /// The runnable threads of each frozen host.
    frozen: BTreeMap<HostId, Vec<ThreadId>>,
}

impl Threads {
    pub(super) fn spawn(&mut self, host: HostId, fiber: Fiber) -> ThreadId {
        self.last_id += 1;
        self.all.insert(
            self.last_id,
            Thread {
                host,
                fiber: Some(fiber),
                waits_for: None,
                is_idle: true,
            },
        );
        self.runnable.push(self.last_id);
        self.last_id
    }

    pub(super) fn current(&self) -> ThreadId {
        self.current.0
    }

    pub(super) fn host(&self) -> HostId {
        self.current.1
    }

    pub(super) fn is_alive(&self, id: ThreadId) -> bool {
        self.all.contains_key(&id)
    }

    /// Registers the current thread, which then suspends.
    pub(super) fn wait(&mut self, signal: Signal, deadline: Duration) {
        let id = self.current();
        if let Some(thread) = self.all.get_mut(&id) {
            thread.waits_for = Some((signal, deadline));
            thread.is_idle = matches!(signal, Signal::Ready(_) | Signal::Sleep);
            // The shape of this tree depends on real addresses, so it must not take blocks from the simulated heap.
            super::outside(|| self.waiting.insert((signal, id)));
            self.deadlines.insert((deadline, id));
        }
    }

    /// Wakes up to `limit` threads, and returns their number.
    pub(super) fn wake(&mut self, signal: Signal, limit: usize) -> usize {
        let mut count = 0;
        while count < limit
            && let Some(&(_, id)) = self
                .waiting
                .range((signal, 0)..(signal, ThreadId::MAX))
                .next()
        {
            self.make_runnable(id);
            count += 1;
        }
        count
    }

    fn make_runnable(&mut self, id: ThreadId) {
        if let Some((signal, deadline)) = self
            .all
            .get_mut(&id)
            .and_then(|thread| thread.waits_for.take())
        {
            self.waiting.remove(&(signal, id));
            self.deadlines.remove(&(deadline, id));
            self.runnable.push(id);
        }
    }

    pub(super) fn next_deadline(&self) -> Duration {
        self.deadlines
            .first()
            .map_or(Duration::MAX, |(deadline, _)| *deadline)
    }

    /// Makes a random runnable thread the current one.
    pub(super) fn pick(&mut self, rng: &mut Rng) -> Option<Fiber> {
        while let Some(&(deadline, id)) = self.deadlines.first()
            && deadline <= self.now
        {
            self.make_runnable(id);
        }
        while !self.runnable.is_empty() {
            let id = self.runnable.swap_remove(rng.below(self.runnable.len()));
            let Some(thread) = self.all.get_mut(&id) else {
                continue;
            };
            if let Some(held) = self.frozen.get_mut(&thread.host)
                && thread.is_idle
            {
                held.push(id);
            } else {
                self.current = (id, thread.host);
                return thread.fiber.take();
            }
        }
        None
    }

    /// Takes back the fiber of the current thread, which has suspended.
    pub(super) fn put_back(&mut self, fiber: Fiber) {
        self.all
            .get_mut(&self.current.0)
            .expect("the thread has not finished")
            .fiber = Some(fiber);
    }

    pub(super) fn finish_current(&mut self) {
        self.all.remove(&self.current());
        self.wake(Signal::Exit(self.current()), usize::MAX);
    }

    /// Stops each thread of a host when it is next idle.
    pub(super) fn freeze(&mut self, host: HostId) {
        self.frozen.entry(host).or_default();
    }

    pub(super) fn thaw(&mut self, host: HostId) {
        self.runnable
            .extend(self.frozen.remove(&host).unwrap_or_default());
    }

    pub(super) fn transfer(&mut self, from: HostId, to: HostId) {
        self.thaw(from);
        for host in self
            .all
            .values_mut()
            .map(|thread| &mut thread.host)
            .chain([&mut self.current.1])
        {
            if *host == from {
                *host = to;
            }
        }
    }
}
