//! Runs the tasks of one step in parallel, on threads that the caller provides.

use std::time::{Duration, Instant};

pub type Task<'a> = &'a mut (dyn FnMut() + Send);

/// Runs two tasks, possibly on different threads, and returns when both have finished.
pub type Join = fn(Task<'_>, Task<'_>);

pub(super) struct Fork {
    join: Join,
    /// The total duration of the steps so far.
    pub(super) elapsed: Duration,
    /// The total duration of their tasks.
    pub(super) busy: Duration,
}

impl Fork {
    pub(super) fn new(join: Join) -> Self {
        Fork {
            join,
            elapsed: Duration::ZERO,
            busy: Duration::ZERO,
        }
    }

    pub(super) fn run<T: Send>(
        &mut self,
        tasks: impl Iterator<Item = T>,
        work: impl Fn(&mut T) + Sync,
    ) {
        let mut tasks: Vec<T> = tasks.collect();
        let started = Instant::now();
        self.busy += run_halves(self.join, &mut tasks, &work);
        self.elapsed += started.elapsed();
    }
}

/// Splits recursively, so that no single thread has to start all the others. Returns the sum of the tasks' durations.
fn run_halves<T: Send>(join: Join, tasks: &mut [T], work: &(impl Fn(&mut T) + Sync)) -> Duration {
    if tasks.len() <= 1 {
        let started = Instant::now();
        tasks.iter_mut().for_each(work);
        return started.elapsed();
    }
    let (left, right) = tasks.split_at_mut(tasks.len() / 2);
    let (mut left_took, mut right_took) = (Duration::ZERO, Duration::ZERO);
    join(
        &mut || left_took = run_halves(join, left, work),
        &mut || right_took = run_halves(join, right, work),
    );
    left_took + right_took
}
