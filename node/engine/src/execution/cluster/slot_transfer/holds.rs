//! Decides which requests wait for a slot migration.
//!
//! `in_doubt` slots were being exported when this node restarted, so they may already belong to the target.

use almandine_catalog::{Args, Cause, CommandError, Flags, conditions, keys};
use almandine_cluster::slot::Slot;

use super::ExportStage;
use super::SlotTransfers;
use crate::clients::session::Session;
use crate::cluster::databases::{home, slot_of};
use crate::commands::Command;
use crate::execution::Core;
use crate::execution::checks::routing::{requests_of, uses_keys};

impl SlotTransfers {
    /// Whether a request must wait. EXEC waits if any queued command would, or if the owner of a key in its conditions
    /// is undecided.
    #[cold]
    pub(in crate::execution) fn waits_for_migration(
        &self,
        core: &Core,
        command: &Command,
        args: Args<'_>,
        session: &Session,
    ) -> bool {
        let Some(view) = core.cluster.cluster_mode_view() else {
            return false;
        };
        let is_exec = session.transaction.is_some() && command.runs_transaction();
        let mut conditions = conditions::keys(args).take_while(|_| is_exec);
        requests_of(view, command, args, session).any(|(db, command, args)| {
            self.awaits_slot_owner(core, command, args, db)
                || self.is_throttled(core, command, args, db)
        }) || conditions.any(|(_, key)| {
            self.is_owner_undecided(core, slot_of(&core.keyspace.dbs[session.db], key), true)
        })
    }

    /// Whether a request that would be redirected should wait instead, because this node is about to own its slot. The
    /// source may already redirect it here, and clients give up after a few redirects.
    #[cold]
    pub(in crate::execution) fn awaits_import(
        &self,
        core: &Core,
        error: &CommandError,
        command: &Command,
        args: Args<'_>,
        session: &Session,
    ) -> bool {
        self.is_running
            && matches!(error.cause(), Some(Cause::Moved(_)))
            && self.awaits_slot_owner(core, command, args, session.db)
    }

    /// Whether a command must not run before the Raft log determines which shard owns its slot.
    #[cold]
    pub(in crate::execution) fn awaits_slot_owner(
        &self,
        core: &Core,
        command: &Command,
        args: Args<'_>,
        db: usize,
    ) -> bool {
        let (writes, db) = (may_write(command), &core.keyspace.dbs[db]);
        if let Some(home) = home(db).filter(|_| uses_keys(command)) {
            return self.is_owner_undecided(core, home, writes);
        }
        any_key(command, args, |key| {
            self.is_owner_undecided(core, Slot::of(key), writes)
        })
        .unwrap_or_else(|| {
            // FLUSHALL, or a script without keys, may change any slot.
            writes
                && (!self.in_doubt.is_empty()
                    || self
                        .export
                        .as_ref()
                        .is_some_and(|export| export.stage >= ExportStage::Paused)
                    || self
                        .imports
                        .values()
                        .any(|import| import.is_fully_confirmed))
        })
    }

    /// Whether a read, or with `writes` a write, must wait because `slot` may change owner at any moment. An import is
    /// fully confirmed once this node has reported to the source that it has all the data.
    fn is_owner_undecided(&self, core: &Core, slot: Slot, writes: bool) -> bool {
        let stage = self
            .export
            .as_ref()
            .filter(|export| export.slots.contains(slot))
            .map(|export| export.stage);
        (writes && stage >= Some(ExportStage::Paused))
            || (core.consistency.is_durable_primary && stage == Some(ExportStage::Committing))
            || self.in_doubt.contains(slot)
            || self
                .imports
                .values()
                .any(|import| import.is_fully_confirmed && import.slots.contains(slot))
    }

    /// Whether a write must wait because too many changes are unsent, or because it would modify a large value that is
    /// partly sent.
    fn is_throttled(&self, core: &Core, command: &Command, args: Args<'_>, db: usize) -> bool {
        let Some(export) = self.export.as_ref().filter(|_| may_write(command)) else {
            return false;
        };
        let is_forwarded =
            |slot: Slot| export.slots.contains(slot) && export.keys.has_reached(db, slot.into());
        let dbs = &core.keyspace.dbs;
        any_key(command, args, |key| {
            export.keys.should_delay(dbs, db, key)
                || (export.is_backlog_full() && is_forwarded(slot_of(&dbs[db], key)))
        })
        .unwrap_or_else(|| export.is_backlog_full() && home(&dbs[db]).is_none_or(is_forwarded))
    }
}

fn may_write(command: &Command) -> bool {
    let flags = command.flags;
    flags.contains(Flags::WRITE)
        || (flags.contains(Flags::SCRIPT_RUNNER) && !flags.contains(Flags::READONLY))
}

/// Returns whether any key of the request satisfies `is_match`, or `None` if it has no keys.
fn any_key(command: &Command, args: Args<'_>, is_match: impl Fn(&[u8]) -> bool) -> Option<bool> {
    let mut found = None;
    // If the keys cannot be extracted, the handler rejects the request.
    let _ = keys::for_each(command, args, |key| {
        *found.get_or_insert(false) |= args.get(key.at).is_some_and(&is_match)
    });
    found
}
