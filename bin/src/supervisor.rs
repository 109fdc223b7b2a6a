//! Status notifications for the service manager: systemd, Upstart or that of Windows.

use std::env;
use std::sync::Once;
use std::time::Duration;

use almandine_catalog::params::Supervised;
use almandine_engine::node::Stage;
use almandine_platform::service::{self, DatagramSocket, State};
use tracing::warn;

/// Environment variable with systemd's notification socket.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// Environment variable set by Upstart.
const UPSTART_JOB: &str = "UPSTART_JOB";
/// Timeout extension requested from systemd. It is renewed well before it expires; see [`Stage::REPORT_INTERVAL`].
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);

const _: () = assert!(TIMEOUT_EXTENSION.as_secs() > 2 * Stage::REPORT_INTERVAL.as_secs());

/// The service manager that started this process.
#[derive(Debug)]
pub(crate) enum Supervisor {
    Unsupervised,
    Systemd(DatagramSocket),
    /// Upstart, which treats SIGSTOP as the readiness signal. It resumes the process only once.
    Upstart(Once),
}

impl Supervisor {
    /// Detects the supervisor from `setting` and the environment. Also returns a warning if it is unreachable.
    pub(crate) fn detect(setting: Supervised) -> (Self, Option<String>) {
        let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
        match setting {
            Supervised::Auto | Supervised::Upstart if is_set(UPSTART_JOB) => {
                (Supervisor::Upstart(Once::new()), None)
            }
            Supervised::Auto | Supervised::Systemd if is_set(NOTIFY_SOCKET) => {
                match DatagramSocket::open(&env::var_os(NOTIFY_SOCKET).unwrap_or_default()) {
                    Ok(socket) => (Supervisor::Systemd(socket), None),
                    Err(error) => {
                        let warning =
                            format!("Cannot notify systemd through {NOTIFY_SOCKET}: {error}");
                        (Supervisor::Unsupervised, Some(warning))
                    }
                }
            }
            Supervised::No | Supervised::Auto => (Supervisor::Unsupervised, None),
            Supervised::Upstart => (
                Supervisor::Unsupervised,
                Some(missing_variable_warning("upstart", UPSTART_JOB)),
            ),
            Supervised::Systemd => (
                Supervisor::Unsupervised,
                Some(missing_variable_warning("systemd", NOTIFY_SOCKET)),
            ),
        }
    }

    /// Returns whether the process is supervised, in which case it stays in the foreground.
    pub(crate) fn is_present(&self) -> bool {
        !matches!(self, Supervisor::Unsupervised)
    }

    /// Reports the current lifecycle stage. A stage may be reported repeatedly.
    pub(crate) fn notify(&self, stage: Stage) {
        // A Windows service cannot be stopped while it is starting, so loading counts as running.
        service::report(match stage {
            Stage::Loading | Stage::Ready => State::Running,
            Stage::ShuttingDown | Stage::Exiting => State::Stopping,
        });
        match self {
            Supervisor::Unsupervised => {}
            Supervisor::Systemd(socket) => {
                if let Err(error) = socket.send(&message(stage)) {
                    warn!(%error, "Failed to notify systemd, which may kill the node after its timeout");
                }
            }
            Supervisor::Upstart(once) if stage == Stage::Ready => {
                once.call_once(service::notify_upstart);
            }
            Supervisor::Upstart(_) => {}
        }
    }
}

fn missing_variable_warning(supervisor: &str, variable: &str) -> String {
    format!("'supervised' has no effect: {supervisor} has not set {variable}")
}

/// Formats an `sd_notify` message.
fn message(stage: Stage) -> String {
    let extend_timeout = format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros());
    match stage {
        Stage::Loading => format!("STATUS=Loading the data from disk\n{extend_timeout}"),
        Stage::Ready => "READY=1\nSTATUS=Ready to accept connections".to_owned(),
        // systemd never takes a unit back from STOPPING=1, and this shutdown may still fail.
        Stage::ShuttingDown => format!("STATUS=Shutting down\n{extend_timeout}"),
        Stage::Exiting => format!("STOPPING=1\nSTATUS=Exiting\n{extend_timeout}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_one_assignment_per_line() {
        assert!(message(Stage::Ready).starts_with("READY=1\n"));
        for stage in [
            Stage::Loading,
            Stage::Ready,
            Stage::ShuttingDown,
            Stage::Exiting,
        ] {
            let text = message(stage);
            assert!(text.lines().all(|line| line.contains('=')), "{text}");
            assert_eq!(
                stage == Stage::Ready,
                !text.contains("EXTEND_TIMEOUT_USEC=30000000")
            );
        }
    }
}
