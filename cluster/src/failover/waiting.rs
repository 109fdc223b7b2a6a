//! When a shard waits for a member that may have a better copy of its data. The Raft leader and a primary without
//! complete data apply the same rules.
//!
//! A wait ends `cluster-return-timeout` after the member was last heard from, and lasts while the member loads its files.
//! Durable mode gives up on a member, for a copy that may lack acknowledged writes, only if it is known to be empty.

use super::standing::Gap;
use super::{Context, DataState};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};

/// The first heartbeats of a process can come without its standing, which is a separate message.
const STANDING_DELAY_MS: u64 = 300;

/// Returns whether `primary` has stopped cleanly, and a replica at this offset should not replace it yet.
pub(super) fn has_stopped_ahead(
    primary: NodeId,
    offset: u64,
    is_harmful: bool,
    cx: &Context<'_>,
) -> bool {
    let shard = cx.local.shard_of_primary(primary);
    let shard = shard.and_then(|id| cx.local.shard(id));
    // In durable mode, an in-sync replica lacks only writes that were not acknowledged.
    let is_async = shard.is_some_and(|shard| shard.ack_mode == AckMode::Async);
    let stop = cx.standings.stop_of(primary);
    stop.is_some_and(|stop| is_harmful || (is_async && stop.offset > offset))
        && !Bug::IgnoredStop.is_planted()
}

/// Returns whether the Raft leader must not promote `best` yet. `eligible` has all replicas that it could promote.
pub(super) fn awaits_better_copy(
    (id, shard): (ShardId, &Shard),
    (best, data): (NodeId, DataState),
    eligible: &[(NodeId, DataState)],
    cx: &Context<'_>,
) -> bool {
    let primary = shard.primary;
    let primary_data = cx.fresh_report(primary);
    if !data.is_complete {
        // A primary that runs compares the incomplete copies itself. So would `best`, and then yield to a stale replica.
        let mut members = cx.local.replicas(id).chain([primary]);
        return primary_data.is_some()
            || members.any(|node| match cx.fresh_report(node) {
                Some(theirs) => theirs.is_complete,
                None => is_awaited(node, shard, cx),
            });
    }
    if primary_data.is_some_and(|it| !it.is_complete) || has_given_up_on(primary, cx) {
        return false;
    }
    let standing = cx.standing_of(best);
    if standing.gap == Some(Gap::PrimaryStopped)
        || has_stopped_ahead(primary, data.position.offset, standing.is_harmful, cx)
    {
        return true;
    }
    if shard.ack_mode == AckMode::Durable || has_seen_serving(primary, cx) {
        return false;
    }
    // This leader has not seen how the primary ended. A replica that has kept running has, and knows of no clean stop.
    let is_present = primary == cx.local.id() || cx.detector.is_responsive(primary, cx.now);
    eligible.iter().all(|&(node, _)| {
        let is_unknown = cx.now < cx.detector.started_at(node) + STANDING_DELAY_MS;
        match cx.standing_of(node).gap {
            Some(Gap::Stopped | Gap::PrimaryStopped | Gap::LostTail) => true,
            // A crash may lose the latest writes, so only a primary that is already back is worth the wait.
            Some(Gap::Crashed) => is_present,
            None => is_unknown,
        }
    })
}

fn has_seen_serving(primary: NodeId, cx: &Context<'_>) -> bool {
    match primary == cx.local.id() {
        true => cx.own.has_served,
        false => cx.detector.has_resumed(primary),
    }
}

/// Returns whether an incomplete copy must wait for this absent member.
pub(super) fn is_awaited(node: NodeId, shard: &Shard, cx: &Context<'_>) -> bool {
    match shard.ack_mode {
        AckMode::Durable => !is_emptied(node, cx),
        AckMode::Async => !has_given_up_on(node, cx),
    }
}

/// Returns whether the wait for a member is over: it is known to be empty, or it has not served in time.
pub(super) fn has_given_up_on(node: NodeId, cx: &Context<'_>) -> bool {
    let is_absent = node != cx.local.id() && cx.fresh_report(node).is_none();
    let is_over = (is_absent && is_emptied(node, cx)) || is_overdue(node, cx);
    is_over && !Bug::EndlessWait.is_planted()
}

/// Returns whether `cluster-return-timeout` has passed since the member started, or was last heard from.
pub(super) fn is_overdue(node: NodeId, cx: &Context<'_>) -> bool {
    let since = match cx.fresh_report(node) {
        _ if node == cx.local.id() => cx.local.loading_at(),
        Some(_) => cx.detector.started_at(node),
        // A member that is refused for its version cannot report, but may have the only copy of the latest writes.
        None => cx.detector.running_at(node),
    };
    let timeout = cx.local.settings().return_timeout_ms;
    timeout
        .is_some_and(|timeout| cx.now >= since.max(cx.local.started_at()).saturating_add(timeout))
}

/// Returns whether an absent member saves no files, and no voter has seen it run since its own start, as after a
/// power loss. A member that one of them has merely lost contact with may still have the data in memory.
pub(super) fn is_emptied(node: NodeId, cx: &Context<'_>) -> bool {
    let is_heard =
        |voter: &NodeId| *voter != cx.local.id() && cx.detector.is_responsive(*voter, cx.now);
    let mut voters = cx.local.voters().filter(is_heard);
    cx.local.is_diskless(node)
        && cx.detector.suspects_node(node)
        && cx.detector.may_have_ended(node)
        && cx.reaches_quorum()
        && voters.all(|voter| cx.standing_of(voter).emptied.contains(&node))
}
