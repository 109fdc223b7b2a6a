//! Remembers what was wrong with a primary until its failover completes, for the history of incidents.

use std::collections::BTreeMap;

use almandine_cluster::failover::{Cause, FailoverRecord, Stage, Step};
use almandine_cluster::id::ShardId;

/// An older step belongs to an earlier problem, from which the primary recovered.
const RELEVANT_MS: u64 = 10_000;

/// The last step with a reason for each shard, and its time.
#[derive(Debug, Default)]
pub(super) struct Reasons(BTreeMap<ShardId, (Step, u64)>);

impl Reasons {
    pub(super) fn observe(&mut self, step: Step, now_ms: u64) {
        let is_moving_home =
            (self.0.get(&step.shard)).is_some_and(|(it, _)| it.stage == Stage::MovingHome);
        if is_moving_home && step.reason == Cause::Planned.name() {
            // The proposal of that move says less than its request.
            return;
        }
        if matches!(
            step.stage,
            Stage::Suspected | Stage::Proposed | Stage::SteppingDown | Stage::MovingHome
        ) {
            self.0.retain(|_, (_, at_ms)| now_ms < *at_ms + RELEVANT_MS);
            self.0.insert(step.shard, (step, now_ms));
        }
    }

    pub(super) fn take(
        &mut self,
        shard: ShardId,
        failover: FailoverRecord,
        now_ms: u64,
    ) -> Option<&'static str> {
        let (step, at_ms) = self.0.remove(&shard)?;
        let is_cause = match step.stage {
            Stage::SteppingDown => true,
            Stage::MovingHome => failover.cause == Cause::Planned,
            _ => failover.cause == Cause::Automatic,
        };
        let is_earlier = step.epoch < failover.epoch && now_ms < at_ms + RELEVANT_MS;
        (is_cause && is_earlier).then_some(step.reason)
    }
}
