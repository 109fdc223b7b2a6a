//! The leases that a voter has granted. A primary sends a *claim* (a lease request) with each ping, and may serve only
//! while a quorum has granted it.
//!
//! Grants are not persisted, so a restarted voter waits one grant period before it grants a lease.
//!
//! A *fence* is a voter's promise not to renew a primary's lease, given once that lease has expired.

use std::collections::{BTreeMap, BTreeSet};

use super::{Claim, Failover, LEASE_MS, Message, Pong, SeqNo, VOTER_LEASE_MS, VoterSets};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, test_disables};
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
#[derive(Debug)]
pub(super) struct Grants {
    /// When all grants from before the restart have expired.
    startup_wait_until: u64,
    /// When all grants by previous voter sets have expired.
    settled_from: u64,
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
            startup_wait_until: now + VOTER_LEASE_MS,
            settled_from: now + VOTER_LEASE_MS,
            voter_sets: VoterSets::default(),
            grants: BTreeMap::new(),
            shards_of: BTreeMap::new(),
            pending: BTreeMap::new(),
        }
    }

    pub(super) fn update_voters(&mut self, voter_sets: &VoterSets, now: u64) {
        if self.voter_sets != *voter_sets {
            self.voter_sets = voter_sets.clone();
            self.settled_from = now + VOTER_LEASE_MS;
        }
    }

    /// Returns whether every valid lease was granted by the current voters.
    pub(super) fn is_settled(&self, now: u64) -> bool {
        now >= self.settled_from
    }

    /// Extends the lease of `holder` unless another node may hold it. Returns whether it was extended.
    pub(super) fn extend(&mut self, shard: ShardId, holder: NodeId, now: u64) -> bool {
        let is_taken = |grant: &Grant| {
            grant.holder != holder && now < grant.until && !test_disables(Rule::LeasesAreExclusive)
        };
        let is_starting =
            now < self.startup_wait_until && !test_disables(Rule::RestartsDelayGrants);
        if is_starting || self.grants.get(&shard).is_some_and(is_taken) {
            return false;
        }
        let until = now + VOTER_LEASE_MS;
        let before = self.grants.insert(shard, Grant { holder, until });
        assert!(
            before.is_none_or(|it| it.holder == holder || it.until <= now)
                || test_disables(Rule::LeasesAreExclusive),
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
        let is_starting =
            now < self.startup_wait_until && !test_disables(Rule::RestartsDelayGrants);
        (!is_starting && !self.held_by(holder).any(is_held))
            || test_disables(Rule::FencesOutlastLeases)
    }

    /// Returns when [`Grants::has_expired`] becomes true if nothing else changes.
    pub(super) fn expires_at(&self, holder: NodeId) -> Option<u64> {
        let until = self.held_by(holder).map(|grant| grant.until).max()?;
        Some(until.max(self.startup_wait_until))
    }

    /// Drops the grants to `holder` for all shards except `kept`.
    pub(super) fn release(&mut self, holder: NodeId, kept: Option<ShardId>) {
        if let Some(shards) = self.shards_of.get_mut(&holder) {
            for shard in shards.iter().filter(|&&shard| Some(shard) != kept) {
                if self
                    .grants
                    .get(shard)
                    .is_some_and(|grant| grant.holder == holder)
                {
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

impl Failover {
    /// Handles the claim in a node's latest ping. Returns whether it was granted.
    pub(super) fn on_claim(
        &mut self,
        from: NodeId,
        seq: SeqNo,
        claim: Option<Claim>,
        now: u64,
    ) -> bool {
        let shard = claim.as_ref().map(|claim| claim.shard);
        let is_primary = self.local.shard_of_primary(from).is_some();
        self.detector
            .record_claim(from, is_primary, shard.is_some(), now);
        self.grants.release(from, shard);
        claim.is_some_and(|claim| self.grant_or_queue(from, seq, claim, now))
    }

    /// Grants a claim and returns true, or queues it until it can be granted or a newer one arrives.
    pub(super) fn grant_or_queue(
        &mut self,
        holder: NodeId,
        seq: SeqNo,
        claim: Claim,
        now: u64,
    ) -> bool {
        let is_extended = self.try_grant(holder, &claim, now);
        let at = now;
        let pending = PendingClaim { seq, claim, at };
        match is_extended {
            true => self.grants.pending.remove(&holder),
            false => self.grants.pending.insert(holder, pending),
        };
        is_extended
    }

    /// Retries pending claims. A lease runs from when it was claimed, so a late grant is as safe as a delayed pong.
    pub(super) fn retry_pending_claims(&mut self, now: u64) {
        for (holder, pending) in std::mem::take(&mut self.grants.pending) {
            if now >= pending.at + LEASE_MS {
                continue;
            }
            if !self.try_grant(holder, &pending.claim, now) {
                self.grants.pending.insert(holder, pending);
            } else if holder == self.local.id() {
                self.lease.record_grant(holder, pending.seq.number);
            } else {
                let pong = Pong {
                    ping_seq: pending.seq,
                    is_lease_granted: true,
                    report: self.report(),
                };
                self.local.send(holder, Message::Pong(pong));
            }
        }
    }

    /// Extends the lease if this node is a voter and the claim is valid. Returns whether it was extended.
    pub(super) fn try_grant(&mut self, holder: NodeId, claim: &Claim, now: u64) -> bool {
        let Some(log_view) = self.local.log() else {
            return false;
        };
        let voter_sets = &log_view.voter_sets;
        let is_primary = log_view.topology.role(holder) == Some(Role::Primary(claim.shard));
        let epoch = self.local.shard(claim.shard).map_or(0, |shard| shard.epoch);
        let has_same_voters = voter_sets.pending.iter().eq(&claim.voters);
        // A committed promotion is in the log of at least one voter of every quorum. That voter must refuse, even if a
        // restart erased its promise not to renew the lease and it does not know yet that the entry is committed.
        let may_be_demoted = log_view.pending_demotions.contains(&holder);
        // A suspected holder would not receive the grant anyway.
        let is_possible = voter_sets.contains(self.local.id())
            && is_primary
            && has_same_voters
            && !may_be_demoted
            && !self.detector.suspects_node(holder)
            && !self.fences.is_fenced(holder, epoch, now);
        let is_granted = is_possible && self.grants.extend(claim.shard, holder, now);
        if is_granted {
            assert!(
                self.grants.expires_at(holder) > Some(now + LEASE_MS),
                "a voter remembers a grant for longer than the primary relies on it"
            );
            assert_eq!(
                self.local.shard(claim.shard).map(|shard| shard.primary),
                Some(holder),
                "a voter grants a lease only to the primary in its log"
            );
        }
        is_granted
    }
}
