//! Ensures that every member runs a release that can decode all entries in the Raft log; see [`crate::version`].

use super::Machine;
use crate::frame::Body;
use crate::id::NodeId;
use crate::raft::state::Request;
use crate::version::ClusterVersion;

impl Machine {
    /// Whether `node` is connected and does not support `version`.
    pub(super) fn is_older_than(&self, node: NodeId, version: ClusterVersion) -> bool {
        self.peers
            .version(node)
            .is_some_and(|theirs| theirs < version)
    }

    /// Whether the Raft leader may append `request`. If a member prevents it, the proposer receives that member's ID.
    pub(super) fn check_version(&mut self, request: &Request) -> bool {
        let (required, myself) = (request.proposal.version(), self.identity.node);
        if required <= self.topology().version() || required <= self.engine.log_version() {
            return true;
        }
        // A member that is down may return with any release.
        let members = self.topology().members().keys().copied();
        let mut doubtful = members
            .filter(|&node| node != myself && self.peers.version(node) < Some(required))
            .peekable();
        if doubtful.peek().is_none() {
            // An admission that is not applied yet adds a member of unknown version. The proposer retries.
            return self.engine.may_change_members() && !self.membership.has_admissions();
        }
        // A new member or leader may not have its links yet. The proposer retries.
        let Some(node) = doubtful
            .find(|&node| self.is_older_than(node, required) || self.peers.silence(node).is_some())
        else {
            return false;
        };
        let seq = request.seq;
        match request.origin == myself {
            true => self.on_unsupported(seq, node),
            false => self.send(request.origin, Body::Unsupported { seq, node }),
        }
        false
    }
}
