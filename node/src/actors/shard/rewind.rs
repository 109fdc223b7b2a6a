//! A rewind undoes writes that the primary never received. The command thread drops its keys and reloads them from the
//! truncated AOF.

use actix::{Context, Handler};
use almandine_engine::node::role::RoleMessage;
use almandine_resources::moment::Moment;
use tracing::{error, info};

use super::ShardActor;
use super::messages::{ReplicaError, Rewind, Undone};

/// A reload in progress.
#[derive(Debug)]
pub(super) struct Rewinding {
    /// Whether the node had every write that it had acknowledged before the rewind.
    was_complete: bool,
    /// Whether a promotion is deferred until the reload ends. A later role change cancels it.
    pub(super) defers_promotion: bool,
}

impl Handler<Rewind> for ShardActor {
    type Result = Result<(), ReplicaError>;

    fn handle(&mut self, rewind: Rewind, _: &mut Context<Self>) -> Self::Result {
        let cluster = self.node.cluster.as_ref();
        let was_complete = cluster.and_then(|cluster| cluster.has_complete_dataset()) == Some(true);
        self.engine.if_role_unchanged(rewind.role_epoch, |engine| {
            // The undone writes must have been copied to the `quarantine/` directory.
            self.check_preserved(Some(rewind.preserved))?;
            engine.start_batch(Moment::now());
            // If only heartbeats are undone, the keys stay.
            if rewind.undone == Undone::Writes {
                engine.unload();
            }
            engine.core.rewind_stream(rewind.offset);
            Ok(())
        })?;
        self.rewinding = (rewind.undone == Undone::Writes).then_some(Rewinding {
            was_complete,
            defers_promotion: false,
        });
        Ok(())
    }
}

impl ShardActor {
    /// Completes a rewind after the AOF has been loaded up to the offset `loaded`.
    pub(super) fn end_rewind(&self, rewinding: Rewinding, loaded: u64) {
        let offset = self.node.journal.offset();
        if loaded != offset {
            error!(
                loaded,
                offset, "The truncated AOF does not end at the common offset; stopping"
            );
            std::process::exit(1);
        }
        self.engine
            .with(|engine| engine.core.finish_reload(rewinding.was_complete));
        info!(
            offset,
            "Rewound the dataset to the offset that the primary shares"
        );
        if rewinding.defers_promotion {
            self.change_role(&RoleMessage::BecomePrimary);
        }
    }
}
