//! Background eviction, and memory reservations for large requests under `maxmemory`.
//!
//! ```text
//!   ConnectionActor ── needs memory for a large argument ──▶ Reservations ──▶ evict in slices ──▶ Reservation: reading resumes
//!   Engine ── memory exceeds the limit ───────────────────────────┘
//! ```
//!
//! Eviction runs in short time slices.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Context, Handler, Message, Recipient};
use almandine_catalog::params::Params;
use almandine_engine::execution::memory::eviction::EvictionProgress;
use almandine_resources::memory;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::ShardActor;
use super::handle::LocalEngine;
use crate::actors::task;

/// The retry delay while memory is about to be freed.
const RETRY_DELAY: Duration = Duration::from_millis(1);

/// The queue of connections that are waiting for memory.
#[derive(Debug, Default)]
pub struct Reservations {
    waiting: Mutex<VecDeque<Waiter>>,
    /// Bytes that are reserved but not yet allocated.
    reserved: Arc<AtomicUsize>,
    /// The command thread. Set once startup is complete.
    pub evictor: OnceLock<Recipient<Evict>>,
}

/// A connection's request for memory.
#[derive(Debug)]
struct Waiter {
    bytes: usize,
    sender: oneshot::Sender<Reservation>,
}

/// Keeps its bytes from being reserved again until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    bytes: usize,
    reserved: Arc<AtomicUsize>,
}

/// Starts eviction because memory exceeds the limit or a connection needs some. Sent by the command thread and
/// connections.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Evict;

impl Drop for Reservation {
    fn drop(&mut self) {
        self.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Reservations {
    /// Returns whether `bytes` do not fit under `maxmemory` now, but could after eviction.
    pub fn needs_eviction(&self, bytes: usize, params: &Params) -> bool {
        let limit = params.maxmemory as usize;
        limit > 0
            && bytes < limit
            && params.can_make_room()
            && memory::used() + bytes + self.reserved.load(Ordering::Relaxed) > limit
    }

    /// Requests a reservation. The channel closes without one if nothing can be evicted.
    pub fn request(&self, bytes: usize) -> oneshot::Receiver<Reservation> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().push_back(Waiter { bytes, sender });
        self.start_eviction();
        receiver
    }

    /// Starts eviction, or fails all requests if there is no evictor yet.
    pub fn start_eviction(&self) {
        match self.evictor.get() {
            Some(evictor) => evictor.do_send(Evict),
            None => self.waiting.lock().clear(),
        }
    }

    /// Returns the free bytes that the oldest request needs, or 0 if there is none.
    fn needed(&self) -> usize {
        let mut waiting = self.waiting.lock();
        while waiting
            .front()
            .is_some_and(|first| first.sender.is_closed())
        {
            waiting.pop_front();
        }
        let first = waiting.front().map(|first| first.bytes);
        first.map_or(0, |bytes| bytes + self.reserved.load(Ordering::Relaxed))
    }

    /// Grants the oldest request once [`Reservations::needed`] bytes are free. Returns `false` if there is none.
    fn grant(&self) -> bool {
        let Some(Waiter { bytes, sender }) = self.waiting.lock().pop_front() else {
            return false;
        };
        self.reserved.fetch_add(bytes, Ordering::Relaxed);
        let reserved = self.reserved.clone();
        // If the connection has closed, the reservation is released here.
        let _ = sender.send(Reservation { bytes, reserved });
        true
    }
}

impl LocalEngine {
    /// Evicts until memory is within the limit and all requests are granted, or nothing more can be evicted.
    fn evict(&self) {
        if self.0.is_evicting.replace(true) {
            return;
        }
        let me = self.clone();
        task::spawn(async move {
            while let Some(delay) = me.evict_slice() {
                match delay {
                    Duration::ZERO => tokio::task::yield_now().await,
                    delay => tokio::time::sleep(delay).await,
                }
            }
            me.0.is_evicting.set(false);
        });
    }

    /// Runs one slice. Returns the delay before the next, or `None` when eviction is finished.
    fn evict_slice(&self) -> Option<Duration> {
        let reservations = &self.0.shared.reservations;
        let needed = reservations.needed();
        let (progress, _) =
            self.in_batch(|engine| engine.eviction.evict_for(&mut engine.core, needed));
        match progress {
            EvictionProgress::InProgress => Some(Duration::ZERO),
            EvictionProgress::Waiting => Some(RETRY_DELAY),
            EvictionProgress::WithinLimit => {
                (needed > 0 && reservations.grant()).then_some(Duration::ZERO)
            }
            EvictionProgress::Exhausted => {
                reservations.waiting.lock().clear();
                None
            }
        }
    }
}

impl Handler<Evict> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Evict, _: &mut Context<Self>) {
        self.engine.evict();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_in_order_and_counts_held_reservations() {
        let reservations = Reservations::default();
        assert!(
            reservations.request(10).try_recv().is_err(),
            "there is no evictor yet"
        );
        let push = |bytes| {
            let (sender, receiver) = oneshot::channel();
            reservations
                .waiting
                .lock()
                .push_back(Waiter { bytes, sender });
            receiver
        };
        let (cancelled, mut first, second) = (push(5), push(10), push(20));
        drop(cancelled);
        assert_eq!(reservations.needed(), 10, "a cancelled request is skipped");
        assert!(reservations.grant());
        let reservation = first.try_recv().expect("the first request is granted");
        assert_eq!(
            reservations.needed(),
            30,
            "the first reservation is still held"
        );
        drop(reservation);
        assert_eq!(reservations.needed(), 20);
        drop(second);
        assert_eq!(reservations.needed(), 0);
        assert!(!reservations.grant());
    }
}
