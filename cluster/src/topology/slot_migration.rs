//! Atomic slot migrations, as the Raft log records them.
//!
//! ```text
//!   Create ──▶ Pending ── Start ──▶ Running ── Finish ──▶ Completed: the target owns the slots
//!                 ▲                    │
//!                 └─── Interrupt, or ──┘       Fail and Cancel end a migration in either phase
//!                      a failover of either shard
//! ```
//!
//! `Finish` names its attempt, so the order of the log decides between it and whatever ends that attempt. The source
//! pauses writes to the slots before it proposes `Finish`, and resumes only when it has applied either `Finish` or the
//! entry that ended the attempt.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{EmptyShardPolicy, Shards, Topology};
use crate::id::{MigrationId, NodeId, ShardId};
use crate::planted::Bug;
use crate::refusal::Refusal;
use crate::slot::SlotSet;

/// A migration fails after this many attempts.
const ATTEMPTS_MAX: u32 = 10;
/// Limits on the active and the remembered migrations, and on the slot ranges of one. They bound the Raft snapshot.
const ACTIVE_MAX: usize = 128;
const HISTORY_MAX: usize = 128;
const RANGES_MAX: usize = 1024;
/// A longer reason is truncated to this many characters.
const REASON_MAX: usize = 256;

/// A request to move slots from their owner to the shard of the primary `target`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationRequest {
    pub id: MigrationId,
    pub slots: SlotSet,
    pub target: NodeId,
}

/// One attempt at a migration. Attempts are numbered from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attempt {
    pub id: MigrationId,
    pub number: u32,
}

/// Which of the target's replicas confirmed the imported keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Confirmed {
    /// Every replica that may be promoted.
    AllReplicas,
    /// Only the connected ones. With `ack-mode async` the rest must sync again before they may be promoted.
    ConnectedReplicas,
}

/// A log entry that creates or advances migrations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationChange {
    /// Creates all of these migrations, or none.
    Create(Vec<MigrationRequest>),
    /// The primary `source` starts to send the keys. `incarnation`, its start count, identifies its process.
    Start {
        attempt: Attempt,
        source: NodeId,
        incarnation: u64,
    },
    /// The target has every write. `pause_ms` is how long the source had paused writes by then.
    Finish {
        attempt: Attempt,
        confirmed: Confirmed,
        pause_ms: u64,
    },
    /// Ends an attempt; another one follows.
    Interrupt { attempt: Attempt, reason: String },
    /// Ends a migration that another attempt would not help.
    Fail { id: MigrationId, reason: String },
    /// Ends those of these migrations that are still active.
    Cancel(Vec<MigrationId>),
}

/// How far a migration has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationPhase {
    Pending,
    /// The source's process `incarnation` is sending keys. `incarnation` is the node's start count. After a restart the
    /// source cannot know whether it had proposed `Finish`, so it must not serve the slots until the attempt has ended.
    Running {
        incarnation: u64,
    },
    Completed {
        pause_ms: u64,
    },
    Failed,
    Cancelled,
}

/// The source or the target of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationSide {
    pub shard: ShardId,
    /// The shard's primary; for a past migration, as of its end.
    pub primary: NodeId,
}

/// An active or past migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub id: MigrationId,
    pub slots: SlotSet,
    pub source: MigrationSide,
    pub target: MigrationSide,
    pub phase: MigrationPhase,
    /// The number of attempts that have started.
    pub attempts: u32,
    /// Why the last attempt, or the migration, ended without success.
    pub last_error: Option<String>,
    /// Unix times in milliseconds, from the clocks of the proposers.
    pub created_ms: u64,
    pub started_ms: Option<u64>,
    pub updated_ms: u64,
}

impl Migration {
    /// Returns the attempt that is running, if any.
    pub fn running_attempt(&self) -> Option<Attempt> {
        matches!(self.phase, MigrationPhase::Running { .. }).then_some(Attempt {
            id: self.id,
            number: self.attempts,
        })
    }

    /// Whether `shard` is the source or the target.
    pub fn involves(&self, shard: ShardId) -> bool {
        self.source.shard == shard || self.target.shard == shard
    }

    /// Whether `node` is the primary of the source or of the target.
    pub fn has_primary(&self, node: NodeId) -> bool {
        self.source.primary == node || self.target.primary == node
    }

    /// Whether the migration has not ended.
    pub fn is_active(&self) -> bool {
        matches!(
            self.phase,
            MigrationPhase::Pending | MigrationPhase::Running { .. }
        )
    }

    fn fail(&mut self, reason: &str) {
        self.phase = MigrationPhase::Failed;
        self.last_error = Some(reason.chars().take(REASON_MAX).collect());
    }

    fn interrupt(&mut self, reason: &str) {
        self.fail(reason);
        if self.attempts < ATTEMPTS_MAX {
            self.phase = MigrationPhase::Pending;
        }
    }
}

/// All migrations of a cluster, and the keys that they leave behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migrations {
    active: Vec<Migration>,
    /// Past migrations, newest first.
    history: VecDeque<Migration>,
    /// See [`Migrations::copied_slots`].
    copied: BTreeMap<ShardId, SlotSet>,
    completed: u64,
}

impl Migrations {
    /// Returns the active migrations, oldest first.
    pub fn active(&self) -> &[Migration] {
        &self.active
    }

    /// Returns the active migrations and then the past ones, each newest first.
    pub fn all(&self) -> impl Iterator<Item = &Migration> {
        self.active.iter().rev().chain(&self.history)
    }

    /// Returns the active or past migration `id`.
    pub fn get(&self, id: MigrationId) -> Option<&Migration> {
        self.all().find(|it| it.id == id)
    }

    /// Returns the migration of `attempt`, if that attempt is running.
    pub fn running(&self, attempt: Attempt) -> Option<&Migration> {
        self.active
            .iter()
            .find(|it| it.running_attempt() == Some(attempt))
    }

    /// Returns the slots in which `shard` can only have copies of another shard's keys. It hides them from clients,
    /// and deletes them unless it is importing them.
    pub fn copied_slots(&self, shard: ShardId) -> Option<&SlotSet> {
        self.copied.get(&shard)
    }

    /// Returns how many migrations have completed. It decreases only if a takeover has discarded committed entries.
    pub fn completed(&self) -> u64 {
        self.completed
    }

    pub(super) fn mark_copied(&mut self, shard: ShardId, slots: &SlotSet) {
        self.copied.entry(shard).or_default().union_with(slots);
    }

    /// Fails if one of `slots` is in an active migration.
    pub(super) fn require_stable(&self, slots: &SlotSet) -> Result<(), Refusal> {
        let overlapping = self.active.iter().find(|it| !it.slots.is_disjoint(slots));
        let slot = overlapping.and_then(|it| it.slots.iter().find(|&slot| slots.contains(slot)));
        slot.map_or(Ok(()), |slot| Err(Refusal::SlotInMigration(slot)))
    }

    /// Cancels the active migrations that `is_chosen` accepts.
    pub(super) fn cancel(&mut self, at_ms: u64, is_chosen: impl Fn(MigrationId) -> bool) {
        for migration in self.active.iter_mut().filter(|it| is_chosen(it.id)) {
            (migration.phase, migration.updated_ms) = (MigrationPhase::Cancelled, at_ms);
        }
    }

    /// Fails the active migrations and keeps all copies. A migration may have completed in the part of the log that a
    /// takeover discards, and its target then has the only keys.
    pub(super) fn abandon(&mut self) {
        for migration in &mut self.active {
            migration.fail("CLUSTER FAILOVER TAKEOVER was run without a quorum");
        }
        self.copied.clear();
    }

    fn create(
        &mut self,
        id: MigrationId,
        slots: &SlotSet,
        (source, target): (MigrationSide, MigrationSide),
        at_ms: u64,
    ) -> Result<(), Refusal> {
        self.require_stable(slots)?;
        if self.active.len() >= ACTIVE_MAX || slots.ranges().len() > RANGES_MAX {
            return Err(Refusal::MigrationLimit {
                migrations: ACTIVE_MAX,
                ranges: RANGES_MAX,
            });
        }
        self.mark_copied(target.shard, slots);
        self.active.push(Migration {
            id,
            slots: slots.clone(),
            source,
            target,
            phase: MigrationPhase::Pending,
            attempts: 0,
            last_error: None,
            created_ms: at_ms,
            started_ms: None,
            updated_ms: at_ms,
        });
        Ok(())
    }

    fn start(
        &mut self,
        attempt: Attempt,
        source: NodeId,
        incarnation: u64,
        at_ms: u64,
    ) -> Result<(), Refusal> {
        let migration = self.update(at_ms, |it| {
            (it.id, it.phase, it.source.primary) == (attempt.id, MigrationPhase::Pending, source)
                && it.attempts.checked_add(1) == Some(attempt.number)
        })?;
        migration.attempts = attempt.number;
        migration.phase = MigrationPhase::Running { incarnation };
        migration.started_ms.get_or_insert(at_ms);
        Ok(())
    }

    /// Ends the attempts that the last change has invalidated, and moves ended migrations to the history.
    pub(super) fn reconcile(&mut self, shards: &Shards) {
        let Migrations {
            active,
            history,
            copied,
            ..
        } = self;
        for migration in active.iter_mut().filter(|it| it.is_active()) {
            let (Some(source), Some(target)) = (
                shards.get(&migration.source.shard),
                shards.get(&migration.target.shard),
            ) else {
                migration.fail("the source or the target shard was removed");
                continue;
            };
            let mut lost = migration.slots.clone();
            lost.subtract(&source.slots);
            let is_running =
                migration.running_attempt().is_some() && !Bug::SurvivingAttempt.is_planted();
            if !lost.is_empty() {
                migration.fail("the source no longer owns the slots");
            } else if is_running && source.primary != migration.source.primary {
                migration.interrupt("the source failed over");
            } else if is_running && target.primary != migration.target.primary {
                migration.interrupt("the target failed over");
            }
            (migration.source.primary, migration.target.primary) = (source.primary, target.primary);
        }
        active
            .extract_if(.., |it| !it.is_active())
            .for_each(|ended| history.push_front(ended));
        history.truncate(HISTORY_MAX);
        copied.retain(|id, slots| {
            let Some(shard) = shards.get(id) else {
                return false;
            };
            slots.subtract(&shard.slots);
            for &slot in shard.importing.keys() {
                slots.remove(slot);
            }
            !slots.is_empty()
        });
    }

    /// Returns the first active migration that `is_match` accepts, for a change at `at_ms`.
    fn update(
        &mut self,
        at_ms: u64,
        is_match: impl Fn(&Migration) -> bool,
    ) -> Result<&mut Migration, Refusal> {
        let migration = self
            .active
            .iter_mut()
            .find(|it| is_match(it))
            .ok_or(Refusal::AttemptEnded)?;
        migration.updated_ms = at_ms;
        Ok(migration)
    }
}

impl Topology {
    pub fn migrations(&self) -> &Migrations {
        &self.managed.migrations
    }

    /// Whether the shard owns slots, is importing some, or mirrors another site's. Only such shards fail over automatically.
    pub fn holds_data(&self, id: ShardId) -> bool {
        self.shards
            .get(&id)
            .is_some_and(|shard| !shard.slots.is_empty())
            || self.is_mirror(id)
            || self
                .migrations()
                .active
                .iter()
                .any(|it| it.target.shard == id)
    }

    /// Like [`Topology::holds_data`], but includes a key-by-key import, which has keys before it has a slot.
    pub(crate) fn may_have_keys(&self, id: ShardId) -> bool {
        self.holds_data(id)
            || self
                .shards
                .get(&id)
                .is_some_and(|shard| !shard.importing.is_empty())
    }

    pub(super) fn change_migration(
        &mut self,
        change: &MigrationChange,
        at_ms: u64,
    ) -> Result<(), Refusal> {
        let migrations = &mut self.managed.migrations;
        match change {
            MigrationChange::Create(requests) => {
                let mut draft = self.clone();
                for request in requests {
                    draft.create_migration(request, at_ms)?;
                }
                *self = draft;
            }
            &MigrationChange::Start {
                attempt,
                source,
                incarnation,
            } => {
                migrations.start(attempt, source, incarnation, at_ms)?;
            }
            &MigrationChange::Finish {
                attempt,
                confirmed,
                pause_ms,
            } => {
                self.transfer_ownership(attempt, confirmed)?;
                let migrations = &mut self.managed.migrations;
                migrations.update(at_ms, |it| it.id == attempt.id)?.phase =
                    MigrationPhase::Completed { pause_ms };
                migrations.completed += 1;
            }
            MigrationChange::Interrupt { attempt, reason } => migrations
                .update(at_ms, |it| it.running_attempt() == Some(*attempt))?
                .interrupt(reason),
            MigrationChange::Fail { id, reason } => {
                migrations.update(at_ms, |it| it.id == *id)?.fail(reason)
            }
            MigrationChange::Cancel(ids) => migrations.cancel(at_ms, |id| ids.contains(&id)),
        }
        Ok(())
    }

    pub(super) fn create_migration(
        &mut self,
        request: &MigrationRequest,
        at_ms: u64,
    ) -> Result<(), Refusal> {
        let MigrationRequest {
            id,
            ref slots,
            target,
        } = *request;
        if self.migrations().get(id).is_some() {
            return Ok(());
        }
        self.databases().require_settled()?;
        let source = self.shards.sole_owner(slots)?;
        let target = MigrationSide {
            shard: self.migration_peer(source.shard, target)?,
            primary: target,
        };
        let mut open = self
            .shards
            .values()
            .flat_map(|it| it.migrating.keys().chain(it.importing.keys()));
        if let Some(&slot) = open.find(|&&slot| slots.contains(slot)) {
            return Err(Refusal::SlotOpen(slot));
        }
        self.managed
            .migrations
            .create(id, slots, (source, target), at_ms)
    }

    fn transfer_ownership(
        &mut self,
        attempt: Attempt,
        confirmed: Confirmed,
    ) -> Result<(), Refusal> {
        let migration = match Bug::UncheckedAttempt.is_planted() {
            true => self
                .migrations()
                .active
                .iter()
                .find(|it| it.id == attempt.id),
            false => self.migrations().running(attempt),
        };
        let Migration {
            slots,
            source,
            target,
            ..
        } = migration.ok_or(Refusal::AttemptEnded)?.clone();
        let next_epoch = self.next_epoch()?;
        // A source that is left without slots stays a primary. It still has the migrated keys, and as a replica it
        // would mistake them for unreplicated data and back them up.
        self.assign_slots(
            source.primary,
            &slots,
            target.primary,
            EmptyShardPolicy::Keep,
        )?;
        self.managed.migrations.mark_copied(source.shard, &slots);
        if confirmed == Confirmed::ConnectedReplicas
            && let Some(shard) = self.shards.get_mut(&target.shard)
        {
            // Disconnected replicas lack the imported keys. Raising the revision and the epoch bars each replica from
            // promotion until it has replicated from the primary again; see `crate::dataset`.
            shard.revision += 1;
            self.set_epoch(target.shard, next_epoch);
        }
        Ok(())
    }
}
