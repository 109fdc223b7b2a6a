//! Lets a fast stream collect in the socket for a millisecond, while nothing needs each write at once.
//!
//! Waking a replica costs its primary and itself several times as much as applying a write. The bytes are in this host's
//! kernel meanwhile, so the death of the primary loses none of them.

use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};

use almandine_cluster::dataset::Source;
use tokio::time::{Sleep, sleep};

use super::Link;
use super::connection::Connection;

const WINDOW: Duration = Duration::from_millis(1);
/// This many bytes end a window early. It is well below the size of a socket's buffer.
const BYTES_MAX: usize = 32 << 10;
/// A stream is fast if its writes are closer than this.
const FAST: Duration = Duration::from_micros(250);
/// How long each write is applied at once, after a client has read a key here or the primary has asked for the offset.
const DEMAND_LASTS: Duration = Duration::from_secs(10);

pub(super) struct Coalescer {
    timer: Pin<Box<Sleep>>,
    is_collecting: bool,
    last_read: Instant,
    is_demanded: bool,
    demanded_until: Instant,
    reads: Option<u64>,
}

impl Coalescer {
    pub(super) fn new() -> Coalescer {
        Coalescer {
            timer: Box::pin(sleep(Duration::ZERO)),
            is_collecting: false,
            last_read: Instant::now(),
            is_demanded: false,
            demanded_until: Instant::now(),
            reads: Some(0),
        }
    }

    /// Records that something waits for the writes.
    pub(super) fn record_demand(&mut self) {
        self.is_demanded = true;
    }

    /// Starts a window if that pays. `requests` were read at `now`.
    pub(super) fn after_read(
        &mut self,
        link: &Link,
        connection: &Connection,
        now: Instant,
        requests: usize,
    ) -> io::Result<()> {
        let gap = now - std::mem::replace(&mut self.last_read, now);
        if std::mem::take(&mut self.is_demanded) {
            self.demanded_until = now + DEMAND_LASTS;
        }
        let is_fast = gap < FAST * requests.min(1000) as u32;
        if !is_fast || self.is_collecting || now < self.demanded_until {
            return Ok(());
        }
        let reads = link.local.reads_without_waiters();
        self.is_demanded = std::mem::replace(&mut self.reads, reads) != reads
            || reads.is_none()
            || link.node.replication.has_replicas()
            // A failover between members waits for the stream. REPLICAOF NO ONE drops the link with its unread bytes.
            || link.view().is_none_or(|view| view.source() != Source::Member);
        if !self.is_demanded {
            connection.wake_at(BYTES_MAX)?;
            self.timer.as_mut().reset((now + WINDOW).into());
            self.is_collecting = true;
        }
        Ok(())
    }

    pub(super) fn is_collecting(&self) -> bool {
        self.is_collecting
    }

    /// Waits until the window is due to end.
    pub(super) async fn elapsed(&mut self) {
        self.timer.as_mut().await;
    }

    /// Makes the collected bytes readable.
    pub(super) fn end_window(&mut self, connection: &Connection) -> io::Result<()> {
        self.is_collecting = false;
        connection.wake_at(1)
    }
}
