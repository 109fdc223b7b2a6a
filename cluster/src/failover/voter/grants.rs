//! The leases that a voter has granted. A primary sends a *claim* (a lease request) with each ping, and may serve only
//! while a quorum has granted it.
//!
//! Grants are not persisted, so a restarted voter waits for the longest possible grant before it grants a lease.
//!
//! A *fence* is a voter's promise not to renew a primary's lease, given once that lease has expired.

use std::collections::{BTreeMap, BTreeSet};

use super::Voter;
use super::lease_length::{grant_length_ms, with_drift};
use crate::failover::{
    Claim, Context, LEASE_MAX_MS, LEASE_MS, LogView, Message, Pong, SeqNo, VoterSets,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::Role;

#[derive(Debug, Clone, Copy)]
struct Grant {
    holder: NodeId,
    until: u64,
}

/// A claim that could not be granted yet. It is retried, since the previous holder may be about to release its lease.
#[derive(Debug)]
struct PendingClaim {
    seq: SeqNo,
    claim: Claim,
    at: u64,
}

/// A voter's active grants and pending claims.
#[derive(Debug, Default)]
pub(super) struct Grants {
    started_at: u64,
    /// The longest grant that this node can have given before its restart. `None` until it has seen its log.
    limit_at_start_ms: Option<u64>,
    voters_changed_at: u64,
    /// The longest grant that a previous voter set can have given.
    limit_at_change_ms: u64,
    voter_sets: VoterSets,
    grants: BTreeMap<ShardId, Grant>,
    /// The shards that were granted to each node and that it has not released. Another node may hold them by now.
    shards_of: BTreeMap<NodeId, BTreeSet<ShardId>>,
    /// The latest ungranted claim of each node, including this one.
    pending: BTreeMap<NodeId, PendingClaim>,
}

impl Grants {
    pub(super) fn new(now: u64) -> Grants {
        Grants {
            started_at: now,
            voters_changed_at: now,
            limit_at_change_ms: LEASE_MS,
            ..Grants::default()
        }
    }

    pub(super) fn update_log(&mut self, log_view: &LogView, now: u64) {
        let limit_ms = log_view.pending_lease_limit_ms.unwrap_or(LEASE_MS);
        let limit_ms = limit_ms.clamp(LEASE_MS, LEASE_MAX_MS);
        self.limit_at_start_ms.get_or_insert(limit_ms);
        if self.voter_sets != log_view.voter_sets {
            self.voter_sets = log_view.voter_sets.clone();
            self.voters_changed_at = now;
            // The limit of another log, as after a merge, can be lower than that of a grant which is still valid.
            self.limit_at_change_ms = self.limit_at_change_ms.max(limit_ms);
        }
    }

    /// Returns when all grants from before the restart have expired.
    fn startup_wait_until(&self) -> u64 {
        self.started_at + with_drift(self.limit_at_start_ms.unwrap_or(LEASE_MAX_MS))
    }

    /// Returns whether every valid lease was granted by the current voters.
    pub(super) fn is_settled(&self, now: u64) -> bool {
        now >= self.voters_changed_at + with_drift(self.limit_at_change_ms)
    }

    /// Extends the lease of `holder` unless another node may hold it. Returns whether it was extended.
    pub(super) fn extend(
        &mut self,
        shard: ShardId,
        holder: NodeId,
        length_ms: u64,
        now: u64,
    ) -> bool {
        let is_taken = |grant: &Grant| {
            grant.holder != holder && now < grant.until && !Bug::SharedLease.is_planted()
        };
        let is_starting = now < self.startup_wait_until() && !Bug::ForgottenGrant.is_planted();
        if is_starting || self.grants.get(&shard).is_some_and(is_taken) {
            return false;
        }
        let remembered_ms = if Bug::ShortGrant.is_planted() {
            LEASE_MS
        } else {
            length_ms
        };
        // The holder may still rely on an earlier and longer grant.
        let earlier = self.grants.get(&shard).filter(|it| it.holder == holder);
        let until = (now + with_drift(remembered_ms)).max(earlier.map_or(0, |it| it.until));
        let before = self.grants.insert(shard, Grant { holder, until });
        assert!(
            before.is_none_or(|it| it.holder == holder || it.until <= now)
                || Bug::SharedLease.is_planted(),
            "a voter's grants of one shard to two nodes do not overlap"
        );
        self.shards_of.entry(holder).or_default().insert(shard);
        true
    }

    fn held_by(&self, holder: NodeId) -> impl Iterator<Item = &Grant> {
        let shards = self.shards_of.get(&holder).into_iter().flatten();
        shards
            .filter_map(|shard| self.grants.get(shard))
            .filter(move |grant| grant.holder == holder)
    }

    /// Returns whether all grants to `holder` have expired.
    pub(super) fn has_expired(&self, holder: NodeId, now: u64) -> bool {
        let is_held = |grant: &Grant| now < grant.until;
        let is_starting = now < self.startup_wait_until() && !Bug::ForgottenGrant.is_planted();
        (!is_starting && !self.held_by(holder).any(is_held)) || Bug::EarlyFence.is_planted()
    }

    /// Returns when [`Grants::has_expired`] becomes true if nothing else changes.
    pub(super) fn expires_at(&self, holder: NodeId) -> Option<u64> {
        let until = self.held_by(holder).map(|grant| grant.until).max()?;
        Some(until.max(self.startup_wait_until()))
    }

    /// Drops the grants to `holder` for all shards except `kept`.
    pub(super) fn release(&mut self, holder: NodeId, kept: Option<ShardId>) {
        if let Some(shards) = self.shards_of.get_mut(&holder) {
            for shard in shards.iter().filter(|&&shard| Some(shard) != kept) {
                let grant = self.grants.get(shard);
                if grant.is_some_and(|grant| grant.holder == holder) {
                    self.grants.remove(shard);
                }
            }
            shards.retain(|&shard| Some(shard) == kept);
        }
        if kept.is_none() {
            self.shards_of.remove(&holder);
            self.pending.remove(&holder);
        }
    }
}

impl Voter {
    /// Handles the claim in a node's latest ping. Grants it and returns the length, or queues it until it can be granted
    /// or a newer one arrives.
    pub(in crate::failover) fn on_claim(
        &mut self,
        holder: NodeId,
        seq: SeqNo,
        claim: Option<Claim>,
        cx: &Context<'_>,
    ) -> Option<u64> {
        self.grants
            .release(holder, claim.as_ref().map(|it| it.shard));
        let (claim, at) = (claim?, cx.now);
        let granted_ms = self.try_grant(holder, &claim, cx);
        let pending = PendingClaim { seq, claim, at };
        match granted_ms {
            Some(_) => self.grants.pending.remove(&holder),
            None => self.grants.pending.insert(holder, pending),
        };
        granted_ms
    }

    /// Retries pending claims. A lease runs from when it was claimed, so a late grant is as safe as a delayed pong.
    /// Returns the ping cycle and the length of the grant to this node, if there is one.
    pub(in crate::failover) fn retry_claims(&mut self, cx: &mut Context<'_>) -> Option<(u64, u64)> {
        let mut own = None;
        for (holder, pending) in std::mem::take(&mut self.grants.pending) {
            if cx.now >= pending.at + LEASE_MS {
                continue;
            }
            let Some(granted_ms) = self.try_grant(holder, &pending.claim, cx) else {
                self.grants.pending.insert(holder, pending);
                continue;
            };
            if holder == cx.local.id() {
                own = Some((pending.seq.number, granted_ms));
            } else {
                let pong = Pong {
                    ping_seq: pending.seq,
                    granted_ms: Some(granted_ms),
                    report: cx.report(),
                };
                cx.local.send(holder, Message::Pong(pong));
            }
        }
        own
    }

    /// Extends the lease if this node is a voter and the claim is valid. Returns the length of the grant.
    fn try_grant(&mut self, holder: NodeId, claim: &Claim, cx: &Context<'_>) -> Option<u64> {
        let now = cx.now;
        let log_view = cx.local.log()?;
        let voter_sets = &log_view.voter_sets;
        let is_primary = log_view.topology.role(holder) == Some(Role::Primary(claim.shard));
        let epoch = cx.local.shard(claim.shard).map_or(0, |shard| shard.epoch);
        let has_same_voters = voter_sets.pending.iter().eq(&claim.voters);
        // A committed promotion is in the log of at least one voter of every quorum. That voter must refuse, even if a
        // restart erased its promise not to renew the lease and it does not know yet that the entry is committed.
        let may_be_demoted = log_view.pending_demotions.contains(&holder);
        // A suspected holder would not receive the grant anyway.
        let is_possible = voter_sets.contains(cx.local.id())
            && is_primary
            && has_same_voters
            && !may_be_demoted
            && !cx.detector.suspects_node(holder)
            && !self.fences.is_fenced(holder, epoch, now);
        let length_ms = grant_length_ms(holder, cx);
        let is_granted = is_possible && self.grants.extend(claim.shard, holder, length_ms, now);
        if is_granted {
            assert!(
                self.grants.expires_at(holder) > Some(now + length_ms)
                    || Bug::ShortGrant.is_planted(),
                "a voter remembers a grant for longer than the primary relies on it"
            );
            assert_eq!(
                cx.local.shard(claim.shard).map(|shard| shard.primary),
                Some(holder),
                "a voter grants a lease only to the primary in its log"
            );
        }
        is_granted.then_some(length_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::failover::TwoNodePolicy;
    use crate::failover::tests::plan::{ClusterShape, build_topology, node, shard};

    /// Returns the grants of a voter that has started at time 0, with this lease limit in its log.
    fn restarted_voter(limit_ms: Option<u64>) -> (Grants, LogView) {
        let (topology, _) = build_topology(&ClusterShape {
            shards: vec![3],
            witnesses: 0,
            policy: TwoNodePolicy::PrimarySurvives,
        });
        let log_view = LogView {
            topology: Arc::new(topology),
            voter_sets: VoterSets::settled((0..3).map(node)),
            leader: None,
            is_current: true,
            pending_demotions: BTreeSet::new(),
            pending_lease_limit_ms: limit_ms,
        };
        let mut grants = Grants::new(0);
        grants.update_log(&log_view, 0);
        (grants, log_view)
    }

    #[test]
    fn a_long_grant_outlasts_a_restart_a_shorter_renewal_and_a_change_of_voters() {
        let (mut grants, mut log_view) = restarted_voter(Some(1500));
        assert!(!grants.extend(shard(1), node(1), LEASE_MS, 1649));
        assert!(grants.extend(shard(1), node(1), 1500, 2000));
        assert!(grants.extend(shard(1), node(1), LEASE_MS, 2100));
        assert!(!grants.extend(shard(1), node(2), LEASE_MS, 3649));
        assert!(grants.extend(shard(1), node(2), LEASE_MS, 3650));
        log_view.voter_sets.pending.insert(node(3));
        grants.update_log(&log_view, 5000);
        assert!(!grants.is_settled(6649) && grants.is_settled(6650));
    }

    #[test]
    fn grant_is_exclusive_and_outlasts_lease() {
        let (mut grants, _) = restarted_voter(None);
        assert!(
            !grants.extend(shard(1), node(1), LEASE_MS, 549),
            "a grant from before the restart may still be valid"
        );
        assert!(grants.extend(shard(1), node(1), LEASE_MS, 600));
        assert!(grants.extend(shard(1), node(1), LEASE_MS, 1000));
        assert!(!grants.extend(shard(1), node(2), LEASE_MS, 1549));
        assert!(grants.extend(shard(2), node(2), LEASE_MS, 1549));
        assert!(!grants.has_expired(node(1), 1549) && grants.has_expired(node(1), 1550));
        assert!(grants.extend(shard(1), node(2), LEASE_MS, 1550));
    }
}
