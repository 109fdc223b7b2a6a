//! Completes the files when the node stops.

use std::time::Duration;

use actix::{ActorFutureExt, Context, Handler, ResponseActFuture, WrapFuture};
use almandine_storage::formats::aof::StartPosition;
use tracing::{info, warn};

use super::messages::Finish;
use super::{Persistence, PersistenceActor, backlog, fatal, source_text};
use crate::actors::shard::messages::RotateAof;

/// How long to wait for the command thread, which may be running a script.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(1);

impl Persistence {
    /// Ends the AOF with its marker when the writer reaches the last rotation.
    pub(super) fn mark_end(&mut self, end: StartPosition) {
        match self.machine.files_mut().map(|aof| aof.close(end)) {
            Some(Err(error)) if error.is_fatal() => fatal(&error),
            Some(Err(error)) => {
                let cause = source_text(&error);
                info!(%error, cause, "Cannot mark the end of the AOF; the next start reads it as after a crash");
            }
            Some(Ok(())) | None => {}
        }
    }

    fn finish(&mut self) {
        self.write_pending();
        if let Some(aof) = self.machine.files_mut() {
            info!("Calling fsync() on the AOF file.");
            aof.finish_file().unwrap_or_else(|error| fatal(&error));
        } else if let Err(error) = backlog::save(&self.node) {
            warn!(%error, "Cannot save the replication backlog");
        }
        if self.backup_needs_aof() {
            self.fail_backup("the node is shutting down");
            self.release_aof();
        }
        self.remove_temporary();
    }
}

impl Handler<Finish> for PersistenceActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Finish, _: &mut Context<Self>) -> Self::Result {
        let mut me = self.state();
        me.finish();
        // Only the command thread knows the database that is selected at the end of the stream.
        me.is_stopping = me.machine.aof().is_open();
        let rotation = me.is_stopping.then(|| me.shard.send(RotateAof));
        drop(me);
        let rotated = async move {
            if let Some(rotation) = rotation {
                // Without the marker, the files are as after a crash.
                let _ = rotation.timeout(ROTATION_TIMEOUT).await;
            }
        };
        Box::pin(rotated.into_actor(self).map(|(), me, _| {
            let me = &mut *me.state();
            me.write_pending();
            me.sync_written();
        }))
    }
}
