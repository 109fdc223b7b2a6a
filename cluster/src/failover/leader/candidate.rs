//! The choice of the replica that replaces a failed primary.

use std::cmp::Reverse;

use super::Leader;
use super::region_delay::{awaits_other_region, waits_for_region};
use crate::failover::context::is_recent;
use crate::failover::standing::Gap;
use crate::failover::waiting::{awaits_better_copy, is_emptied};
use crate::failover::{Context, DataState, Position, VOTER_LEASE_MS};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Shard};

/// A node that runs sends its next heartbeat within this time, also in a large cluster.
const OVERDUE_MS: u64 = 300;

impl Leader {
    /// Returns the replica to promote, or `None` if the shard must wait.
    pub(in crate::failover) fn candidate(
        &self,
        id: ShardId,
        primary: NodeId,
        cx: &Context<'_>,
    ) -> Option<NodeId> {
        let shard = cx.local.shard(id)?;
        let eligible = Vec::from_iter(self.eligible(id, shard, cx));
        let rank = |&(node, data): &(NodeId, DataState)| {
            let is_impaired = cx.status_of(node).impairment.is_some();
            let Position { epoch, offset } = data.position;
            let rank = match shard.ack_mode {
                // Every in-sync replica has all acknowledged writes, so fitness costs nothing. They share one history,
                // whichever primary they last replicated from.
                AckMode::Durable => (
                    data.is_complete,
                    u64::from(data.is_fit() && !is_impaired),
                    offset,
                ),
                AckMode::Async => (data.is_complete, epoch, offset),
            };
            let remoteness = cx.local.remoteness(primary, node);
            (Reverse(rank), is_impaired, remoteness, data.priority, node)
        };
        let best = eligible.iter().copied().min_by_key(rank)?;
        // In async mode the highest offset wins in any region, because WAIT may have confirmed those writes.
        let neighbours = eligible.iter().copied().filter(|&(node, data)| {
            shard.ack_mode == AckMode::Durable
                && data.is_complete
                && cx.local.are_neighbours(primary, node)
        });
        let (node, data) = neighbours.min_by_key(rank).unwrap_or(best);
        if self.is_delayed(id, node, cx.detector.reported_at(primary), cx) {
            return None;
        }
        // A restarted primary that has more data resumes as soon as it has compared offsets.
        let primary_is_ahead = shard.ack_mode == AckMode::Async
            && cx.is_not_serving(primary)
            && cx.fresh_report(primary).is_some_and(|theirs| {
                theirs.is_complete && theirs.position.offset > data.position.offset
            });
        let must_wait = !Bug::IncompletePrimary.is_planted()
            && awaits_better_copy((id, shard), (node, data), &eligible, cx);
        (!primary_is_ahead && !must_wait).then_some(node)
    }

    fn eligible(
        &self,
        id: ShardId,
        shard: &Shard,
        cx: &Context<'_>,
    ) -> impl Iterator<Item = (NodeId, DataState)> {
        let reports = cx
            .local
            .replicas(id)
            .filter_map(|node| Some((node, cx.fresh_report(node)?)));
        reports.filter(move |&(node, data)| self.is_eligible(shard, node, data, cx))
    }

    /// Returns whether the promotion of `successor` waits for the primary's region.
    pub(super) fn is_delayed(
        &self,
        id: ShardId,
        successor: NodeId,
        last_seen_at: u64,
        cx: &Context<'_>,
    ) -> bool {
        let Some(shard) = cx.local.shard(id) else {
            return false;
        };
        let is_neighbour = |node| cx.local.are_neighbours(shard.primary, node);
        // A neighbour that has kept running shows that the region is not cut off, even if it lacks the last writes.
        let running_neighbour = self.eligible(id, shard, cx).find(|&(node, data)| {
            is_neighbour(node) && data.is_complete && cx.standing_of(node).gap.is_none()
        });
        let nearest = match running_neighbour {
            Some((neighbour, _)) if !is_neighbour(successor) => neighbour,
            _ => successor,
        };
        waits_for_region(shard.primary, nearest, last_seen_at, cx)
    }

    fn is_eligible(&self, shard: &Shard, node: NodeId, data: DataState, cx: &Context<'_>) -> bool {
        let is_complete = data.is_complete || Bug::IncompletePrimary.is_planted();
        let has_data = match (is_complete, shard.ack_mode) {
            (true, _) => {
                is_recent(shard, node, data) || self.was_recently_current(shard, node, data, cx)
            }
            (false, AckMode::Async) => {
                cx.standing_of(node).gap == Some(Gap::LostTail) && !shard.is_stale(node)
            }
            (false, AckMode::Durable) => shard.may_promote(node) && is_emptied(shard.primary, cx),
        };
        has_data
            && data.is_promotable()
            && (shard.ack_mode == AckMode::Durable
                || !self.was_long_unlinked(node, shard.primary, cx))
    }

    /// Returns whether this leader has seen the primary serve for longer than the validity limit since the replica's link
    /// went down. This covers a primary that could not commit a record of that.
    fn was_long_unlinked(&self, replica: NodeId, primary: NodeId, cx: &Context<'_>) -> bool {
        let linked_at = match replica == cx.local.id() {
            true => cx.local.linked_at(),
            false => cx.detector.linked_at(replica),
        };
        let Some(claimed_at) = cx.detector.claimed_at(primary) else {
            return false;
        };
        // If it served when this node last heard from it, assume that it did for as long as any voter heard from it.
        let was_serving = cx.detector.reported_at(primary) <= claimed_at + VOTER_LEASE_MS;
        let served_at = match cx.local.shard_of_primary(primary) {
            Some(shard) if was_serving => self.last_seen_at(shard, primary, cx),
            _ => claimed_at,
        };
        served_at.saturating_sub(linked_at) > cx.local.settings().replica_validity_ms()
    }

    /// Explains why a failed primary has no successor yet, if that wait ends by itself.
    pub(in crate::failover) fn limited_wait(
        &self,
        shard: &Shard,
        cx: &Context<'_>,
    ) -> Option<&'static str> {
        if !self.is_wait_limited(shard, cx) {
            return None;
        }
        Some(if awaits_other_region(shard.primary, cx) {
            "no node in the primary's region can take over; another region does by itself after cluster-region-failover-delay"
        } else {
            "an absent member may have more data; a replica takes over by itself after cluster-return-timeout"
        })
    }

    /// Returns whether the shard has an eligible replica, which serves when the wait for a better copy ends.
    fn is_wait_limited(&self, shard: &Shard, cx: &Context<'_>) -> bool {
        let id = cx.local.shard_of_primary(shard.primary);
        let mut replicas = id.into_iter().flat_map(|id| cx.local.replicas(id));
        cx.local.can_lose_voter()
            && cx.reaches_quorum()
            && replicas.any(|node| {
                let data = cx.fresh_report(node);
                data.is_some_and(|data| self.is_eligible(shard, node, data, cx))
            })
    }

    /// Returns whether a replica in another region is within the validity limit, whichever primary its data comes from.
    fn was_recently_current(
        &self,
        shard: &Shard,
        replica: NodeId,
        data: DataState,
        cx: &Context<'_>,
    ) -> bool {
        let primary = shard.primary;
        let Some(id) = cx.local.shard_of_primary(primary) else {
            return false;
        };
        let Some(current_at) = self.recency.current_at(id, shard, replica, data) else {
            return false;
        };
        // The checkpoint was under way for a while, and the primary's lease has outlasted its last heartbeat.
        let margin_ms = cx.detector.longest_allowance_ms() + cx.local.lease_limit_ms();
        let span_ms = self
            .last_seen_at(id, primary, cx)
            .saturating_sub(current_at)
            + margin_ms;
        // Only the silence of a primary shows that it has acknowledged nothing since.
        cx.detector.suspects_node(primary)
            && !cx.local.are_neighbours(primary, replica)
            && !shard.is_stale(replica)
            && span_ms <= cx.local.settings().replica_validity_ms()
    }
}

/// Returns whether the replica's reports show that it still ran after its primary, last seen at that time, had failed.
pub(super) fn has_outlived_primary(replica: NodeId, last_seen_at: u64, cx: &Context<'_>) -> bool {
    if replica == cx.local.id() {
        return true;
    }
    // A replica reports the end of its link at once, so a failover after a kill need not wait.
    let is_unlinked = cx
        .reported_data(replica)
        .is_some_and(|data| !data.is_linked);
    let was_just_linked = cx.detector.linked_at(replica) + OVERDUE_MS >= last_seen_at;
    let has_reported_later = cx.detector.reported_at(replica) >= last_seen_at + OVERDUE_MS;
    (is_unlinked && was_just_linked) || has_reported_later
}

/// Returns whether a replica that still runs may have more writes than it has reported. WAIT confirms nothing once the
/// primary is fenced, so any later report covers the confirmed writes.
pub(in crate::failover) fn awaits_final_report(
    id: ShardId,
    fenced_at: u64,
    cx: &Context<'_>,
) -> bool {
    let is_final = |node: NodeId| {
        node == cx.local.id()
            || cx.detector.suspects_node(node)
            || cx.detector.reported_at(node) > fenced_at
            || cx.fresh_report(node).is_some_and(|data| !data.is_linked)
    };
    let has_choice = cx.local.replicas(id).count() > 1;
    has_choice
        && cx.now < fenced_at + cx.local.settings().node_timeout_ms
        && !cx.local.replicas(id).all(is_final)
}
