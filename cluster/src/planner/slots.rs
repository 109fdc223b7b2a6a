//! Plans the migrations that divide the slots evenly among the `kept` shards, and empty the `surplus` ones: those
//! beyond the number set with CLUSTER LAYOUT.

use std::cmp::Reverse;

use super::{Planner, ShardNodes};
use crate::id::MigrationId;
use crate::slot::SLOTS;
use crate::topology::{Migration, MigrationPhase, MigrationRequest, PlanStep, slot_share};

/// Slots per migration. It bounds the work that a failure repeats, and the memory that is held twice.
const BATCH_SLOTS: usize = 1024;
/// Migrations that run at once. A shard takes part in one at a time.
const CONCURRENT_MAX: usize = 32;
/// How long a shard receives no slots after a migration to it has failed.
const BACKOFF_MS: u64 = 30_000;

/// A shard, and how many slots it must give or receive.
type Imbalance<'s, 'a> = (&'s ShardNodes<'a>, usize);

impl<'a> Planner<'a> {
    pub(super) fn balance_slots(&mut self, kept: &[ShardNodes<'a>], surplus: &[ShardNodes<'a>]) {
        let topology = self.topology;
        for migration in topology.migrations().active() {
            let (source, target) = (
                topology.label(migration.source.primary),
                topology.label(migration.target.primary),
            );
            self.report_step(format!(
                "move {} slot(s) from {source} to {target}",
                migration.slots.len()
            ));
        }
        if kept.is_empty() || kept.len() < self.shard_count() {
            return;
        }
        if kept.iter().chain(surplus).all(|shard| shard.slots == 0) {
            return self.assign_all(kept);
        }
        let (mut sources, mut targets) = self.imbalances(kept, surplus);
        self.plan.report.slots_to_move = sources.iter().map(|&(_, excess)| excess as u32).sum();
        if topology
            .shards()
            .values()
            .any(|shard| !shard.migrating.is_empty() || !shard.importing.is_empty())
        {
            return self.report_blocker(
                "a slot is being migrated key by key; finish that, or run redis-cli --cluster fix"
                    .to_owned(),
            );
        }
        if let Some(db) = topology.databases().closed() {
            return self.report_blocker(format!("database {db} is changing its kind"));
        }
        for shard in surplus.iter().filter(|shard| !shard.primary().is_ready()) {
            self.report_blocker(format!(
                "the primary {} is not serving",
                shard.primary().label
            ));
        }
        if kept
            .iter()
            .chain(surplus)
            .any(|shard| !shard.primary().is_ready())
        {
            return;
        }
        let active = topology.migrations().active();
        let is_idle = |shard: &ShardNodes<'_>| !active.iter().any(|it| it.involves(shard.id));
        sources.retain(|(shard, _)| is_idle(shard));
        targets.retain(|(shard, _)| is_idle(shard) && self.can_receive(shard));
        if !topology.databases().homes().is_empty() {
            // Shards that are too small for a database must not keep a larger one from its turn.
            targets.sort_by_key(|(shard, _)| self.last_failure(shard).map(|it| it.updated_ms));
        }
        let pairs = sources.into_iter().zip(targets);
        for ((source, excess), (target, deficit)) in
            pairs.take(CONCURRENT_MAX.saturating_sub(active.len()))
        {
            self.migrate(source, target, excess, deficit);
        }
    }

    /// Returns the shards with too many slots and those with too few, the largest difference first.
    fn imbalances<'s>(
        &self,
        kept: &'s [ShardNodes<'a>],
        surplus: &'s [ShardNodes<'a>],
    ) -> (Vec<Imbalance<'s, 'a>>, Vec<Imbalance<'s, 'a>>) {
        let with_count = |shard: &'s ShardNodes<'a>| (shard, shard.slots);
        let mut owners: Vec<_> = kept.iter().map(with_count).collect();
        // The largest shards keep the remainder, so that a balanced cluster stays as it is.
        owners.sort_by_key(|&(_, owned)| Reverse(owned));
        let (mut sources, mut targets): (Vec<_>, Vec<_>) =
            (surplus.iter().map(with_count).collect(), Vec::new());
        for (rank, (shard, owned)) in owners.into_iter().enumerate() {
            let quota = SLOTS / kept.len() + usize::from(rank < SLOTS % kept.len());
            sources.push((shard, owned.saturating_sub(quota)));
            targets.push((shard, quota.saturating_sub(owned)));
        }
        for shards in [&mut sources, &mut targets] {
            shards.retain(|&(_, difference)| difference > 0);
            shards.sort_by_key(|&(_, difference)| Reverse(difference));
        }
        (sources, targets)
    }

    /// Returns the last migration to `shard`, if it has failed.
    fn last_failure(&self, shard: &ShardNodes<'_>) -> Option<&'a Migration> {
        let mut all = self.topology.migrations().all();
        let last = all.find(|it| it.target.shard == shard.id);
        last.filter(|it| it.phase == MigrationPhase::Failed)
    }

    /// Whether slots may move to `shard` now. Reports a recent failure that prevents it.
    fn can_receive(&mut self, shard: &ShardNodes<'_>) -> bool {
        let last = self.last_failure(shard);
        if let Some(failed) = last.filter(|it| self.unix_ms.abs_diff(it.updated_ms) < BACKOFF_MS) {
            let reason = failed.last_error.as_deref().unwrap_or_default();
            self.report_blocker(format!(
                "the last migration to {} failed, and is repeated after {} s: {reason}",
                shard.primary().label,
                BACKOFF_MS / 1000
            ));
            return false;
        }
        // Only a new shard must be at full size first. An existing one may be waiting for a node that becomes free only
        // once a surplus shard has given away its slots.
        let staying = shard.staying();
        staying.iter().all(|node| node.is_ready())
            && (shard.holds_data || staying.len() >= self.shard_size())
    }

    fn migrate(
        &mut self,
        source: &ShardNodes<'_>,
        target: &ShardNodes<'_>,
        excess: usize,
        deficit: usize,
    ) {
        let (owned, target) = (&self.topology.shards()[&source.id].slots, target.primary());
        let homes = self.topology.databases().homes();
        let (whole, others): (Vec<_>, Vec<_>) = owned
            .iter()
            .partition(|&slot| homes.database_in(slot).is_some());
        // A target with snapshots saves all its keys for each migration, so the partial batch goes first, while it has few.
        let batch = (excess - 1) % BATCH_SLOTS + 1;
        // A whole database moves only if it must, and then first and alone: every target still has room for slots, so
        // the next one is tried if this one cannot hold it.
        let slots = match excess > others.len() {
            true => &whole[..1],
            false => &others[others.len() - batch.min(deficit)..],
        };
        let count = slots.len();
        self.report_step(format!(
            "move {count} slot(s) from {} to {}",
            source.primary().label,
            target.label
        ));
        self.plan.steps.push(PlanStep::Migrate(MigrationRequest {
            id: MigrationId::new(self.ids.id()),
            slots: slots.iter().copied().collect(),
            target: target.id,
        }));
    }

    /// Divides the slots of a new cluster.
    fn assign_all(&mut self, shards: &[ShardNodes<'_>]) {
        if !shards.iter().all(|shard| shard.primary().is_ready()) {
            return;
        }
        self.report_step(format!("assign the slots to {} shard(s)", shards.len()));
        for (number, shard) in shards.iter().enumerate() {
            self.plan.steps.push(PlanStep::Assign {
                primary: shard.primary().id,
                slots: slot_share(number, shards.len()),
            });
        }
    }
}
