//! The node's tier, and how well it keeps up.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use almandine_storage::Databases;
use almandine_storage::keyspace::tier::{Operations, Overflow, Spill, Tier};

use super::Node;

/// Writers stop waiting for a tier that has taken no value for this long.
const BUSY_TIMEOUT_MS: u64 = 10_000;
const STUCK: &str = "the tier accepts no writes";
const NOT_BUSY: u64 = u64::MAX;

/// Times are those of [`Node::uptime_ms`].
#[derive(Debug)]
pub struct NodeTier {
    pub store: Arc<Tier>,
    busy_since_ms: AtomicU64,
    is_exhausted: AtomicBool,
    /// Whether the last attempt to spill has found nothing, and no tick has passed since.
    is_in_demand: AtomicBool,
    reads: Advance,
    writes: Advance,
    /// When no key was last known to be damaged.
    intact_ms: AtomicU64,
}

/// When operations last finished, or none was pending.
#[derive(Debug, Default)]
struct Advance {
    finished: AtomicU64,
    at_ms: AtomicU64,
}

impl Advance {
    fn record(&self, operations: &Operations, now_ms: u64) {
        let (started, finished) = (operations.started.get(), operations.finished.get());
        if self.finished.swap(finished, Relaxed) != finished || finished >= started {
            self.at_ms.store(now_ms, Relaxed);
        }
    }
}

impl NodeTier {
    pub(super) fn record_progress(&self, now_ms: u64) {
        self.reads.record(&self.store.counters.reads, now_ms);
        self.writes.record(&self.store.counters.writes, now_ms);
        if !self.has_damage() {
            self.intact_ms.store(now_ms, Relaxed);
        }
        if self.store.obstacle().is_none() {
            self.busy_since_ms.store(NOT_BUSY, Relaxed);
        }
    }

    /// Returns when the tier was last known to work.
    pub(crate) fn healthy_ms(&self) -> u64 {
        self.intact_ms
            .load(Relaxed)
            .min(self.reads.at_ms.load(Relaxed))
            .min(self.writes.at_ms.load(Relaxed))
    }

    fn has_damage(&self) -> bool {
        self.store.counters.damaged.get() > 0
    }

    /// Whether memory is full of things that cannot move.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Relaxed)
    }

    pub(crate) fn forget_exhaustion(&self, dbs: &mut Databases) {
        // A large request can need more than the plenty that is free. While it waits, the search must not start over, or
        // eviction would get a turn only at the end of each.
        if self.is_in_demand.swap(false, Relaxed) {
            return;
        }
        dbs.forget_exhaustion();
        self.is_exhausted.store(false, Relaxed);
    }
}

impl Node {
    /// Returns the bytes that keys and values take in memory and in the tier, approximately and before compression. `empty_memory` is what the
    /// process had allocated before it loaded any key.
    pub fn dataset_size(&self, empty_memory: usize) -> u64 {
        let (used, exempt) = self.journal.used_and_exempt();
        let (_, backlog) = self.journal.backlog();
        let (cold, buffers) = self.tier.as_ref().map_or((0, 0), |tier| {
            (tier.store.counters.live.get(), tier.store.buffer_memory())
        });
        let saved = self.engine_limits.saved_by_compression.load(Relaxed);
        let memory = used.saturating_sub(exempt + backlog + buffers + empty_memory) as u64;
        memory.saturating_sub(self.indexes.bytes.load(Relaxed)) + cold + saved
    }

    #[must_use]
    pub fn with_tier(self, store: Option<Arc<Tier>>) -> Self {
        let tier = store.map(|store| NodeTier {
            store,
            busy_since_ms: NOT_BUSY.into(),
            is_exhausted: false.into(),
            is_in_demand: false.into(),
            reads: Advance::default(),
            writes: Advance::default(),
            intact_ms: 0.into(),
        });
        Node { tier, ..self }
    }

    pub fn has_damaged_values(&self) -> bool {
        self.tier.as_ref().is_some_and(NodeTier::has_damage)
    }

    /// Tries to spill one value. Returns `None` without a tier, or if it is stuck.
    pub(crate) fn spill(&self, dbs: &mut Databases) -> Option<Spill> {
        let tier = self.tier.as_ref()?;
        let outcome = dbs.spill(&tier.store);
        tier.is_exhausted
            .store(outcome == Spill::Exhausted, Relaxed);
        let has_found_nothing = matches!(outcome, Spill::Searching | Spill::Exhausted);
        tier.is_in_demand.store(has_found_nothing, Relaxed);
        if outcome != Spill::Busy {
            tier.busy_since_ms.store(NOT_BUSY, Relaxed);
            return Some(outcome);
        }
        let now_ms = self.uptime_ms();
        (now_ms.saturating_sub(tier.busy_since_ms.fetch_min(now_ms, Relaxed)) < BUSY_TIMEOUT_MS)
            .then_some(outcome)
    }

    /// Spills until memory is at most `slack` above `maxmemory` or no more can move, and blocks while the disk is
    /// behind. For work that cannot yield, such as loading.
    ///
    /// # Errors
    /// The tier is stuck.
    pub fn spill_blocking(&self, dbs: &mut Databases, slack: usize) -> io::Result<()> {
        let Some(tier) = &self.tier else {
            return Ok(());
        };
        tier.store.completions.wait_for(|| {
            while self.exceeds_maxmemory(&tier.store, slack) {
                match self.spill(dbs) {
                    Some(Spill::Moved | Spill::Searching) => {}
                    Some(Spill::Busy) => return None,
                    Some(Spill::Full | Spill::Exhausted) => break,
                    None => return Some(Err(io::Error::other(STUCK))),
                }
            }
            Some(Ok(()))
        })
    }

    fn exceeds_maxmemory(&self, tier: &Tier, slack: usize) -> bool {
        let limit = self.params().maxmemory as usize;
        let (used, exempt) = self.journal.used_and_exempt();
        limit > 0 && used.saturating_sub(exempt + tier.buffer_memory() + slack) > limit
    }

    /// Lets the decoder of a snapshot spill a list or stream that is larger than the free memory.
    pub fn overflow(self: &Arc<Self>) -> Overflow {
        let Some(tier) = self.tier.as_ref().map(|tier| tier.store.clone()) else {
            return Overflow::Keep;
        };
        let node = self.clone();
        Overflow::Spill(Arc::new(move || {
            if !node.exceeds_maxmemory(&tier, 0) {
                return Ok(None);
            }
            let deadline_ms = node.uptime_ms() + BUSY_TIMEOUT_MS;
            tier.completions.wait_for(|| match tier.obstacle() {
                // Only writes end by themselves. The loader deals with any other obstacle once the value is complete.
                Some(Spill::Busy) if tier.counters.writes.are_pending() => {
                    (node.uptime_ms() > deadline_ms).then(|| Err(io::Error::other(STUCK)))
                }
                obstacle => Some(Ok(obstacle.is_none().then(|| tier.clone()))),
            })
        }))
    }
}
