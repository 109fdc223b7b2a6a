//! Background eviction, and memory reservations for large requests under `maxmemory`.
//!
//! ```text
//!   ConnectionActor ── needs memory for a large argument ──▶ Reservations ──▶ evict in slices ──▶ Reservation: reading resumes
//!   Shard ── memory exceeds the limit ───────────────────────────┘
//! ```

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use actix::{Context, Handler, Message, Recipient};
use almandine_catalog::params::{Params, Policy};
use almandine_engine::process::memory;
use almandine_engine::process::moment::Moment;
use almandine_engine::shard::eviction::EvictionProgress;
use tokio::sync::oneshot;

use super::ShardActor;
use super::handle::LocalShard;

/// The minimum and maximum duration of an eviction slice.
const SLICE: (Duration, Duration) = (Duration::from_micros(500), Duration::from_millis(10));
/// A slice lasts this many times as long as the requests before it, so that eviction keeps up on a busy thread.
const SHARE: u32 = 4;
/// The retry delay while memory is about to be freed.
const SOON: Duration = Duration::from_millis(1);

/// The queue of connections that are waiting for memory.
#[derive(Debug, Default)]
pub struct Room {
    waiting: Mutex<VecDeque<Waiting>>,
    /// Bytes that are reserved but not yet allocated.
    promised: Arc<AtomicUsize>,
    /// The first shard. Set once startup is complete.
    pub evictor: OnceLock<Recipient<Evict>>,
}

/// A connection's request for memory.
#[derive(Debug)]
struct Waiting {
    bytes: usize,
    tell: oneshot::Sender<Reservation>,
}

/// Keeps its bytes from being reserved again until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    bytes: usize,
    promised: Arc<AtomicUsize>,
}

/// Starts eviction because memory exceeds the limit or a connection needs some. Sent by shards and connections.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Evict;

impl Drop for Reservation {
    fn drop(&mut self) {
        self.promised.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Room {
    /// Returns whether `bytes` do not fit under `maxmemory` now, but could after eviction.
    pub fn lacks(&self, bytes: usize, params: &Params) -> bool {
        let limit = params.maxmemory as usize;
        limit > 0
            && bytes < limit
            && params.maxmemory_policy != Policy::NoEviction
            && memory::used() + bytes + self.promised.load(Ordering::Relaxed) > limit
    }

    /// Requests a reservation. The channel closes without one if nothing can be evicted.
    pub fn request(&self, bytes: usize) -> oneshot::Receiver<Reservation> {
        let (tell, told) = oneshot::channel();
        self.waiting().push_back(Waiting { bytes, tell });
        self.call_evictor();
        told
    }

    /// Starts eviction, or fails all requests if there is no evictor yet.
    pub fn call_evictor(&self) {
        match self.evictor.get() {
            Some(evictor) => evictor.do_send(Evict),
            None => self.waiting().clear(),
        }
    }

    /// Returns the free bytes that the oldest request needs, or 0 if there is none.
    fn wanted(&self) -> usize {
        let mut waiting = self.waiting();
        while waiting.front().is_some_and(|first| first.tell.is_closed()) {
            waiting.pop_front();
        }
        let first = waiting.front().map(|first| first.bytes);
        first.map_or(0, |bytes| bytes + self.promised.load(Ordering::Relaxed))
    }

    /// Grants the oldest request once [`Reservations::needed`] bytes are free. Returns `false` if there is none.
    fn promise(&self) -> bool {
        let Some(Waiting { bytes, tell }) = self.waiting().pop_front() else {
            return false;
        };
        self.promised.fetch_add(bytes, Ordering::Relaxed);
        let promised = self.promised.clone();
        // If the connection has closed, the reservation is released here.
        let _ = tell.send(Reservation { bytes, promised });
        true
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LocalShard {
    /// Evicts until memory is within the limit and all requests are granted, or nothing more can be evicted.
    fn evict(&self) {
        if self.0.is_evicting.replace(true) {
            return;
        }
        let me = self.clone();
        actix_rt::spawn(async move {
            let mut budget = SLICE.0;
            while let Some(pause) = me.evict_slice(budget) {
                let ended = Instant::now();
                match pause {
                    Duration::ZERO => tokio::task::yield_now().await,
                    pause => tokio::time::sleep(pause).await,
                }
                budget = (SHARE * ended.elapsed()).clamp(SLICE.0, SLICE.1);
            }
            me.0.is_evicting.set(false);
        });
    }

    /// Runs one slice. Returns the delay before the next, or `None` when eviction is finished.
    fn evict_slice(&self, budget: Duration) -> Option<Duration> {
        let room = &self.0.shared.room;
        let wanted = room.wanted();
        let (made, _) = self.with(|shard| {
            shard.begin(Moment::now());
            shard.evict_for(budget, wanted)
        });
        match made {
            EvictionProgress::Some => Some(Duration::ZERO),
            EvictionProgress::Soon => Some(SOON),
            EvictionProgress::Room => (wanted > 0 && room.promise()).then_some(Duration::ZERO),
            EvictionProgress::Nothing => {
                room.waiting().clear();
                None
            }
        }
    }
}

impl Handler<Evict> for ShardActor {
    type Result = ();

    fn handle(&mut self, _: Evict, _: &mut Context<Self>) {
        self.shard.evict();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_promised_in_turn_and_counts_until_it_is_taken() {
        let room = Room::default();
        assert!(room.request(10).try_recv().is_err(), "nobody evicts yet");
        let push = |bytes| {
            let (tell, told) = oneshot::channel();
            room.waiting().push_back(Waiting { bytes, tell });
            told
        };
        let (gone, mut first, second) = (push(5), push(10), push(20));
        drop(gone);
        assert_eq!(room.wanted(), 10, "the one who is gone wants nothing");
        assert!(room.promise());
        let promise = first.try_recv().expect("it was told");
        assert_eq!(room.wanted(), 30, "the first has not taken it yet");
        drop(promise);
        assert_eq!(room.wanted(), 20);
        drop(second);
        assert_eq!(room.wanted(), 0);
        assert!(!room.promise());
    }
}
