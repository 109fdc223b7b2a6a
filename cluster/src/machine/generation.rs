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
//!
//! The higher generation wins even if the lower one has removed its members meanwhile, or two primaries would stay.

use std::net::IpAddr;

use super::join::{Joins, sponsor};
use super::{Effect, Machine};
use crate::frame::{Body, Frame};
use crate::id::{ClusterId, NodeId};
use crate::record::{Generation, Joining};

impl Machine {
    /// Compares the generation of a frame from this cluster with the local one, and makes the lower side rejoin.
    pub(super) fn compare_generations(&mut self, frame: &Frame, source_ip: Option<IpAddr>) {
        let (from, generation) = (frame.from, frame.generation);
        let own = self.identity().generation;
        if generation > self.identity().newer_generation.unwrap_or(own) {
            // This node may have removed all members of that generation, and with them their addresses.
            let stranger = match &frame.body {
                Body::Hello(hello) => Some(sponsor(from, &hello.address, source_ip)),
                _ => None,
            };
            match self.local.rejoin_sponsor(from, generation).or(stranger) {
                Some(joining) => self.abandon_log(generation, joining),
                None => self.local.send(from, self.hello_body(source_ip, false)),
            }
        } else if generation < own && !matches!(frame.body, Body::Hello(_) | Body::Join { .. }) {
            self.local.send(from, Body::Rejoin);
        }
    }

    /// Joins the same generation again under a new Raft ID. The leader counts on entries that this node has acknowledged
    /// and no longer has, as after the restore of an older disk, so the old ID must not vote again.
    pub(super) fn rejoin_with_lost_log(&mut self, leader: NodeId) {
        let generation = self.identity().generation;
        match self.local.rejoin_sponsor(leader, generation) {
            Some(joining) => self.abandon_log(generation, joining),
            None => self.local.drop_frame(),
        }
    }

    /// Whether this node is rejoining because its log has lost entries.
    pub fn has_lost_log(&self) -> bool {
        self.identity().newer_generation == Some(self.identity().generation)
    }

    /// A restored disk has also set back the numbers by which the cluster discards this node's duplicate requests.
    pub(super) fn overtake_lost_counters(&mut self) {
        let last = self.local.raft().state().last_request(self.local.id());
        if let Some(last) = last.filter(|last| *last > self.proposals.last_seq(&self.local)) {
            self.local.set_incarnation(last.incarnation + 1);
            self.read_index.reset();
            self.store.persist_identity(&mut self.local);
        } else if self.has_lost_log() && self.joins.is_stalled() {
            self.with_joins(Joins::renew);
        }
    }

    /// Abandons the local log, whatever it contains, and starts joining `generation`.
    fn abandon_log(&mut self, generation: Generation, joining: Joining) {
        // A node that turned back to a lower generation could serve next to the primary of the higher one.
        assert!(Some(generation) > self.identity().newer_generation);
        self.local.supersede(generation, joining);
        self.joins.on_superseded();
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
