//! A node of a large cluster: the state machines, and a data plane without keys.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use almandine_cluster::dataset::{Activity, Contents, Dataset, Observation, Provenance};
use almandine_cluster::failover::{DataState, Failover, Now, Settings};
use almandine_cluster::history::{History, Id};
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::{Effect, Machine, NodeOptions};
use almandine_cluster::topology::{Address, Attempt, Confirmed, Kind, MigrationChange};
use almandine_storage::Rng;

use crate::simulation::runtime::unix_ms;
use crate::simulation::world::address;

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) machine: Machine,
    pub(super) failover: Failover,
    pub(super) is_running: bool,
    /// Whether `failover` has yet to receive a change of `machine`.
    pub(super) has_changed: bool,
    /// The hosts to which a bus link is open.
    pub(super) links: BTreeSet<usize>,
    provenance_tracker: Dataset,
    history: History,
    data_state: Option<DataState>,
    /// The last slot migration attempt whose end this node has proposed.
    finished: Option<Attempt>,
}

pub(super) fn ip(host: usize) -> IpAddr {
    Ipv4Addr::from((10 << 24) + host as u32).into()
}

pub(super) fn clock(ms: u64) -> Now {
    Now {
        ms,
        unix_ms: unix_ms(ms),
    }
}

impl Node {
    pub(super) fn new(host: usize, rng: &mut Rng, now: u64) -> (Node, Vec<Effect>) {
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
            seed: rng.bits(),
        });
        let node = Node {
            id,
            machine,
            failover: Failover::new(id, 1, Settings::default(), clock(now)),
            is_running: true,
            has_changed: true,
            links: BTreeSet::new(),
            provenance_tracker: Dataset::new(Provenance::Unsynced),
            history: History::new(Id::new(1)),
            data_state: None,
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
        self.is_running && self.failover.authority().is_valid(now)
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

    /// Returns the state of the dataset if it has changed.
    pub(super) fn observe(&mut self, activity: Activity) -> Option<DataState> {
        let observation = Observation {
            contents: Contents::Complete,
            activity,
            history: &self.history,
            offset: 0,
            priority: 100,
        };
        let (state, _) =
            self.provenance_tracker
                .observe(self.id, self.machine.topology(), observation);
        (self.data_state.replace(state) != Some(state)).then_some(state)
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
