//! Chooses the I/O backend for clients: io_uring if the kernel permits it and wakes threads promptly, otherwise epoll.

use std::sync::Arc;

use actix::{Arbiter, System};
use almandine_catalog::params::{IoUring, Params};
use almandine_engine::node::Node;
use almandine_platform::net::MULTIPLEXING_API;
use tracing::{error, info, warn};

use super::super::connection::{ProbeError, probe, start_ring, watch_ring};

/// The I/O backend for client connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Readiness-based I/O.
    Epoll,
    /// Completion-based I/O with io_uring.
    Ring {
        /// Whether failing to create a thread's ring is fatal.
        is_required: bool,
    },
}

impl Transport {
    /// Chooses the backend from the `io-uring` parameter.
    ///
    /// # Errors
    /// Fails if io_uring is required but unavailable.
    pub fn choose(params: &Params) -> Result<Self, String> {
        Transport::choose_by(params.io_uring, probe)
    }

    fn choose_by<P>(setting: IoUring, probe: P) -> Result<Self, String>
    where
        P: FnOnce() -> Result<(), ProbeError>,
    {
        let is_required = setting == IoUring::Yes;
        if setting == IoUring::No {
            info!("Serving clients with {MULTIPLEXING_API}");
            return Ok(Transport::Epoll);
        }
        match probe() {
            Ok(()) => {
                info!("Serving clients with io_uring");
                Ok(Transport::Ring { is_required })
            }
            Err(ProbeError::Unavailable(error)) if is_required => Err(format!(
                "--io-uring yes is set, but io_uring is unavailable ({error}); use --io-uring auto to fall back to epoll"
            )),
            Err(reason @ ProbeError::SlowWakeup(_)) => {
                warn!("Serving clients with {MULTIPLEXING_API}: {reason}");
                Ok(Transport::Epoll)
            }
            Err(reason @ ProbeError::Unavailable(_)) => {
                info!("Serving clients with {MULTIPLEXING_API}: {reason}");
                Ok(Transport::Epoll)
            }
        }
    }

    pub fn is_io_uring(self) -> bool {
        self != Transport::Epoll
    }

    /// Sets up the backend on the thread of `arbiter`, and monitors its wake-ups from the current thread.
    pub(super) fn start_on(self, arbiter: &Arbiter, node: &Arc<Node>) {
        let Transport::Ring { is_required } = self else {
            return;
        };
        let monitor = watch_ring(node.clone(), arbiter.handle());
        let node = node.clone();
        arbiter.spawn_fn(
            move || match monitor.and_then(|monitor| start_ring(node, monitor)) {
                Ok(()) => {}
                Err(error) if is_required => {
                    error!(%error, "Cannot set up io_uring on a worker, and --io-uring yes requires it");
                    System::current().stop_with_code(1);
                }
                Err(error) => warn!(%error, "Cannot set up io_uring on a worker; it uses epoll instead"),
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::time::Duration;

    use super::*;

    #[test]
    fn chooses_from_setting_and_probe() {
        type Probe = fn() -> Result<(), ProbeError>;
        let available: Probe = || Ok(());
        let unavailable: Probe =
            || Err(ProbeError::Unavailable(ErrorKind::PermissionDenied.into()));
        let slow: Probe = || Err(ProbeError::SlowWakeup(Duration::from_millis(16)));
        let choose = Transport::choose_by::<Probe>;
        let ring = |is_required| Ok(Transport::Ring { is_required });
        assert_eq!(choose(IoUring::Auto, available), ring(false));
        assert_eq!(choose(IoUring::Yes, available), ring(true));
        assert_eq!(choose(IoUring::No, available), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::Auto, unavailable), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::Auto, slow), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::Yes, slow), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::No, unavailable), Ok(Transport::Epoll));
        let reason = choose(IoUring::Yes, unavailable).expect_err("io_uring is required");
        assert_eq!(
            reason,
            "--io-uring yes is set, but io_uring is unavailable (permission denied); use --io-uring auto to fall back to epoll"
        );
    }
}
