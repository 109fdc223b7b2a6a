//! Sets up and inspects the cluster of a failover drill through ordinary client commands.

use std::path::Path;

use almandine_probe::{Deployment, Value};

use super::nodes::{NodeRole, Nodes, Processes};

/// The cluster that a scenario runs against.
pub(super) struct DrillCluster {
    pub(super) nodes: Nodes,
}

impl Deployment for DrillCluster {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        let words: Vec<&str> = command.split(' ').collect();
        self.nodes.call(node, &words).ok()
    }
}

impl DrillCluster {
    /// Starts the nodes.
    pub(super) fn start(
        dir: &Path,
        processes: &Processes,
        roles: &[NodeRole],
    ) -> Result<Self, String> {
        let mut nodes = Nodes::new(dir, processes);
        for (role, letter) in roles.iter().zip('A'..) {
            let name = match role {
                NodeRole::Data => letter.to_string(),
                NodeRole::Witness => "witness".to_owned(),
            };
            nodes.add(&name, *role)?;
        }
        Ok(DrillCluster { nodes })
    }

    /// Forms a cluster with the first node as primary.
    pub(super) fn join(&self) -> Result<(), String> {
        let (port, bus) = (self.nodes.address(0).port(), self.nodes.bus_port(0));
        let (port, bus) = (port.to_string(), bus.to_string());
        let slots = ["CLUSTER", "ADDSLOTSRANGE", "0", "16383"];
        self.nodes.call(0, &slots)?;
        for index in 1..self.nodes.count() {
            let words = ["CLUSTER", "MEET", "127.0.0.1", &port, &bus];
            self.nodes.call(index, &words)?;
        }
        let count = self.nodes.data_nodes().count() as u64;
        self.wait("all nodes know each other", |cluster| {
            let mut indexes = cluster.nodes.data_nodes();
            indexes.all(|index| cluster.cluster_info(index, "cluster_known_nodes") == Some(count))
        })?;
        let primary = self.nodes.call(0, &["CLUSTER", "MYID"])?.text();
        let primary = primary.ok_or("CLUSTER MYID did not return a string")?;
        for replica in self.nodes.data_nodes().skip(1) {
            self.nodes
                .call(replica, &["CLUSTER", "REPLICATE", &primary])?;
        }
        self.wait_until_healthy()
    }

    /// Waits until there is one primary, all replicas are connected and all nodes are voters.
    pub(super) fn wait_until_healthy(&self) -> Result<(), String> {
        self.wait(
            "there is one primary, all replicas are connected and all nodes are voters",
            |cluster| {
                let Ok(primary) = cluster.primary() else {
                    return false;
                };
                let mut replicas = cluster.nodes.data_nodes().filter(|index| *index != primary);
                let count = cluster.nodes.count();
                replicas.all(|index| cluster.is_replicating(index))
                    && (0..count).all(|index| {
                        cluster
                            .raft_status(index)
                            .is_some_and(|raft| raft.voters == count)
                    })
            },
        )
    }

    /// Waits until all nodes hold the same data.
    pub(super) fn wait_for_equal_digests(&self) -> Result<(), String> {
        self.wait("all nodes hold the same data", |cluster| {
            cluster.have_same_data(cluster.nodes.data_nodes())
        })
    }

    /// Returns the node that reports itself as primary. Fails unless there is exactly one.
    pub(super) fn primary(&self) -> Result<usize, String> {
        self.primary_among(self.nodes.data_nodes())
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
