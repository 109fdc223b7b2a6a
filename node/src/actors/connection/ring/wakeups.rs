//! Whether the kernel wakes a thread in time whose ring has received something. Some kernels do so 8 to 24 ms late, some never:
//! then the connections of the thread go on by epoll.
//!
//! ```text
//!   control thread ──a byte, once a second──▶ ring of the worker ──▶ how long has the worker slept since it was sent?
//! ```
//! What the worker has worked meanwhile, or waited for a processor, is no delay of the ring. Nor is it one if the worker hears
//! as late of a message that needs no ring: then the whole machine is slow.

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

/// How often a byte is sent, and how soon again after one that was late.
const INTERVAL: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_millis(50);
/// So many bytes in a row must be late, and the messages after each of them not.
const LATE_MAX: u32 = 3;

/// What both threads know.
struct Shared {
    node: Arc<Node>,
    /// The worker's.
    times: OnceLock<ThreadTimes>,
    /// What is on its way: since when, and how long the worker had worked and waited until then.
    sent: Mutex<Option<(Instant, Duration)>>,
    /// Late bytes in a row and messages after them that were not: after an odd number it is a message's turn.
    suspicions: AtomicU32,
}

/// The worker's end.
pub struct Watched {
    socket: UnixStream,
    shared: Arc<Shared>,
}

impl Shared {
    fn is_message_next(&self) -> bool {
        !self.suspicions.load(Ordering::Relaxed).is_multiple_of(2)
    }

    /// What was sent has come, on the thread of the worker: if the ring is to blame too often, the node leaves its rings.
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
    /// Listens on the current thread, which has a ring.
    pub(super) fn listen(self) -> io::Result<()> {
        let Some(ring) = here() else { return Ok(()) };
        match ThreadTimes::of_this_thread() {
            // Nobody else sets them.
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

/// Watches the thread of `worker` from the current one. The ring of that thread is started with what is returned.
///
/// # Errors
/// No socket can be had.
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
            // One thread has noticed, all leave.
            worker.spawn_fn(leave);
            return;
        }
        let Some(busy) = shared.times.get().and_then(ThreadTimes::busy) else {
            // The thread has no ring, or the system does not tell.
            return;
        };
        let is_on_its_way = {
            let mut sent = shared.sent.lock().unwrap_or_else(PoisonError::into_inner);
            let is_on_its_way = sent.is_some();
            sent.get_or_insert((Instant::now(), busy));
            is_on_its_way
        };
        if is_on_its_way || shared.is_message_next() {
            // Where the ring has not woken the thread since, this does.
            let shared = shared.clone();
            worker.spawn_fn(move || shared.has_come());
        } else if socket.write(&[0]).is_err() {
            return;
        }
    }
}
