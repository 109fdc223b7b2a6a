//! The node's role, its primary and its replicas. The command thread, which runs the engine and all links, owns this
//! state and publishes it to the other threads.
//!
//! ```text
//!   REPLICAOF ──▶ Replication ──role_changed──▶ ReplicationActor ── links
//!                     ▲  │                                             │
//!                     │  └─ is_replica, good replicas ──▶ commands     │
//!                     └───────────── progress ─────────────────────────┘
//! ```
//! Architecture invariant: no socket here. The role changes only on the command thread, so a batch never sees half a
//! change. Each change increments the role epoch, which invalidates links started for an earlier role.
//! The times of links and of FAILOVER are [`steady_ms`](almandine_resources::moment::steady_ms).

mod failover;
mod grace;
mod rdb_framing;
mod replica;
mod required_acks;
pub mod requirements;
mod upstream;
pub mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use almandine_cluster::id::NodeId;
use almandine_cluster::replication_ids::Id;
use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use almandine_resources::progress::Progress;
use almandine_resources::published::Published;

pub use failover::{Failover, Plan, Step};
pub use grace::{AckGracePeriod, Tick};
pub use rdb_framing::RdbFraming;
pub use replica::{
    KeyCountStatus, RdbContents, Reader, ReplconfOptions, Replica, ReplicaState, SyncKind,
    SyncRequest,
};
pub use upstream::{Incompatibility, LinkState, SourceGroup, Upstream};

/// How long a replica that has disconnected is expected back.
const RECONNECT_WINDOW: Duration = Duration::from_secs(600);

/// The node's role, its primary and its replicas.
#[derive(Debug, Default)]
pub struct Replication {
    state: Published<State>,
    // Copies of the parts of `state` that every batch reads.
    is_replica: AtomicBool,
    is_connected: AtomicBool,
    count: AtomicUsize,
    /// Whether the link to the current primary has ever been up.
    has_synced: AtomicBool,
    /// Incremented on every role change.
    role_epoch: AtomicU64,
    /// Whether a replica is attached, or was recently.
    has_recent_replicas: AtomicBool,
    has_had_foreign_replica: AtomicBool,
    good_replicas: AtomicUsize,
    /// Number of clients in WAIT or WAITAOF.
    ack_waiters: AtomicUsize,
    /// The replicas that replies wait for. The failure detector sets them, and cannot wait for a busy command thread.
    /// The lock keeps an acknowledgement from being confirmed against a set that has been replaced.
    awaited: Mutex<BTreeSet<NodeId>>,
    pub progress: LinkProgress,
    /// Extra time for replicas after a slow write.
    pub grace: AckGracePeriod,
    /// How this replica compares with its primary.
    pub verification: verification::Verification,
    /// An ID under which a standby's source has resumed an older state. It outlasts the link, because the source's
    /// replicas inherit that state.
    pub reused_id: Mutex<Option<Id>>,
    /// INFO stats.
    pub counters: Counters,
}

#[derive(Debug, Clone, Default)]
struct State {
    upstream: Option<Upstream>,
    replicas: BTreeMap<u64, Arc<Replica>>,
    failover: Failover,
    is_flushed_for_resync: bool,
    /// When a replica last disconnected, or this node was promoted.
    last_disconnect: Option<Instant>,
    /// The address that REPLICAOF or FAILOVER has named, until the node has synced or takes another role. It is
    /// deliberately neither persisted nor replicated: after a restart or a failover, the server at that address may no
    /// longer have the data that the operator meant.
    consent: Option<(String, u16)>,
    source_group: Option<SourceGroup>,
    has_lost_copy: bool,
}

/// The fields of [`Upstream`] that change too often to publish a snapshot each time.
#[derive(Debug, Default)]
pub struct LinkProgress {
    pub last_io_ms: AtomicI64,
    pub snapshot_bytes: AtomicU64,
    /// Set by the thread that loads a full resync.
    pub keys: ArcSwapOption<Progress>,
}

impl LinkProgress {
    fn reset_transfer(&self) {
        self.snapshot_bytes.store(0, Ordering::Relaxed);
        self.keys.store(None);
    }
}

/// Resync and traffic counters.
#[derive(Debug, Default)]
pub struct Counters {
    /// `sync_full`
    pub full: AtomicU64,
    /// `sync_partial_ok`
    pub partial: AtomicU64,
    /// `sync_partial_err`
    pub partial_errors: AtomicU64,
    /// Commands from the primary that returned an error.
    pub unexpected_errors: AtomicU64,
    /// Bytes received from the primary.
    pub received: AtomicU64,
    /// Bytes sent to replicas.
    pub sent: AtomicU64,
}

/// A snapshot of the role that stays constant during a batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoleStatus {
    pub is_replica: bool,
    /// Whether the node is a replica whose link to the primary is down.
    pub is_link_down: bool,
}

impl Replication {
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Ordering::Acquire)
    }

    #[inline]
    pub fn role_status(&self) -> RoleStatus {
        let is_replica = self.is_replica();
        RoleStatus {
            is_replica,
            is_link_down: is_replica && !self.is_linked(),
        }
    }

    /// Whether this node is a replica that receives the live stream.
    #[inline]
    pub fn is_linked(&self) -> bool {
        self.is_connected.load(Ordering::Acquire)
    }

    /// Whether this replica has received the live stream of its current primary at some time since it started.
    pub fn has_synced(&self) -> bool {
        self.has_synced.load(Ordering::Acquire)
    }

    /// Makes the node a replica of `host:port`.
    pub fn become_replica(&self, host: &str, port: u16, now_ms: i64) {
        self.progress.reset_transfer();
        self.progress.last_io_ms.store(now_ms, Ordering::Relaxed);
        self.state.update(|state| {
            let new = state.upstream.insert(Upstream::new(host, port, now_ms));
            state
                .consent
                .take_if(|(host, port)| !new.is_at(host, *port));
            self.set_role(true);
        });
    }

    /// Makes the node a primary. Returns `false` if it already was one.
    pub fn promote(&self) -> bool {
        self.state.update(|state| {
            state.consent = None;
            let was_replica = state.upstream.take().is_some();
            if was_replica {
                self.set_role(false);
                state.last_disconnect = Some(Instant::now());
            }
            was_replica
        })
    }

    /// Records an operator's permission to replace this node's data with that of one server, once.
    pub fn give_consent(&self, host: &str, port: u16) {
        self.state
            .update(|state| state.consent = Some((host.to_owned(), port)));
    }

    /// Whether the next sync may replace data that the primary lacks.
    pub fn has_consent(&self) -> bool {
        let state = self.state.get();
        let both = state.upstream.as_ref().zip(state.consent.as_ref());
        both.is_some_and(|(upstream, (host, port))| upstream.is_at(host, *port))
    }

    pub fn clear_consent(&self) {
        self.state.update(|state| state.consent = None);
    }

    /// Whether this primary of a standby's shard has lost data, and has not synced since.
    pub fn has_lost_copy(&self) -> bool {
        self.state.get().has_lost_copy
    }

    pub fn set_lost_copy(&self, has_lost_copy: bool) {
        self.state
            .update(|state| state.has_lost_copy = has_lost_copy);
    }

    pub fn source_group(&self) -> Option<SourceGroup> {
        self.state.get().source_group.clone()
    }

    pub fn set_source_group(&self, group: Option<SourceGroup>) {
        self.state.update(|state| state.source_group = group);
    }

    fn set_role(&self, is_replica: bool) {
        self.is_connected.store(false, Ordering::Release);
        self.has_synced.store(false, Ordering::Release);
        self.is_replica.store(is_replica, Ordering::Release);
        self.role_epoch.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns whether the keys were flushed for a full resync that has not completed. This node's RDB and AOF files
    /// and its sub-replicas still have the old keys.
    pub fn is_flushed_for_resync(&self) -> bool {
        self.state.get().is_flushed_for_resync
    }

    /// Sets [`Replication::is_flushed_for_resync`] and returns the old value.
    pub fn set_flushed_for_resync(&self, is_flushed: bool) -> bool {
        self.state
            .update(|state| std::mem::replace(&mut state.is_flushed_for_resync, is_flushed))
    }

    /// Returns the number of role changes so far.
    pub fn role_epoch(&self) -> u64 {
        self.role_epoch.load(Ordering::Acquire)
    }

    /// Returns the state of the link to the primary with its current progress, or `None` on a primary.
    pub fn upstream(&self) -> Option<Upstream> {
        let mut upstream = self.state.get().upstream.clone()?;
        upstream.last_io_ms = self.progress.last_io_ms.load(Ordering::Relaxed);
        upstream.transfer.1 = self.progress.snapshot_bytes.load(Ordering::Relaxed);
        upstream.keys = self.progress.keys.load().as_deref().copied();
        Some(upstream)
    }

    /// Changes the state of the link, on a replica.
    pub fn update_upstream<R>(&self, change: impl FnOnce(&mut Upstream) -> R) -> Option<R> {
        self.state
            .update(|state| state.upstream.as_mut().map(change))
    }

    /// Takes [`Upstream::switchover_client`]. Usually there is none, and nothing is published.
    pub fn take_switchover_client(&self) -> Option<Vec<u8>> {
        let state = self.state.get();
        state.upstream.as_ref()?.switchover_client.as_ref()?;
        self.update_upstream(|upstream| upstream.switchover_client.take())?
    }

    /// Updates the link state, unless the link belongs to an outdated `role_epoch`.
    pub fn set_link_state(&self, role_epoch: u64, state: LinkState, now_ms: i64) {
        if self.role_epoch() != role_epoch {
            return;
        }
        self.update_upstream(|upstream| {
            if state == LinkState::Sync && upstream.state != state {
                self.progress.reset_transfer();
            }
            self.progress.last_io_ms.store(now_ms, Ordering::Relaxed);
            upstream.set_state(state, now_ms);
            let is_connected = state == LinkState::Connected;
            self.is_connected.store(is_connected, Ordering::Release);
            self.has_synced.fetch_or(is_connected, Ordering::AcqRel);
        });
    }

    /// Registers an attached replica.
    pub fn add(&self, replica: Arc<Replica>) {
        self.has_had_foreign_replica
            .fetch_or(replica.is_foreign, Ordering::AcqRel);
        self.state.update(|state| {
            state.replicas.insert(replica.id, replica);
            self.count.store(state.replicas.len(), Ordering::Release);
        });
        self.has_recent_replicas.store(true, Ordering::Release);
    }

    /// Unregisters a replica.
    pub fn remove(&self, id: u64) {
        self.state.update(|state| {
            state.replicas.remove(&id);
            state.last_disconnect = Some(Instant::now());
            self.count.store(state.replicas.len(), Ordering::Release);
        });
        self.good_replicas.store(0, Ordering::Release);
    }

    /// Returns whether a replica or former primary may soon request a partial resync.
    pub fn expects_reconnect(&self) -> bool {
        let last_disconnect = self.state.get().last_disconnect;
        last_disconnect.is_some_and(|at| at.elapsed() < RECONNECT_WINDOW)
    }

    /// Returns whether any replica is attached.
    #[inline]
    pub fn has_replicas(&self) -> bool {
        self.replica_count() > 0
    }

    pub fn replica_count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Returns whether PUBLISH must be propagated: a replica is attached, or may reconnect for a partial resync.
    #[inline]
    pub fn has_recent_replicas(&self) -> bool {
        self.has_recent_replicas.load(Ordering::Acquire)
    }

    /// Returns whether another server than Almandine has replicated from this process. It may resume at any time.
    #[inline]
    pub fn has_had_foreign_replica(&self) -> bool {
        self.has_had_foreign_replica.load(Ordering::Acquire)
    }

    /// Stops expecting disconnected replicas to reconnect.
    pub fn stop_expecting_replicas(&self) {
        self.has_recent_replicas
            .store(self.has_replicas(), Ordering::Release);
    }

    /// All links other than recorders, standbys and downloads, oldest first.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        let mut links = self.replicas_and_downloads();
        links.retain(|link| !link.is_download());
        links
    }

    /// Returns [`Replica::is_download`] for the link with this client ID.
    pub fn is_download(&self, id: u64) -> bool {
        let links = &self.state.get().replicas;
        links.get(&id).is_some_and(|link| link.is_download())
    }

    /// Whether the client with this ID is a link of any kind that has yet to get all of its snapshot.
    pub fn awaits_snapshot(&self, id: u64) -> bool {
        let links = &self.state.get().replicas;
        links
            .get(&id)
            .is_some_and(|link| link.state() != ReplicaState::Online)
    }

    /// The links that INFO lists, oldest first.
    pub fn replicas_and_downloads(&self) -> Vec<Arc<Replica>> {
        let links = &self.state.get().replicas;
        links
            .values()
            .filter(|it| it.reader == Reader::Replica)
            .cloned()
            .collect()
    }

    /// Returns the state of the latest link to a standby site.
    pub fn standby_state(&self) -> Option<ReplicaState> {
        let links = &self.state.get().replicas;
        let latest = links.values().rfind(|link| link.reader == Reader::Standby);
        latest.map(|link| link.state())
    }

    /// Stops sending new writes on every link.
    pub fn detach_all(&self) {
        let links = &self.state.get().replicas;
        links.values().for_each(|link| link.detach());
    }

    /// Counts the replicas that have acknowledged `offset`, or have fsynced it to their AOF if `on_disk`.
    pub fn count_acknowledged(&self, offset: u64, on_disk: bool) -> usize {
        let replicas = &self.state.get().replicas;
        let has_reached = |replica: &&Arc<Replica>| replica.has_reached(offset, on_disk);
        replicas.values().filter(has_reached).count()
    }

    /// Counts the replicas whose lag is at most `max_lag_s`. It only lowers the cached count, because another
    /// thread's snapshot may include a replica that has just disconnected.
    pub fn count_good(&self, max_lag_s: u32, now_ms: i64) -> usize {
        let replicas = &self.state.get().replicas;
        let is_good = |replica: &&Arc<Replica>| replica.is_good(max_lag_s, now_ms);
        let good_replicas = replicas.values().filter(is_good).count();
        self.good_replicas
            .fetch_min(good_replicas, Ordering::AcqRel);
        good_replicas
    }

    /// Caches the result of [`Replication::count_good`]. Call only on the command thread.
    pub fn refresh_good(&self, max_lag_s: u32, now_ms: i64) -> usize {
        let good_replicas = self.count_good(max_lag_s, now_ms);
        self.good_replicas.store(good_replicas, Ordering::Release);
        good_replicas
    }

    /// Returns the last result of [`Replication::refresh_good`], or 0 if a replica has disconnected since.
    #[inline]
    pub fn good_replicas(&self) -> usize {
        self.good_replicas.load(Ordering::Acquire)
    }

    /// Whether clients wait for acknowledgements.
    pub fn has_ack_waiters(&self) -> bool {
        self.ack_waiters.load(Ordering::Acquire) > 0
    }

    /// Sets the number of clients that wait for acknowledgements.
    pub fn set_ack_waiters(&self, count: usize) {
        self.ack_waiters.store(count, Ordering::Release);
    }

    /// Returns the state of the replica at `host:port`, if any.
    pub fn find(&self, host: &str, port: u16) -> Option<ReplicaState> {
        failover::find(&self.replicas(), host, port)
    }

    /// Returns the state of FAILOVER.
    pub fn failover(&self) -> Failover {
        self.state.get().failover.clone()
    }

    /// Sets the FAILOVER state and returns the old one.
    pub fn set_failover(&self, failover: Failover) -> Failover {
        self.state
            .update(|state| std::mem::replace(&mut state.failover, failover))
    }

    /// Returns whether a FAILOVER is in progress, during which the stream must not grow and no replica may attach.
    pub fn is_failing_over(&self) -> bool {
        self.state.get().failover != Failover::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_link_from_earlier_role() {
        let replication = Replication::default();
        replication.become_replica("a", 1, 0);
        let first = replication.role_epoch();
        replication.set_link_state(first, LinkState::Connected, 10);
        assert_eq!(
            replication.role_status(),
            RoleStatus {
                is_replica: true,
                is_link_down: false
            }
        );
        replication.become_replica("b", 2, 20);
        replication.set_link_state(first, LinkState::Connected, 30);
        assert!(replication.role_status().is_link_down);
        assert!(replication.promote() && !replication.promote());
        assert_eq!(replication.role_status(), RoleStatus::default());
    }

    #[test]
    fn replicas_count_by_what_they_have_acknowledged() {
        let replication = Replication::default();
        for id in [1, 2] {
            replication.add(Arc::new(Replica::new(id, "127.0.0.1".into(), 0, None)));
        }
        assert_eq!(replication.count_acknowledged(0, false), 0, "not online");
        for replica in replication.replicas() {
            replica.set_state(ReplicaState::Online);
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
