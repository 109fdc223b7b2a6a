//! Cluster state shared by all threads of a node.
//!
//! ```text
//!   ConfigActor ── publishes ──▶ ClusterView ──▶ used for routing and by CLUSTER commands
//!        ▲                                        │
//!        └────────── ClusterRequest ──────────────┘   a requested change; the result returns to the command thread
//! ```
//!
//! `ConfigActor` is the task that runs Raft. Views are immutable and replaced atomically. A batch of pipelined requests
//! uses one view from start to finish.

pub mod announced;
pub mod bus_counters;
pub mod change;
pub(crate) mod databases;
pub mod errors;
pub(crate) mod label_query;
mod pair;
pub mod publish_queue;
pub mod search;
pub mod settings;
mod state;
pub mod testing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use almandine_acl::Protection;
use almandine_catalog::params::Params;
use almandine_cluster::dataset::{Contents, Provenance, Source};
use almandine_cluster::duplicates::ProcessId;
use almandine_cluster::failover::{Availability, FailoverRecord, SwitchoverState};
use almandine_cluster::id::{ClusterId, NodeId, ShardId};
use almandine_cluster::machine::Voters;
use almandine_cluster::site::SiteStatus;
use almandine_cluster::topology::{
    MirrorState, Pair, Role, SettingsDigest, Shard, SwitchStage, Topology,
};
use almandine_cluster::view::{EndpointType, Link, Peer, Routing, Verdict, View};
use almandine_journal::replication::Replication;
use almandine_resources::published::Published;
use arc_swap::ArcSwap;

use self::bus_counters::BusCounters;
use self::publish_queue::PublishQueue;
use self::settings::SettingsStatus;
pub use self::state::ClusterState;

/// Values of `Cluster::completeness`.
const UNKNOWN: u8 = 0;
const INCOMPLETE: u8 = 1;
const COMPLETE: u8 = 2;
/// Incomplete until the node has loaded a file that it already has.
const RELOADING: u8 = 3;

/// The current cluster view, this node's lease and its local observations of peers.
#[derive(Debug)]
pub struct Cluster {
    /// Replaced by `ConfigActor`. Every batch routes by it.
    cluster_view: ArcSwap<ClusterView>,
    /// Shared, so that client queries stay out of the config thread's mailboxes.
    pub detector: Published<DetectorStatus>,
    pub config: Published<ConfigStatus>,
    pub settings: Published<SettingsStatus>,
    pub site: Published<SiteStatus>,
    /// Set by the engine. Bootstrap decisions cannot wait for a busy command thread.
    holds_keys: AtomicBool,
    /// How many FAILOVER commands the command thread has sent to `ConfigActor`.
    switchovers_requested: AtomicU64,
    /// Expiry of this node's primary lease on the [`Node::uptime_ms`](crate::node::Node::uptime_ms) clock, or 0 without
    /// a lease. The failure detector writes it directly: a revocation must not queue behind requests.
    lease_until_ms: AtomicU64,
    /// See [`Cluster::set_awaits_bootstrap`].
    awaits_bootstrap: AtomicBool,
    /// See [`Cluster::has_complete_dataset`].
    completeness: AtomicU8,
    /// This is the node's first start, so it has never acknowledged a write.
    pub is_new: bool,
    /// Cluster bus traffic and drop counters.
    pub bus: Arc<BusCounters>,
    /// Pub/sub messages between nodes. Shared, because backpressure must apply before a message is queued.
    pub publish_queue: Arc<PublishQueue>,
}

/// An immutable snapshot of the cluster configuration.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// This node.
    pub myself: NodeId,
    /// How many times this node has been started.
    pub incarnation: u64,
    /// The committed topology.
    pub topology: Arc<Topology>,
    /// The slot routing table.
    pub routing: Routing,
    /// The endpoint type reported to clients.
    pub endpoint_type: EndpointType,
    /// Raft membership and status.
    pub voters: Voters,
    /// Whether a quorum has confirmed, since this node started, that its copy of the Raft log is up to date.
    pub is_current: bool,
    /// The replicas in the shard's in-sync set (those that must confirm each write), without those that this primary
    /// has found to lag.
    pub in_sync: BTreeSet<NodeId>,
    /// Number of nodes in this shard that have every acknowledged write, or `None` if writes do not wait for replicas.
    pub in_sync_count: Option<usize>,
    /// What `min-insync auto` means in this shard now.
    pub auto_min_insync: usize,
    /// Whether the primary of a pair has lost its replica during a switchover, and so must not continue alone.
    pub needs_replica: bool,
}

/// This node's local, unreplicated knowledge of its peers.
#[derive(Debug, Clone, Default)]
pub struct Observations {
    pub config: Arc<ConfigStatus>,
    pub detector: Arc<DetectorStatus>,
}

/// The observations of `FailureDetectorActor`. Every ping cycle publishes them, so snapshots share the large parts.
#[derive(Debug, Clone, Default)]
pub struct DetectorStatus {
    /// Contains only the peers that this node has received information about.
    pub peers: Arc<BTreeMap<NodeId, Peer>>,
    /// Lagging members of this primary's in-sync set. They are not removed if that would leave fewer than `min-insync`.
    pub lagging: BTreeSet<NodeId>,
    /// Whether this primary accepts writes alone, although `min-insync auto` would ask for a second copy.
    pub is_min_insync_waived: bool,
    /// Whether the primary of a pair waits for its replica, because it cannot record that it continues alone.
    pub lacks_solo_record: bool,
    /// Whether any keys of this replica are not known to come from its shard.
    pub has_foreign_data: bool,
    /// Whether a majority of the voters is reachable.
    pub has_quorum: bool,
    /// The failure detector's status, for health checks and INFO.
    pub availability: Availability,
    pub switchover_state: SwitchoverState,
    pub failovers: Arc<Failovers>,
}

impl Cluster {
    /// See [`ConfigStatus::protection`].
    pub fn protection(&self) -> Option<Arc<Protection>> {
        self.config.get().protection.clone()
    }
}

impl DetectorStatus {
    /// Whether `node` is a peer that does not answer, or has never been heard of.
    pub fn is_absent(&self, node: NodeId, view: &ClusterView) -> bool {
        let peer = self.peers.get(&node);
        node != view.myself && peer.is_none_or(|it| it.verdict != Verdict::Reachable)
    }
}

/// The observations of `ConfigActor`.
#[derive(Debug, Clone, Default)]
pub struct ConfigStatus {
    /// Cluster bus connections.
    pub links: Vec<Link>,
    /// The ID by which this process is known on the bus.
    pub process: Option<ProcessId>,
    /// The process that the bus last admitted as each peer. It is remembered after the link has closed.
    pub peer_processes: BTreeMap<NodeId, ProcessId>,
    /// The availability zones that nodes have announced, directly or through a voter.
    pub zones: BTreeMap<NodeId, String>,
    /// The regions that nodes have announced directly.
    pub regions: BTreeMap<NodeId, String>,
    /// This primary of a replication group has received FAILOVER, and no replica has been promoted yet.
    pub is_switching: bool,
    /// How many FAILOVER commands `ConfigActor` has received.
    pub switchovers_received: u64,
    /// The last change of each shard's primary in the Raft log. [`Failovers`] covers only shards with a link to this
    /// node.
    pub demotions: BTreeMap<ShardId, Demotion>,
    /// The Sentinel port of each peer.
    pub sentinel_ports: BTreeMap<NodeId, u16>,
    /// The seeds that a new group waits for, each with the reason if that is known.
    pub missing_seeds: Vec<String>,
    /// The digests of the connected members' settings.
    pub digests: BTreeMap<NodeId, SettingsDigest>,
    /// What the metadata store says about the origin of the data.
    pub provenance: Provenance,
    /// What other nodes must prove, if a password protects the bus.
    pub protection: Option<Arc<Protection>>,
}

/// A former primary.
#[derive(Debug, Clone, Copy)]
pub struct Demotion {
    pub node: NodeId,
    /// The Unix time at which this node applied the change.
    pub at_ms: i64,
}

/// Failovers observed since this node started.
#[derive(Debug, Clone, Default)]
pub struct Failovers {
    /// The last known failover of each shard.
    pub last: BTreeMap<ShardId, FailoverRecord>,
    /// Recent failovers and their shards, newest first.
    pub recent: VecDeque<(ShardId, FailoverRecord)>,
    /// Number of failovers since startup, by cause.
    pub counts: BTreeMap<&'static str, u64>,
}

/// Maximum length of the failover history.
const FAILOVERS_MAX: usize = 32;

impl Failovers {
    /// Records a change of primary. Failovers before this process started (`started_ms`, Unix time) are listed but not
    /// counted, so that a restart does not count them again.
    pub fn record(&mut self, shard: ShardId, failover: FailoverRecord, started_ms: i64) {
        self.last.insert(shard, failover);
        self.recent.push_front((shard, failover));
        self.recent.truncate(FAILOVERS_MAX);
        if i64::try_from(failover.at_ms).is_ok_and(|at_ms| at_ms >= started_ms) {
            let cause = failover.cause.name();
            *self.counts.entry(cause).or_default() += 1;
        }
    }
}

/// Whether a shard has reported that the standby has its last write before a switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainState {
    Unconfirmed,
    Confirmed,
}

impl ClusterView {
    /// Returns how many in-sync nodes the primary needs to accept writes. The view follows CONFIG SET only after its reply,
    /// so a fixed number comes from `params`.
    #[inline]
    pub fn min_insync(&self, params: &Params) -> usize {
        let configured = params.min_insync.fixed().unwrap_or(self.auto_min_insync);
        configured.max(1 + usize::from(self.needs_replica))
    }

    pub fn shard_id(&self) -> Option<ShardId> {
        self.topology.role(self.myself).and_then(Role::shard)
    }

    /// Whether this node is in the shard that serves the endpoint's subscribers: the owner of the lowest slot.
    pub fn is_home(&self) -> bool {
        let home = almandine_cluster::slot::Slot::all().find_map(|slot| self.routing.owner(slot));
        home.is_none_or(|home| Some(home.shard) == self.shard_id())
    }

    pub fn journals_messages(&self) -> bool {
        self.topology.databases().layout.journals_messages
    }

    fn pair(&self) -> Option<&Pair> {
        self.topology.site()?.pairs.get(&self.shard_id()?)
    }

    /// Returns the other site's shard that this node's is paired with.
    pub fn counterpart(&self) -> Option<ShardId> {
        self.pair().map(|pair| pair.peer)
    }

    /// Returns `None` unless this node is a primary that replicates from the active site.
    pub fn mirror_state(&self) -> Option<MirrorState> {
        self.pair()
            .filter(|_| self.replicates_external())
            .map(|pair| pair.state)
    }

    /// Whether this node belongs to a standby, and its shard has no copy of its counterpart yet.
    pub(crate) fn awaits_first_copy(&self) -> bool {
        self.topology.standby().is_some()
            && self
                .pair()
                .is_none_or(|pair| pair.state == MirrorState::Syncing)
            && self
                .own_shard()
                .is_some_and(|shard| !shard.slots.is_empty())
    }

    /// Returns `None` unless this node is a primary with keys at one of two sites.
    pub(crate) fn is_primary_at_standby(&self) -> Option<bool> {
        let site = self.topology.site()?;
        (self.topology.is_primary(self.myself) && self.serves_keys()).then(|| site.is_standby())
    }

    /// Returns `None` unless a switch has stopped the writes of this node's shard.
    pub fn drain_state(&self) -> Option<DrainState> {
        let switch = &self.topology.site()?.switch;
        let shard = self
            .shard_id()
            .filter(|&shard| self.topology.holds_data(shard))?;
        (switch.stage == SwitchStage::Draining).then(|| match switch.confirmed.contains(&shard) {
            true => DrainState::Confirmed,
            false => DrainState::Unconfirmed,
        })
    }

    /// Whether this node is a spare that must quarantine its keys.
    pub fn must_be_empty(&self) -> bool {
        self.is_current && self.topology.must_be_empty(self.myself)
    }

    /// Returns this node's shard, or `None` for a witness (a voter without data).
    pub fn own_shard(&self) -> Option<&Shard> {
        let shard = self.topology.member(self.myself)?.shard;
        self.topology.shards().get(&shard)
    }

    /// Identifies this node's shard. The shard's ID alone can outlast the node's membership in the cluster.
    pub fn shard_key(&self) -> Option<(ClusterId, ShardId)> {
        Some((self.topology.cluster, self.shard_id()?))
    }

    /// Returns the kind of server that this node follows when it replicates.
    pub fn source(&self) -> Source {
        Source::of(&self.topology, self.myself)
    }

    /// Returns whether this node is the primary of a shard that replicates from an external server.
    pub fn replicates_external(&self) -> bool {
        self.topology.is_primary(self.myself)
            && self
                .own_shard()
                .is_some_and(|shard| shard.external_primary.is_some())
    }

    /// Returns whether this node's shard owns slots, or has some in the IMPORTING state.
    pub fn serves_keys(&self) -> bool {
        self.own_shard()
            .is_some_and(|shard| !shard.slots.is_empty() || !shard.importing.is_empty())
    }

    /// The member that this node replicates from, if it is a replica.
    pub fn primary(&self) -> Option<NodeId> {
        let primary = self.own_shard()?.primary;
        (primary != self.myself).then_some(primary)
    }

    /// Returns the view from which CLUSTER commands build their replies.
    pub fn view<'a>(&'a self, observations: &'a Observations) -> View<'a> {
        View {
            topology: &self.topology,
            myself: self.myself,
            peers: &observations.detector.peers,
            zones: &observations.config.zones,
            endpoint_type: self.endpoint_type,
            over_tls: false,
        }
    }
}

impl Cluster {
    /// Creates the state from an initial view. `is_new` is true on the node's first start.
    pub fn new(cluster_view: ClusterView, is_new: bool) -> Self {
        Cluster {
            cluster_view: ArcSwap::from_pointee(cluster_view),
            detector: Published::default(),
            config: Published::default(),
            settings: Published::default(),
            site: Published::default(),
            holds_keys: AtomicBool::new(false),
            lease_until_ms: AtomicU64::new(0),
            switchovers_requested: AtomicU64::new(0),
            awaits_bootstrap: AtomicBool::new(false),
            completeness: AtomicU8::new(UNKNOWN),
            is_new,
            bus: Arc::default(),
            publish_queue: Arc::default(),
        }
    }

    /// Returns the current view.
    pub fn cluster_view(&self) -> Arc<ClusterView> {
        self.cluster_view.load_full()
    }

    /// Returns whether a view newer than `known` has been published.
    #[inline]
    pub fn has_changed(&self, known: &Arc<ClusterView>) -> bool {
        !Arc::ptr_eq(&self.cluster_view.load(), known)
    }

    /// Publishes a view for all subsequent batches.
    pub fn publish(&self, cluster_view: ClusterView) {
        self.cluster_view.store(Arc::new(cluster_view));
    }

    /// Returns both snapshots. `ConfigActor` acts on the detector's reports, so its snapshot must not be the newer one.
    pub fn observations(&self) -> Observations {
        let config = self.config.get().clone();
        let detector = self.detector.get().clone();
        Observations { config, detector }
    }

    /// Returns whether this node may act as primary at `now_ms` on the
    /// [`Node::uptime_ms`](crate::node::Node::uptime_ms) clock: it holds a lease, its dataset is not known to be
    /// incomplete, and it is not waiting to join its peers.
    #[inline]
    pub fn may_act_as_primary(&self, now_ms: u64) -> bool {
        self.has_lease_and_data(now_ms) && !self.awaits_bootstrap.load(Ordering::Acquire)
    }

    #[inline]
    pub fn has_lease_and_data(&self, now_ms: u64) -> bool {
        now_ms < self.lease_until_ms.load(Ordering::Acquire)
            && self.has_complete_dataset() != Some(false)
    }

    /// Sets whether the node must join its peers before it acts as primary. Must be called before the first lease is
    /// granted.
    pub fn set_awaits_bootstrap(&self, awaits_bootstrap: bool) {
        self.awaits_bootstrap
            .store(awaits_bootstrap, Ordering::Release);
    }

    /// Records that a FAILOVER command is on its way to `ConfigActor`.
    pub(crate) fn count_switchover_request(&self) {
        self.switchovers_requested.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether a switchover is requested or in progress.
    pub fn has_switchover(&self) -> bool {
        let config = self.config.get();
        config.is_switching
            || self.switchovers_requested.load(Ordering::Relaxed) > config.switchovers_received
    }

    /// Sets the lease expiry; 0 revokes the lease.
    pub fn set_lease(&self, until_ms: u64) {
        self.lease_until_ms.store(until_ms, Ordering::Release);
    }

    /// Returns whether the node has every write that it ever acknowledged or replicated, or `None` until loading
    /// finishes.
    pub fn has_complete_dataset(&self) -> Option<bool> {
        match self.completeness.load(Ordering::Acquire) {
            UNKNOWN => None,
            completeness => Some(completeness == COMPLETE),
        }
    }

    /// Sets the result of `has_complete_dataset`. Only the command thread that owns the keys calls this.
    pub(crate) fn set_complete(&self, has_complete_dataset: bool) {
        let completeness = match has_complete_dataset {
            true => COMPLETE,
            false => INCOMPLETE,
        };
        self.completeness.store(completeness, Ordering::Release);
    }

    /// Makes the node count as loading, and not as having lost its data, until the next [`Cluster::set_complete`].
    pub(crate) fn set_reloading(&self) {
        self.completeness.store(RELOADING, Ordering::Release);
    }

    /// Returns how much of its dataset the node has, or `None` until loading finishes.
    pub fn contents(&self, replication: &Replication) -> Option<Contents> {
        match self.completeness.load(Ordering::Acquire) {
            UNKNOWN | RELOADING => None,
            COMPLETE => Some(Contents::Complete),
            _ if replication.is_flushed_for_resync() => Some(Contents::Flushed),
            _ => Some(Contents::Partial),
        }
    }

    /// Whether this node is a replica that its primary has yet to find recent enough for an automatic promotion.
    pub(crate) fn is_stale_replica(&self) -> bool {
        let view = self.cluster_view();
        view.own_shard()
            .is_some_and(|shard| shard.is_stale(view.myself))
    }

    /// Returns whether the node has any keys, as last reported by the command thread.
    pub fn holds_keys(&self) -> bool {
        self.holds_keys.load(Ordering::Relaxed)
    }

    /// See [`Cluster::holds_keys`].
    pub(crate) fn set_holds_keys(&self, holds_keys: bool) {
        self.holds_keys.store(holds_keys, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use almandine_cluster::failover::Cause;

    use super::testing::node;
    use super::*;

    #[test]
    fn failovers_before_startup_are_listed_but_not_counted() {
        let mut failovers = Failovers::default();
        for at_ms in [900, 1000, 1100] {
            let failover = FailoverRecord {
                epoch: at_ms,
                cause: Cause::Forced,
                from: node(1),
                to: node(2),
                at_ms,
                took_ms: 5,
            };
            failovers.record(ShardId::new([1; 20]), failover, 1000);
        }
        let times = failovers.recent.iter().map(|(_, last)| last.at_ms);
        assert_eq!(times.collect::<Vec<_>>(), [1100, 1000, 900]);
        assert_eq!(failovers.counts["forced"], 2);
    }
}
