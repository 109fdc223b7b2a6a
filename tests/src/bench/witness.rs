//! Detects when other processes interfere with a measurement.
//!
//! On a host with two CPUs, any other work preempts either the server or the measuring thread. It does so for 1 to 4 ms
//! at a time, inside the kernel where priorities do not help, and often enough to determine p99.9. A server counts as
//! disturbed while one of its threads is runnable and none of its threads has the CPU.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::mem;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::Failure;
use crate::sys;

/// Shorter interruptions than this go unnoticed.
const EVERY: Duration = Duration::from_micros(250);
/// The longest interruption that does not count as a disturbance.
const TOLERATED: Duration = Duration::from_micros(100);
/// Upper bound for one system call of this thread. Needed because hypervisor steal does not show in CPU time.
const CALL: Duration = Duration::from_micros(10);
/// How long CPU samples are kept; longer than any run queue wait.
const PAST: Duration = Duration::from_millis(50);

/// Monitors the server's initial threads and the calling thread, which must never sleep.
pub(super) struct Witness {
    pid: u32,
    /// `/proc/<pid>/task/<tid>/schedstat`: CPU time (ns), run queue wait (ns), timeslices.
    threads: Vec<File>,
    account: Account,
    /// The time of the last sample and this thread's CPU time at that point.
    own: (Instant, Duration),
    asked: Instant,
}

impl Witness {
    pub(super) fn new(pid: u32) -> Result<Witness, Failure> {
        let mut threads = Vec::new();
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let path = thread?.path().join("schedstat");
            let thread = File::open(&path).map_err(|error| format!("{}: {error}", path.display()));
            threads.push(thread?);
        }
        let own = (Instant::now(), sys::thread_time()?);
        let account = Account::new(own.0, sys::cpu_time(pid)?, waited(&threads)?);
        Ok(Witness {
            pid,
            threads,
            account,
            own,
            asked: own.0,
        })
    }

    /// Returns whether the server or this thread was disturbed since the last sample. Takes a sample if one is due or
    /// `urgent` is set. `syscalls` is the number of system calls since the previous invocation.
    pub(super) fn was_disturbed(&mut self, urgent: bool, calls: u32) -> Result<bool, Failure> {
        let now = Instant::now();
        let round = now - mem::replace(&mut self.asked, now);
        let passed = now - self.own.0;
        let is_late = round > TOLERATED + CALL * calls;
        if passed < EVERY && !urgent && !is_late {
            return Ok(false);
        }
        let own = sys::thread_time()?;
        let lost = passed.saturating_sub(own.saturating_sub(self.own.1));
        self.own = (now, own);
        let (used, waited) = (sys::cpu_time(self.pid)?, waited(&self.threads)?);
        Ok(self.account.taken(now, used, waited) > TOLERATED || lost > TOLERATED || is_late)
    }
}

/// Returns the total run queue wait of `threads`. The kernel counts a wait only when it ends.
fn waited(threads: &[File]) -> Result<Duration, Failure> {
    let mut sum = 0;
    for thread in threads {
        let mut text = [0; 64];
        // The read fails if the thread has exited.
        let length = thread.read_at(&mut text, 0).unwrap_or(0);
        let text = str::from_utf8(&text[..length])?;
        let figure = text.split_whitespace().nth(1);
        sum += figure.map_or(Ok(0), str::parse::<u64>)?;
    }
    Ok(Duration::from_nanos(sum))
}

/// Tracks a server's CPU time and run queue wait.
struct Account {
    waited: Duration,
    /// Recent samples of CPU time.
    used: VecDeque<(Instant, Duration)>,
}

impl Account {
    fn new(now: Instant, used: Duration, waited: Duration) -> Account {
        Account {
            waited,
            used: VecDeque::from([(now, used)]),
        }
    }

    /// Returns the time lost to other processes since the last call: run queue wait during which the server used no
    /// CPU.
    fn taken(&mut self, now: Instant, used: Duration, waited: Duration) -> Duration {
        let wait = waited.saturating_sub(self.waited);
        self.waited = waited;
        // Start from a sample inside the wait; earlier sleep or computation is not interference.
        let before = self.used.iter().find(|(at, _)| now - *at <= wait);
        let unused = before.map_or(Duration::ZERO, |(at, before)| {
            (now - *at).saturating_sub(used.saturating_sub(*before))
        });
        self.used.push_back((now, used));
        while self.used.front().is_some_and(|(at, _)| now - *at > PAST) {
            self.used.pop_front();
        }
        wait.min(unused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the stolen time for each `(CPU time, wait)` sample. Samples are 250 µs apart; values are in
    /// microseconds.
    fn taken(course: &[(u64, u64)]) -> Vec<u64> {
        let start = Instant::now();
        let micros = Duration::from_micros;
        let mut account = Account::new(start, Duration::ZERO, Duration::ZERO);
        let looks = (1..).zip(course);
        let taken = looks.map(|(nth, (used, waited))| {
            let now = start + EVERY * nth;
            account.taken(now, micros(*used), micros(*waited))
        });
        taken.map(|taken| taken.as_micros() as u64).collect()
    }

    #[test]
    fn a_wait_while_another_process_runs_is_a_disturbance() {
        let course = [(100, 0), (100, 0), (100, 0), (100, 600), (200, 600)];
        assert_eq!(taken(&course), [0, 0, 0, 500, 0]);
    }

    #[test]
    fn a_wait_for_a_thread_of_the_server_itself_is_none() {
        let course = [(250, 0), (500, 0), (750, 0), (1_000, 700), (1_100, 700)];
        assert_eq!(taken(&course), [0; 5]);
        let after_sleep = [(0, 0), (0, 0), (200, 0), (450, 400), (700, 400)];
        assert_eq!(taken(&after_sleep), [0; 5]);
    }

    #[test]
    fn what_the_server_sleeps_or_computes_is_no_disturbance() {
        let course = [(10, 0), (10, 0), (10, 0), (260, 0), (510, 0)];
        assert_eq!(taken(&course), [0; 5]);
    }
}
