//! Truncates the AOF at the offset where it diverges from a new primary's history.

use actix::{Context, Handler};
use almandine_platform::fs::link_count;

use super::machine::Machine;
use super::messages::{SuspendForRewind, Truncate};
use super::rewrite::remove_obsolete_files;
use super::{Persistence, PersistenceActor, fatal, replace};
use crate::actors::shard::messages::Undone;

impl Persistence {
    pub(super) fn truncate(&mut self, offset: u64) {
        if let Some(aof) = self.machine.files_mut() {
            aof.truncate(offset).unwrap_or_else(|error| fatal(&error));
            remove_obsolete_files(aof);
        }
        replace::publish_files(&self.node, self.machine.files());
        self.publish_aof_status();
        self.step(Machine::files_updated);
    }

    /// Returns whether the replication stream after `offset`, whose contents `undone` describes, can be undone. Writes
    /// are undone by truncating and reloading the AOF, so without one only heartbeats can be.
    fn can_rewind(&self, offset: u64, undone: Undone) -> bool {
        let Some(aof) = self.machine.files() else {
            return undone == Undone::Heartbeats;
        };
        let is_ready = self.machine.has_base()
            && self.node.params().appendonly
            && self.disk_full_since.is_none();
        let path = aof.increment_at(offset).map(|it| aof.path_of(it));
        // A sealed backup hard-links its incremental files, which must not be truncated.
        let is_unshared = path.is_some_and(|path| link_count(&path).is_ok_and(|count| count == 1));
        is_ready && is_unshared && !self.backup_needs_aof() && !self.machine.is_suspended()
    }
}

impl Handler<SuspendForRewind> for PersistenceActor {
    type Result = bool;

    fn handle(&mut self, request: SuspendForRewind, _: &mut Context<Self>) -> bool {
        let me = &mut *self.state();
        me.write_pending();
        if !me.can_rewind(request.offset, request.undone) {
            return false;
        }
        if me.rewrite.take().is_some() {
            // The rewrite's base would contain writes after the offset.
            me.step(Machine::cancel);
        }
        me.machine.suspend();
        true
    }
}

impl Handler<Truncate> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, Truncate { offset }: Truncate, _: &mut Context<Self>) {
        let me = &mut *self.state();
        let journal_end = me.node.journal.offset();
        me.step(|machine| machine.truncate(offset, journal_end));
    }
}
