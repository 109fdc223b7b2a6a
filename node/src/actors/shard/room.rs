//! Memory below `maxmemory` for those who wait for it, made beside the requests.
//!
//! ```text
//!   ConnectionActor ── a long argument is on its way ──▶ Room ──▶ evicted slice by slice ──▶ Promise: it is read on
//!   Shard ── there is an excess ──────────────────────────┘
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

/// How long keys are evicted before requests get their turn, at least and at most.
const SLICE: (Duration, Duration) = (Duration::from_micros(500), Duration::from_millis(10));
/// Between these, so many times as long as the requests before have taken: the limit holds soon, however busy the thread is.
const SHARE: u32 = 4;
/// How soon it is looked again whether memory has become free that was about to.
const SOON: Duration = Duration::from_millis(1);

/// See the module.
#[derive(Debug, Default)]
pub struct Room {
    waiting: Mutex<VecDeque<Waiting>>,
    /// Bytes that were promised and are not allocated yet.
    promised: Arc<AtomicUsize>,
    /// The first shard; set once the tree stands.
    pub evictor: OnceLock<Recipient<Evict>>,
}

/// A connection that waits.
#[derive(Debug)]
struct Waiting {
    bytes: usize,
    tell: oneshot::Sender<Reservation>,
}

/// Nobody else gets these bytes as long as this is held.
#[derive(Debug)]
pub struct Reservation {
    bytes: usize,
    promised: Arc<AtomicUsize>,
}

/// Memory is above its limit, or somebody waits for some. Sent by the shard itself and by connections.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Evict;

impl Drop for Reservation {
    fn drop(&mut self) {
        self.promised.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Room {
    /// Whether so many bytes are too many for now, but not for ever.
    pub fn lacks(&self, bytes: usize, params: &Params) -> bool {
        let limit = params.maxmemory as usize;
        limit > 0
            && bytes < limit
            && params.maxmemory_policy != Policy::NoEviction
            && memory::used() + bytes + self.promised.load(Ordering::Relaxed) > limit
    }

    /// Waits for so many bytes. Without an answer there is no use in waiting: nothing may be evicted.
    pub fn request(&self, bytes: usize) -> oneshot::Receiver<Reservation> {
        let (tell, told) = oneshot::channel();
        self.waiting().push_back(Waiting { bytes, tell });
        self.call_evictor();
        told
    }

    /// Has memory made that is needed.
    pub fn call_evictor(&self) {
        match self.evictor.get() {
            Some(evictor) => evictor.do_send(Evict),
            None => self.waiting().clear(),
        }
    }

    /// What must be free for the one who waits for longest; 0 = nobody does.
    fn wanted(&self) -> usize {
        let mut waiting = self.waiting();
        while waiting.front().is_some_and(|first| first.tell.is_closed()) {
            waiting.pop_front();
        }
        let first = waiting.front().map(|first| first.bytes);
        first.map_or(0, |bytes| bytes + self.promised.load(Ordering::Relaxed))
    }

    /// What [`Room::wanted`] says is free. False if nobody waits.
    fn promise(&self) -> bool {
        let Some(Waiting { bytes, tell }) = self.waiting().pop_front() else {
            return false;
        };
        self.promised.fetch_add(bytes, Ordering::Relaxed);
        let promised = self.promised.clone();
        // Whoever is gone drops it.
        let _ = tell.send(Reservation { bytes, promised });
        true
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LocalShard {
    /// Evicts until nothing is above the limit and nobody waits for memory, or nothing more may be evicted.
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

    /// Returns how long to wait until the next slice; none if there is none.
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
