//! Handover before shutdown: the primary offers its role to a replica, which proceeds as if it had received CLUSTER
//! FAILOVER.
//!
//! ```text
//!   primary                                 replica
//!   Offered, resent every 100 ms ─────────▶ requests a pause, catches up, proposes (handover.rs)
//!     └── no request within 2 s, or cancelled: try the next replica
//!   a replica has the data but is not in the in-sync set yet: wait for it
//!   demoted and replicating from the new primary ──▶ ShutdownReady
//! ```

use super::{DataState, Effect, Failover, HandoverMessage, Message, RETRY_MS, SeqNo};
use crate::id::{NodeId, ShardId};
use crate::topology::Role;

/// How long a replica has to respond to an offer.
const OFFER_MS: u64 = 2000;
/// How long a primary without a candidate waits for newer heartbeats. A replica reports itself ready to its probe before
/// its next heartbeat does so to the primary.
const HEARTBEAT_WAIT_MS: u64 = 1000;
/// How long the demoted node waits for its replication link to the new primary.
const RECONNECT_MS: u64 = 2000;

/// A handover that is in progress because this primary is shutting down.
#[derive(Debug)]
pub(super) struct ShutdownHandover {
    shard: ShardId,
    /// Distinguishes this offer from withdrawn ones.
    offer: SeqNo,
    started_at: u64,
    deadline: u64,
    /// The replicas that have received the offer, in order.
    offered: Vec<NodeId>,
    offered_at: u64,
    sent_at: u64,
    /// When this node was demoted.
    demoted_at: Option<u64>,
}

/// The result of a handover before shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownOutcome {
    /// The node owns no slots, so no handover is needed.
    NotNeeded,
    /// The given replica was promoted.
    Replaced(NodeId),
    /// No replica was promoted, for the given reason.
    Failed(&'static str),
}

impl Failover {
    pub(super) fn prepare_shutdown(&mut self, timeout_ms: u64, now: u64) {
        let own_shard = self.shard_of_primary(self.myself);
        match own_shard.filter(|&shard| self.holds_data(shard)) {
            Some(shard) => {
                self.shutdown_count += 1;
                let offer = SeqNo {
                    incarnation: self.seq.incarnation,
                    number: self.shutdown_count,
                };
                self.shutdown = Some(ShutdownHandover {
                    shard,
                    offer,
                    started_at: now,
                    deadline: now.saturating_add(timeout_ms),
                    offered: Vec::new(),
                    offered_at: 0,
                    sent_at: 0,
                    demoted_at: None,
                });
            }
            None => self
                .effects
                .push(Effect::ShutdownReady(ShutdownOutcome::NotNeeded)),
        }
    }

    /// Cancels the handover. A committed promotion is not undone.
    pub(super) fn cancel_shutdown(&mut self, now: u64) {
        if self.shutdown.take().is_some() {
            self.abort_pause(None, now);
        }
    }

    pub(super) fn is_current_offer(&self, offer: SeqNo) -> bool {
        let shutdown = self.shutdown.as_ref();
        shutdown.is_some_and(|shutdown| shutdown.offer == offer)
    }

    pub(super) fn check_shutdown(&mut self, now: u64) {
        let Some(shutdown) = &self.shutdown else {
            return;
        };
        let outcome = match self.role(self.myself) {
            Some(Role::Primary(shard)) if shard == shutdown.shard => self.offer(now),
            _ => self.finish_shutdown_handover(now),
        };
        if let Some(outcome) = outcome {
            self.shutdown = None;
            self.effects.push(Effect::ShutdownReady(outcome));
        }
    }

    /// Completes the handover once this node has been demoted or its shard removed.
    fn finish_shutdown_handover(&mut self, now: u64) -> Option<ShutdownOutcome> {
        let shutdown = self.shutdown.as_mut()?;
        let demoted_at = *shutdown.demoted_at.get_or_insert(now);
        let has_timed_out = now >= shutdown.deadline || now >= demoted_at + RECONNECT_MS;
        let shards = self.log_view.as_ref()?.topology.shards();
        let Some(shard_state) = shards.get(&shutdown.shard) else {
            return Some(ShutdownOutcome::NotNeeded);
        };
        let is_replicating = self.data.is_some_and(|data| data.is_linked);
        (is_replicating || has_timed_out).then_some(ShutdownOutcome::Replaced(shard_state.primary))
    }

    fn offer(&mut self, now: u64) -> Option<ShutdownOutcome> {
        let shutdown = self.shutdown.as_ref()?;
        if now >= shutdown.deadline {
            return Some(ShutdownOutcome::Failed(
                "no replica took over before the timeout",
            ));
        }
        if self.is_handing_over() {
            return None;
        }
        if !self.reaches_quorum() {
            return Some(ShutdownOutcome::Failed(
                "no quorum is reachable, so a promotion cannot be committed",
            ));
        }
        let is_expired = now >= shutdown.offered_at + OFFER_MS;
        let successor = match shutdown.offered.last() {
            Some(&last) if !is_expired => last,
            _ => match self.successor(shutdown, now) {
                Some(successor) => successor,
                None if self.has_pending_candidate(shutdown, now)
                    || self.awaits_heartbeat(shutdown, now) =>
                {
                    return None;
                }
                None => return Some(ShutdownOutcome::Failed(self.no_successor_reason(shutdown))),
            },
        };
        let epoch = self.shard(shutdown.shard)?.epoch;
        let shutdown = self.shutdown.as_mut()?;
        if shutdown.offered.last() != Some(&successor) {
            shutdown.offered.push(successor);
            (shutdown.offered_at, shutdown.sent_at) = (now, 0);
        }
        if now >= shutdown.sent_at + RETRY_MS {
            shutdown.sent_at = now;
            let offer = shutdown.offer;
            let offered = HandoverMessage::Offered { offer, epoch };
            self.send(successor, Message::Handover(offered));
        }
        None
    }

    /// Picks the next replica to offer the role to. Priority ranks above offset, because the replica catches up first.
    fn successor(&self, shutdown: &ShutdownHandover, now: u64) -> Option<NodeId> {
        let shard_state = self.shard(shutdown.shard)?;
        let candidates = self.candidates(shutdown, now).into_iter();
        let candidates = candidates.filter(|(node, _)| shard_state.may_promote(*node));
        candidates
            .min_by_key(|(node, data)| (data.priority, std::cmp::Reverse(data.position), *node))
            .map(|(node, _)| node)
    }

    /// Returns whether a candidate only needs to be added to the in-sync set, as after its restart.
    fn has_pending_candidate(&self, shutdown: &ShutdownHandover, now: u64) -> bool {
        let shard_state = self.shard(shutdown.shard);
        let candidates = self.candidates(shutdown, now);
        shard_state.is_some_and(|shard_state| {
            candidates
                .iter()
                .any(|(node, _)| !shard_state.may_promote(*node))
        })
    }

    /// Returns whether a connected replica may have become a candidate since its last heartbeat.
    fn awaits_heartbeat(&self, shutdown: &ShutdownHandover, now: u64) -> bool {
        let mut replicas = self
            .log_view
            .iter()
            .flat_map(|it| it.topology.replicas(shutdown.shard));
        now < shutdown.started_at + HEARTBEAT_WAIT_MS
            && replicas.any(|(node, _)| {
                self.detector.has_link(node)
                    && self.reported_data(node).is_none_or(|it| it.priority > 0)
            })
    }

    /// Returns the untried replicas that could be promoted, ignoring the in-sync set.
    fn candidates(&self, shutdown: &ShutdownHandover, now: u64) -> Vec<(NodeId, DataState)> {
        let Some(log_view) = &self.log_view else {
            return Vec::new();
        };
        let replicas = log_view.topology.replicas(shutdown.shard);
        let candidates = replicas.filter_map(|(node, _)| {
            let data = self.detector.report(node)?.data?;
            let is_eligible = data.is_complete && data.is_linked && data.priority > 0;
            let is_new = !shutdown.offered.contains(&node);
            (is_new && is_eligible && self.is_responsive(node, now)).then_some((node, data))
        });
        candidates.collect()
    }

    fn no_successor_reason(&self, shutdown: &ShutdownHandover) -> &'static str {
        let log_view = self.log_view.as_ref();
        let has_replicas =
            log_view.is_some_and(|view| view.topology.replicas(shutdown.shard).next().is_some());
        match (has_replicas, shutdown.offered.is_empty()) {
            (false, _) => "the shard has no replica",
            (true, true) => "no replica is in sync and eligible for promotion",
            (true, false) => "no replica completed the switchover",
        }
    }
}
