//! New clusters of varying layouts, whose nodes start in any order. A shard that has keys must never lose a slot.

use std::collections::BTreeMap;

use almandine_cluster::id::ShardId;
use almandine_cluster::machine::Proposal;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::{Change, Kind, Layout};
use almandine_storage::Rng;

use super::data::{Data, Log};
use super::group::SEEDS;
use super::maintenance::announce_zones;
use super::world::{World, node_id};

const HOSTS: usize = 4;
const ONE_NODE: Layout = Layout {
    primaries: 1,
    replicas: 0,
};
/// Longer than a node tries to join through a sponsor that does not admit it.
const JOIN_MS: u64 = 45_000;

struct Formation {
    world: World,
    rng: Rng,
    /// The shard and the slots of each host when it first had keys.
    served: BTreeMap<usize, (ShardId, SlotSet)>,
}

pub(crate) fn run(seed: u64, rng: Rng) -> Result<World, String> {
    let mut formation = Formation {
        world: World::new(seed, &[Kind::Data; HOSTS]),
        rng,
        served: BTreeMap::new(),
    };
    formation
        .world
        .hosts
        .iter_mut()
        .for_each(|host| host.machine = None);
    match formation.rng.below(5) {
        0 | 1 => formation.start_with_seeds()?,
        2 | 3 => formation.meet_after_separate_starts()?,
        _ => formation.merge_into_incomplete_layout()?,
    }
    Ok(formation.world)
}

impl Formation {
    /// All nodes have the same parameters, and clients write wherever they can. One cluster must result.
    fn start_with_seeds(&mut self) -> Result<(), String> {
        let layout = self.random_layout();
        for host in self.random_order() {
            self.start(host, Some(layout))?;
            self.disturb(host);
            let pause = [0, 300, 5_000][self.rng.below(3)];
            self.run_for(pause)?;
        }
        self.world.heal();
        self.repeat_until("one cluster with keys", |formation| {
            formation.is_united() && !formation.served.is_empty()
        })
    }

    /// Nodes without seeds take slots independently. They meet in any order, while some receive their first write.
    fn meet_after_separate_starts(&mut self) -> Result<(), String> {
        self.world.group.unseeded.extend(0..HOSTS);
        self.world.service.unused.extend(1..HOSTS);
        let layout = self.random_layout();
        for host in self.random_order() {
            self.start(host, Some(if host == 0 { ONE_NODE } else { layout }))?;
        }
        self.repeat_until("the first write", |formation| !formation.served.is_empty())?;
        self.run_for(100)?;
        if self.rng.below(3) == 0 {
            // Empty nodes that meet only the node with keys must all join it.
            return self
                .random_order()
                .into_iter()
                .try_for_each(|host| self.unite(host, 0));
        }
        for _ in 0..10 {
            let order = self.random_order();
            self.meet(order[0], order[1]);
            let pause = self.rng.below(40) as u64;
            self.run_for(pause)?;
            if self.rng.below(4) == 0 {
                self.world.service.unused.remove(&order[0]);
            }
            self.disturb(order[0]);
            self.run_for(600)?;
        }
        self.world.heal();
        self.run_for(3_000)
    }

    /// A primary with keys and a spare merge with two nodes that need one more for their layout.
    fn merge_into_incomplete_layout(&mut self) -> Result<(), String> {
        self.world.group.unseeded.extend(0..HOSTS);
        let layout = Layout {
            primaries: 3,
            replicas: 0,
        };
        for host in 0..HOSTS {
            self.start(host, (host >= 2).then_some(layout))?;
        }
        let change = Change::AddSlots {
            node: self.world.node_id(0),
            slots: Slot::all().take(4096).collect(),
        };
        self.world.propose(0, Proposal::Change(change));
        self.unite(0, 1)?;
        self.unite(2, 3)?;
        self.repeat_until("the first write", |formation| !formation.served.is_empty())?;
        self.world.invariants.is_merging = true;
        announce_zones(&mut self.world, |_| 0);
        self.unite(0, 2)?;
        self.repeat_until("the merge", |formation| formation.is_united())
    }

    fn random_layout(&mut self) -> Layout {
        let (primaries, replicas) = [
            (1, 0),
            (1, 0),
            (1, 0),
            (1, 1),
            (2, 0),
            (1, 2),
            (3, 0),
            (2, 1),
        ][self.rng.below(8)];
        Layout {
            primaries,
            replicas,
        }
    }

    fn random_order(&mut self) -> Vec<usize> {
        let mut hosts = Vec::new();
        (0..HOSTS).for_each(|host| hosts.insert(self.rng.below(host + 1), host));
        hosts
    }

    /// Starts an empty node. Its ID is random, because IDs break ties.
    fn start(&mut self, host: usize, layout: Option<Layout>) -> Result<(), String> {
        let world = &mut self.world;
        let node = node_id(host + HOSTS * (1 + self.rng.below(1_000)));
        world.install(host, node, Kind::Data, None, layout);
        let data = Data::new(Log::default(), world.service.next_replication_id());
        let mut runtime = world.new_runtime(data);
        if !world.group.unseeded.contains(&host) {
            runtime.configure_seeds(SEEDS);
        }
        world.hosts[host].runtime = Some(runtime);
        world.on_cluster_change(host)
    }

    fn disturb(&mut self, host: usize) {
        let pause = self.rng.below(1_500) as u64;
        match self.rng.below(6) {
            0 => self.world.crash(host, pause),
            1 => self.world.isolate(host, pause),
            _ => {}
        }
    }

    fn meet(&mut self, host: usize, other: usize) {
        let client = self.world.next_client();
        self.world.meet(host, other, client);
    }

    /// Repeats CLUSTER MEET, on either host, until both are in one cluster.
    fn unite(&mut self, host: usize, other: usize) -> Result<(), String> {
        let (from, to) = [(host, other), (other, host)][self.rng.below(2)];
        self.repeat_until("a MEET to succeed", |formation| {
            let cluster = |host| {
                formation
                    .world
                    .topology(host)
                    .map(|topology| topology.cluster)
            };
            let have_met = cluster(from) == cluster(to);
            if !have_met {
                formation.meet(from, to);
            }
            have_met
        })
    }

    fn is_united(&self) -> bool {
        (0..HOSTS).all(|host| self.world.member_count(host) == HOSTS)
    }

    fn repeat_until(
        &mut self,
        description: &str,
        attempt: impl Fn(&mut Self) -> bool,
    ) -> Result<(), String> {
        let end = self.world.now() + JOIN_MS;
        while !attempt(self) {
            if self.world.now() >= end {
                return Err(format!("at {end} ms: timed out waiting for {description}"));
            }
            self.run_for(500)?;
        }
        Ok(())
    }

    fn run_for(&mut self, time: u64) -> Result<(), String> {
        let end = self.world.now() + time;
        while self.world.now() < end {
            self.world.step()?;
            (0..HOSTS).try_for_each(|host| self.check_slots(host))?;
        }
        Ok(())
    }

    fn check_slots(&mut self, host: usize) -> Result<(), String> {
        let world = &self.world;
        let holds_keys = world.hosts[host]
            .runtime
            .as_ref()
            .is_some_and(|runtime| !runtime.data.log.is_empty());
        let shard = world
            .topology(host)
            .filter(|_| holds_keys)
            .and_then(|topology| {
                let id = topology.member(world.node_id(host))?.shard;
                Some((id, &topology.shards().get(&id)?.slots))
            });
        let Some((id, slots)) = shard else {
            return Ok(());
        };
        let first = self
            .served
            .entry(host)
            .or_insert_with(|| (id, slots.clone()));
        // After a restart, the topology can be an earlier one.
        let is_current = world.hosts[host]
            .machine
            .as_ref()
            .is_some_and(|machine| machine.is_current());
        if is_current && (first.0, &first.1) != (id, slots) {
            return Err(format!(
                "at {} ms, host {host} has keys in the slots {}, but now owns [{slots}]",
                world.now(),
                first.1
            ));
        }
        Ok(())
    }
}
