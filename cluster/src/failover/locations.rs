//! The regions and zones of the members, and the home region.

use std::collections::BTreeMap;

use super::{Detector, LocalView};
use crate::id::NodeId;
use crate::location::Location;

#[derive(Debug, Default)]
pub(super) struct Locations {
    /// What each node has announced, including this one. An entry outlasts the node's link.
    of_nodes: BTreeMap<NodeId, Location>,
    /// Whether any of them has a region.
    has_regions: bool,
    /// This node's `cluster-home-region`, once it is known.
    configured_home: Option<String>,
    /// The home region in effect, or the empty string.
    home: String,
}

impl Locations {
    fn update_summary(&mut self) {
        self.has_regions = self.of_nodes.values().any(|it| !it.region.is_empty());
    }
}

impl LocalView {
    pub(super) fn location(&self, node: NodeId) -> Option<&Location> {
        self.locations.of_nodes.get(&node)
    }

    pub(super) fn region(&self, node: NodeId) -> &str {
        self.location(node).map_or("", |it| &it.region)
    }

    pub(super) fn has_regions(&self) -> bool {
        self.locations.has_regions
    }

    /// Whether two nodes are in one region, as all are without regions.
    ///
    /// A node that has been down since this one started has an unknown region, and so is no neighbour of a node that has
    /// one. Its failover then waits for the delay.
    pub(super) fn are_neighbours(&self, one: NodeId, other: NodeId) -> bool {
        self.region(one) == self.region(other)
    }

    pub(super) fn home_region(&self) -> Option<&str> {
        Some(self.locations.home.as_str()).filter(|it| !it.is_empty())
    }

    pub(super) fn is_at_home(&self, node: NodeId) -> bool {
        self.home_region() == Some(self.region(node))
    }

    /// Returns a sort key for the successors of `primary`: its neighbours, then the home region, then the rest.
    pub(super) fn remoteness(&self, primary: NodeId, successor: NodeId) -> (bool, bool) {
        let is_neighbour = self.are_neighbours(primary, successor);
        (!is_neighbour, !self.is_at_home(successor))
    }

    pub(super) fn set_location(&mut self, node: NodeId, location: Location) {
        let locations = &mut self.locations;
        if locations.of_nodes.get(&node) != Some(&location) {
            locations.of_nodes.insert(node, location);
            locations.update_summary();
        }
    }

    /// Forgets the nodes that are neither members nor about to join.
    pub(super) fn prune_locations(&mut self, detector: &Detector) {
        let Some(topology) = self.topology().cloned() else {
            return;
        };
        let locations = &mut self.locations;
        let is_known = |node| topology.member(node).is_some() || detector.has_link(node);
        locations.of_nodes.retain(|&node, _| is_known(node));
        locations.update_summary();
    }

    /// Returns whether this changes a home region that the node already knew.
    pub(super) fn configure_home_region(&mut self, region: String) -> bool {
        let earlier = self.locations.configured_home.replace(region);
        self.update_home_region() && earlier.is_some()
    }

    /// Returns whether the home region in effect has changed.
    ///
    /// A cluster-wide value is read from the log itself. The parameter follows it only once the command thread has run,
    /// and until then has the value of the flag.
    pub(super) fn update_home_region(&mut self) -> bool {
        let stored = self.topology().and_then(|it| it.home_region());
        let configured = self.locations.configured_home.as_deref();
        let home = stored.or(configured).unwrap_or_default();
        let has_changed = home != self.locations.home;
        if has_changed {
            self.locations.home = home.to_owned();
        }
        has_changed
    }
}
