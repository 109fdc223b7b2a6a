//! The node's place in a cluster, as all threads see it.
//!
//! ```text
//!   ConfigActor ── publishes ──▶ ClusterView ──▶ shards route by it, CLUSTER commands show it
//!        ▲                                        │
//!        └────────── ClusterRequest ──────────────┘   what a command wants changed; Shard::decide hears the answer
//! ```
//!
//! A view is never changed, only replaced: a batch that has begun with one ends with it.

pub mod bus_counters;
pub mod change;
pub mod errors;
pub mod relay;
pub mod spread;
mod state;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almandine_cluster::dataset::Contents;
use almandine_cluster::failover::{Availability, Succession};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::Voters;
use almandine_cluster::topology::{Shard, Topology};
use almandine_cluster::view::{Link, Peer, Preferred, Routing, Traffic, View};
use arc_swap::ArcSwap;

use self::bus_counters::BusCounters;
use self::relay::Relay;
pub use self::state::ClusterState;
use crate::replication::Replication;

/// How the node's data stands.
const UNKNOWN: u8 = 0;
const NOT_WHOLE: u8 = 1;
const WHOLE: u8 = 2;

/// See the module.
#[derive(Debug)]
pub struct Cluster {
    cluster_view: ArcSwap<ClusterView>,
    heard: Mutex<Heard>,
    holds_keys: AtomicBool,
    /// How many FAILOVER commands the shard has sent to `ConfigActor`.
    switchovers_requested: AtomicU64,
    /// Milliseconds of [`Node::uptime_ms`](crate::node::Node::uptime_ms) until which this node may act as a primary; 0 = it may
    /// not.
    lease_ms: AtomicU64,
    /// See [`Cluster::set_awaits_company`].
    awaits_company: AtomicBool,
    /// See [`Cluster::is_whole`].
    wholeness: AtomicU8,
    /// The node was never started before: it has acknowledged nothing.
    pub is_new: bool,
    /// What the bus has carried and dropped.
    pub bus: Arc<BusCounters>,
    /// Pub/sub messages between nodes.
    pub relay: Arc<Relay>,
}

/// The cluster at one moment.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// This node.
    pub myself: NodeId,
    /// What all agree on.
    pub topology: Arc<Topology>,
    /// Where commands go.
    pub routing: Routing,
    /// How clients are told where a node is.
    pub preferred: Preferred,
    /// Who decides.
    pub voters: Voters,
    /// Whether they have confirmed, since this node was started, that it knows what they have decided.
    pub is_current: bool,
    /// The replicas in the shard's in-sync set, without those that this primary has found to lag.
    pub in_sync: BTreeSet<NodeId>,
    /// How many nodes of this node's shard have all that it has acknowledged, if it waits for them.
    pub in_sync_count: Option<usize>,
}

/// What this node alone knows of the others.
#[derive(Debug, Clone, Default)]
pub struct Heard {
    /// Who is missing was never heard of.
    pub peers: BTreeMap<NodeId, Peer>,
    /// The connections of the bus.
    pub links: Vec<Link>,
    /// What went over them.
    pub traffic: Traffic,
    /// Members of this primary's in-sync set that lag. They stay in it while it would be smaller than `min-insync` without them.
    pub lagging: BTreeSet<NodeId>,
    /// Whether this node hears most of the voters.
    pub hears_majority: bool,
    /// What the failure detector reports to probes and INFO.
    pub availability: Availability,
    /// The availability zones that nodes have announced.
    pub zones: BTreeMap<NodeId, String>,
    /// How a planned change stands that this node has a part in, in the words of Redis; empty = not known yet.
    pub hand_over_state: &'static str,
    /// FAILOVER was said to this node, the primary of a replication group, and nobody has taken its place yet.
    pub is_switching: bool,
    /// How many FAILOVER commands `ConfigActor` has received.
    pub switchovers_received: u64,
    /// The last failover of each shard that was heard of.
    pub successions: BTreeMap<ShardId, Succession>,
    /// Where others answer clients of Sentinel.
    pub sentinel_ports: BTreeMap<NodeId, u16>,
    /// All that were heard of since this node started.
    pub failovers: Failovers,
}

/// See [`Heard::failovers`].
#[derive(Debug, Clone, Default)]
pub struct Failovers {
    /// The last ones, newest first, and whose they were.
    pub last: VecDeque<(ShardId, Succession)>,
    /// How many were done since then, by the name of their cause.
    pub counts: BTreeMap<&'static str, u64>,
}

/// Failovers that are remembered one by one.
const FAILOVERS_MAX: usize = 32;

impl Heard {
    /// A shard has another primary. What was done before `started_ms`, Unix time, is not counted: whoever was there then has.
    pub fn note_failover(&mut self, shard: ShardId, succession: Succession, started_ms: i64) {
        self.successions.insert(shard, succession);
        self.failovers.last.push_front((shard, succession));
        self.failovers.last.truncate(FAILOVERS_MAX);
        if i64::try_from(succession.at_ms).is_ok_and(|at_ms| at_ms >= started_ms) {
            let cause = succession.cause.name();
            *self.failovers.counts.entry(cause).or_default() += 1;
        }
    }
}

impl ClusterView {
    /// The shard of this node, unless it holds no data.
    pub fn own_shard(&self) -> Option<&Shard> {
        let shard = self.topology.member(self.myself)?.shard;
        self.topology.shards().get(&shard)
    }

    /// Whether this node is the primary of a replication group that copies a server outside.
    pub fn leads_copy(&self) -> bool {
        self.topology.leads(self.myself)
            && self
                .own_shard()
                .is_some_and(|shard| shard.outside.is_some())
    }

    /// The member that this node replicates from, if it is a replica.
    pub fn primary(&self) -> Option<NodeId> {
        let primary = self.own_shard()?.primary;
        (primary != self.myself).then_some(primary)
    }

    /// What CLUSTER commands answer from.
    pub fn view<'a>(&'a self, heard: &'a Heard) -> View<'a> {
        View {
            topology: &self.topology,
            myself: self.myself,
            peers: &heard.peers,
            preferred: self.preferred,
            over_tls: false,
        }
    }
}

impl Cluster {
    /// A node that knows this much, and was started before or not.
    pub fn new(cluster_view: ClusterView, is_new: bool) -> Self {
        Cluster {
            cluster_view: ArcSwap::from_pointee(cluster_view),
            heard: Mutex::default(),
            holds_keys: AtomicBool::new(false),
            lease_ms: AtomicU64::new(0),
            switchovers_requested: AtomicU64::new(0),
            awaits_company: AtomicBool::new(false),
            wholeness: AtomicU8::new(UNKNOWN),
            is_new,
            bus: Arc::default(),
            relay: Arc::default(),
        }
    }

    /// The view in force.
    pub fn cluster_view(&self) -> Arc<ClusterView> {
        self.cluster_view.load_full()
    }

    /// Whether another one was published since `known` was.
    #[inline]
    pub fn has_changed(&self, known: &Arc<ClusterView>) -> bool {
        !Arc::ptr_eq(&self.cluster_view.load(), known)
    }

    /// Puts a new view in force for every batch that begins from now on.
    pub fn publish(&self, cluster_view: ClusterView) {
        self.cluster_view.store(Arc::new(cluster_view));
    }

    /// What is known of the others at this moment.
    pub fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this node may act as a primary, at this time of [`Node::uptime_ms`](crate::node::Node::uptime_ms): it has a
    /// lease, and is not about to throw away what it has for a copy, nor to join others without having anything.
    #[inline]
    pub fn may_lead(&self, now_ms: u64) -> bool {
        now_ms < self.lease_ms.load(Ordering::Acquire)
            && self.is_whole() != Some(false)
            && !self.awaits_company.load(Ordering::Acquire)
    }

    /// Whether the node is to meet others before it leads anybody. It must be said before the node has its first lease.
    pub fn set_awaits_company(&self, awaits_company: bool) {
        self.awaits_company.store(awaits_company, Ordering::Release);
    }

    /// Records that a FAILOVER command is on its way to `ConfigActor`.
    pub(crate) fn count_switchover_request(&self) {
        self.switchovers_requested.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether a switchover is requested or in progress. `status` is the locked result of [`Cluster::heard`].
    pub(crate) fn has_switchover(&self, status: &Heard) -> bool {
        status.is_switching
            || self.switchovers_requested.load(Ordering::Relaxed) > status.switchovers_received
    }

    /// It may until then; 0 = it may not.
    pub fn set_lease(&self, until_ms: u64) {
        self.lease_ms.store(until_ms, Ordering::Release);
    }

    /// Whether the node has everything that it has ever acknowledged or copied; none before it has read its files.
    pub fn is_whole(&self) -> Option<bool> {
        match self.wholeness.load(Ordering::Acquire) {
            UNKNOWN => None,
            wholeness => Some(wholeness == WHOLE),
        }
    }

    /// Only the shard that owns the keys calls this.
    pub(crate) fn set_whole(&self, is_whole: bool) {
        let wholeness = match is_whole {
            true => WHOLE,
            false => NOT_WHOLE,
        };
        self.wholeness.store(wholeness, Ordering::Release);
    }

    /// How much of its data the node has, or `None` while it loads its files.
    pub fn contents(&self, replication: &Replication) -> Option<Contents> {
        Some(match self.is_whole()? {
            true => Contents::Complete,
            false if replication.is_emptied() => Contents::Flushed,
            false => Contents::Partial,
        })
    }

    /// Whether the node has keys, as the shard has said last.
    pub fn holds_keys(&self) -> bool {
        self.holds_keys.load(Ordering::Relaxed)
    }

    /// See [`Cluster::holds_keys`].
    pub(crate) fn set_holds_keys(&self, holds_keys: bool) {
        self.holds_keys.store(holds_keys, Ordering::Relaxed);
    }
}

#[cfg(test)]
pub(crate) mod testing {
    //! A cluster made by hand: nodes 1, 2 and 3 lead shards with a third of the slots each, but for the last slot, which is
    //! nobody's; node 4 follows node 1.

    use std::net::{IpAddr, Ipv4Addr};

    use almandine_cluster::id::ClusterId;
    use almandine_cluster::record::Generation;
    use almandine_cluster::slot::Slot;
    use almandine_cluster::topology::{Address, Admission, Change, Kind};
    use almandine_cluster::view::{State, WhenDown};

    use super::*;

    pub(crate) fn node(number: u8) -> NodeId {
        NodeId::new([number; 20])
    }

    /// As commands write it.
    pub(crate) fn name(number: u8) -> String {
        node(number).to_hex()
    }

    fn shard(number: u8) -> ShardId {
        ShardId::new([number; 20])
    }

    pub(crate) fn topology() -> Topology {
        let admission = |number: u8| Admission {
            node: node(number),
            join: 0,
            kind: Kind::Data,
            address: Address {
                ip: Some(IpAddr::V4(Ipv4Addr::new(127, 0, 0, number))),
                port: 7000,
                bus_port: 17000,
                hostname: String::new(),
                tls_port: 0,
            },
        };
        let mut topology = Topology::alone(ClusterId::new([9; 20]), shard(1), admission(1));
        for number in 2..=4 {
            topology.admit(shard(number), admission(number));
        }
        let mut apply = |change| topology.apply(&change).expect("a change that may be made");
        for (number, slots) in [(1, 0..=5460), (2, 5461..=10922), (3, 10923..=16382)] {
            let node = node(number);
            let slots = Slot::all().filter(|slot| slots.contains(&u16::from(*slot)));
            let slots = slots.collect();
            apply(Change::AddSlots { node, slots });
            apply(Change::BumpEpoch { node });
        }
        apply(Change::Replicate {
            node: node(4),
            primary: node(1),
        });
        topology
    }

    /// As node `myself` sees it.
    pub(crate) fn cluster_view(myself: u8) -> ClusterView {
        cluster_view_of(myself, topology(), State::Ok)
    }

    pub(crate) fn cluster_view_of(myself: u8, topology: Topology, state: State) -> ClusterView {
        let topology = Arc::new(topology);
        let view = View {
            topology: &topology,
            myself: node(myself),
            peers: &BTreeMap::new(),
            preferred: Preferred::Ip,
            over_tls: false,
        };
        let when_down = WhenDown {
            allow_reads: false,
            allow_shard_pubsub: true,
        };
        let routing = view.routing(state, when_down);
        ClusterView {
            myself: node(myself),
            topology,
            routing,
            preferred: Preferred::Ip,
            is_current: true,
            in_sync: BTreeSet::new(),
            in_sync_count: None,
            voters: Voters {
                generation: Generation {
                    counter: 1,
                    maker: node(1),
                },
                term: 1,
                leader: Some(node(1)),
                voters: vec![node(1), node(2), node(3)],
                learners: vec![node(4)],
                committed: 7,
                applied: 7,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_cluster::failover::Cause;

    use super::testing::node;
    use super::*;

    #[test]
    fn failovers_before_the_start_are_told_and_not_counted() {
        let mut heard = Heard::default();
        for at_ms in [900, 1000, 1100] {
            let succession = Succession {
                epoch: at_ms,
                cause: Cause::Forced,
                from: node(1),
                to: node(2),
                at_ms,
                took_ms: 5,
            };
            heard.note_failover(ShardId::new([1; 20]), succession, 1000);
        }
        let told = heard.failovers.last.iter().map(|(_, last)| last.at_ms);
        assert_eq!(told.collect::<Vec<_>>(), [1100, 1000, 900]);
        assert_eq!(heard.failovers.counts["forced"], 2);
    }
}
