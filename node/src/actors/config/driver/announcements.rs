//! Exchanges settings that are not in the Raft log with peers: `availability-zone` and the Sentinel port.

use almandine_cluster::failover;
use almandine_cluster::frame::Body;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Event;

use super::ClusterDriver;

/// Zone names are truncated to this many characters.
const ZONE_MAX: usize = 255;

impl ClusterDriver {
    /// Sends this node's zone, Sentinel port and settings digest to all connected peers. This is repeated periodically,
    /// because messages in flight are lost when a redundant second link to a peer is closed.
    pub(in super::super) fn announce_to_all(&mut self) {
        self.announce(&self.links.linked());
    }

    pub(super) fn announce(&mut self, peers: &[NodeId]) {
        let zone: String = self
            .node
            .params()
            .availability_zone
            .chars()
            .take(ZONE_MAX)
            .collect();
        for &peer in peers {
            self.announce_sentinel_port(peer);
            self.announce_digest(peer);
            self.send_to(peer, Body::Zone(zone.clone()));
        }
        self.record_zone(self.myself, zone);
    }

    /// Records zones that a voter has passed on. Only voters decide by zones, and they have a link to every member.
    pub(super) fn record_gossiped_zones(&self, zones: Vec<(NodeId, String)>) {
        self.observe(|status| {
            status.zones.extend(zones);
            status.zones.retain(|&node, _| self.is_known(node));
        });
    }

    pub(super) fn record_zone(&mut self, node: NodeId, zone: String) {
        self.observe(|status| {
            if status.zones.insert(node, zone.clone()).is_none() {
                status.zones.retain(|&node, _| self.is_known(node));
            }
        });
        self.detect(failover::Event::Zone(node, zone.clone()));
        self.handle(Event::Zone { node, zone });
    }
}
