//! Competing generations. A forced failover without a quorum starts a new generation of the Raft log, and the highest
//! one wins.
//!
//! ```text
//!   A was unreachable; B has started generation 2
//!   A ── any frame (generation 1) ──▶ B
//!   A ◀── Rejoin (generation 2) ───── B    A abandons its log and persists the newer generation
//!   A ── Join ──────────────────────▶ B    retried until A is admitted, with a new Raft ID and an empty log
//! ```
//!
//! Raft messages and proposals from another generation are never processed. The leader of a new generation contacts the
//! members that have not joined it; otherwise two nodes that were both forced would never find each other.

use super::{Effect, Machine, Pending};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId};
use crate::record::{self, Generation, Identity, Joining};

impl Machine {
    /// Whether the node has abandoned its log for a higher generation.
    pub(super) fn is_superseded(&self) -> bool {
        self.identity.superior.is_some()
    }

    /// Compares the generation of a frame from this cluster with the local one, and makes the lower side rejoin.
    pub(super) fn compare_lines(&mut self, from: NodeId, line: Generation, body: &Body) {
        let own = self.identity.generation;
        if line > self.identity.superior.unwrap_or(own) {
            self.give_up(from, line);
        } else if line < own && !matches!(body, Body::Hello(_) | Body::Join { .. }) {
            self.send(from, Body::Call);
        }
    }

    /// Returns the node through which to join `generation`, or `None` if neither the sender nor the generation's
    /// creator is known. A removed node keeps the cluster ID until it learns of its removal, and may be forced in the
    /// meantime.
    fn gate(&self, from: NodeId, line: Generation) -> Option<Joining> {
        let member = |node: NodeId| {
            let address = self.topology().member(node)?.address.clone();
            Some(Joining { by: node, address })
        };
        let sponsor = self.identity.sponsor.clone();
        let sponsor = sponsor.filter(|sponsor| sponsor.by == from && !self.knows_the_log());
        member(from).or(sponsor).or_else(|| member(line.maker))
    }

    /// Abandons the local log, whatever it contains, and starts joining the higher generation.
    fn give_up(&mut self, by: NodeId, line: Generation) {
        let Some(joining) = self.gate(by, line) else {
            self.dropped += 1;
            return;
        };
        self.identity.superior = Some(line);
        self.identity.join += 1;
        self.identity.joining = Some(joining);
        self.join_attempt = super::JoinAttempt::default();
        self.engine.stand_back();
        self.departure.cancel_step_down();
        self.membership.clear();
        self.freshness.begin();
        self.ask_log_instead();
        self.effects.push(Effect::Changed);
        let identity = record::of_identity(&self.identity);
        self.persist(vec![identity], Pending::Nothing);
    }

    /// Handles an invitation to rejoin. The sender's generation may have branched off before this node was removed.
    pub(super) fn called(&mut self, by: NodeId, cluster: ClusterId) {
        if self.is_adopting() {
            return self.tell_legacy(by);
        }
        if cluster != self.identity.cluster {
            // Do not withdraw the join in progress, which may still succeed.
            let Identity { join, joining, .. } = &self.identity;
            let join = join.saturating_sub(u64::from(joining.is_some()));
            self.send(by, Body::Elsewhere { join });
        }
    }

    /// Leaves the cluster because the generation that this node tried to join has removed it.
    pub(super) fn dismissed(&mut self, line: Generation, join: u64) {
        let superior = self.identity.superior;
        let is_meant = superior.is_some_and(|superior| line >= superior);
        if is_meant && join == self.identity.join {
            self.leave();
        }
    }
}
