//! DEBUG LOADAOF: reloads the AOF while the shard is blocked.

use std::thread;
use std::time::{Duration, Instant};

use actix::{Context, Handler};
use almandine_engine::process::moment::Moment;
use tracing::{error, info};

use super::ShardActor;
use super::messages::ReloadLog;

/// How long to wait for the AOF to receive the writes made since the request.
const PATIENCE: Duration = Duration::from_secs(5);
/// The interval between checks of the written offset.
const LOOK: Duration = Duration::from_millis(1);

const FAILED: &[u8] = b"-ERR Error trying to load the AOF files, check server logs.\r\n";

impl ShardActor {
    /// Blocks the shard's thread, so that nothing more is appended, until the AOF has caught up. Returns `false` on
    /// timeout or without an AOF.
    fn wait_for_writer(&self) -> bool {
        self.node.call_writer();
        let began = Instant::now();
        while self.node.journal.watermarks().0 < self.node.journal.offset() {
            if began.elapsed() > PATIENCE {
                return false;
            }
            thread::sleep(LOOK);
        }
        self.node.journal.has_log()
    }
}

impl Handler<ReloadLog> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReloadLog { client }: ReloadLog, _: &mut Context<Self>) {
        let is_written = self.wait_for_writer();
        self.shard.with(|shard| {
            let loaded = match is_written {
                true => shard.reload_log().map_err(|error| error.to_string()),
                false => Err("it does not hold everything".to_owned()),
            };
            let answer: &[u8] = match &loaded {
                Ok(()) => {
                    info!("Append Only File loaded by DEBUG LOADAOF");
                    b"+OK\r\n"
                }
                Err(reason) => {
                    error!(reason, "DEBUG LOADAOF cannot load the append-only file");
                    FAILED
                }
            };
            shard.begin(Moment::now());
            shard.release(client, answer.to_vec());
        });
    }
}
