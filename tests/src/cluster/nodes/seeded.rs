//! Deployments as an orchestrator runs them: every node has the same flags, lists all nodes as seeds (addresses to
//! contact when joining), and is probed by HTTP.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use almandine_probe::free_port;

use super::{Cluster, Plan};
use crate::process::{probe_passes, wait_with};

impl Plan {
    /// Starts `count` nodes that find each other through `cluster-seeds`, and waits until all are ready.
    ///
    /// # Panics
    /// If they do not become ready.
    pub fn start_seeded(self, count: usize) -> Cluster {
        // The ports are known only after a first start.
        let mut nodes = self.start(count);
        for number in 0..count {
            nodes.kill(number);
            nodes.erase(number).expect("erase the node's directory");
        }
        (0..count).for_each(|number| nodes.start_with_seeds(number));
        nodes.wait("all nodes to join", |it| {
            (0..count).all(|number| it.members(number).len() == count)
        });
        nodes.wait_until_ready();
        nodes
    }
}

impl Cluster {
    /// Starts a stopped node, with the current addresses of all nodes as its seeds.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with_seeds(&mut self, number: usize) {
        let (seeds, http_port) = (self.seeds(), self.nodes[number].http_port.to_string());
        let args = ["--cluster-seeds", &seeds, "--http-port", &http_port];
        self.restart_with(number, &args).expect("node starts");
    }

    /// Assigns new ports to a stopped node.
    ///
    /// # Panics
    /// If no port is free.
    pub fn relocate(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        [node.port, node.bus_port] = [(); 2].map(|()| free_port().expect("find a free port"));
        node.builder = node
            .builder
            .clone()
            .port(node.port)
            .args(["--cluster-port", &node.bus_port.to_string()]);
    }

    /// Returns whether a node that was started with seeds passes the HTTP probe at `path`.
    pub fn passes_probe(&self, number: usize, path: &str) -> bool {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, self.nodes[number].http_port));
        probe_passes(address, path, Duration::from_secs(10))
    }

    /// Waits until every running node passes `/readyz`.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        self.wait("readiness", |it| {
            it.running()
                .into_iter()
                .all(|number| it.passes_probe(number, "/readyz"))
        });
    }

    /// Waits for a node other than `former` to pass `/primary`.
    ///
    /// # Panics
    /// If none does.
    #[track_caller]
    pub fn wait_for_primary_except(&self, former: Option<usize>) -> usize {
        let is_primary =
            |&number: &usize| Some(number) != former && self.passes_probe(number, "/primary");
        wait_with(
            "a primary",
            || self.running().into_iter().find(is_primary),
            || self.logs(),
        )
    }

    /// Returns one line for each cluster member that a node knows, from the last field of its CLUSTER VOTERS reply.
    pub fn members(&self, number: usize) -> Vec<String> {
        let fields = self
            .try_call(number, "CLUSTER VOTERS")
            .ok()
            .and_then(|it| it.elements());
        let lines = fields
            .and_then(|mut it| it.pop()?.elements())
            .unwrap_or_default();
        lines.iter().filter_map(|line| line.text()).collect()
    }
}
