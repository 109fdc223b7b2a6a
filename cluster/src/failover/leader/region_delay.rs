//! When the Raft leader may promote a replica in a deployment with regions.
//!
//! A *neighbour* is a node in the primary's region. If one can replace the primary, the failover happens at once. Otherwise
//! it waits for `cluster-region-failover-delay`, because a short cut must not move a primary away from its applications.
//! These rules only postpone a promotion, so safety does not depend on them.

use crate::failover::{Context, LEASE_MS};
use crate::id::NodeId;
use crate::planted::Bug;
use crate::view::Verdict;

/// After a cut, the links to the nodes of one region return within this time of each other.
const RECONNECT_MS: u64 = 3000;

/// Returns whether the promotion of `successor` must wait. `last_seen_at` is the last known contact with `primary`.
pub(super) fn waits_for_region(
    primary: NodeId,
    successor: NodeId,
    last_seen_at: u64,
    cx: &Context<'_>,
) -> bool {
    if !cx.local.has_regions() || Bug::IgnoredRegionDelay.is_planted() {
        return false;
    }
    let has_failed = cx.detector.verdict(primary) == Verdict::Failed;
    if cx.local.are_neighbours(primary, successor) {
        return has_failed && may_be_reconnecting(primary, successor, cx);
    }
    let served_at = if has_failed {
        // A minority, such as the voters beside it, can keep hearing a primary that has lost its quorum.
        last_seen_at.min(cx.detector.verdict_at(primary))
    } else if cx.has_lost_data(primary) {
        // The primary is back, and waiting would not restore its data.
        return false;
    } else if primary == cx.local.id() {
        cx.own.claimed_at
    } else {
        cx.detector.claimed_at(primary).unwrap_or(0)
    };
    // The outage starts when the last lease ends. This node knows nothing of the time before its own start.
    let outage_from = served_at.max(cx.local.started_at()) + LEASE_MS;
    cx.now < outage_from.saturating_add(cx.local.settings().region_failover_delay_ms)
}

/// Returns whether all running replicas of a failed primary are in other regions, and wait for the delay.
pub(super) fn awaits_other_region(primary: NodeId, cx: &Context<'_>) -> bool {
    let shard = cx.local.shard_of_primary(primary).into_iter();
    let replicas = shard.flat_map(|id| cx.local.replicas(id));
    let mut running = replicas.filter(|&node| cx.fresh_report(node).is_some());
    running.all(|node| {
        !cx.local.are_neighbours(primary, node)
            && waits_for_region(primary, node, cx.detector.reported_at(primary), cx)
    })
}

/// Returns whether the primary's region may be returning from a cut, in which case the primary follows in a moment.
fn may_be_reconnecting(primary: NodeId, neighbour: NodeId, cx: &Context<'_>) -> bool {
    let now = cx.now;
    let detector = cx.detector;
    if detector.has_exited(primary) {
        return false;
    }
    let returned_at = detector.verdict_at(neighbour);
    let has_just_returned =
        returned_at > detector.reported_at(primary) && now < returned_at + RECONNECT_MS;
    let hears_primary = |voter: NodeId| {
        if voter == cx.local.id() {
            return !detector.suspects_node(primary);
        }
        let report = detector.report(voter);
        detector.is_responsive(voter, now)
            && report.is_some_and(|it| !it.suspects.contains(&primary))
    };
    let mut nearby = (cx.local.voters())
        .filter(|&voter| voter != primary && cx.local.are_neighbours(primary, voter));
    let has_just_failed = now < detector.verdict_at(primary) + RECONNECT_MS;
    has_just_returned || (has_just_failed && nearby.any(hears_primary))
}

/// Whether all members in the node's region have failed. That is an outage, after which they are expected back.
pub(super) fn is_in_lost_region(node: NodeId, cx: &Context<'_>) -> bool {
    let has_region = !cx.local.region(node).is_empty();
    let Some(topology) = cx.local.topology().filter(|_| has_region) else {
        return false;
    };
    let members = topology.members().keys().copied();
    let mut neighbours = members.filter(|&it| cx.local.are_neighbours(it, node));
    neighbours.all(|it| cx.detector.verdict(it) == Verdict::Failed)
}
