//! A restarted node compares its offset with those of the other members of its shard before its data is trusted: its files can be
//! shorter than what it acknowledged, for example after a power loss with `appendfsync everysec`.
//!
//! A primary requests no lease (permission to serve) until then, and proposes the promotion of a replica that has more.
//! In durable mode a replica is not eligible for promotion until then, or until it has synced again.

use super::{DataState, Effect, Failover, Stage};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, test_disables};
use crate::topology::{AckMode, Change, Shard};

/// Interval between proposals of the same promotion.
const PROPOSAL_MS: u64 = 1000;

/// Progress of the comparison.
#[derive(Debug)]
pub(super) struct Restart {
    /// The node's files need no comparison any more.
    pub(super) is_verified: bool,
    proposed_at: Option<u64>,
}

impl Restart {
    /// Creates the state. The first start (`incarnation` 1) needs no comparison, because the node has acknowledged
    /// nothing.
    pub(super) fn new(incarnation: u64) -> Restart {
        Restart {
            is_verified: incarnation <= 1 || test_disables(Rule::RestartsCompareOffsets),
            proposed_at: None,
        }
    }
}

/// The result of the comparison.
enum Comparison {
    Pending,
    UpToDate,
    Behind(NodeId, DataState),
}

impl Failover {
    /// Compares offsets if this node has restarted with all of its files. `serves_alone` is set if it may serve without
    /// the other of two voters, and so cannot confirm that its log is current.
    pub(super) fn verify_restart(&mut self, serves_alone: bool, now: u64) {
        let is_current = self.log_view.as_ref().is_some_and(|view| view.is_current);
        if self.restart.is_verified || !(is_current || serves_alone) {
            return;
        }
        let data = self.data.filter(|data| data.is_complete);
        let (Some(data), Some((shard, primary))) = (data, self.shard_and_primary()) else {
            return;
        };
        let is_primary = primary == self.myself;
        if data.is_linked || !(is_primary || self.is_durable()) {
            self.restart.is_verified = true;
            return;
        }
        match self.compare(shard, data) {
            Comparison::UpToDate => self.restart.is_verified = true,
            Comparison::Behind(replica, theirs) if is_primary && theirs.is_promotable() => {
                self.yield_to(shard, replica, now);
            }
            Comparison::Pending | Comparison::Behind(..) => {}
        }
    }

    /// Whether this node is a replica that must not be promoted before it has compared offsets.
    pub(super) fn is_unverified_replica(&self) -> bool {
        !self.restart.is_verified && self.primary_state.is_none() && self.is_durable()
    }

    fn is_durable(&self) -> bool {
        let shard = self
            .shard_and_primary()
            .and_then(|(shard, _)| self.shard(shard));
        shard.is_some_and(|shard| shard.ack_mode == AckMode::Durable)
    }

    fn compare(&self, id: ShardId, data: DataState) -> Comparison {
        let (Some(log_view), Some(shard)) = (&self.log_view, self.shard(id)) else {
            return Comparison::Pending;
        };
        let is_durable = shard.ack_mode == AckMode::Durable;
        let replicas = log_view.topology.replicas(id).map(|(node, _)| node);
        let members = replicas
            .filter(|&node| shard.may_promote(node))
            .chain([shard.primary]);
        let (mut has_second_copy, mut has_unreachable_member) = (false, false);
        let mut best: Option<(NodeId, DataState)> = None;
        for node in members.filter(|&node| node != self.myself) {
            let is_down = self.detector.suspects_node(node);
            match self.detector.data_in_pong_after(node, 0) {
                Some(Some(theirs)) if theirs.is_complete && (is_durable || !is_down) => {
                    has_second_copy = true;
                    let may_serve = node == shard.primary || theirs.priority > 0;
                    let best_offset = best.map_or(data, |(_, best)| best).position.offset;
                    let is_synced = is_durable || has_synced(shard, node, theirs);
                    if may_serve && is_synced && theirs.position.offset > best_offset {
                        best = Some((node, theirs));
                    }
                }
                Some(Some(_)) => {}
                _ if is_down => has_unreachable_member = true,
                // Async mode does not wait for a replica to load its files.
                Some(None) if !is_durable => {}
                _ => return Comparison::Pending,
            }
        }
        match best {
            Some((node, theirs)) => Comparison::Behind(node, theirs),
            // Every in-sync member received every acknowledged write, so one other copy is enough.
            None if is_durable && has_unreachable_member && !has_second_copy => Comparison::Pending,
            None => Comparison::UpToDate,
        }
    }

    /// Proposes the promotion of a replica that has more data. This node holds no lease, so none has to expire first.
    pub(super) fn yield_to(&mut self, shard: ShardId, candidate: NodeId, now: u64) {
        let is_due = (self.restart.proposed_at).is_none_or(|at| now >= at + PROPOSAL_MS);
        let is_possible =
            is_due && self.is_responsive(candidate, now) && !self.authority.is_valid(now);
        let Some(expected_epoch) = self.shard(shard).filter(|_| is_possible).map(|it| it.epoch)
        else {
            return;
        };
        self.restart.proposed_at = Some(now);
        let reason = "it has more data than the restarted primary";
        self.log_step(Stage::Proposed, shard, candidate, reason);
        self.effects.push(Effect::Propose(Change::Promote {
            shard,
            expected_epoch,
            candidate,
        }));
    }
}

/// Returns whether a replica that reports `data` has synced with the shard's current primary.
///
/// In durable mode the in-sync set decides. In async mode the replica must have completed a sync with that primary.
pub(super) fn has_synced(shard: &Shard, replica: NodeId, data: DataState) -> bool {
    match shard.ack_mode {
        AckMode::Durable => shard.in_sync.contains(&replica),
        AckMode::Async => {
            data.position.epoch == shard.epoch || test_disables(Rule::SyncsMatchPrimary)
        }
    }
}
