//! Logs the nodes that are still missing from a cluster imported from Redis.

use std::collections::BTreeSet;

use almandine_cluster::id::NodeId;
use tracing::info;

use super::ClusterDriver;

/// Ticks before an unchanged message is repeated (1 min).
const REPEAT_TICKS: u32 = 2400;

/// Rate-limits the log message.
#[derive(Debug, Default)]
pub(super) struct ImportWait {
    /// The missing nodes, as last logged.
    logged: Option<BTreeSet<NodeId>>,
    age: u32,
}

impl ClusterDriver {
    pub(super) fn log_import_wait(&mut self, ticks: u32) {
        let awaited = self.machine.nodes_missing_from_import();
        self.import_wait.age = self.import_wait.age.saturating_add(ticks);
        let is_logged = self.import_wait.logged == awaited && self.import_wait.age < REPEAT_TICKS;
        let Some(missing) = awaited.filter(|_| !is_logged) else {
            return;
        };
        let topology = self.machine.topology();
        let name = |node: &NodeId| {
            let address = topology.member(*node).map(|member| &member.address);
            let endpoint = address.and_then(|address| Some((address.ip?, address.port_for(false))));
            endpoint.map_or_else(|| node.to_hex(), |(ip, port)| format!("{ip}:{port}"))
        };
        let nodes: Vec<String> = missing.iter().map(name).collect();
        info!(
            missing = nodes.join(" "),
            "Not serving clients until the other nodes in nodes.conf also run Almandine. If they are gone for good, \
             run CLUSTER FAILOVER TAKEOVER to continue without them"
        );
        self.import_wait = ImportWait {
            logged: Some(missing),
            age: 0,
        };
    }
}
