//! Implements `daemonize`. The node forks, and the parent waits until the child accepts connections.
//!
//! ```text
//!   parent ── fork ── read pipe ── one byte: exit with 0
//!               │               └─ EOF: exit with the child's code
//!   child       └── setsid ── bind, write PID file (before loading data) ── send one byte ── redirect stderr
//! ```

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::process::ExitCode;

use super::Fork;

/// A background process whose parent is waiting for it to become ready.
#[derive(Debug)]
pub struct Daemon(PipeWriter);

/// Forks into the background. Must be called while the process is single-threaded.
///
/// # Errors
/// Fails if creating the pipe, forking or redirecting the standard streams fails.
pub fn detach() -> io::Result<Fork> {
    let (reader, writer) = io::pipe()?;
    // SAFETY: there is no other thread that could have held a lock.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            drop(reader);
            // SAFETY: affects only this process. It cannot fail, because a new child is not a process group leader.
            unsafe { libc::setsid() };
            redirect_to_null(&[libc::STDIN_FILENO, libc::STDOUT_FILENO])?;
            Ok(Fork::Child(Daemon(writer)))
        }
        child => {
            drop(writer);
            Ok(Fork::Parent(wait(reader, child)))
        }
    }
}

impl Daemon {
    /// Signals readiness so that the parent exits, then redirects stderr to `/dev/null`.
    pub fn release_parent(mut self) -> io::Result<()> {
        // The parent may have been killed.
        let _ = self.0.write_all(&[1]);
        redirect_to_null(&[libc::STDERR_FILENO])
    }
}

/// Redirects the descriptors to `/dev/null`.
fn redirect_to_null(descriptors: &[RawFd]) -> io::Result<()> {
    let dev_null = File::options().read(true).write(true).open("/dev/null")?;
    for descriptor in descriptors {
        // SAFETY: both descriptors are open, and no Rust value owns a standard stream's descriptor.
        if unsafe { libc::dup2(dev_null.as_raw_fd(), *descriptor) } == -1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Returns success once the child is ready, or the child's exit code if it exits first.
fn wait(mut reader: PipeReader, child: libc::pid_t) -> ExitCode {
    if reader.read_exact(&mut [0]).is_ok() {
        return ExitCode::SUCCESS;
    }
    let mut status = 0;
    // SAFETY: `status` outlives the call.
    let exited_pid = unsafe { libc::waitpid(child, &raw mut status, 0) };
    match u8::try_from(libc::WEXITSTATUS(status)) {
        Ok(code) if exited_pid == child && libc::WIFEXITED(status) && code != 0 => {
            ExitCode::from(code)
        }
        _ => ExitCode::FAILURE,
    }
}
