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

use super::{AfterWrite, Effect, Machine};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId};
use crate::record::{self, Generation, Identity, Joining};

impl Machine {
    /// Whether the node has abandoned its log for a higher generation.
    pub(super) fn is_superseded(&self) -> bool {
        self.identity.newer_generation.is_some()
    }

    /// Compares the generation of a frame from this cluster with the local one, and makes the lower side rejoin.
    pub(super) fn compare_generations(
        &mut self,
        from: NodeId,
        generation: Generation,
        body: &Body,
    ) {
        let own = self.identity.generation;
        if generation > self.identity.newer_generation.unwrap_or(own) {
            self.abandon_generation(from, generation);
        } else if generation < own && !matches!(body, Body::Hello(_) | Body::Join { .. }) {
            self.send(from, Body::Rejoin);
        }
    }

    /// Returns the node through which to join `generation`, or `None` if neither the sender nor the generation's
    /// creator is known. A removed node keeps the cluster ID until it learns of its removal, and may run a forced
    /// failover in the meantime.
    fn rejoin_sponsor(&self, from: NodeId, generation: Generation) -> Option<Joining> {
        let member = |node: NodeId| {
            let address = self.topology().member(node)?.address.clone();
            Some(Joining { via: node, address })
        };
        let sponsor = self.identity.sponsor.clone();
        let sponsor = sponsor.filter(|sponsor| sponsor.via == from && !self.has_log());
        member(from)
            .or(sponsor)
            .or_else(|| member(generation.creator))
    }

    /// Abandons the local log, whatever it contains, and starts joining the higher generation.
    fn abandon_generation(&mut self, from: NodeId, generation: Generation) {
        let Some(joining) = self.rejoin_sponsor(from, generation) else {
            self.dropped_frames += 1;
            return;
        };
        self.identity.newer_generation = Some(generation);
        self.identity.join_seq += 1;
        self.identity.joining = Some(joining);
        self.join_attempt = super::JoinAttempt::default();
        self.engine.step_down();
        self.departure.cancel_step_down();
        self.membership.clear();
        self.read_index.reset();
        self.propose_pending_no_ops();
        self.effects.push(Effect::Changed);
        let identity = record::identity_write(&self.identity);
        self.persist(vec![identity], AfterWrite::Nothing);
    }

    /// Handles an invitation to rejoin. The sender's generation may have branched off before this node was removed.
    pub(super) fn on_rejoin(&mut self, from: NodeId, cluster: ClusterId) {
        if self.is_adopting() {
            return self.send_adopted_config(from);
        }
        if cluster != self.identity.cluster {
            // `join_seq` numbers this node's join requests. Withdraw only those before the one in progress, which may
            // still succeed.
            let Identity {
                join_seq, joining, ..
            } = &self.identity;
            let join_seq = join_seq.saturating_sub(u64::from(joining.is_some()));
            self.send(from, Body::JoinWithdrawn { join_seq });
        }
    }

    /// Leaves the cluster because the generation that this node tried to join has removed it.
    pub(super) fn on_rejoin_rejected(&mut self, generation: Generation, join_seq: u64) {
        let newer = self.identity.newer_generation;
        let is_target = newer.is_some_and(|newer| generation >= newer);
        if is_target && join_seq == self.identity.join_seq {
            self.leave();
        }
    }
}
