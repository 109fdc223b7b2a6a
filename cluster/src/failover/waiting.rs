//! When a shard waits for a member that may have a better copy of its data, and which copy serves otherwise.
//!
//! A wait ends `cluster-return-timeout` after the member was last heard from, and lasts while the member loads its files.
//! Durable mode never gives up on a member for a copy that may lack acknowledged writes.

use std::cmp::Reverse;

use super::standing::Gap;
use super::{DataState, Failover, Position};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};

/// The first heartbeats of a process can come without its standing, which is a separate message.
const STANDING_DELAY_MS: u64 = 300;
/// How long a primary leaves the promotion of a complete replica to the Raft leader.
const LEADER_FIRST_MS: u64 = 1000;

/// What a primary without complete data does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Choice {
    Wait,
    Serve,
    YieldTo(NodeId, DataState),
    /// This replica has the newest snapshot, and must join the in-sync set before it can be promoted.
    Admit(NodeId),
}

impl Failover {
    /// Returns whether `primary` has stopped cleanly, and a replica at this offset should not replace it yet.
    pub(super) fn has_stopped_ahead(&self, primary: NodeId, offset: u64, is_harmful: bool) -> bool {
        let shard = self.local.shard_of_primary(primary);
        let shard = shard.and_then(|id| self.local.shard(id));
        // In durable mode, an in-sync replica lacks only writes that were not acknowledged.
        let is_async = shard.is_some_and(|shard| shard.ack_mode == AckMode::Async);
        let stop = self.standings.stop_of(primary);
        stop.is_some_and(|stop| is_harmful || (is_async && stop.offset > offset))
            && !Bug::IgnoredStop.is_planted()
    }

    /// Returns whether the Raft leader must not promote `best` yet. `eligible` has all replicas that it could promote.
    pub(super) fn awaits_better_copy(
        &self,
        (id, shard): (ShardId, &Shard),
        (best, data): (NodeId, DataState),
        eligible: &[(NodeId, DataState)],
        now: u64,
    ) -> bool {
        let primary = shard.primary;
        let primary_data = self.fresh_report(primary, now);
        if !data.is_complete {
            // A primary that runs compares the incomplete copies itself. So would `best`, and then yield to a stale replica.
            let mut members = self.local.replicas(id).chain([primary]);
            return primary_data.is_some()
                || members.any(|node| match self.fresh_report(node, now) {
                    Some(theirs) => theirs.is_complete,
                    None => !self.has_given_up_on(node, now),
                });
        }
        if primary_data.is_some_and(|it| !it.is_complete) || self.has_given_up_on(primary, now) {
            return false;
        }
        let standing = self.standing_of(best, now);
        if standing.gap == Some(Gap::PrimaryStopped)
            || self.has_stopped_ahead(primary, data.position.offset, standing.is_harmful)
        {
            return true;
        }
        if shard.ack_mode == AckMode::Durable || self.has_seen_serving(primary) {
            return false;
        }
        // This leader has not seen how the primary ended. A replica that has kept running has, and knows of no clean stop.
        let is_present = primary == self.local.id() || self.detector.is_responsive(primary, now);
        eligible.iter().all(|&(node, _)| {
            let is_unknown = now < self.detector.started_at(node) + STANDING_DELAY_MS;
            match self.standing_of(node, now).gap {
                Some(Gap::Stopped | Gap::PrimaryStopped | Gap::LostTail) => true,
                // A crash may lose the latest writes, so only a primary that is already back is worth the wait.
                Some(Gap::Crashed) => is_present,
                None => is_unknown,
            }
        })
    }

    /// Returns whether the shard has an eligible replica, which serves when the wait for a better copy ends.
    pub(super) fn is_wait_limited(&self, shard: &Shard) -> bool {
        let (id, now) = (self.local.shard_of_primary(shard.primary), self.ticked_at);
        let mut replicas = id.into_iter().flat_map(|id| self.local.replicas(id));
        self.local.can_lose_voter()
            && self.reaches_quorum()
            && replicas.any(|node| {
                let data = self.fresh_report(node, now);
                data.is_some_and(|data| self.is_eligible(shard, node, data, now))
            })
    }

    fn has_seen_serving(&self, primary: NodeId) -> bool {
        match primary == self.local.id() {
            true => self.lease.has_served(),
            false => self.detector.has_resumed(primary),
        }
    }

    /// Returns whether the wait for a member is over: it is known to be empty, or it has not served in time.
    fn has_given_up_on(&self, node: NodeId, now: u64) -> bool {
        let is_absent = node != self.local.id() && self.fresh_report(node, now).is_none();
        let is_over = (is_absent && self.is_emptied(node, now)) || self.is_overdue(node, now);
        is_over && !Bug::EndlessWait.is_planted()
    }

    /// Returns whether `cluster-return-timeout` has passed since the member started, or was last heard from.
    pub(super) fn is_overdue(&self, node: NodeId, now: u64) -> bool {
        let since = match self.fresh_report(node, now) {
            _ if node == self.local.id() => self.loading_at,
            Some(_) => self.detector.started_at(node),
            None => self.detector.reported_at(node),
        };
        let timeout = self.local.settings().return_timeout_ms;
        timeout.is_some_and(|timeout| now >= since.max(self.started_at).saturating_add(timeout))
    }

    /// Returns whether an absent member saves no files, and no voter has seen it run since its own start, as after a
    /// power loss. A member that one of them has merely lost contact with may still have the data in memory.
    fn is_emptied(&self, node: NodeId, now: u64) -> bool {
        let is_heard =
            |voter: &NodeId| *voter != self.local.id() && self.detector.is_responsive(*voter, now);
        let mut voters = self.local.voters().filter(is_heard);
        self.local.is_diskless(node)
            && self.detector.suspects_node(node)
            && self.detector.may_have_ended(node)
            && self.reaches_quorum()
            && voters.all(|voter| self.standing_of(voter, now).emptied.contains(&node))
    }

    /// Lets a primary without complete data serve it, or proposes a replica that has more. Returns whether it may serve.
    pub(super) fn settle_incomplete_data(&mut self, now: u64) -> bool {
        let Some(wait) = self.lease.wait_for_data(&self.local) else {
            return false;
        };
        match self.choose_copy(wait.shard, wait.after_cycle, wait.own, now) {
            Choice::Serve => {
                self.lease.accept_own_data(&mut self.local);
                return true;
            }
            Choice::YieldTo(_, theirs)
                if theirs.is_complete
                    && self.local.can_lose_voter()
                    && now < wait.since + LEADER_FIRST_MS => {}
            Choice::YieldTo(node, _) => {
                let (local, detector) = (&mut self.local, &self.detector);
                self.lease.yield_to(wait.shard, node, now, local, detector);
            }
            Choice::Admit(node) => self.in_sync.admit(node, now, &mut self.local),
            Choice::Wait => {}
        }
        false
    }

    fn choose_copy(&self, id: ShardId, after_cycle: u64, own: Position, now: u64) -> Choice {
        let Some(shard) = self.local.shard(id) else {
            return Choice::Wait;
        };
        let is_durable = shard.ack_mode == AckMode::Durable;
        let mut reports = Vec::new();
        for node in self.local.replicas(id) {
            let is_absent = self.fresh_report(node, now).is_none();
            if !is_durable && is_absent && self.has_given_up_on(node, now) {
                continue;
            }
            let reported = self.detector.data_in_pong_after(node, after_cycle);
            match reported.flatten() {
                Some(theirs) if theirs.priority != DataState::UNVERIFIED => {
                    reports.push((node, theirs));
                }
                _ => return Choice::Wait,
            }
        }
        let may_serve =
            |&&(node, data): &&(NodeId, DataState)| data.is_promotable() && shard.may_promote(node);
        let rank =
            |&&(node, data): &&(NodeId, DataState)| (data.position, Reverse(data.priority), node);
        // Without an AOF, the in-sync set says nothing about whose files are the newest.
        let partial = reports.iter().filter(|&&(node, data)| {
            let is_permitted = shard.may_promote(node) || !self.health.has_aof;
            !data.is_complete && data.is_promotable() && is_permitted
        });
        let newest = partial.max_by_key(rank);
        let newest = newest.filter(|(_, data)| data.position.offset > 0 && data.position > own);
        let best = newest.map_or(own, |(_, data)| data.position);
        // A complete replica can be so stale that a snapshot has more.
        let complete = reports.iter().filter(|(_, data)| {
            let is_behind = data.position.epoch <= best.epoch && data.position.offset < best.offset;
            data.is_complete && (is_durable || !is_behind)
        });
        if let Some(&(node, data)) = complete.clone().filter(may_serve).max_by_key(rank) {
            return Choice::YieldTo(node, data);
        }
        // The others may not be promoted, and only an operator can decide to do without their data. One that has itself
        // restarted is merely another set of files.
        let has_stopped = |node| self.standing_of(node, now).gap == Some(Gap::Stopped);
        let needs_operator = |&(node, data): &(NodeId, DataState)| {
            let is_ahead = data.position.epoch > best.epoch || data.position.offset > best.offset;
            match (has_stopped(node), is_durable) {
                (false, true) => true,
                (false, false) => is_ahead,
                // Without an AOF, the loss of the writes since a snapshot is no surprise that an operator must confirm.
                (true, true) => is_ahead && self.health.has_aof,
                (true, false) => is_ahead && !self.has_given_up_on(self.local.id(), now),
            }
        };
        if complete.clone().any(needs_operator) {
            return Choice::Wait;
        }
        // What remains are final snapshots. That of a former primary can be newer than its successor's, but it can also
        // end with writes that were never acknowledged, which must not displace any that the successor has saved.
        let follows_promotion = self.standings.snapshot().follows_promotion;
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
}
