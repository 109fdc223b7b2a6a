//! Logs the nodes that are still missing from a cluster imported from Redis.

use std::collections::BTreeSet;

use almandine_cluster::id::NodeId;
use tracing::info;

use super::ClusterDriver;

/// Ticks before an unchanged message is repeated (1 min).
const AGAIN: u32 = 2400;

/// Rate-limits the log message.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// The missing nodes, as last logged.
    told: Option<BTreeSet<NodeId>>,
    age: u32,
}

impl ClusterDriver {
    pub(super) fn tell_awaited(&mut self, ticks: u32) {
        let awaited = self.machine.awaits();
        self.waiting.age = self.waiting.age.saturating_add(ticks);
        let is_told = self.waiting.told == awaited && self.waiting.age < AGAIN;
        let Some(missing) = awaited.filter(|_| !is_told) else {
            return;
        };
        let topology = self.machine.topology();
        let name = |node: &NodeId| {
            let address = topology.member(*node).map(|member| &member.address);
            let place = address.and_then(|address| Some((address.ip?, address.port_for(false))));
            place.map_or_else(|| node.to_hex(), |(ip, port)| format!("{ip}:{port}"))
        };
        let nodes: Vec<String> = missing.iter().map(name).collect();
        info!(
            missing = nodes.join(" "),
            "Waits for the other nodes of the cluster in nodes.conf, and serves nobody: this program must run there too. If they \
             are gone for good, CLUSTER FAILOVER TAKEOVER goes on without them"
        );
        self.waiting = Waiting {
            told: Some(missing),
            age: 0,
        };
    }
}
