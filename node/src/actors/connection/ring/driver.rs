//! The task that drives the ring. It is woken by the eventfd and by connections with operations to submit. It runs
//! after those connections, so that all their operations are submitted in one system call.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use almandine_engine::node::Node;
use tokio::io::unix::AsyncFd;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Sleep, sleep};
use tracing::error;

use super::super::remember;
use super::{Ring, is_left};

/// The polling interval during the fallback to epoll, when the eventfd may fire late or never.
const LEAVING: Duration = Duration::from_millis(1);

/// How long the ring may occupy the thread before epoll and the timers are polled. By itself, the runtime polls them
/// every 61 tasks, however long those take.
const BUSY_MAX: Duration = Duration::from_millis(1);

/// Submits operations and dispatches completions for one ring.
pub(super) struct Driver {
    ring: Ring,
    event: AsyncFd<OwnedFd>,
    node: Arc<Node>,
    /// Triggers the next turn independently of the eventfd.
    pause: Option<Pin<Box<Sleep>>>,
    /// The start of the current run of consecutive turns.
    busy_since: Option<Instant>,
    /// Completes once the runtime has polled epoll. It is a separate task because connections wake the driver earlier.
    yielding: Option<JoinHandle<()>>,
}

impl Driver {
    /// Creates a driver for `ring`, whose completions are signalled on `event`.
    pub(super) fn new(ring: Ring, event: AsyncFd<OwnedFd>, node: Arc<Node>) -> Self {
        Driver {
            ring,
            event,
            node,
            pause: None,
            busy_since: None,
            yielding: None,
        }
    }

    /// Returns whether the eventfd has fired. It is never read, because each signal produces a new edge.
    fn hear(&self, task: &mut Context<'_>) -> bool {
        let mut has_heard = false;
        while let Poll::Ready(Ok(mut event)) = self.event.poll_read_ready(task) {
            event.clear_ready();
            has_heard = true;
        }
        has_heard
    }

    /// Returns `Pending` while the driver yields to the connections that use epoll.
    fn poll_fairness(&mut self, task: &mut Context<'_>) -> Poll<()> {
        if self
            .busy_since
            .take_if(|since| since.elapsed() > BUSY_MAX)
            .is_some()
        {
            self.yielding = Some(actix_rt::spawn(yield_now()));
        }
        if let Some(yielding) = &mut self.yielding {
            // This can only fail during shutdown.
            let _ = ready!(Pin::new(yielding).poll(task));
            self.yielding = None;
        }
        Poll::Ready(())
    }

    /// Returns whether DEBUG IO-URING-DELAY is delaying this wake-up.
    fn is_held_back(&mut self, has_heard: bool, task: &mut Context<'_>) -> bool {
        if is_left() {
            return false;
        }
        if let Some(pause) = &mut self.pause {
            let is_over = pause.as_mut().poll(task).is_ready();
            if is_over {
                self.pause = None;
            }
            return !is_over;
        }
        let delay = self.node.switches.io_uring_delay_ms.load(Ordering::Relaxed);
        if has_heard && delay > 0 {
            self.pause = wake_after(Duration::from_millis(delay), task);
        }
        self.pause.is_some()
    }
}

/// Returns a timer that wakes `task` once, unless it is dropped first.
fn wake_after(pause: Duration, task: &mut Context<'_>) -> Option<Pin<Box<Sleep>>> {
    let mut sleeping = Box::pin(sleep(pause));
    match sleeping.as_mut().poll(task) {
        Poll::Pending => Some(sleeping),
        Poll::Ready(()) => None,
    }
}

impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<()> {
        ready!(self.poll_fairness(task));
        // Clear the readiness before the turn, or a signal during it would be lost.
        let has_heard = self.hear(task);
        if self.is_held_back(has_heard, task) {
            return Poll::Pending;
        }
        let Driver {
            ring,
            pause,
            busy_since,
            ..
        } = &mut *self;
        let mut state = ring.0.borrow_mut();
        remember(&mut state.driver, task);
        let has_more = state.turn();
        *busy_since = matches!(has_more, Ok(true)).then(|| busy_since.unwrap_or_else(Instant::now));
        match has_more {
            Ok(true) => task.waker().wake_by_ref(),
            Ok(false) if is_left() => {
                if state.is_unused() {
                    return Poll::Ready(());
                }
                *pause = wake_after(LEAVING, task);
            }
            Ok(false) => {}
            Err(error) if may_pass(&error) => task.waker().wake_by_ref(),
            Err(error) => {
                error!(%error, "io_uring has failed, no client can be served: the node stops");
                std::process::exit(1);
            }
        }
        Poll::Pending
    }
}

fn may_pass(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EINTR | libc::EAGAIN | libc::EBUSY | libc::ENOMEM)
    )
}
