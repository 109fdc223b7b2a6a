//! DEBUG LOADAOF: reloads the AOF while the command thread is blocked.

use std::thread;
use std::time::{Duration, Instant};

use actix::{Context, Handler};
use almandine_resources::moment::Moment;
use tracing::{error, info};

use super::ShardActor;
use super::messages::ReloadAof;

/// How long to wait for the AOF to receive the writes made since the request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks of the written offset.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

const FAILED: &[u8] = b"-ERR Error trying to load the AOF files, check server logs.\r\n";

impl ShardActor {
    /// Blocks the command thread, so that nothing more is appended, until the AOF has caught up. Returns `false` on
    /// timeout or without a complete AOF.
    fn wait_for_writer(&self) -> bool {
        self.node.wake_journal_consumers();
        let started = Instant::now();
        while self.node.journal.aof_written_and_synced().0 < self.node.journal.offset() {
            if started.elapsed() > TIMEOUT {
                return false;
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.node.journal.synced_offset().is_some()
    }
}

impl Handler<ReloadAof> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReloadAof { client }: ReloadAof, _: &mut Context<Self>) {
        let is_written = self.wait_for_writer();
        self.engine.with(|engine| {
            let loaded = match is_written {
                true => engine.reload_aof().map_err(|error| error.to_string()),
                false => Err("the AOF does not contain all writes".to_owned()),
            };
            let reply: &[u8] = match &loaded {
                Ok(()) => {
                    info!("Append Only File loaded by DEBUG LOADAOF");
                    b"+OK\r\n"
                }
                Err(reason) => {
                    error!(reason, "DEBUG LOADAOF cannot load the append-only file");
                    FAILED
                }
            };
            engine.start_batch(Moment::now());
            engine.core.unblock(client, reply.to_vec());
        });
    }
}
