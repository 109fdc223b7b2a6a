//! Exchanges digests of ACL users, function libraries and parameters with the connected members, so that differences
//! between nodes can be reported.

use almandine_cluster::frame::Body;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{SettingsDigest, Topology};
use tracing::warn;

use super::ClusterDriver;

impl ClusterDriver {
    /// Announces this node's digest if it has changed.
    pub(super) fn tick_digest(&mut self) {
        let digest = self.shared().settings.get().own;
        if std::mem::replace(&mut self.digest, digest) != digest {
            for peer in self.links.linked() {
                self.announce_digest(peer);
            }
        }
    }

    /// Sends the digest to a connected member.
    pub(super) fn announce_digest(&mut self, peer: NodeId) {
        if let Some(digest) = self.digest
            && self.topology.member(peer).is_some()
            && self.links.address_of(peer).is_some()
        {
            self.send_to(peer, Body::SettingsDigest(digest));
        }
    }

    /// Stores a peer's digest. `None` forgets it.
    pub(super) fn record_digest(&self, peer: NodeId, digest: Option<SettingsDigest>) {
        self.observe(|status| match digest {
            Some(digest) => status.digests.insert(peer, digest),
            None => status.digests.remove(&peer),
        });
    }

    /// Logs the settings that stopped being cluster-wide because this node joined another cluster or group.
    pub(super) fn warn_of_lost_settings(&self, previous: &Topology) {
        if previous.cluster != self.topology.cluster && self.topology.members().len() > 1 {
            for setting in previous.settings().missing_from(self.topology.settings()) {
                warn!(%setting, "Dropped a cluster-wide setting, because this node has joined another cluster or group");
            }
        }
    }
}
