//! Checks that in durable mode only members of the committed in-sync set are promoted, except by TAKEOVER.

use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::topology::{AckMode, Change, InSync, Topology};
use almandine_storage::Rng;

use super::invariants::GenerationId;

#[derive(Debug, Default)]
pub(crate) struct PromotionChecker {
    /// Each shard with slots, at each revision of its in-sync set.
    known: BTreeMap<(GenerationId, ShardId, u64), ShardState>,
    /// Nodes that have ever been sent a TAKEOVER.
    forced: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct ShardState {
    primary: NodeId,
    /// The nodes that may be promoted, or `None` if any may.
    eligible: Option<BTreeSet<NodeId>>,
}

impl PromotionChecker {
    pub(crate) fn force(&mut self, node: NodeId) {
        self.forced.insert(node);
    }

    pub(crate) fn check(
        &mut self,
        generation: GenerationId,
        topology: &Topology,
    ) -> Result<(), String> {
        for (&id, shard) in topology.shards() {
            if shard.slots.is_empty() {
                continue;
            }
            let is_durable = shard.ack_mode == AckMode::Durable;
            let state = ShardState {
                primary: shard.primary,
                eligible: is_durable.then(|| shard.in_sync.clone()),
            };
            let revision = shard.revision;
            self.known
                .entry((generation, id, revision))
                .or_insert(state);
            for later in [revision, revision + 1] {
                self.check_step(generation, id, later)?;
            }
        }
        Ok(())
    }

    /// Checks the transition to `revision`, if it and its predecessor were both observed.
    fn check_step(
        &self,
        generation: GenerationId,
        id: ShardId,
        revision: u64,
    ) -> Result<(), String> {
        let before = revision.checked_sub(1);
        let before = before.and_then(|before| self.known.get(&(generation, id, before)));
        let (Some(before), Some(now)) = (before, self.known.get(&(generation, id, revision)))
        else {
            return Ok(());
        };
        let promoted = now.primary;
        let is_eligible = before
            .eligible
            .as_ref()
            .is_none_or(|eligible| eligible.contains(&promoted));
        match before.primary == promoted || is_eligible || self.forced.contains(&promoted) {
            true => Ok(()),
            false => Err(format!(
                "{promoted} is primary of shard {id}, but may lack writes that {} acknowledged",
                before.primary
            )),
        }
    }
}

/// Returns a random promotion or in-sync set change for `node`'s shard. It may be stale by the time it commits.
pub(crate) fn random_change(rng: &mut Rng, topology: &Topology, node: NodeId) -> Option<Change> {
    let shard = topology.role(node)?.shard()?;
    let state = topology.shards().get(&shard)?;
    if rng.below(3) == 0 {
        return Some(Change::Promote {
            shard,
            expected_epoch: state.epoch,
            candidate: node,
        });
    }
    let replicas = topology.replicas(shard).map(|(replica, _)| replica);
    Some(Change::SetInSync(InSync {
        shard,
        expected_epoch: state.epoch,
        expected_revision: state.revision,
        ack_mode: AckMode::Durable,
        replicas: replicas.filter(|_| rng.below(2) == 0).collect(),
    }))
}
