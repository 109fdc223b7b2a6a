//! Sets up and inspects a scenario's cluster through ordinary client commands.

use std::path::Path;

use almandine_probe::{Deployment, Value};

use super::nodes::{NodeRole, Nodes, Processes};

/// The cluster that a scenario runs against.
pub(super) struct Stage {
    pub(super) nodes: Nodes,
}

impl Deployment for Stage {
    fn query(&self, node: usize, command: &str) -> Option<Value> {
        let words: Vec<&str> = command.split(' ').collect();
        self.nodes.ask(node, &words).ok()
    }
}

impl Stage {
    /// Starts the nodes.
    pub(super) fn start(
        dir: &Path,
        processes: &Processes,
        duties: &[NodeRole],
    ) -> Result<Self, String> {
        let mut nodes = Nodes::new(dir, processes);
        for (duty, letter) in duties.iter().zip('A'..) {
            let name = match duty {
                NodeRole::Data => letter.to_string(),
                NodeRole::Witness => "witness".to_owned(),
            };
            nodes.add(&name, *duty)?;
        }
        Ok(Stage { nodes })
    }

    /// Forms a cluster with the first node as primary.
    pub(super) fn join(&self) -> Result<(), String> {
        let (port, bus) = (self.nodes.address(0).port(), self.nodes.bus_port(0));
        let (port, bus) = (port.to_string(), bus.to_string());
        let slots = ["CLUSTER", "ADDSLOTSRANGE", "0", "16383"];
        self.nodes.ask(0, &slots)?;
        for number in 1..self.nodes.count() {
            let words = ["CLUSTER", "MEET", "127.0.0.1", &port, &bus];
            self.nodes.ask(number, &words)?;
        }
        let count = self.nodes.with_data().count() as u64;
        self.wait("all nodes know each other", |stage| {
            let mut numbers = stage.nodes.with_data();
            numbers.all(|number| stage.cluster_info(number, "cluster_known_nodes") == Some(count))
        })?;
        let primary = self.nodes.ask(0, &["CLUSTER", "MYID"])?.text();
        let primary = primary.ok_or("CLUSTER MYID is no text")?;
        for replica in self.nodes.with_data().skip(1) {
            self.nodes
                .ask(replica, &["CLUSTER", "REPLICATE", &primary])?;
        }
        self.wait_until_whole()
    }

    /// Waits until there is one primary, all replicas are connected and all nodes are voters.
    pub(super) fn wait_until_whole(&self) -> Result<(), String> {
        self.wait("one node leads, all others follow, and all vote", |stage| {
            let Ok(primary) = stage.primary() else {
                return false;
            };
            let mut others = stage.nodes.with_data().filter(|number| *number != primary);
            let count = stage.nodes.count();
            others.all(|number| stage.is_replicating(number))
                && (0..count).all(|number| {
                    stage
                        .raft_status(number)
                        .is_some_and(|raft| raft.voters == count)
                })
        })
    }

    /// Waits until all nodes hold the same data.
    pub(super) fn wait_until_same(&self) -> Result<(), String> {
        self.wait("all nodes hold the same data", |stage| {
            stage.have_same_data(stage.nodes.with_data())
        })
    }

    /// Returns the node that reports itself as primary. Fails unless there is exactly one.
    pub(super) fn primary(&self) -> Result<usize, String> {
        self.primary_among(self.nodes.with_data())
    }

    /// Formats each node's self-reported role: `A is primary (epoch 3); B is a replica; C is down`.
    pub(super) fn roles(&self) -> String {
        let told = |number: usize| {
            let name = self.nodes.name(number);
            match self.role(number).first().and_then(Value::text).as_deref() {
                Some("master") => {
                    format!(
                        "{name} leads (epoch {})",
                        self.cluster_info(number, "cluster_my_epoch")
                            .unwrap_or_default()
                    )
                }
                Some(_) if self.is_replicating(number) => format!("{name} follows"),
                Some(_) => format!("{name} waits for a primary"),
                None => format!("{name} is down"),
            }
        };
        let told: Vec<String> = self.nodes.with_data().map(told).collect();
        told.join("; ")
    }
}
