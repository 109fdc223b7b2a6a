//! The messages by which `MigrationActor` reads and writes the keyspace. Each is one short step between clients' batches.
//!
//! An `Attempt` identifies one try of a slot migration. A `TransferStep` of `Ok(None)` means "repeat this step later".

use std::sync::Arc;

use actix::{Context, Handler, Message};
use almandine_cluster::id::MigrationId;
use almandine_cluster::topology::{Attempt, Confirmed};
use almandine_engine::process::moment::Moment;
use almandine_engine::shard::slot_transfer::{Checkpoint, Chunk, ExportStage, TransferStep};
use almandine_engine::shard::{Requests, Shard};
use almandine_protocol::Batch;

use super::ShardActor;

/// Returns the next commands for the target of a slot migration ([`Shard::export_step`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<Chunk>")]
pub struct Export(pub Attempt, pub ExportStage);

/// Stops forwarding and throttling writes on the source after a failed attempt ([`Shard::abandon_export`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct AbandonExport(pub Attempt);

/// Empties the migrating slots on the target before their keys arrive ([`Shard::prepare_import`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<()>")]
pub struct PrepareImport(pub Attempt);

/// Applies commands from the source ([`Shard::import_requests`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<()>")]
pub struct Import(pub Attempt, pub Arc<(Vec<u8>, Batch)>);

/// Checks that the imported keys are durable ([`Shard::confirm_import`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<Confirmed>")]
pub struct ConfirmImport(pub Attempt, pub Checkpoint);

/// Returns the next commands for the quarantine file of a migration's target ([`Shard::export_strays`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<Chunk>")]
pub struct ExportStrays {
    pub is_first: bool,
    /// The migrations that have put copies on this node.
    pub started: Vec<MigrationId>,
}

/// Reports that the quarantine file is on disk ([`Shard::release_strays`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<()>")]
pub struct ReleaseStrays;

impl ShardActor {
    fn transfer_step<T>(
        &self,
        step: impl FnOnce(&mut Shard, Moment) -> TransferStep<T>,
    ) -> TransferStep<T> {
        let (result, _) = self.shard.with(|shard| {
            if !shard.is_serving() {
                return Ok(None);
            }
            let now = Moment::now();
            shard.start_batch(now);
            step(shard, now)
        });
        result
    }
}

impl Handler<Export> for ShardActor {
    type Result = TransferStep<Chunk>;

    fn handle(&mut self, Export(attempt, stage): Export, _: &mut Context<Self>) -> Self::Result {
        self.transfer_step(|shard, _| shard.export_step(attempt, stage))
    }
}

impl Handler<AbandonExport> for ShardActor {
    type Result = ();

    fn handle(&mut self, AbandonExport(attempt): AbandonExport, _: &mut Context<Self>) {
        self.shard.with(|shard| shard.abandon_export(attempt));
    }
}

impl Handler<PrepareImport> for ShardActor {
    type Result = TransferStep<()>;

    fn handle(
        &mut self,
        PrepareImport(attempt): PrepareImport,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.transfer_step(|shard, _| shard.prepare_import(attempt))
    }
}

impl Handler<Import> for ShardActor {
    type Result = TransferStep<()>;

    fn handle(&mut self, Import(attempt, parsed): Import, _: &mut Context<Self>) -> Self::Result {
        let (buffer, batch) = &*parsed;
        self.transfer_step(|shard, now| {
            shard.import_requests(attempt, now, Requests { buffer, batch })
        })
    }
}

impl Handler<ConfirmImport> for ShardActor {
    type Result = TransferStep<Confirmed>;

    fn handle(
        &mut self,
        ConfirmImport(attempt, checkpoint): ConfirmImport,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.transfer_step(|shard, _| shard.confirm_import(attempt, checkpoint))
    }
}

impl Handler<ExportStrays> for ShardActor {
    type Result = TransferStep<Chunk>;

    fn handle(&mut self, message: ExportStrays, _: &mut Context<Self>) -> Self::Result {
        self.transfer_step(|shard, _| {
            shard.exclude_copies_from_strays(&message.started);
            shard.export_strays(message.is_first)
        })
    }
}

impl Handler<ReleaseStrays> for ShardActor {
    type Result = TransferStep<()>;

    fn handle(&mut self, _: ReleaseStrays, _: &mut Context<Self>) -> Self::Result {
        self.transfer_step(|shard, _| Ok(shard.release_strays()))
    }
}
