//! Chooses the I/O backend for clients: io_uring if the kernel permits it and wakes threads promptly, otherwise epoll.

use std::sync::Arc;

use actix::{Arbiter, System};
use almandine_catalog::params::{IoUring, Params};
use almandine_engine::node::Node;
use tracing::{error, info, warn};

use super::super::connection::{Unfit, probe, start_ring, watch_ring};

/// The I/O backend for client connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Readiness-based I/O.
    Epoll,
    /// Completion-based I/O with io_uring.
    Ring {
        /// Whether failing to create a thread's ring is fatal.
        is_demanded: bool,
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
        P: FnOnce() -> Result<(), Unfit>,
    {
        let is_demanded = setting == IoUring::Yes;
        if setting == IoUring::No {
            info!("clients are served by epoll");
            return Ok(Transport::Epoll);
        }
        match probe() {
            Ok(()) => {
                info!("clients are served by io_uring");
                Ok(Transport::Ring { is_demanded })
            }
            Err(Unfit::Refused(error)) if is_demanded => Err(format!(
                "The kernel does not grant io_uring ({error}), which --io-uring yes demands; --io-uring auto does without"
            )),
            Err(reason @ Unfit::Late(_)) => {
                warn!("clients are served by epoll: {reason}");
                Ok(Transport::Epoll)
            }
            Err(reason @ Unfit::Refused(_)) => {
                info!("clients are served by epoll: {reason}");
                Ok(Transport::Epoll)
            }
        }
    }

    pub fn is_ring(self) -> bool {
        self != Transport::Epoll
    }

    /// Sets up the backend on the thread of `arbiter`, and monitors its wake-ups from the current thread.
    pub(super) fn start_on(self, arbiter: &Arbiter, node: &Arc<Node>) {
        let Transport::Ring { is_demanded } = self else {
            return;
        };
        let watched = watch_ring(node.clone(), arbiter.handle());
        let node = node.clone();
        arbiter.spawn_fn(
            move || match watched.and_then(|watched| start_ring(node, watched)) {
                Ok(()) => {}
                Err(error) if is_demanded => {
                    error!(%error, "a thread gets no io_uring, which --io-uring yes demands");
                    System::current().stop_with_code(1);
                }
                Err(error) => warn!(%error, "a thread gets no io_uring and serves by epoll"),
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
    fn the_kernel_decides_unless_it_is_told() {
        type Probe = fn() -> Result<(), Unfit>;
        let granted: Probe = || Ok(());
        let refused: Probe = || Err(Unfit::Refused(ErrorKind::PermissionDenied.into()));
        let late: Probe = || Err(Unfit::Late(Duration::from_millis(16)));
        let choose = Transport::choose_by::<Probe>;
        let ring = |is_demanded| Ok(Transport::Ring { is_demanded });
        assert_eq!(choose(IoUring::Auto, granted), ring(false));
        assert_eq!(choose(IoUring::Yes, granted), ring(true));
        assert_eq!(choose(IoUring::No, granted), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::Auto, refused), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::Auto, late), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::Yes, late), Ok(Transport::Epoll));
        assert_eq!(choose(IoUring::No, refused), Ok(Transport::Epoll));
        let reason = choose(IoUring::Yes, refused).expect_err("it is demanded");
        assert_eq!(
            reason,
            "The kernel does not grant io_uring (permission denied), which --io-uring yes demands; --io-uring auto does without"
        );
    }
}
