//! Divides the command thread between requests and background work.
//!
//! Each kind of work runs one *slice* per iteration of the event loop. A slice is proportional to the time that requests
//! have taken since the previous one, so the work keeps up on a busy node, and a lone client barely notices it. All
//! kinds that are running share one budget.

use std::time::{Duration, Instant};

/// The most time that the slices of one iteration take together, unless clients are waiting for them anyway.
const BUDGET: Duration = Duration::from_millis(2);
/// How long a request that can continue in the background runs before it does.
pub const REQUEST_SLICE: Duration = Duration::from_millis(1);
/// Work that has had no slice for this long takes no part of the budget.
const DORMANT_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Expiry,
    /// Spilling to the tier too.
    Eviction,
    Snapshot,
    Migration,
    /// The deletion of migrated keys.
    Trim,
    /// Queries and index builds.
    Search,
    VectorSearch,
    Compression,
    Compaction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A quarter of a busy thread.
    Low,
    /// Half of it. A client or a node waits for the result.
    Normal,
    /// Four fifths, because memory is over its limit.
    High,
}

impl Priority {
    /// Returns the length of a slice on an idle thread.
    pub const fn shortest(self) -> Duration {
        Duration::from_micros(match self {
            Priority::Low => 20,
            Priority::Normal => 250,
            Priority::High => 500,
        })
    }
}

/// The time that one kind of work may take now, including all that it causes.
#[derive(Debug)]
#[must_use]
pub struct TimeSlice {
    work: Work,
    pub started: Instant,
    pub deadline: Instant,
}

#[derive(Debug, Default)]
pub struct Scheduler {
    /// The time of all slices so far.
    spent: Duration,
    /// For each kind of work that continues at once: when its last slice ended, and `spent` at that moment.
    paused: [Option<(Instant, Duration)>; Work::Compaction as usize + 1],
}

impl Scheduler {
    pub fn start(&mut self, work: Work, priority: Priority, now: Instant) -> TimeSlice {
        let requests =
            self.paused[work as usize]
                .take()
                .map_or(Duration::ZERO, |(ended, spent)| {
                    now.saturating_duration_since(ended)
                        .saturating_sub(self.spent - spent)
                });
        let rivals = self
            .paused
            .iter()
            .flatten()
            .filter(|(ended, _)| now < *ended + DORMANT_AFTER);
        let share = BUDGET / (1 + rivals.count() as u32);
        let length = match priority {
            Priority::Low => (requests / 3).min(share),
            Priority::Normal => requests.min(share),
            Priority::High => 4 * requests.min(share),
        };
        TimeSlice {
            work,
            started: now,
            deadline: now + length.max(priority.shortest()),
        }
    }

    /// Ends a slice, and returns its length. Work that is done, or will sleep, starts again with the shortest slice.
    pub fn end(&mut self, slice: &TimeSlice, continues: bool, now: Instant) -> Duration {
        let took = now.saturating_duration_since(slice.started);
        self.spent += took;
        self.paused[slice.work as usize] = continues.then_some((now, self.spent));
        took
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the background time of an iteration in the steady state.
    fn iteration(works: &[Work], priority: Priority, requests: Duration) -> Duration {
        let mut scheduler = Scheduler::default();
        let mut now = Instant::now();
        let mut total = Duration::ZERO;
        for _ in 0..10 {
            now += requests;
            total = Duration::ZERO;
            for work in works {
                let slice = scheduler.start(*work, priority, now);
                now = slice.deadline;
                total += scheduler.end(&slice, true, now);
            }
        }
        total
    }

    const FIVE: [Work; 5] = [
        Work::Expiry,
        Work::Snapshot,
        Work::Trim,
        Work::Search,
        Work::Compaction,
    ];

    #[test]
    fn all_work_shares_one_budget() {
        for count in [1, 2, 5] {
            assert_eq!(
                iteration(&FIVE[..count], Priority::Normal, 10 * BUDGET),
                BUDGET
            );
        }
    }

    #[test]
    fn slices_grow_with_requests_and_not_with_each_other() {
        assert_eq!(
            iteration(&FIVE, Priority::Low, Duration::ZERO),
            5 * Priority::Low.shortest()
        );
        assert_eq!(
            iteration(&FIVE[..1], Priority::Low, Duration::from_micros(900)),
            Duration::from_micros(300)
        );
    }
}
