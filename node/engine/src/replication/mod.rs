//! Replication state shared by all threads: the node's role, its primary and its replicas. The links themselves are
//! actors.
//!
//! ```text
//!   REPLICAOF ──▶ Replication ──role_changed──▶ ReplicationActor ── links
//!                     ▲  │                                             │
//!                     │  └─ is_replica, good replicas ──▶ shards       │
//!                     └───────────── progress ─────────────────────────┘
//! ```
//! Architecture invariant: no socket here. The role changes only on the shard's thread, so a batch never sees half a
//! change. Each change increments the role epoch, which invalidates links started for an earlier role.

mod awaited;
mod copy_end;
mod failover;
mod grace;
mod replica;
mod upstream;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use almandine_cluster::id::NodeId;
use almandine_protocol::Limits;

pub use copy_end::CopyEnd;
pub use failover::{Failover, Plan, Step};
pub use grace::{Grace, Tick};
pub use replica::{Announced, Attachment, Replica, ReplicaState, Start};
pub use upstream::{LinkState, Obstacle, Upstream};

/// Parser limits for the replication stream. A replica must accept whatever its primary sends.
pub const STREAM_LIMITS: Limits = Limits {
    bulk: u32::MAX as u64,
    arguments: i32::MAX as usize,
    line: 64 << 10,
    batch: 8192,
    is_unauthenticated: false,
};

/// How long a replica that has disconnected is expected back.
const RETURN_TIME: Duration = Duration::from_secs(600);

/// The node's role, its primary and its replicas.
#[derive(Debug, Default)]
pub struct Replication {
    is_replica: AtomicBool,
    is_connected: AtomicBool,
    is_emptied: AtomicBool,
    /// Incremented on every role change.
    changes: AtomicU64,
    upstream: Mutex<Option<Upstream>>,
    replicas: Mutex<BTreeMap<u64, Arc<Replica>>>,
    count: AtomicUsize,
    /// Whether a replica is attached, or was recently.
    is_heard: AtomicBool,
    good: AtomicUsize,
    /// The replicas that replies wait for.
    awaited: Mutex<BTreeSet<NodeId>>,
    /// Number of clients in WAIT or WAITAOF.
    waiting: AtomicUsize,
    failover: Mutex<Failover>,
    is_failing_over: AtomicBool,
    /// When a replica last disconnected, or this node was promoted.
    departed: Mutex<Option<Instant>>,
    /// Extra time for replicas after a slow write.
    pub grace: Grace,
    /// INFO stats.
    pub counters: Counters,
}

/// Resync and traffic counters.
#[derive(Debug, Default)]
pub struct Counters {
    /// `sync_full`
    pub full: AtomicU64,
    /// `sync_partial_ok`
    pub partial: AtomicU64,
    /// `sync_partial_err`
    pub refused: AtomicU64,
    /// Commands from the primary that returned an error.
    pub unexpected: AtomicU64,
    /// Bytes received from the primary.
    pub received: AtomicU64,
    /// Bytes sent to replicas.
    pub sent: AtomicU64,
}

/// A snapshot of the role that stays constant during a batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    pub is_replica: bool,
    /// Whether the node is a replica whose link to the primary is down.
    pub is_cut_off: bool,
}

impl Replication {
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Ordering::Acquire)
    }

    #[inline]
    pub fn standing(&self) -> Standing {
        let is_replica = self.is_replica();
        Standing {
            is_replica,
            is_cut_off: is_replica && !self.is_connected.load(Ordering::Acquire),
        }
    }

    /// Makes the node a replica of `host:port`.
    pub fn follow(&self, host: &str, port: u16, now_ms: i64) {
        let mut upstream = self.upstream();
        *upstream = Some(Upstream::new(host, port, now_ms));
        self.changed(true);
    }

    /// Makes the node a primary. Returns `false` if it already was one.
    pub fn lead(&self) -> bool {
        let mut upstream = self.upstream();
        let was_replica = upstream.take().is_some();
        if was_replica {
            self.changed(false);
            *lock(&self.departed) = Some(Instant::now());
        }
        was_replica
    }

    fn changed(&self, is_replica: bool) {
        self.is_connected.store(false, Ordering::Release);
        self.is_replica.store(is_replica, Ordering::Release);
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns whether the keys were flushed for a full resync that has not completed. The files and replicas still
    /// have the old keys.
    pub fn is_emptied(&self) -> bool {
        self.is_emptied.load(Ordering::Acquire)
    }

    /// Sets [`Replication::is_emptied`] and returns the old value. Call only on the shard's thread.
    pub fn set_emptied(&self, is_emptied: bool) -> bool {
        self.is_emptied.swap(is_emptied, Ordering::AcqRel)
    }

    /// Returns the number of role changes so far.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Locks the state of the link to the primary, which is `None` on a primary.
    pub fn upstream(&self) -> MutexGuard<'_, Option<Upstream>> {
        lock(&self.upstream)
    }

    /// Updates the link state, unless the link belongs to an outdated `role_epoch`.
    pub fn link(&self, changes: u64, state: LinkState, now_ms: i64) {
        let mut upstream = self.upstream();
        let Some(upstream) = upstream.as_mut().filter(|_| self.changes() == changes) else {
            return;
        };
        upstream.enter(state, now_ms);
        let is_connected = state == LinkState::Connected;
        self.is_connected.store(is_connected, Ordering::Release);
    }

    /// Registers an attached replica.
    pub fn add(&self, replica: Arc<Replica>) {
        let mut replicas = lock(&self.replicas);
        replicas.insert(replica.id, replica);
        self.count.store(replicas.len(), Ordering::Release);
        self.is_heard.store(true, Ordering::Release);
    }

    /// Unregisters a replica.
    pub fn remove(&self, id: u64) {
        let mut replicas = lock(&self.replicas);
        replicas.remove(&id);
        self.count.store(replicas.len(), Ordering::Release);
        *lock(&self.departed) = Some(Instant::now());
    }

    /// Returns whether a replica or former primary may soon request a partial resync.
    pub fn expects_return(&self) -> bool {
        lock(&self.departed).is_some_and(|at| at.elapsed() < RETURN_TIME)
    }

    /// Returns whether any replica is attached.
    #[inline]
    pub fn has_replicas(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// Returns whether PUBLISH must be propagated: a replica is attached, or may reconnect for a partial resync.
    #[inline]
    pub fn is_heard(&self) -> bool {
        self.is_heard.load(Ordering::Acquire)
    }

    /// Stops expecting disconnected replicas to reconnect.
    pub fn expect_nobody(&self) {
        self.is_heard.store(self.has_replicas(), Ordering::Release);
    }

    /// All replicas, oldest first.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        lock(&self.replicas).values().cloned().collect()
    }

    /// Counts the replicas that have acknowledged `offset`, or have fsynced it to their AOF if `on_disk`.
    pub fn count_acknowledged(&self, offset: u64, on_disk: bool) -> usize {
        let replicas = lock(&self.replicas);
        let has = |replica: &&Arc<Replica>| replica.has(offset, on_disk);
        replicas.values().filter(has).count()
    }

    /// Counts the replicas whose lag is at most `max_lag_s` and caches the result.
    pub fn count_good(&self, max_lag_s: u32, now_ms: i64) -> usize {
        let replicas = lock(&self.replicas);
        let is_good = |replica: &&Arc<Replica>| replica.is_good(max_lag_s, now_ms);
        let good = replicas.values().filter(is_good).count();
        self.good.store(good, Ordering::Release);
        good
    }

    /// Returns the last result of [`Replication::count_good`].
    #[inline]
    pub fn good(&self) -> usize {
        self.good.load(Ordering::Acquire)
    }

    /// Whether clients wait for acknowledgements.
    pub fn is_awaited(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0
    }

    /// Sets the number of clients that wait for acknowledgements.
    pub fn set_waiting(&self, count: usize) {
        self.waiting.store(count, Ordering::Release);
    }

    /// Returns the state of the replica at `host:port`, if any.
    pub fn find(&self, host: &str, port: u16) -> Option<ReplicaState> {
        failover::find(&self.replicas(), host, port)
    }

    /// Returns the state of FAILOVER.
    pub fn failover(&self) -> Failover {
        lock(&self.failover).clone()
    }

    /// Sets the FAILOVER state and returns the old one. Call only on the shard's thread.
    pub fn set_failover(&self, failover: Failover) -> Failover {
        let is_on = failover != Failover::None;
        self.is_failing_over.store(is_on, Ordering::Release);
        std::mem::replace(&mut lock(&self.failover), failover)
    }

    /// Returns whether a FAILOVER is in progress, during which the stream must not grow and no replica may attach.
    pub fn is_failing_over(&self) -> bool {
        self.is_failing_over.load(Ordering::Acquire)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every update is a single assignment, so poisoning is harmless.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_of_an_earlier_role_is_not_heard() {
        let replication = Replication::default();
        replication.follow("a", 1, 0);
        let first = replication.changes();
        replication.link(first, LinkState::Connected, 10);
        assert_eq!(
            replication.standing(),
            Standing {
                is_replica: true,
                is_cut_off: false
            }
        );
        replication.follow("b", 2, 20);
        replication.link(first, LinkState::Connected, 30);
        assert!(replication.standing().is_cut_off);
        assert!(replication.lead() && !replication.lead());
        assert_eq!(replication.standing(), Standing::default());
    }

    #[test]
    fn replicas_count_by_what_they_have_acknowledged() {
        let replication = Replication::default();
        for id in [1, 2] {
            replication.add(Arc::new(Replica::new(id, "127.0.0.1".into(), 0, None)));
        }
        assert_eq!(replication.count_acknowledged(0, false), 0, "not online");
        for replica in replication.replicas() {
            replica.enter(ReplicaState::Online);
            replica.acknowledge(100 * replica.id, Some(50), 1000);
        }
        assert_eq!(replication.count_acknowledged(100, false), 2);
        assert_eq!(replication.count_acknowledged(101, false), 1);
        assert_eq!(replication.count_acknowledged(51, true), 0);
        assert_eq!(replication.count_good(10, 11_000), 2);
        assert_eq!(replication.count_good(10, 12_000), 0);
        replication.remove(1);
        replication.remove(2);
        assert!(!replication.has_replicas());
    }
}
