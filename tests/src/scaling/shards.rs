//! Starts the shards of a cluster, finds slot owners and waits for health.

use almandine_cluster::slot::SLOTS;
use almandine_probe::Deployment;

use crate::cluster::{Cluster, NodeEntry, Plan, Topology};
use crate::resp::Value;

/// The smallest number of voters that tolerates the loss of one.
const VOTERS_MIN: usize = 3;

impl Deployment for Cluster {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        self.try_call(node, command).ok()
    }
}

impl Plan {
    /// Starts a healthy cluster. Node `n` is in shard `n % shards`; the first nodes are the primaries, and own equal
    /// ranges of slots in order.
    #[track_caller]
    pub fn start_shards(self, shards: usize, replicas: usize) -> Cluster {
        let cluster = self.assign_shards(shards, replicas);
        cluster.wait_until_healthy();
        cluster.wait_until_ok();
        cluster
    }

    /// Like [`Plan::start_shards`], without the health checks, which Redis does not support.
    #[track_caller]
    pub(crate) fn assign_shards(self, shards: usize, replicas: usize) -> Cluster {
        let count = shards * (1 + replicas);
        let cluster = self.start(count);
        (1..count).for_each(|number| cluster.meet(number, 0));
        cluster.retry(|| cluster.common_topology());
        for shard in 0..shards {
            let (first, end) = (shard * SLOTS / shards, (shard + 1) * SLOTS / shards);
            cluster.call_ok(shard, &format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1));
        }
        for replica in shards..count {
            cluster.call_ok(
                replica,
                &format!("CLUSTER REPLICATE {}", cluster.id(replica % shards)),
            );
        }
        cluster
    }
}

impl Cluster {
    /// Starts a node that joins through `cluster-seeds`, and returns its index once the running nodes know it.
    #[track_caller]
    pub fn join(&mut self, args: &[&str]) -> usize {
        let seeds = self.seeds();
        let number = self.add(&[args, &["--cluster-seeds", &seeds]].concat());
        self.retry(|| self.common_topology());
        number
    }

    /// Returns the index of the node that `entry` describes.
    ///
    /// # Panics
    /// If no node has its address.
    pub fn number_of(&self, entry: &NodeEntry) -> usize {
        let found = (0..self.count())
            .find(|&it| entry.address.starts_with(&format!("{}@", self.address(it))));
        found.unwrap_or_else(|| panic!("unknown node {entry:?}"))
    }

    /// Returns the owner of `slot`, once the running nodes agree on it.
    ///
    /// # Panics
    /// If the slot has no owner.
    #[track_caller]
    pub fn owner_of(&self, slot: usize) -> usize {
        let topology = self.retry(|| self.common_topology());
        let owner = topology
            .nodes
            .values()
            .find(|it| it.slot_numbers().any(|owned| owned == slot));
        self.number_of(owner.expect("the slot has an owner"))
    }

    /// Returns the nodes of each shard that owns slots, the primary first.
    pub fn shards_in(&self, topology: &Topology) -> Vec<Vec<usize>> {
        let owners = topology.primaries().filter(|(_, it)| !it.slots.is_empty());
        let shards = owners.map(|(id, primary)| {
            let replicas = topology
                .nodes
                .values()
                .filter(|it| it.primary.as_ref() == Some(id));
            [primary]
                .into_iter()
                .chain(replicas)
                .map(|it| self.number_of(it))
                .collect()
        });
        shards.collect()
    }

    /// Waits until every shard serves and every replica may be promoted.
    #[track_caller]
    pub fn wait_until_healthy(&self) -> Topology {
        self.retry(|| {
            let topology = self.common_topology()?;
            let shards = self.shards_in(&topology);
            let voters = VOTERS_MIN.min(shards.iter().flatten().count());
            for &number in shards.iter().flatten() {
                let raft = self.raft_status(number);
                if !raft
                    .as_ref()
                    .is_some_and(|it| it.leader.is_some() && it.voters >= voters)
                {
                    return Err(format!("node {number} reports {raft:?}"));
                }
                let info = self
                    .try_call(number, "CLUSTER INFO")?
                    .text()
                    .unwrap_or_default();
                if !(info.contains("cluster_state:ok") && info.contains("cluster_slots_ok:16384")) {
                    return Err(format!("node {number} reports {info}"));
                }
            }
            shards
                .iter()
                .try_for_each(|it| self.check_replicas(it[0], &it[1..]))?;
            Ok(topology)
        })
    }

    pub(super) fn check_replicas(&self, primary: usize, replicas: &[usize]) -> Result<(), String> {
        let port = self.address(primary).port().to_string();
        for &replica in replicas {
            if self.group_field(replica, "master_port") != port || !self.is_replicating(replica) {
                return Err(format!(
                    "node {replica} does not replicate from node {primary}"
                ));
            }
        }
        let is_durable = self.group_field(primary, "ack_mode") == "durable";
        match is_durable
            && self.group_field(primary, "insync_replicas") != replicas.len().to_string()
        {
            true => Err(format!("a replica of node {primary} is not in sync")),
            false => Ok(()),
        }
    }

    /// Waits until the nodes of each shard have the same data.
    #[track_caller]
    pub fn wait_until_replicas_match(&self) {
        self.retry(|| {
            let shards = self.shards_in(&self.common_topology()?);
            match shards
                .iter()
                .find(|it| !self.have_same_data(it.iter().copied()))
            {
                Some(shard) => Err(format!("the nodes {shard:?} have different data")),
                None => Ok(()),
            }
        });
    }

    /// Shuts a node down with SIGTERM.
    ///
    /// # Panics
    /// Unless it exits with 0.
    #[track_caller]
    pub fn stop(&mut self, number: usize) {
        self.signal(number, libc::SIGTERM);
        assert_eq!(self.wait_for_exit(number), Some(0), "{}", self.logs());
    }
}
