//! A node of a large cluster: the state machines, and a data plane without keys.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use almandine_cluster::bootstrap::LocalData;
use almandine_cluster::dataset::{Activity, Contents, Observation};
use almandine_cluster::driver::{DataSource, DetectorDriver, Driver, Host, NodeView};
use almandine_cluster::failover::{Now, Priority, Settings};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::{Effect, Machine, NodeOptions};
use almandine_cluster::replication_ids::{History, Id};
use almandine_cluster::topology::{Address, Attempt, Confirmed, Kind, MigrationChange};
use almandine_storage::Rng;

use crate::runtime::unix_ms;
use crate::world::address;

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) machine: Machine,
    pub(super) driver: Driver,
    pub(super) detector: DetectorDriver,
    pub(super) is_running: bool,
    /// Whether `driver` has yet to receive a change of `machine`.
    pub(super) has_changed: bool,
    /// The hosts to which a bus link is open.
    pub(super) links: BTreeSet<usize>,
    pub(super) activity: Activity,
    /// The last slot migration attempt whose end this node has proposed.
    finished: Option<Attempt>,
}

pub(super) fn ip(host: usize) -> IpAddr {
    Ipv4Addr::from((10 << 24) + host as u32).into()
}

/// What the drivers see of a node without keys.
pub(super) struct Keyless(pub(super) u64, pub(super) Activity);

impl Host for Keyless {
    fn now(&self) -> Now {
        let (ms, unix_ms) = (self.0, unix_ms(self.0));
        Now { ms, unix_ms }
    }

    fn request_id(&mut self) -> u64 {
        0
    }

    fn data(&self) -> Option<LocalData> {
        Some(LocalData {
            holds_keys: false,
            is_linked: self.1 == Activity::Replicating,
            position: None,
        })
    }

    fn has_lease_and_data(&self) -> bool {
        self.1 == Activity::Serving
    }

    fn replicates_over_tls(&self) -> bool {
        false
    }

    fn online_replicas(&self) -> Vec<(NodeId, u64)> {
        Vec::new()
    }
}

impl DataSource for Keyless {
    fn settings(&self) -> Settings {
        Settings::default()
    }

    fn observe(&self, _: &NodeView, read: &mut dyn FnMut(Observation<'_>)) {
        read(Observation {
            contents: Contents::Complete,
            activity: self.1,
            history: &History::new(Id::new(1)),
            offset: 0,
            priority: Priority::Fit(100),
        });
    }
}

impl Node {
    pub(super) fn new(host: usize, rng: &mut Rng) -> (Node, Vec<Effect>) {
        // The size of a frame depends on the bytes of the IDs in it.
        let (id, address) = (
            NodeId::new(std::array::from_fn(|_| rng.bits() as u8)),
            Address {
                ip: Some(ip(host)),
                ..address(host)
            },
        );
        let (machine, effects) = Machine::create(NodeOptions {
            node: id,
            kind: Kind::Data,
            address,
            group: None,
            layout: None,
            has_seeds: false,
            seed: rng.bits(),
        });
        let node = Node {
            id,
            machine,
            driver: Driver::default(),
            detector: DetectorDriver::default(),
            is_running: true,
            has_changed: true,
            links: BTreeSet::new(),
            activity: Activity::Idle,
            finished: None,
        };
        (node, effects)
    }

    /// Returns the primary of this node's shard.
    pub(super) fn primary(&self) -> Option<NodeId> {
        let topology = self.machine.topology();
        Some(
            topology
                .shards()
                .get(&topology.member(self.id)?.shard)?
                .primary,
        )
    }

    pub(super) fn has_lease(&self, now: u64) -> bool {
        let failover = self.detector.failover().filter(|_| self.is_running);
        failover.is_some_and(|it| it.authority().is_valid(now))
    }

    /// Returns the shard that this node serves, if it has slots.
    pub(super) fn served_shard(&self, now: u64) -> Option<ShardId> {
        let topology = self.machine.topology();
        let id = topology
            .member(self.id)
            .filter(|_| self.has_lease(now))?
            .shard;
        let shard = &topology.shards()[&id];
        (shard.primary == self.id && !shard.slots.is_empty()).then_some(id)
    }

    /// Returns the Raft proposal that completes the slot migration of which this node is the source, once per attempt.
    pub(super) fn finish_migration(&mut self) -> Option<MigrationChange> {
        let mut active = self.machine.topology().migrations().active().iter();
        let attempt = active
            .find(|it| it.source.primary == self.id)?
            .running_attempt()?;
        (self.finished.replace(attempt) != Some(attempt)).then_some(MigrationChange::Finish {
            attempt,
            confirmed: Confirmed::AllReplicas,
            pause_ms: 0,
        })
    }
}
