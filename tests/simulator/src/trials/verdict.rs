//! Checks the verdict of `almandine status` on a deployment that has settled: it is unavailable exactly if a write
//! fails.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::host::Host;
use super::keys::{TAGS, request_within};
use super::operations::start_tool;
use super::trial::Trial;

/// Longer than the timeouts of all requests of a subcommand.
const TOOL_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);
/// A new replication link or a vote that moves can change the verdict between two looks.
const ATTEMPTS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Healthy,
    Degraded,
    Unavailable,
}

impl Trial {
    /// Runs a subcommand to its end, and returns its exit code.
    pub(super) fn exit_code_of(&mut self, args: &[&str], port: u16) -> Result<i32, String> {
        start_tool(self, args, port);
        let deadline = Instant::now() + TOOL_TIMEOUT;
        while self.tool.exit_code().is_none() && Instant::now() < deadline {
            sleep(POLL);
        }
        let code = self.tool.exit_code();
        code.ok_or_else(|| format!("almandine {} does not end", args[0]))
    }

    /// Asks the node on `port` for the verdict, and compares that with real writes.
    pub(super) fn check_verdict(
        &mut self,
        port: u16,
        reply_time: Duration,
    ) -> Result<Verdict, String> {
        let mut error = String::new();
        for _ in 0..ATTEMPTS {
            let verdict = match self.exit_code_of(&["status"], port)? {
                0 => Verdict::Healthy,
                1 => Verdict::Degraded,
                2 => Verdict::Unavailable,
                code => return Err(format!("status has exited with {code}")),
            };
            let is_writable = TAGS.iter().all(|tag| self.accepts_write(tag, reply_time));
            if is_writable != (verdict == Verdict::Unavailable) {
                return Ok(verdict);
            }
            error = format!("the verdict is {verdict:?}, but writable is {is_writable}");
        }
        Err(error)
    }

    fn accepts_write(&self, tag: &str, reply_time: Duration) -> bool {
        let key = format!("{tag}verdict");
        let mut addresses = self.nodes.iter().map(Host::address);
        addresses.any(|it| request_within(reply_time, it, 0, &["SET", &key, "1"]).is_some())
    }
}
