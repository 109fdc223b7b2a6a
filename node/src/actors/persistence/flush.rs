//! The effect of FLUSHALL on the snapshot file. As in Redis, it cancels a running BGSAVE, and with save points it replaces the file
//! with an empty snapshot, so that a crash cannot bring the keys back.
//!
//! The command thread encodes that snapshot itself. It therefore does not queue behind an AOF rewrite or the full
//! resync of a slow replica.

use std::time::Instant;

use actix::{AsyncContext, Context, Handler};
use almandine_resources::moment::now_ms;
use tracing::{error, info};

use super::machine::{Machine, Reason};
use super::messages::{EmptySnapshotWritten, SaveFlushed};
use super::snapshot_file::WriteEmptySnapshot;
use super::{Persistence, PersistenceActor};

impl Persistence {
    /// Cancels the snapshot of BGSAVE or of a save point, if one is running.
    pub(super) fn cancel_background_save(&mut self) {
        let running = self.machine.running();
        if running.is_some_and(|running| running.reason == Reason::Background) {
            self.step(Machine::cancel);
        }
    }
}

impl Handler<SaveFlushed> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, SaveFlushed(snapshot): SaveFlushed, ctx: &mut Context<Self>) {
        let me = &mut *self.state();
        me.step(Machine::flushed);
        me.flush_snapshot = me.node.next_snapshot_id();
        if let Some(files) = &me.snapshot_files {
            let reply_to = ctx.address().recipient();
            files.do_send(WriteEmptySnapshot { snapshot, reply_to });
        }
    }
}

impl Handler<EmptySnapshotWritten> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, written: EmptySnapshotWritten, _: &mut Context<Self>) {
        let me = &mut *self.state();
        if written.outcome.is_ok() {
            me.record_snapshot(me.flush_snapshot);
        }
        match &written.outcome {
            Ok(()) => info!("DB saved on disk"),
            Err(error) => error!(%error, "Error trying to save the DB after FLUSHALL"),
        }
        let mut state = me.node.persistence.lock();
        // After a failure the save is retried, and writes are refused meanwhile, as after any other snapshot.
        state.snapshot.has_failed = written.outcome.is_err();
        state.snapshot.ended = Some(Instant::now());
        if written.outcome.is_ok() {
            (state.saved_ms, state.saved_changes) = (now_ms(), written.snapshot.changes);
        }
        me.update_write_refusal(&state);
    }
}
