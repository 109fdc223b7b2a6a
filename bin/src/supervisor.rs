//! Status notifications for the service manager: datagrams for systemd, SIGSTOP for Upstart.
#![expect(
    unsafe_code,
    reason = "a process stops itself by a call of the system that has no form in std"
)]

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use almandine_catalog::params::Supervised;
use almandine_engine::node::Stage;
use tracing::warn;

/// Environment variable with systemd's notification socket.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// Environment variable set by Upstart.
const UPSTART_JOB: &str = "UPSTART_JOB";
/// Timeout extension requested from systemd. It is renewed well before it expires; see [`Stage::REPEAT`].
const PATIENCE: Duration = Duration::from_secs(30);

const _: () = assert!(PATIENCE.as_secs() > 2 * Stage::REPEAT.as_secs());

/// The service manager that started this process.
#[derive(Debug)]
pub(crate) enum Supervisor {
    Nobody,
    /// systemd, notified at this address.
    Systemd(UnixDatagram, SocketAddr),
    /// Upstart, which treats SIGSTOP as the readiness signal.
    Upstart,
}

impl Supervisor {
    /// Detects the supervisor from `setting` and the environment. Also returns a warning if it is unreachable.
    pub(crate) fn find(setting: Supervised) -> (Self, Option<String>) {
        let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
        match setting {
            Supervised::Auto | Supervised::Upstart if is_set(UPSTART_JOB) => {
                (Supervisor::Upstart, None)
            }
            Supervised::Auto | Supervised::Systemd if is_set(NOTIFY_SOCKET) => match socket() {
                Ok((socket, address)) => (Supervisor::Systemd(socket, address), None),
                Err(error) => {
                    let note =
                        format!("systemd cannot be told of the node by {NOTIFY_SOCKET}: {error}");
                    (Supervisor::Nobody, Some(note))
                }
            },
            Supervised::No | Supervised::Auto => (Supervisor::Nobody, None),
            Supervised::Upstart => (Supervisor::Nobody, Some(unnamed("upstart", UPSTART_JOB))),
            Supervised::Systemd => (Supervisor::Nobody, Some(unnamed("systemd", NOTIFY_SOCKET))),
        }
    }

    /// Returns whether the process is supervised, in which case it stays in the foreground.
    pub(crate) fn is_there(&self) -> bool {
        !matches!(self, Supervisor::Nobody)
    }

    /// Reports the current lifecycle stage. A stage may be reported repeatedly.
    pub(crate) fn tell(&self, stage: Stage) {
        match self {
            Supervisor::Nobody => {}
            Supervisor::Systemd(socket, address) => {
                if let Err(error) = socket.send_to_addr(message(stage).as_bytes(), address) {
                    warn!(%error, "systemd cannot be told of the node: it may end it after a timeout");
                }
            }
            Supervisor::Upstart if stage == Stage::Ready => {
                // SAFETY: SIGSTOP only suspends the process until SIGCONT.
                unsafe { libc::raise(libc::SIGSTOP) };
            }
            Supervisor::Upstart => {}
        }
    }
}

fn unnamed(supervisor: &str, variable: &str) -> String {
    format!("'supervised' has no effect: {supervisor} has not set {variable}")
}

/// Returns a non-blocking socket and the `NOTIFY_SOCKET` address: a path, or `@` followed by an abstract name.
fn socket() -> io::Result<(UnixDatagram, SocketAddr)> {
    let name = env::var_os(NOTIFY_SOCKET).unwrap_or_default();
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

/// Formats an `sd_notify` message.
fn message(stage: Stage) -> String {
    let longer = format!("EXTEND_TIMEOUT_USEC={}", PATIENCE.as_micros());
    match stage {
        Stage::Loading => format!("STATUS=Loading the data from disk\n{longer}"),
        Stage::Ready => "READY=1\nSTATUS=Ready to accept connections".to_owned(),
        Stage::Ending => format!("STOPPING=1\nSTATUS=Saving and ending\n{longer}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_reads_one_assignment_a_line() {
        assert!(message(Stage::Ready).starts_with("READY=1\n"));
        for stage in [Stage::Loading, Stage::Ready, Stage::Ending] {
            let text = message(stage);
            assert!(text.lines().all(|line| line.contains('=')), "{text}");
            assert_eq!(
                stage == Stage::Ready,
                !text.contains("EXTEND_TIMEOUT_USEC=30000000")
            );
        }
    }
}
