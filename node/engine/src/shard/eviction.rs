//! Room for new data where `maxmemory` is exceeded.
//!
//! ```text
//!   a command that needs memory   evicts about as much as it brings before it runs: the excess never grows by it
//!   ShardActor, beside requests   evicts slice by slice until there is no excess: after CONFIG SET, long replies
//!   a long argument on its way    waits until there is room for all of it          (actors/shard/room.rs)
//! ```
//! What is evicted is not always free at once: the thread that drops long values may be at it, and a snapshot keeps what it has
//! not saved. Then nothing more is evicted for it, and who would add to the excess waits, but not for long.

use std::time::Duration;

use almandine_catalog::events::Class;
use almandine_catalog::params::{Params, Policy};
use almandine_storage::Kind;

use super::Shard;
use super::victim_pool::VictimPool;
use crate::journal::changes::Effects;
use crate::process::memory;
use crate::stats::latency;

/// Keys that a snapshot has not saved and that are passed over before it is waited for.
const PASSED_OVER: usize = 16;
/// What a request may bring beside its own bytes: the entry of a key, its place in the table.
const BESIDE: usize = 256;
/// The part of the limit by which it may be exceeded while memory is about to be free.
const TOLERANCE: usize = 128;
/// The part of it by which it may be exceeded where keys are kept that a policy would evict.
const FOR_KEPT: usize = 4;
/// The part of it beyond which the excess is not left to the next request that needs memory.
const MUCH: usize = 1024;
/// What is evicted for one request, at most, bytes: a longer one has waited for room when it was read.
const AT_ONCE: usize = 256 << 10;
/// How long it is waited for memory that is about to be free. When none has become free since, there is none.
const PATIENCE_MS: i64 = 500;
/// With less under way a snapshot would stand still between two parts of it, bytes.
const SNAPSHOT_LEAST: usize = 256 << 10;
/// Elements above which an evicted value is left to the thread that drops such things. Nothing is evicted while it is at it, so it
/// must be worth while.
const DROPPED_HERE: usize = 4096;

/// Bytes of a snapshot that may be under way: `most`, but only a small part of what `maxmemory` permits.
pub fn room_for_snapshot(most: usize, params: &Params) -> usize {
    match params.maxmemory as usize {
        0 => most,
        limit => most.min((limit / TOLERANCE).max(SNAPSHOT_LEAST)),
    }
}

/// What eviction remembers between two turns.
#[derive(Debug, Default)]
pub struct Eviction {
    victims: VictimPool,
    /// While memory is about to be free: the least that was in use, and since when.
    awaited: Option<(usize, i64)>,
    /// Whether more is to be evicted beside the requests.
    is_behind: bool,
    /// Whether the running request waits until memory is free.
    pub(super) holds_request: bool,
}

/// How far eviction has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionProgress {
    /// Nothing is above the limit.
    Room,
    /// There is more to be evicted.
    Some,
    /// What was evicted is about to be free.
    Soon,
    /// Nothing may be evicted.
    Nothing,
}

/// A key to evict, or why there is none.
enum Choice {
    Key(usize, Vec<u8>),
    Unsaved,
    Nobody,
}

impl Shard {
    /// Bytes above `maxmemory` if `more` came. As in Redis, what waits for replicas and for the append-only file does not count.
    /// Client buffers above `maxmemory-clients` do not count either: they are freed by closing clients, not by evicting keys.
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

    /// Bytes above `maxmemory`.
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

    /// Looks whether memory is above its limit. If it is by much, somebody shall evict beside the requests.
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

    /// Whether [`Shard::evict_for`] is to be called; says so once.
    #[inline]
    pub fn takes_order_to_evict(&mut self) -> bool {
        std::mem::take(&mut self.eviction.is_behind)
    }

    /// Makes room for a request of so many bytes, or at least for as much as it may bring.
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

    /// As in Redis, keys that BLESS keeps may be more than there is room for.
    fn has_room_for_kept(&self) -> bool {
        self.params.maxmemory_policy != Policy::NoEviction
            && self.excess() <= self.params.maxmemory as usize / FOR_KEPT
            && self.dbs.iter().any(|db| db.kept() > 0)
    }

    /// Evicts for about as long as `budget`, until so many bytes are free below the limit.
    pub fn evict_for(&mut self, budget: Duration, bytes: usize) -> EvictionProgress {
        if self.is_busy() {
            return EvictionProgress::Soon;
        }
        let began = self.stats.now();
        self.evict(bytes, |shard| {
            shard.stats.now().saturating_duration_since(began) < budget
        })
    }

    /// Evicts as long as `goes_on` says.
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

    /// Memory is about to be free, unless none has become so for long.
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

    /// False if it is gone already.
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

    /// A key that a snapshot would have to save first frees nothing: it is saved next, and goes later.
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
