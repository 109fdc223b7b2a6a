//! Ensures that every member runs a release that can decode all entries in the Raft log; see [`crate::version`].

use super::Machine;
use crate::frame::Body;
use crate::raft::state::Request;
use crate::version::ClusterVersion;

impl Machine {
    /// Whether the Raft leader may append `request`. If a member prevents it, the proposer receives that member's ID.
    pub(super) fn check_version(&mut self, request: &Request) -> bool {
        let (required, myself) = (request.proposal.version(), self.local.id());
        if required <= ClusterVersion::PREVIOUS || required <= self.local.raft().log_version() {
            return true;
        }
        // A member that is down may return with the oldest version that the bus accepts.
        let members = self.topology().members().keys().copied();
        let mut doubtful = members
            .filter(|&node| node != myself && self.peers.version(node) < Some(required))
            .peekable();
        if doubtful.peek().is_none() {
            // An admission that is not applied yet adds a member of unknown version. The proposer retries.
            return self.local.raft().may_change_members() && !self.membership.has_admissions();
        }
        // A new member or leader may not have its links yet. The proposer retries.
        let Some(node) = doubtful.find(|&node| {
            self.peers.is_older_than(node, required) || self.peers.silence(node).is_some()
        }) else {
            return false;
        };
        let seq = request.seq;
        match request.origin == myself {
            true => self.proposals.on_unsupported(seq, node, &mut self.local),
            false => self
                .local
                .send(request.origin, Body::Unsupported { seq, node }),
        }
        false
    }
}
