//! Which copy serves when a primary has lost data: its own, or that of a replica. `waiting.rs` says how long it waits
//! for an absent one.

use std::cmp::Reverse;

use super::Primary;
use crate::failover::standing::Gap;
use crate::failover::waiting::{has_given_up_on, is_awaited};
use crate::failover::{Context, DataState, Position, Priority};
use crate::id::{NodeId, ShardId};
use crate::topology::AckMode;

/// How long a primary leaves the promotion of a complete replica to the Raft leader.
const LEADER_FIRST_MS: u64 = 1000;

/// What a primary without complete data does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Choice {
    Wait,
    Serve,
    YieldTo(NodeId, DataState),
    /// This replica has the newest data, and must join the in-sync set before it can be promoted.
    Admit(NodeId),
}

impl Primary {
    /// Lets a primary without complete data serve it, or proposes a replica that has more. Returns whether it may serve.
    pub(super) fn settle_incomplete_data(&mut self, cx: &mut Context<'_>) -> bool {
        let (now, lease) = (cx.now, &mut self.lease);
        let Some(wait) = lease.wait_for_data(cx.local) else {
            return false;
        };
        match choose_copy(wait.shard, wait.after_cycle, wait.own, cx) {
            Choice::Serve => {
                lease.accept_own_data(cx.local);
                return true;
            }
            Choice::YieldTo(_, theirs)
                if theirs.is_complete
                    && cx.local.can_lose_voter()
                    && now < wait.since + LEADER_FIRST_MS => {}
            Choice::YieldTo(node, _) => lease.yield_to(wait.shard, node, cx),
            Choice::Admit(node) => self.in_sync.admit(node, now, cx.local),
            Choice::Wait => {}
        }
        false
    }
}

fn choose_copy(id: ShardId, after_cycle: u64, own: Position, cx: &Context<'_>) -> Choice {
    let Some(shard) = cx.local.shard(id) else {
        return Choice::Wait;
    };
    let is_durable = shard.ack_mode == AckMode::Durable;
    let (present, absent): (Vec<_>, Vec<_>) =
        (cx.local.replicas(id)).partition(|&node| cx.fresh_report(node).is_some());
    let Some(reports) = verified_reports(present, after_cycle, cx) else {
        return Choice::Wait;
    };
    let awaits_absent = absent.iter().any(|&node| is_awaited(node, shard, cx));
    let may_serve =
        |&&(node, data): &&(NodeId, DataState)| data.is_promotable() && shard.may_promote(node);
    let rank =
        |&&(node, data): &&(NodeId, DataState)| (data.position, Reverse(data.priority), node);
    // Without an AOF, the in-sync set says nothing about whose files are the newest.
    let partial = reports.iter().filter(|&&(node, data)| {
        let is_permitted = shard.may_promote(node) || !cx.local.health().has_aof;
        !data.is_complete && data.is_promotable() && is_permitted
    });
    let newest = partial.max_by_key(rank);
    let newest = newest.filter(|(_, data)| data.position.offset > 0 && data.position > own);
    let best = newest.map_or(own, |(_, data)| data.position);
    // A complete replica can be so stale that a snapshot has more. So can an in-sync one that was left behind.
    let is_set_current = is_durable && !cx.local.health().has_continued_alone;
    let complete = reports.iter().filter(|(_, data)| {
        let is_behind = data.position.epoch <= best.epoch && data.position.offset < best.offset;
        data.is_complete && (is_set_current || !is_behind)
    });
    // An absent member has no acknowledged write that an in-sync one lacks. If it votes, no quorum can fence this primary.
    if (is_set_current || !awaits_absent)
        && let Some(&(node, data)) = complete.clone().filter(may_serve).max_by_key(rank)
    {
        return Choice::YieldTo(node, data);
    }
    if awaits_absent {
        return Choice::Wait;
    }
    // The writes that a replica outside the in-sync set lacks were only in memory, so they exist nowhere any more.
    // This node's own files are from before its last run, whichever epoch it has recorded since.
    let survivors = complete.clone().filter(|(_, data)| {
        let is_ahead = newest.is_none() && data.position.offset >= own.offset;
        data.is_promotable() && (is_ahead || data.position >= best)
    });
    if is_durable
        && cx.local.health().is_diskless
        && let Some(&(node, _)) = survivors.max_by_key(rank)
    {
        return Choice::Admit(node);
    }
    // The others may not be promoted, and only an operator can decide to do without their data. One that has itself
    // restarted is merely another set of files.
    let has_stopped = |node| cx.standing_of(node).gap == Some(Gap::Stopped);
    let needs_operator = |&(node, data): &(NodeId, DataState)| {
        let is_ahead = data.position.epoch > best.epoch || data.position.offset > best.offset;
        match (has_stopped(node), is_durable) {
            (false, true) => true,
            (false, false) => is_ahead,
            // Without an AOF, the loss of the writes since a snapshot is no surprise that an operator must confirm.
            (true, true) => is_ahead && cx.local.health().has_aof,
            (true, false) => is_ahead && !has_given_up_on(cx.local.id(), cx),
        }
    };
    if complete.clone().any(needs_operator) {
        return Choice::Wait;
    }
    // What remains are final snapshots. That of a former primary can be newer than its successor's, but it can also
    // end with writes that were never acknowledged, which must not displace any that the successor has saved.
    let follows_promotion = cx.standings.snapshot().follows_promotion;
    let further = complete.filter(|(_, data)| {
        let has_diverged = follows_promotion && data.position.epoch < own.epoch;
        data.is_promotable() && data.position.offset > own.offset && !has_diverged
    });
    // Only its own node knows that of a snapshot, so the newest one is promoted first, and then compares itself.
    match newest.or(further.max_by_key(rank)) {
        None => Choice::Serve,
        Some(&(node, data)) if shard.may_promote(node) => Choice::YieldTo(node, data),
        Some(&(node, _)) => Choice::Admit(node),
    }
}

/// Returns what each of `nodes` has reported after the ping cycle, once all have compared their offsets.
fn verified_reports(
    nodes: Vec<NodeId>,
    after_cycle: u64,
    cx: &Context<'_>,
) -> Option<Vec<(NodeId, DataState)>> {
    let report = |node| {
        let data = cx.detector.data_in_pong_after(node, after_cycle)??;
        (data.priority != Priority::Unverified).then_some((node, data))
    };
    nodes.into_iter().map(report).collect()
}
