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
const SAMPLE_INTERVAL: Duration = Duration::from_micros(250);
/// The longest interruption that does not count as a disturbance.
const TOLERANCE: Duration = Duration::from_micros(100);
/// Upper bound for one system call of this thread. Pauses by the hypervisor cannot be detected from CPU time, so one is
/// assumed when the measuring loop takes longer than its system calls explain.
const MAX_SYSCALL_TIME: Duration = Duration::from_micros(10);
/// How long CPU samples are kept; longer than any run queue wait.
const HISTORY: Duration = Duration::from_millis(50);

/// Monitors the server's initial threads and the calling thread, which must never sleep.
pub(super) struct NoiseDetector {
    pid: u32,
    /// `/proc/<pid>/task/<tid>/schedstat`: CPU time (ns), run queue wait (ns), timeslices.
    threads: Vec<File>,
    account: CpuAccount,
    /// The time of the last sample and this thread's CPU time at that point.
    last_sample: (Instant, Duration),
    last_call: Instant,
}

impl NoiseDetector {
    pub(super) fn new(pid: u32) -> Result<NoiseDetector, Failure> {
        let mut threads = Vec::new();
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let path = thread?.path().join("schedstat");
            let thread = File::open(&path).map_err(|error| format!("{}: {error}", path.display()));
            threads.push(thread?);
        }
        let last_sample = (Instant::now(), sys::thread_time()?);
        let account = CpuAccount::new(last_sample.0, sys::cpu_time(pid)?, waited(&threads)?);
        Ok(NoiseDetector {
            pid,
            threads,
            account,
            last_sample,
            last_call: last_sample.0,
        })
    }

    /// Returns whether the server or this thread was disturbed since the last sample. Takes a sample if one is due or
    /// `urgent` is set. `syscalls` is the number of system calls since the previous invocation.
    pub(super) fn was_disturbed(&mut self, urgent: bool, syscalls: u32) -> Result<bool, Failure> {
        let now = Instant::now();
        let round = now - mem::replace(&mut self.last_call, now);
        let elapsed = now - self.last_sample.0;
        let is_round_slow = round > TOLERANCE + MAX_SYSCALL_TIME * syscalls;
        if elapsed < SAMPLE_INTERVAL && !urgent && !is_round_slow {
            return Ok(false);
        }
        let cpu_time = sys::thread_time()?;
        let lost = elapsed.saturating_sub(cpu_time.saturating_sub(self.last_sample.1));
        self.last_sample = (now, cpu_time);
        let (used, waited) = (sys::cpu_time(self.pid)?, waited(&self.threads)?);
        Ok(self.account.stolen(now, used, waited) > TOLERANCE || lost > TOLERANCE || is_round_slow)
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
        let field = text.split_whitespace().nth(1);
        sum += field.map_or(Ok(0), str::parse::<u64>)?;
    }
    Ok(Duration::from_nanos(sum))
}

/// Tracks a server's CPU time and run queue wait.
struct CpuAccount {
    waited: Duration,
    /// Recent samples of CPU time.
    used: VecDeque<(Instant, Duration)>,
}

impl CpuAccount {
    fn new(now: Instant, used: Duration, waited: Duration) -> CpuAccount {
        CpuAccount {
            waited,
            used: VecDeque::from([(now, used)]),
        }
    }

    /// Returns the time lost to other processes since the last call: run queue wait during which the server used no
    /// CPU.
    fn stolen(&mut self, now: Instant, used: Duration, waited: Duration) -> Duration {
        let wait = waited.saturating_sub(self.waited);
        self.waited = waited;
        // The wait has just ended, so consider only the last `wait` of time. CPU time that the server used in that span
        // means that one of its threads waited for another, which is not interference.
        let before = self.used.iter().find(|(at, _)| now - *at <= wait);
        let unused = before.map_or(Duration::ZERO, |(at, before)| {
            (now - *at).saturating_sub(used.saturating_sub(*before))
        });
        self.used.push_back((now, used));
        while self.used.front().is_some_and(|(at, _)| now - *at > HISTORY) {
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
    fn stolen(samples: &[(u64, u64)]) -> Vec<u64> {
        let start = Instant::now();
        let micros = Duration::from_micros;
        let mut account = CpuAccount::new(start, Duration::ZERO, Duration::ZERO);
        let numbered = (1..).zip(samples);
        let stolen = numbered.map(|(nth, (used, waited))| {
            let now = start + SAMPLE_INTERVAL * nth;
            account.stolen(now, micros(*used), micros(*waited))
        });
        stolen.map(|stolen| stolen.as_micros() as u64).collect()
    }

    #[test]
    fn waiting_for_another_process_is_noise() {
        let samples = [(100, 0), (100, 0), (100, 0), (100, 600), (200, 600)];
        assert_eq!(stolen(&samples), [0, 0, 0, 500, 0]);
    }

    #[test]
    fn waiting_for_own_thread_is_not_noise() {
        let samples = [(250, 0), (500, 0), (750, 0), (1_000, 700), (1_100, 700)];
        assert_eq!(stolen(&samples), [0; 5]);
        let after_sleep = [(0, 0), (0, 0), (200, 0), (450, 400), (700, 400)];
        assert_eq!(stolen(&after_sleep), [0; 5]);
    }

    #[test]
    fn sleeping_or_computing_is_not_noise() {
        let samples = [(10, 0), (10, 0), (10, 0), (260, 0), (510, 0)];
        assert_eq!(stolen(&samples), [0; 5]);
    }
}
