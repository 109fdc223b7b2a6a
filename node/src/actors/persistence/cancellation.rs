//! BGSAVE CANCEL. It stops only the snapshot of BGSAVE or of a save point. Backups, AOF rewrites and full resyncs take
//! separate snapshots, which it does not affect.

use tracing::info;

use super::Persistence;
use super::machine::{Machine, Reason};
use crate::actors::shard::messages::UnblockClient;

/// The saves that are running or due.
#[derive(Debug, Clone, Copy, Default)]
struct Saves {
    running: Option<Reason>,
    is_scheduled: bool,
    /// A SAVE waits for its turn.
    is_awaited: bool,
    /// Keys have arrived by a migration or a full resync, and no snapshot has them yet.
    is_required: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    Interrupt,
    Unschedule,
    NoSave,
    KeepAwaited,
    KeepRequired,
}

impl Saves {
    fn decide(self) -> Decision {
        match self.running {
            Some(Reason::Client(_) | Reason::Shutdown) => Decision::KeepAwaited,
            // The other copies of those keys are going away, so a crash without this snapshot would lose them.
            Some(Reason::Background) if self.is_required => Decision::KeepRequired,
            Some(Reason::Background) => Decision::Interrupt,
            Some(Reason::Rewrite(_)) | None if self.is_awaited => Decision::KeepAwaited,
            // A required snapshot starts whether or not one is scheduled.
            Some(Reason::Rewrite(_)) | None if self.is_scheduled => Decision::Unschedule,
            Some(Reason::Rewrite(_)) | None => Decision::NoSave,
        }
    }
}

impl Decision {
    fn reply(self) -> &'static [u8] {
        match self {
            Decision::Interrupt => b"+Background saving cancelled\r\n",
            Decision::Unschedule => b"+Scheduled background saving cancelled\r\n",
            Decision::NoSave => b"-ERR Background saving is currently not in progress or scheduled\r\n",
            Decision::KeepAwaited => b"-ERR The snapshot cannot be cancelled, because SAVE or a shutdown waits for it\r\n",
            Decision::KeepRequired => {
                b"-ERR The snapshot cannot be cancelled, because it stores the keys of a migration or full resync\r\n"
            }
        }
    }
}

impl Persistence {
    pub(super) fn cancel_save(&mut self, client: u64) {
        let params = self.node.params();
        let mut state = self.node.persistence.lock();
        let saves = Saves {
            running: self.machine.running().map(|running| running.reason),
            is_scheduled: state.snapshot.is_scheduled,
            is_awaited: self.machine.has_waiting_save(),
            is_required: state.lacks_required_snapshot(&params),
        };
        let decision = saves.decide();
        if decision == Decision::Unschedule {
            // BGSAVE has marked the save as started if it did not know that another snapshot would come first.
            (state.snapshot.is_scheduled, state.snapshot.started) = (false, None);
        }
        drop(state);
        if decision == Decision::Interrupt {
            info!("Background saving cancelled by a client");
            self.step(Machine::cancel);
        }
        let reply = decision.reply();
        self.shard.do_send(UnblockClient { client, reply });
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::formats::aof::BaseFormat;

    use super::*;

    #[test]
    fn a_snapshot_that_other_work_depends_on_is_never_interrupted() {
        let rewrite = Reason::Rewrite(BaseFormat::Rdb);
        for (reason, is_required, expected) in [
            (Reason::Background, false, Decision::Interrupt),
            (Reason::Background, true, Decision::KeepRequired),
            (Reason::Client(1), false, Decision::KeepAwaited),
            (Reason::Shutdown, false, Decision::KeepAwaited),
            (rewrite, false, Decision::NoSave),
        ] {
            let saves = Saves {
                running: Some(reason),
                is_required,
                ..Saves::default()
            };
            assert_eq!(saves.decide(), expected, "{saves:?}");
        }
    }
}
