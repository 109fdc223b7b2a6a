//! Progress of a long operation, with an estimate of the remaining time.

use std::time::{Duration, Instant};

use tracing::info;

const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Progress in bytes or keys.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// When the work started.
    pub started: Instant,
    /// Units that are done.
    pub done: u64,
    /// All units; 0 if unknown.
    pub total: u64,
    logged: Instant,
}

impl Progress {
    /// Creates a tracker for work that started at `started`.
    pub fn since(started: Instant) -> Self {
        Progress {
            started,
            done: 0,
            total: 0,
            logged: started,
        }
    }

    /// Records the progress and logs it with `message` every two seconds.
    pub fn advance(&mut self, done: u64, total: u64, message: &str) {
        (self.done, self.total) = (done, total);
        if self.logged.elapsed() >= LOG_INTERVAL {
            self.logged = Instant::now();
            info!(
                percent = self.percent() as u64,
                eta_seconds = self.eta_seconds(),
                "{message}"
            );
        }
    }

    /// Returns the progress from 0 to 100.
    pub fn percent(&self) -> f64 {
        match self.total {
            0 => 0.0,
            total => self.done.min(total) as f64 * 100.0 / total as f64,
        }
    }

    /// The remaining time at the rate so far.
    pub fn eta_seconds(&self) -> u64 {
        let left = self.total.saturating_sub(self.done) as f64;
        (self.started.elapsed().as_secs_f64() * left / self.done.max(1) as f64).ceil() as u64
    }
}
