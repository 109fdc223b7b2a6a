//! Ensures that every member runs a release that can decode all entries in the Raft log; see [`crate::version`].

use super::Machine;
use crate::frame::Body;
use crate::raft::state::{Proposal, Request};
use crate::topology::Change;

impl Machine {
    /// Whether the Raft leader may append `request`. If a member prevents it, the proposer receives that member's ID.
    pub(super) fn check_version(&mut self, request: &Request) -> bool {
        let (required, myself) = (request.proposal.version(), self.local.id());
        if required <= self.topology().version() || required <= self.local.raft().log_version() {
            return true;
        }
        // A member that is down may return with any release. Every release can apply a change of users, which must not
        // wait for a failed host.
        let is_users = matches!(
            &request.proposal,
            Proposal::Change(Change::Settings(update)) if update.entries.keys().all(|it| it.kind.is_account())
        );
        let members = self.topology().members().keys().copied();
        let members = members.filter(|&node| !is_users || self.peers.version(node).is_some());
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
