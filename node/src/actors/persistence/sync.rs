//! Fsyncs the AOF in the background, so that appends can continue.
//!
//! `PersistenceActor` starts `SyncActor` on a dedicated thread. It owns no state, accepts `Sync` and replies with
//! `Synced`. If it stops, the process exits.

use std::fs::File;

use actix::{Actor, Context, Handler, Message, Recipient};
use almandine_platform::fs::is_volume_full;
use almandine_storage::formats::aof::{LogError, Syncer};

use super::messages::Synced;
use super::{Persistence, fatal};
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
    /// Exits, unless the volume has only now reported that it is full. The unsynced bytes are then written again later.
    pub(super) fn on_fsync_error(&mut self, attempt: &Syncer<File>, error: &LogError) {
        let cause = match error {
            LogError::Io(_, _, cause) if is_volume_full(cause) && !self.machine.is_suspended() => {
                cause
            }
            _ => fatal(error),
        };
        let will_retry = self
            .machine
            .files_mut()
            .is_some_and(|aof| aof.retry_sync(attempt));
        // A concurrent fsync does not see the error, and would report the same bytes as durable.
        if !will_retry || self.running_fsync.is_some() {
            fatal(error);
        }
        // The next append prepares the files first.
        self.saved_id_changes = None;
        self.on_disk_full(cause);
    }

    /// Starts an fsync of everything that is written, whatever `appendfsync` says, unless one is running.
    pub(super) fn start_fsync(&mut self) {
        let (written, synced) = self.node.journal.aof_written_and_synced();
        if let (Some(aof), Some(actor)) = (self.machine.files(), &self.syncer)
            && self.running_fsync.is_none()
            && aof.is_prepared()
            && !self.machine.is_suspended()
            && written != synced
        {
            self.running_fsync = Some(aof.syncer());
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
