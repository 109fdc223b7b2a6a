//! Launches node processes.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use crate::wait_for;

/// A child process, which is killed on drop.
#[derive(Debug)]
pub struct NodeProcess(pub Child);

impl NodeProcess {
    /// Returns a command that takes no parameters from the environment, except the `inherited` variables.
    pub fn command(program: impl AsRef<OsStr>, inherited: &[&str]) -> Command {
        let mut command = Command::new(program);
        for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if (name.starts_with("ALMANDINE_") || name == "RUST_LOG")
                && !inherited.contains(&&*name)
            {
                command.env_remove(name);
            }
        }
        command
    }

    /// Appends the command's output to the file at `path`.
    pub fn log_to(command: &mut Command, path: &Path) -> io::Result<()> {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(path)?;
        command.stderr(log.try_clone()?).stdout(log);
        Ok(())
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    /// Polls `ready` until it returns a value. Fails with the exit status, or with `None` after `timeout`.
    pub fn wait_for<T>(
        &mut self,
        timeout: Duration,
        mut ready: impl FnMut() -> Option<T>,
    ) -> Result<T, Option<ExitStatus>> {
        let poll = || self.exit_status().map(Err).or_else(|| ready().map(Ok));
        wait_for(timeout, poll).ok_or(None)?.map_err(Some)
    }

    /// Sends SIGKILL and reaps the process, unless it has exited already.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
