//! Sets up and inspects the cluster of a failover drill through ordinary client commands.

use std::path::Path;

use almandine_probe::{Deployment, Value};

use super::nodes::{NodeRole, Nodes, Processes};

const SLOTS: usize = 16_384;

/// The nodes of a drill. Data node `n` belongs to shard `n % shards`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) roles: &'static [NodeRole],
    /// The region of each node, or none at all.
    pub(super) regions: &'static [&'static str],
    pub(super) shards: usize,
    pub(super) args: &'static [&'static str],
}

/// The cluster that a scenario runs against.
pub(super) struct DrillCluster {
    pub(super) nodes: Nodes,
    shards: usize,
}

impl Deployment for DrillCluster {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        let words: Vec<&str> = command.split(' ').collect();
        self.nodes.call(node, &words).ok()
    }
}

impl DrillCluster {
    /// Starts the nodes.
    pub(super) fn start(dir: &Path, processes: &Processes, shape: Shape) -> Result<Self, String> {
        let mut nodes = Nodes::new(dir, processes, shape.args);
        for (role, letter) in shape.roles.iter().zip('A'..) {
            let name = match role {
                NodeRole::Data => letter.to_string(),
                NodeRole::Witness => "witness".to_owned(),
            };
            let region = shape.regions.get(nodes.count()).copied();
            nodes.add(&name, *role, region)?;
        }
        Ok(DrillCluster {
            nodes,
            shards: shape.shards,
        })
    }

    /// Forms a cluster with the first nodes as primaries.
    pub(super) fn join(&self) -> Result<(), String> {
        let (port, bus) = (self.nodes.address(0).port(), self.nodes.bus_port(0));
        let (port, bus) = (port.to_string(), bus.to_string());
        for shard in 0..self.shards {
            let [first, end] = [shard, shard + 1].map(|shard| shard * SLOTS / self.shards);
            let (first, last) = (first.to_string(), (end - 1).to_string());
            self.nodes
                .call(shard, &["CLUSTER", "ADDSLOTSRANGE", &first, &last])?;
        }
        for index in 1..self.nodes.count() {
            let words = ["CLUSTER", "MEET", "127.0.0.1", &port, &bus];
            self.nodes.call(index, &words)?;
        }
        let count = self.nodes.data_nodes().count() as u64;
        self.wait("all nodes know each other", |cluster| {
            let mut indexes = cluster.nodes.data_nodes();
            indexes.all(|index| cluster.cluster_info(index, "cluster_known_nodes") == Some(count))
        })?;
        for replica in self.nodes.data_nodes().skip(self.shards) {
            let primary = self
                .nodes
                .call(replica % self.shards, &["CLUSTER", "MYID"])?
                .text();
            let primary = primary.ok_or("CLUSTER MYID did not return a string")?;
            self.nodes
                .call(replica, &["CLUSTER", "REPLICATE", &primary])?;
        }
        self.wait_until_healthy()
    }

    /// Waits until each shard has one primary, all replicas are in sync and all nodes are voters.
    pub(super) fn wait_until_healthy(&self) -> Result<(), String> {
        self.wait(
            "each shard has one primary, all replicas are in sync and all nodes are voters",
            |cluster| {
                let count = cluster.nodes.count();
                (0..cluster.shards).all(|shard| cluster.is_in_sync(shard))
                    && (0..count).all(|index| {
                        cluster
                            .raft_status(index)
                            .is_some_and(|raft| raft.voters == count)
                    })
            },
        )
    }

    fn is_in_sync(&self, shard: usize) -> bool {
        self.primary(shard).is_ok_and(|primary| {
            let info = self.query(primary, "INFO replication");
            let info = info.and_then(|reply| reply.text()).unwrap_or_default();
            let has = |line: &str| info.lines().any(|it| it == line);
            let replicas = self.members(shard).count() - 1;
            self.members(shard)
                .all(|node| node == primary || self.is_replicating(node))
                && has(&format!("insync_replicas:{replicas}"))
        })
    }

    /// Waits until the nodes of each shard hold the same data.
    pub(super) fn wait_for_equal_digests(&self) -> Result<(), String> {
        self.wait("all copies hold the same data", |cluster| {
            (0..cluster.shards).all(|shard| cluster.have_same_data(cluster.members(shard)))
        })
    }

    pub(super) fn members(&self, shard: usize) -> impl Iterator<Item = usize> + use<'_> {
        self.nodes.data_nodes().skip(shard).step_by(self.shards)
    }

    /// Returns the node that reports itself as the shard's primary. Fails unless there is exactly one.
    pub(super) fn primary(&self, shard: usize) -> Result<usize, String> {
        self.primary_among(self.members(shard))
    }

    /// Formats each node's self-reported role: `A is primary (epoch 3); B is a replica; C is down`.
    pub(super) fn roles(&self) -> String {
        let describe = |index: usize| {
            let name = self.nodes.name(index);
            match self.role(index).first().and_then(Value::text).as_deref() {
                Some("master") => {
                    format!(
                        "{name} is primary (epoch {})",
                        self.cluster_info(index, "cluster_my_epoch")
                            .unwrap_or_default()
                    )
                }
                Some(_) if self.is_replicating(index) => format!("{name} is a replica"),
                Some(_) => format!("{name} is waiting for a primary"),
                None => format!("{name} is down"),
            }
        };
        let descriptions: Vec<String> = self.nodes.data_nodes().map(describe).collect();
        descriptions.join("; ")
    }
}
