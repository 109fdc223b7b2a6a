//! Availability of a node's shard and quorum, for health checks, INFO and the log.
//!
//! An *impaired* node is running but unable to serve.

use std::collections::{BTreeMap, BTreeSet};

use super::{Context, Leader, LocalView, Stage};
use crate::id::ShardId;
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};
use crate::view::{HomeWait, Verdict};

/// How long a shard is without a primary before a warning is logged.
const WARN_MS: u64 = 2000;

/// One node's view of availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Availability {
    /// How many more voters can fail before the quorum is lost.
    pub spare_voters: usize,
    /// Whether, at some time since this node started, another node could have been stopped safely. This stays true: otherwise one
    /// failure would take every node out of its load balancer.
    pub has_been_redundant: bool,
    /// Whether the primary of this node's shard is unreachable, has no lease (permission to serve) or reports a fault.
    pub lacks_primary: bool,
    /// Whether this primary refuses writes because its replicas, though running, cannot reach it.
    pub is_isolated: bool,
    /// Whether this primary of a pair cannot continue alone, because its replica may have logged its own promotion.
    pub has_open_handover: bool,
    /// Whether this node is loading, or has no complete dataset of its shard.
    pub lacks_data: bool,
    /// Whether a primary of this site has found that the standby could not take over.
    pub has_unfit_standby: bool,
    /// Set on a primary outside the home region.
    pub home_wait: Option<HomeWait>,
}

/// The state behind [`Availability`].
#[derive(Debug, Default)]
pub(super) struct Monitor {
    has_been_redundant: bool,
    /// The start time of each shard's outage, or `None` once the outage has been logged.
    outages: BTreeMap<ShardId, Option<u64>>,
    next_check_at: u64,
}

impl Monitor {
    pub(super) fn has_been_redundant(&self, local: &LocalView) -> bool {
        // Fewer than three members never have a voter to spare.
        let is_small = local.member_count().is_some_and(|count| count < 3);
        self.has_been_redundant || is_small || Bug::EarlyReadiness.is_planted()
    }

    pub(super) fn update(&mut self, leader: &Leader, cx: &mut Context<'_>) {
        let now = cx.now;
        if !self.has_been_redundant {
            // A spare that is about to replace a failed member adds no redundancy yet.
            let awaits_role = cx.local.is_spare()
                && cx
                    .detector
                    .failed(now)
                    .any(|(node, _)| cx.vacancy(node).is_some());
            self.has_been_redundant = cx.local.is_current()
                && cx.are_voters_settled
                && cx.detector.spare_voters(cx.local) > 0
                && !awaits_role;
        }
        if now >= self.next_check_at {
            self.next_check_at = now + WARN_MS / 8;
            self.log_outages(leader, cx);
        }
    }

    /// Logs once per outage that a shard has no primary.
    fn log_outages(&mut self, leader: &Leader, cx: &mut Context<'_>) {
        let before = std::mem::take(&mut self.outages);
        let Some(topology) = cx.local.topology().cloned() else {
            return;
        };
        let observed: BTreeSet<ShardId> = cx
            .detector
            .observed()
            .filter_map(|node| cx.local.shard_of_primary(node))
            .collect();
        for id in observed {
            let shard = &topology.shards()[&id];
            let Some(reason) = outage_reason(shard, leader, cx).filter(|_| !shard.slots.is_empty())
            else {
                continue;
            };
            let mut since = before.get(&id).copied().unwrap_or(Some(cx.now));
            if since.take_if(|since| cx.now >= *since + WARN_MS).is_some() {
                cx.local.log_step(Stage::Waiting, id, shard.primary, reason);
            }
            self.outages.insert(id, since);
        }
    }
}

fn outage_reason(shard: &Shard, leader: &Leader, cx: &Context<'_>) -> Option<&'static str> {
    let primary = shard.primary;
    let is_waiting = || {
        cx.detector.is_not_claiming(primary, cx.now, WARN_MS) && cx.fresh_report(primary).is_some()
    };
    Some(match (cx.detector.verdict(primary), shard.ack_mode) {
        (Verdict::Failed, _) if let Some(reason) = leader.limited_wait(shard, cx) => reason,
        (Verdict::Failed, AckMode::Durable) => {
            "the primary has failed, and no reachable replica that may be promoted is in the in-sync set"
        }
        (Verdict::Failed, AckMode::Async) => {
            "the primary has failed, and each reachable replica is stale, has not synced with it, or may not be promoted; see cluster-replica-validity-factor"
        }
        (Verdict::Suspected, _) if !cx.reaches_quorum() => {
            "neither the primary nor a quorum is reachable from this node"
        }
        (Verdict::Reachable, _) if is_waiting() => {
            "the primary is running but does not serve; its log has the reason"
        }
        _ => return None,
    })
}
