//! Waits out a failover, a restart or a slot migration.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use crate::client::{ErrorReply, Wording, error_code};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than an ordinary failover.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(1);

const TRANSIENT_CODES: [&str; 12] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "LOADING",
    "MASTERDOWN",
    "MOVED",
    "NOMASTERLINK",
    "NOREPLICAS",
    "READONLY",
    "TRYAGAIN",
    "UNBLOCKED",
    "UNCERTAIN",
];

/// Paces the attempts at one step.
#[derive(Debug, Default)]
pub(crate) struct Retry {
    first_failure: Option<Instant>,
    has_noticed: bool,
}

impl Retry {
    /// Whether a request that got this error reply may succeed later or on another node.
    pub(crate) fn is_transient(reply: &str) -> bool {
        TRANSIENT_CODES.contains(&error_code(reply)) || Wording::WaitOnReplica.matches(reply)
    }

    /// Returns a message for the operator, once, when the wait becomes long.
    pub(crate) fn notice(&mut self, error: &Error) -> Option<String> {
        let is_due = self.first_failure?.elapsed() > NOTICE_AFTER
            && !std::mem::replace(&mut self.has_noticed, true);
        is_due.then(|| format!("Retrying for up to {} s: {error:#}", TIMEOUT.as_secs()))
    }

    /// Sleeps before the next attempt. Returns `error` if it is a permanent error reply, or if the time is up.
    pub(crate) fn after(&mut self, error: Error) -> Result<()> {
        if ErrorReply::of(&error).is_some_and(|reply| !Retry::is_transient(reply)) {
            return Err(error);
        }
        let elapsed = self
            .first_failure
            .get_or_insert_with(Instant::now)
            .elapsed();
        if elapsed > TIMEOUT {
            return Err(error.context(format!("gave up after {} s", elapsed.as_secs())));
        }
        thread::sleep((elapsed / 4).clamp(DELAY_MIN, DELAY_MAX));
        Ok(())
    }
}
