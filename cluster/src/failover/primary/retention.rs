//! Keeps the former primary promotable after a switchover to the only in-sync replica.
//!
//! That promotion empties the in-sync set, so the shard would need an operator if the successor died next. The successor
//! therefore promises beforehand to acknowledge nothing alone at the revision that its promotion creates. While that
//! revision lasts, the former primary has every acknowledged write, and either node may propose it for the set.
//! A pair cannot commit that once the successor has died, so its primary persists the promise for CLUSTER FAILOVER FORCE.

use std::collections::BTreeSet;

use crate::failover::{Detector, LocalView};
use crate::id::{NodeId, ShardId};
use crate::topology::{AckMode, Change, InSync, Shard};

/// Interval between proposals.
const PROPOSAL_MS: u64 = 500;

/// The promise, as both nodes remember it. It outlives a cancelled switchover, whose messages may still arrive.
#[derive(Debug)]
pub(super) struct Retention {
    shard: ShardId,
    /// The shard's revision before the promotion.
    pub(super) revision: u64,
    successor: NodeId,
    former: NodeId,
    next_proposal_at: u64,
}

impl Retention {
    /// Returns the promise for this node's shard as it is now, if `successor` is its only in-sync replica.
    pub(super) fn new(successor: NodeId, local: &LocalView) -> Option<Retention> {
        let (id, shard) = local.member_shard()?;
        shard.in_sync.iter().eq([&successor]).then_some(Retention {
            shard: id,
            revision: shard.revision,
            successor,
            former: shard.primary,
            next_proposal_at: 0,
        })
    }

    /// Returns the shard if the promotion is its latest change.
    pub(super) fn promoted<'a>(&self, local: &'a LocalView) -> Option<&'a Shard> {
        let shard = local.shard(self.shard)?;
        ((shard.primary, shard.revision) == (self.successor, self.revision + 1)).then_some(shard)
    }

    pub(super) fn propose(&mut self, now: u64, local: &mut LocalView, detector: &Detector) {
        // A former primary that has failed would only delay writes.
        if now >= self.next_proposal_at
            && let Some(shard) = self.promoted(local)
            && (self.former == local.id() || !detector.suspects_node(self.former))
        {
            self.next_proposal_at = now + PROPOSAL_MS;
            local.propose(Change::SetInSync(InSync {
                shard: self.shard,
                expected_epoch: shard.epoch,
                expected_revision: shard.revision,
                ack_mode: AckMode::Durable,
                replicas: BTreeSet::from([self.former]),
            }));
        }
    }

    /// Keeps the promise without proposing anything.
    pub(super) fn passive(self) -> Retention {
        Retention {
            next_proposal_at: u64::MAX,
            ..self
        }
    }
}
