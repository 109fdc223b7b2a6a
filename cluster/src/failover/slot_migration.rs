//! Starts the attempts of slot migrations, and ends those that no process can finish. Sending the keys and proposing
//! the result happen outside this crate; see [`crate::topology::Migration`].

use std::collections::BTreeMap;

use super::{Context, Now};
use crate::id::MigrationId;
use crate::topology::{Attempt, Change, Migration, MigrationChange, MigrationPhase, Topology};
use crate::view::Verdict;

/// The delay before another attempt, and before a proposal is repeated.
const RETRY_MS: u64 = 1000;
/// A migration fails if the primary of either shard does not serve for this long.
const OUTAGE_MAX_MS: u64 = 60_000;

/// Timers for the active migrations.
#[derive(Debug, Default)]
pub(super) struct SlotMigrations {
    /// The phase in which this source last saw each migration, and when it may next propose a change to it.
    next_proposal: BTreeMap<MigrationId, (MigrationPhase, u64)>,
    /// On the Raft leader: since when each migration has lacked a primary.
    outages: BTreeMap<MigrationId, u64>,
}

impl SlotMigrations {
    pub(super) fn check(&mut self, now: Now, cx: &mut Context<'_>) {
        let before = std::mem::take(self);
        let Some(view) = cx.local.log().filter(|view| view.is_current) else {
            return;
        };
        let topology = view.topology.clone();
        let is_leader = cx.local.is_leader();
        for migration in topology.migrations().active() {
            let (id, phase) = (migration.id, migration.phase);
            if migration.source.primary == cx.local.id() {
                let mut due = match before.next_proposal.get(&id) {
                    Some(&(known, due)) if known == phase => due,
                    _ if phase == MigrationPhase::Pending => {
                        now.ms + RETRY_MS * u64::from(migration.attempts)
                    }
                    _ => now.ms,
                };
                if now.ms >= due
                    && let Some(change) = source_change(&topology, migration, cx)
                {
                    due = now.ms + RETRY_MS;
                    propose_migration_change(change, now, cx);
                }
                self.next_proposal.insert(id, (phase, due));
            }
            let mut sides = [migration.source, migration.target].into_iter();
            if is_leader && let Some(down) = sides.find(|side| !cx.is_served(side.shard)) {
                let since = before.outages.get(&id).copied().unwrap_or(now.ms);
                if now.ms < since + OUTAGE_MAX_MS {
                    self.outages.insert(id, since);
                } else {
                    let reason = format!(
                        "{} has not served for {} s",
                        topology.label(down.primary),
                        OUTAGE_MAX_MS / 1000
                    );
                    propose_migration_change(MigrationChange::Fail { id, reason }, now, cx);
                }
            }
        }
    }
}

/// Returns what this node, the source of `migration`, must propose.
fn source_change(
    topology: &Topology,
    migration: &Migration,
    cx: &Context<'_>,
) -> Option<MigrationChange> {
    let incarnation = cx.local.seq().incarnation;
    if let Some(attempt) = migration.running_attempt() {
        let has_restarted = migration.phase != MigrationPhase::Running { incarnation };
        return has_restarted.then(|| MigrationChange::Interrupt {
            attempt,
            reason: "the source restarted".to_owned(),
        });
    }
    // A source runs its migrations one at a time, in order.
    let first = topology
        .migrations()
        .active()
        .iter()
        .find(|it| it.source == migration.source)?;
    let may_start = first.id == migration.id
        && cx.own.authority.is_valid(cx.now)
        && cx.detector.verdict(migration.target.primary) != Verdict::Failed;
    let attempt = Attempt {
        id: migration.id,
        number: migration.attempts + 1,
    };
    may_start.then_some(MigrationChange::Start {
        attempt,
        source: cx.local.id(),
        incarnation,
    })
}

fn propose_migration_change(change: MigrationChange, now: Now, cx: &mut Context<'_>) {
    cx.local.propose(Change::Migration {
        change,
        at_ms: now.unix_ms,
    });
}
