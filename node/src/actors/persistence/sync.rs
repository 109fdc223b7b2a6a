//! Fsyncs the AOF in the background, so that appends can continue.
//!
//! `PersistenceActor` starts `SyncActor` on a dedicated thread. It owns no state, accepts `Sync` and replies with
//! `Synced`. If it stops, the process exits.

use std::fs::File;

use actix::{Actor, Context, Handler, Message, Recipient};
use almandine_storage::formats::aof::Syncer;

use super::Persistence;
use super::messages::Synced;
use crate::actors::exit_guard::ExitGuard;

/// Fsyncs a file. Sent by `PersistenceActor`, one at a time.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Sync {
    pub(super) syncer: Syncer<File>,
    /// The written offset when the message was sent.
    pub(super) offset: u64,
    /// Identifies the current set of files.
    pub(super) file_epoch: u64,
}

impl Persistence {
    /// Starts an fsync of everything that is written, whatever `appendfsync` says, unless one is running.
    pub(super) fn start_fsync(&mut self) {
        let (written, synced) = self.node.journal.aof_written_and_synced();
        if let (Some(aof), Some(actor)) = (self.machine.files(), &self.syncer)
            && !self.is_syncing
            && !self.machine.is_suspended()
            && written != synced
        {
            self.is_syncing = true;
            actor.do_send(Sync {
                syncer: aof.syncer(),
                offset: written,
                file_epoch: self.machine.file_epoch(),
            });
        }
    }
}

/// Runs background fsyncs.
pub(super) struct SyncActor {
    pub(super) reply_to: Recipient<Synced>,
    pub(super) _exit_guard: ExitGuard,
}

impl Actor for SyncActor {
    type Context = Context<Self>;
}

impl Handler<Sync> for SyncActor {
    type Result = ();

    fn handle(&mut self, sync: Sync, _: &mut Context<Self>) {
        self.reply_to.do_send(Synced {
            offset: sync.offset,
            file_epoch: sync.file_epoch,
            outcome: sync.syncer.sync(),
        });
    }
}
