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

use super::join::JoinAttempt;
use super::{Effect, Machine};
use crate::frame::Body;
use crate::id::{ClusterId, NodeId};
use crate::record::Generation;

impl Machine {
    /// Compares the generation of a frame from this cluster with the local one, and makes the lower side rejoin.
    pub(super) fn compare_generations(
        &mut self,
        from: NodeId,
        generation: Generation,
        body: &Body,
    ) {
        let own = self.identity().generation;
        if generation > self.identity().newer_generation.unwrap_or(own) {
            self.abandon_generation(from, generation);
        } else if generation < own && !matches!(body, Body::Hello(_) | Body::Join { .. }) {
            self.local.send(from, Body::Rejoin);
        }
    }

    /// Abandons the local log, whatever it contains, and starts joining the higher generation.
    fn abandon_generation(&mut self, from: NodeId, generation: Generation) {
        let Some(joining) = self.local.rejoin_sponsor(from, generation) else {
            self.dropped_frames += 1;
            return;
        };
        self.local.supersede(generation, joining);
        self.join_attempt = JoinAttempt::default();
        self.departure.cancel_step_down();
        self.membership.clear();
        self.read_index.reset();
        self.propose_pending_no_ops();
        self.local.emit(Effect::Changed);
        self.store.persist_identity(&mut self.local);
    }

    /// Handles an invitation to rejoin. The sender's generation may have branched off before this node was removed.
    pub(super) fn on_rejoin(&mut self, from: NodeId, cluster: ClusterId) {
        if let Some(adoption) = &self.adoption {
            return adoption.send_config(from, &mut self.local);
        }
        if cluster != self.identity().cluster {
            // `join_seq` numbers this node's join requests. Withdraw only those before the one in progress, which may
            // still succeed.
            let join_seq = self.identity().join_seq;
            let join_seq = join_seq.saturating_sub(u64::from(self.local.is_joining()));
            self.local.send(from, Body::JoinWithdrawn { join_seq });
        }
    }
}
