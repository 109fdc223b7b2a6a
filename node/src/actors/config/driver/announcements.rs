//! Exchanges settings that are not in the Raft log with peers: `region`, `availability-zone` and the Sentinel port.

use almandine_cluster::failover;
use almandine_cluster::frame::Body;
use almandine_cluster::id::NodeId;
use almandine_cluster::location::Location;
use almandine_cluster::machine::Event;

use super::ClusterDriver;

/// Zone names are truncated to this many characters.
const ZONE_MAX: usize = 255;

impl ClusterDriver {
    /// Sends this node's location, Sentinel port and settings digest to all connected peers. This is repeated periodically,
    /// because messages in flight are lost when a redundant second link to a peer is closed.
    pub(in super::super) fn announce_to_all(&mut self) {
        self.announce(&self.links.linked());
    }

    pub(super) fn announce(&mut self, peers: &[NodeId]) {
        let params = self.node.params();
        let location = Location {
            region: params.region.clone(),
            zone: params.availability_zone.chars().take(ZONE_MAX).collect(),
        };
        for &peer in peers {
            self.announce_sentinel_port(peer);
            self.announce_digest(peer);
            self.send_to(peer, Body::Location(location.clone()));
        }
        self.record_location(self.myself, location);
        let home = params.cluster_home_region.clone();
        self.detect(failover::Event::HomeRegion(home));
    }

    /// Records zones that a voter has passed on. Only voters decide by zones, and they have a link to every member.
    pub(super) fn record_gossiped_zones(&self, zones: Vec<(NodeId, String)>) {
        self.observe(|status| {
            status.zones.extend(zones);
            status.zones.retain(|&node, _| self.is_known(node));
        });
    }

    pub(super) fn record_location(&mut self, node: NodeId, location: Location) {
        self.observe(|status| {
            if location.region.is_empty() {
                status.regions.remove(&node);
            } else {
                status.regions.insert(node, location.region.clone());
            }
            if status.zones.insert(node, location.zone.clone()).is_none() {
                status.zones.retain(|&node, _| self.is_known(node));
                status.regions.retain(|&node, _| self.is_known(node));
            }
        });
        self.detect(failover::Event::Location(node, location.clone()));
        self.handle(Event::Location { node, location });
    }
}
