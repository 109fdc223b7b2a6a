//! Monitors io_uring wake-up latency. Some kernels wake a thread 8 to 24 ms late or never, in which case the node falls
//! back to epoll.
//!
//! ```text
//!   control thread ──one byte per second──▶ the worker's ring ──▶ time that the worker has slept since the send
//! ```
//!
//! Time that the worker spent running or waiting for a CPU is excluded. After a late byte, a message that bypasses the
//! ring (the control message) is timed for comparison. If that is also late, the host is slow and the ring is not at
//! fault.

use std::future::poll_fn;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use actix::ArbiterHandle;
use almandine_engine::node::Node;
use almandine_platform::process::ThreadTimes;
use parking_lot::Mutex;
use tracing::{debug, warn};

use super::probe::WAKEUP_LATENCY_MAX;
use super::{current, disable, is_disabled};
use crate::actors::task;

/// The interval between probes, normally and after a late one.
const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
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
pub struct WakeupMonitor {
    socket: UnixStream,
    shared: Arc<Shared>,
}

impl Shared {
    fn is_control_probe_next(&self) -> bool {
        !self.suspicions.load(Ordering::Relaxed).is_multiple_of(2)
    }

    /// Handles a probe on the worker's thread, and falls back to epoll if the ring has been late too often.
    fn on_probe(&self) {
        let sent = self.sent.lock().take();
        let busy = self.times.get().and_then(ThreadTimes::busy);
        let (Some((since, before)), Some(busy)) = (sent, busy) else {
            return;
        };
        let slept = since.elapsed().saturating_sub(busy.saturating_sub(before));
        let is_late = slept >= WAKEUP_LATENCY_MAX;
        // A loading thread sleeps while it waits for the tier.
        if is_late == self.is_control_probe_next() || self.node.persistence.is_loading() {
            self.suspicions.store(0, Ordering::Relaxed);
            return;
        }
        debug!(
            slept_us = slept.as_micros(),
            is_late, "Possible io_uring wake-up delay"
        );
        if self.suspicions.fetch_add(1, Ordering::Relaxed) + 1 < 2 * LATE_MAX {
            return;
        }
        if self.node.uses_io_uring.swap(false, Ordering::Relaxed) {
            warn!("The kernel delivers io_uring wake-ups late; falling back to epoll");
        }
        disable();
    }
}

impl WakeupMonitor {
    /// Starts receiving probes through the current thread's ring.
    pub(super) fn listen(self) -> io::Result<()> {
        let Some(ring) = current() else { return Ok(()) };
        match ThreadTimes::of_this_thread() {
            // This is the only writer.
            Some(times) => drop(self.shared.times.set(times)),
            None => return Ok(()),
        }
        let mut socket = ring.adopt(self.socket.into());
        task::spawn(async move {
            while !is_disabled() {
                match poll_fn(|task| socket.poll_read(&mut [], task).map_ok(|bytes| bytes.len()))
                    .await
                {
                    Ok(1..) => {}
                    _ => return,
                }
                self.shared.on_probe();
            }
        });
        Ok(())
    }
}

/// Starts probing `worker` from the current thread. The result is needed to start the worker's ring.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn watch(node: Arc<Node>, worker: ArbiterHandle) -> io::Result<WakeupMonitor> {
    let (sender, receiver) = UnixStream::pair()?;
    sender.set_nonblocking(true)?;
    let shared = Arc::new(Shared {
        node,
        times: OnceLock::new(),
        sent: Mutex::new(None),
        suspicions: AtomicU32::new(0),
    });
    let monitor = WakeupMonitor {
        socket: receiver,
        shared: shared.clone(),
    };
    task::spawn(send_probes(sender, shared, worker));
    Ok(monitor)
}

async fn send_probes(mut socket: UnixStream, shared: Arc<Shared>, worker: ArbiterHandle) {
    loop {
        let is_suspicious = shared.suspicions.load(Ordering::Relaxed) > 0;
        tokio::time::sleep(if is_suspicious {
            RETRY_INTERVAL
        } else {
            INTERVAL
        })
        .await;
        if !shared.node.uses_io_uring.load(Ordering::Relaxed) {
            // Once one thread has detected the problem, all threads fall back.
            worker.spawn_fn(disable);
            return;
        }
        let Some(busy) = shared.times.get().and_then(ThreadTimes::busy) else {
            // The thread has no ring, or scheduler statistics are unavailable.
            return;
        };
        let is_in_flight = {
            let mut sent = shared.sent.lock();
            let is_in_flight = sent.is_some();
            sent.get_or_insert((Instant::now(), busy));
            is_in_flight
        };
        if is_in_flight || shared.is_control_probe_next() {
            // This also wakes a thread that the ring has failed to wake.
            let shared = shared.clone();
            worker.spawn_fn(move || shared.on_probe());
        } else if socket.write(&[0]).is_err() {
            return;
        }
    }
}
