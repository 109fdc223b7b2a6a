//! Monitors io_uring wake-up latency. Some kernels wake a thread 8 to 24 ms late or never, in which case the node falls
//! back to epoll.
//!
//! ```text
//!   control thread ──one byte per second──▶ the worker's ring ──▶ time that the worker has slept since the send
//! ```
//!
//! Time that the worker spent running or waiting for a CPU is excluded. After a late byte, a control message that
//! bypasses the ring is timed too. If that is also late, the host is slow and the ring is not at fault.

use std::future::poll_fn;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use actix::ArbiterHandle;
use almandine_engine::node::Node;
use almandine_engine::stats::process::ThreadTimes;
use tracing::{debug, warn};

use super::probe::PROMPT;
use super::{here, is_left, leave};

/// The interval between probes, normally and after a late one.
const INTERVAL: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_millis(50);
/// Consecutive late bytes, each followed by a timely control message, that trigger the fallback.
const LATE_MAX: u32 = 3;

/// State shared by the control thread and the worker.
struct Shared {
    node: Arc<Node>,
    /// The worker's scheduler statistics.
    times: OnceLock<ThreadTimes>,
    /// The send time of the probe in flight, and the worker's running and runnable time at that point.
    sent: Mutex<Option<(Instant, Duration)>>,
    /// Consecutive late bytes plus timely control messages. When it is odd, the next probe is a control message.
    suspicions: AtomicU32,
}

/// The worker's side of the monitor.
pub struct Watched {
    socket: UnixStream,
    shared: Arc<Shared>,
}

impl Shared {
    fn is_message_next(&self) -> bool {
        !self.suspicions.load(Ordering::Relaxed).is_multiple_of(2)
    }

    /// Handles a probe on the worker's thread, and falls back to epoll if the ring has been late too often.
    fn has_come(&self) {
        let sent = self
            .sent
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let busy = self.times.get().and_then(ThreadTimes::busy);
        let (Some((since, before)), Some(busy)) = (sent, busy) else {
            return;
        };
        let slept = since.elapsed().saturating_sub(busy.saturating_sub(before));
        let is_late = slept >= PROMPT;
        if is_late == self.is_message_next() {
            self.suspicions.store(0, Ordering::Relaxed);
            return;
        }
        debug!(
            slept_us = slept.as_micros(),
            is_late, "wake-ups by io_uring may be late"
        );
        if self.suspicions.fetch_add(1, Ordering::Relaxed) + 1 < 2 * LATE_MAX {
            return;
        }
        if self.node.uses_io_uring.swap(false, Ordering::Relaxed) {
            warn!(
                "with io_uring this kernel wakes threads late: clients are served by epoll from here on"
            );
        }
        leave();
    }
}

impl Watched {
    /// Starts receiving probes through the current thread's ring.
    pub(super) fn listen(self) -> io::Result<()> {
        let Some(ring) = here() else { return Ok(()) };
        match ThreadTimes::of_this_thread() {
            // This is the only writer.
            Some(times) => drop(self.shared.times.set(times)),
            None => return Ok(()),
        }
        let mut socket = ring.adopt(self.socket.into());
        actix_rt::spawn(async move {
            while !is_left() {
                match poll_fn(|task| socket.poll_read(&mut [], task).map_ok(|bytes| bytes.len()))
                    .await
                {
                    Ok(1..) => {}
                    _ => return,
                }
                self.shared.has_come();
            }
        });
        Ok(())
    }
}

/// Starts probing `worker` from the current thread. The result is needed to start the worker's ring.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn watch(node: Arc<Node>, worker: ArbiterHandle) -> io::Result<Watched> {
    let (near, far) = UnixStream::pair()?;
    near.set_nonblocking(true)?;
    let shared = Arc::new(Shared {
        node,
        times: OnceLock::new(),
        sent: Mutex::new(None),
        suspicions: AtomicU32::new(0),
    });
    let watched = Watched {
        socket: far,
        shared: shared.clone(),
    };
    actix_rt::spawn(send(near, shared, worker));
    Ok(watched)
}

async fn send(mut socket: UnixStream, shared: Arc<Shared>, worker: ArbiterHandle) {
    loop {
        let is_suspicious = shared.suspicions.load(Ordering::Relaxed) > 0;
        tokio::time::sleep(if is_suspicious { AGAIN } else { INTERVAL }).await;
        if !shared.node.uses_io_uring.load(Ordering::Relaxed) {
            // Once one thread has detected the problem, all threads fall back.
            worker.spawn_fn(leave);
            return;
        }
        let Some(busy) = shared.times.get().and_then(ThreadTimes::busy) else {
            // The thread has no ring, or scheduler statistics are unavailable.
            return;
        };
        let is_on_its_way = {
            let mut sent = shared.sent.lock().unwrap_or_else(PoisonError::into_inner);
            let is_on_its_way = sent.is_some();
            sent.get_or_insert((Instant::now(), busy));
            is_on_its_way
        };
        if is_on_its_way || shared.is_message_next() {
            // This also wakes a thread that the ring has failed to wake.
            let shared = shared.clone();
            worker.spawn_fn(move || shared.has_come());
        } else if socket.write(&[0]).is_err() {
            return;
        }
    }
}
