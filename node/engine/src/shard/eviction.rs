//! Evicts keys to enforce `maxmemory`.
//!
//! - A command that may allocate first evicts about as much as it adds, so it never increases the excess.
//! - `ShardActor` evicts in time slices between requests until no excess is left, for example after CONFIG SET or large
//!   replies.
//! - A connection that is receiving a large argument waits until all of it fits.
//!
//! Evicted memory is not always freed immediately: the lazy-free thread may still hold it, and a snapshot retains keys
//! that it has not saved. Eviction then pauses, and commands that would add to the excess wait for a limited time.

use std::time::Duration;

use almandine_catalog::events::Class;
use almandine_catalog::params::{Params, Policy};
use almandine_storage::Kind;

use super::Shard;
use super::victim_pool::VictimPool;
use crate::journal::changes::Effects;
use crate::process::memory;
use crate::stats::latency;

/// Number of unsaved keys to skip during a snapshot before eviction waits for it.
const PASSED_OVER: usize = 16;
/// Memory that a request may need beyond its arguments: the key's entry and its position in the table.
const BESIDE: usize = 256;
/// `maxmemory` divided by this is the excess tolerated while memory is about to be freed.
const TOLERANCE: usize = 128;
/// `maxmemory` divided by this is the excess tolerated when BLESS protects keys from eviction.
const FOR_KEPT: usize = 4;
/// `maxmemory` divided by this is the excess at which background eviction starts.
const MUCH: usize = 1024;
/// The most that is evicted for one request. A larger request has already waited for memory while it was read.
const AT_ONCE: usize = 256 << 10;
/// How long to wait for memory to be freed. If usage has not dropped by then, eviction stops waiting.
const PATIENCE_MS: i64 = 500;
/// With a smaller buffer, a snapshot would stall between two parts.
const SNAPSHOT_LEAST: usize = 256 << 10;
/// Evicted values with more elements go to the lazy-free thread. The threshold is high because eviction pauses while
/// that thread works.
const DROPPED_HERE: usize = 4096;

/// Returns how many bytes a snapshot may buffer: `max_bytes`, capped at a small fraction of `maxmemory`.
pub fn room_for_snapshot(most: usize, params: &Params) -> usize {
    match params.maxmemory as usize {
        0 => most,
        limit => most.min((limit / TOLERANCE).max(SNAPSHOT_LEAST)),
    }
}

/// Eviction state that persists between calls.
#[derive(Debug, Default)]
pub struct Eviction {
    victims: VictimPool,
    /// While waiting for memory to be freed: the lowest usage so far, and when it was seen.
    awaited: Option<(usize, i64)>,
    /// Whether background eviction should start.
    is_behind: bool,
    /// Whether the current request must wait until memory is freed.
    pub(super) holds_request: bool,
}

/// The result of an eviction attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionProgress {
    /// Memory usage is within the limit.
    Room,
    /// More keys must be evicted.
    Some,
    /// Memory is about to be freed, or eviction is paused. Retry later.
    Soon,
    /// No key can be evicted.
    Nothing,
}

/// A key to evict, or why there is none.
enum Choice {
    Key(usize, Vec<u8>),
    Unsaved,
    Nobody,
}

impl Shard {
    /// Returns the bytes above `maxmemory` if `more` were allocated. As in Redis, replication and AOF buffers do not
    /// count. Neither do client buffers above `maxmemory-clients`: they are freed by closing clients, not by evicting
    /// keys.
    fn excess_with(&self, more: usize) -> usize {
        let limit = self.params.maxmemory as usize;
        if limit == 0 || !self.keeps_limit() {
            return 0;
        }
        if memory::used() + more <= limit {
            return 0;
        }
        // Other threads free and allocate client buffers while `used` is read.
        let clients = self.client_excess();
        let (used, exempt) = self.node.journal.used_and_exempt();
        let effects = self.changes.effects.as_ref().map_or(0, Effects::uncharged);
        let exempt = exempt + effects + clients.max(self.client_excess());
        (used + more).saturating_sub(limit).saturating_sub(exempt)
    }

    /// Returns the bytes above `maxmemory`.
    pub(super) fn excess(&self) -> usize {
        self.excess_with(0)
    }

    /// Whether eviction waits for memory that a snapshot or lazy freeing still holds.
    pub fn eviction_waits(&self) -> bool {
        self.eviction.awaited.is_some()
    }

    fn keeps_limit(&self) -> bool {
        self.is_serving() && !(self.role.is_replica() && self.params.replica_ignore_maxmemory)
    }

    /// Returns whether memory usage exceeds the limit, and requests background eviction if the excess is large.
    pub(super) fn note_excess(&mut self) -> bool {
        let excess = self.excess();
        self.stats.note_excess(excess > 0, self.now_ms);
        let is_much = excess > self.params.maxmemory as usize / MUCH;
        self.eviction.is_behind |= is_much && self.params.maxmemory_policy != Policy::NoEviction;
        if excess == 0 {
            self.eviction.awaited = None;
        }
        excess > 0
    }

    /// Returns and clears the request to call [`Shard::evict_for`].
    #[inline]
    pub fn takes_order_to_evict(&mut self) -> bool {
        std::mem::take(&mut self.eviction.is_behind)
    }

    /// Evicts until usage is within the limit, or as much has been freed as a request of `bytes` may allocate.
    pub(super) fn make_room_for(&mut self, bytes: impl FnOnce() -> usize) -> EvictionProgress {
        if !self.note_excess() {
            return EvictionProgress::Room;
        }
        let most = (2 * bytes() + BESIDE).min(AT_ONCE) as isize;
        let start = memory::used_here();
        let mut made = self.evict(0, |_| start - memory::used_here() < most);
        if made == EvictionProgress::Nothing && self.has_room_for_kept() {
            made = EvictionProgress::Room;
        }
        if made == EvictionProgress::Soon {
            let tolerated = self.params.maxmemory as usize / TOLERANCE;
            self.eviction.holds_request = self.excess() > tolerated;
        }
        made
    }

    /// Whether the excess is tolerated because of keys protected by BLESS, as in Redis.
    fn has_room_for_kept(&self) -> bool {
        self.params.maxmemory_policy != Policy::NoEviction
            && self.excess() <= self.params.maxmemory as usize / FOR_KEPT
            && self.dbs.iter().any(|db| db.kept() > 0)
    }

    /// Evicts for up to about `budget`, until `bytes` more fit below the limit.
    pub fn evict_for(&mut self, budget: Duration, bytes: usize) -> EvictionProgress {
        if self.is_busy() {
            return EvictionProgress::Soon;
        }
        let began = self.stats.now();
        self.evict(bytes, |shard| {
            shard.stats.now().saturating_duration_since(began) < budget
        })
    }

    /// Evicts until `bytes` more fit or `should_continue` returns false.
    fn evict(&mut self, bytes: usize, goes_on: impl Fn(&Shard) -> bool) -> EvictionProgress {
        let began = self.stats.now();
        let made = loop {
            let made = self.evict_one(bytes);
            if made != EvictionProgress::Some || !goes_on(self) {
                break made;
            }
        };
        let took = self.stats.now().saturating_duration_since(began);
        self.stats
            .latency
            .watch(latency::EVICTION_CYCLE, took, self.now_ms);
        made
    }

    fn evict_one(&mut self, bytes: usize) -> EvictionProgress {
        if self.excess_with(bytes) == 0 {
            return EvictionProgress::Room;
        }
        if self.node.pause.holds_expiry(self.now_ms) {
            return EvictionProgress::Soon;
        }
        if self.node.lazyfree.counts().0 > 0 && self.await_memory() == EvictionProgress::Soon {
            return EvictionProgress::Soon;
        }
        let (db, key) = match self.choose_victim() {
            Choice::Key(db, key) => (db, key),
            Choice::Unsaved => return self.await_memory(),
            Choice::Nobody => return EvictionProgress::Nothing,
        };
        self.eviction.awaited = None;
        if self.evict_key(db, &key) {
            self.stats.keyspace.evicted += 1;
            self.changes.removed(db, &key, Class::EVICTED, "evicted");
            self.tell();
        }
        EvictionProgress::Some
    }

    /// Returns `Waiting` unless usage has not dropped for [`FREE_TIMEOUT_MS`].
    fn await_memory(&mut self) -> EvictionProgress {
        let used = memory::used();
        match self.eviction.awaited {
            Some((least, since_ms)) if used >= least => match self.now_ms - since_ms {
                ..=PATIENCE_MS => EvictionProgress::Soon,
                _ => EvictionProgress::Nothing,
            },
            _ => {
                self.eviction.awaited = Some((used, self.now_ms));
                EvictionProgress::Soon
            }
        }
    }

    /// Deletes a key. Returns false if it no longer exists.
    fn evict_key(&mut self, db: usize, key: &[u8]) -> bool {
        let began = self.stats.now();
        let keys = &mut self.dbs[db];
        let was_there =
            if !self.params.lazyfree_lazy_eviction || keys.kind(key) == Some(Kind::String) {
                keys.delete(key)
            } else {
                let value = keys.remove(key);
                let was_there = value.is_some();
                if let Some(long) = value.filter(|value| value.len() > DROPPED_HERE) {
                    self.node.lazyfree.discard(long, 1);
                }
                was_there
            };
        let took = self.stats.now().saturating_duration_since(began);
        self.stats
            .latency
            .watch(latency::EVICTION_DEL, took, self.now_ms);
        was_there
    }

    /// Picks a key to evict. Skips keys that a snapshot must save first, since they would free nothing; the snapshot
    /// saves them next.
    fn choose_victim(&mut self) -> Choice {
        for _ in 0..PASSED_OVER {
            match self
                .eviction
                .victims
                .next(&mut self.dbs, &mut self.rng, &self.params)
            {
                None => return Choice::Nobody,
                Some((db, key)) if self.is_saving() && self.dbs[db].must_wait(&key) => {}
                Some((db, key)) => return Choice::Key(db, key),
            }
        }
        Choice::Unsaved
    }
}
