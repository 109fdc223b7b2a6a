//! How tests wait: they poll for a condition, and fail with what is needed to find the cause.
//!
//! ```text
//!   cluster.wait(goal, ..)    fails with the logs of all nodes; see also `Cluster::wait_for_reply`
//!   node.wait(goal, ..)       fails with the node's log and INFO; see also `ServerProcess::wait_for_log`
//!   wait(goal, ..)            for a condition that concerns no node of the harness
//!   wait_with(goal, .., ..)   fails with other diagnostics, and returns what it has found
//!   retry(..)                 returns the last error
//! ```
//!
//! [`wait_until`] and [`wait_for`] only report whether their time has run out. They are for a test that checks a time
//! limit, or that something does not happen.

use std::time::Duration;

pub use almandine_probe::{wait_for, wait_until};

use super::ServerProcess;
use crate::resp::{Client, info_field};

/// Generous, because tests share the machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Polls until `find` returns a value.
///
/// # Panics
/// On timeout, with the goal and the diagnostics.
#[track_caller]
pub fn wait_with<T>(
    goal: &str,
    find: impl FnMut() -> Option<T>,
    diagnostics: impl FnOnce() -> String,
) -> T {
    let Some(found) = wait_for(TIMEOUT, find) else {
        panic!("timed out waiting for: {goal}\n{}", diagnostics());
    };
    found
}

/// Polls until a condition holds.
///
/// # Panics
/// On timeout.
#[track_caller]
pub fn wait(goal: &str, mut is_done: impl FnMut() -> bool) {
    wait_with(goal, || is_done().then_some(()), String::new);
}

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// Returns the last error on timeout.
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let mut last_error = String::new();
    let found = wait_for(TIMEOUT, || {
        attempt().map_err(|error| last_error = error).ok()
    });
    found.ok_or_else(|| format!("after {TIMEOUT:?}: {last_error}"))
}

/// Waits until a field of INFO has this value.
///
/// # Panics
/// On timeout, with the last reply.
#[track_caller]
pub fn wait_for_field(client: &mut Client, name: &str, value: &str) {
    let goal = format!("{name}:{value}");
    wait_for_info_where(client, &goal, |info| info_field(info, name) == Some(value));
}

/// Waits until one reply to INFO contains all of these texts.
///
/// # Panics
/// On timeout, with the last reply.
#[track_caller]
pub fn wait_for_info(client: &mut Client, texts: &[&str]) {
    let has_all = |info: &str| texts.iter().all(|text| info.contains(text));
    wait_for_info_where(client, &texts.join(", "), has_all);
}

#[track_caller]
fn wait_for_info_where(client: &mut Client, goal: &str, is_done: impl Fn(&str) -> bool) {
    let outcome = retry(|| {
        let reply = client.line("INFO").expect("a reply to INFO");
        let info = reply.text().unwrap_or_default();
        if is_done(&info) { Ok(()) } else { Err(info) }
    });
    if let Err(info) = outcome {
        panic!("timed out waiting for: {goal}\n{info}");
    }
}

impl ServerProcess {
    /// Waits for a condition.
    ///
    /// # Panics
    /// On timeout, with the server's log and INFO.
    #[track_caller]
    pub fn wait(&self, goal: &str, mut is_done: impl FnMut(&ServerProcess) -> bool) {
        let info = || {
            Client::connect(self.address())
                .ok()?
                .line("INFO")
                .ok()?
                .text()
        };
        let diagnostics = || format!("{}\n{}", self.log(), info().unwrap_or_default());
        wait_with(goal, || is_done(self).then_some(()), diagnostics);
    }

    /// Waits until the server's log contains `text`.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        self.wait(&format!("{text:?} in the log"), |it| {
            it.log().contains(text)
        });
    }
}
