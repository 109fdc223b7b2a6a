//! Passes the rules of `BusGuard` to the bus, and proposes this node's key.

use almandine_cluster::version::Feature;

use super::ClusterDriver;
use crate::actors::bus::access::Access;
use crate::actors::bus::messages::SetAccess;

impl ClusterDriver {
    pub(in super::super) fn access(&self) -> &Access {
        self.guard.access()
    }

    pub(super) fn refresh_access(&mut self) {
        if let Some(access) = self.guard.refresh(&self.node, self.myself, &self.topology) {
            self.links.bus().do_send(SetAccess(access));
        }
    }

    /// Polls the users, whose changes cause no message to this actor.
    pub(super) fn tick_access(&mut self) {
        self.refresh_access();
        self.guard.store_key(&self.node);
        self.guard.warn_of_exemptions(&self.topology);
        if self.may_commit_key()
            && let Some(change) = self.guard.registration(self.myself, &self.topology)
        {
            self.node.propose(change);
        }
    }

    /// A proposal that cannot be committed would delay this node's later ones, such as a promotion.
    fn may_commit_key(&self) -> bool {
        let all_support_keys = || {
            let supports = |peer| self.links.supports(peer, Feature::MemberKeys);
            !self.links.has_missing_link() && self.links.linked().into_iter().all(supports)
        };
        self.machine.leader().is_some()
            && (self.topology.version().supports(Feature::MemberKeys) || all_support_keys())
    }
}
