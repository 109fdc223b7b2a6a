//! The messages by which `MigrationActor` reads and writes the keyspace. Each is one short step between clients' batches.
//!
//! An `Attempt` identifies one try of a slot migration. A `TransferStep` of `Ok(None)` means "repeat this step later".

use std::sync::Arc;

use actix::{Context, Handler, Message};
use almandine_cluster::id::MigrationId;
use almandine_cluster::topology::{Attempt, Confirmed};
use almandine_engine::execution::cluster::slot_transfer::{
    Checkpoint, Chunk, ExportStage, TransferStep,
};
use almandine_engine::execution::{Engine, Requests};
use almandine_engine::process::scheduler::{Priority, Work};
use almandine_protocol::Batch;
use almandine_resources::moment::Moment;

use super::ShardActor;

/// Returns the next commands for the target of a slot migration (`SlotTransfers::export_step`).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<Chunk>")]
pub struct Export(pub Attempt, pub ExportStage);

/// Stops forwarding and throttling writes on the source after a failed attempt (`SlotTransfers::abandon_export`).
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct AbandonExport(pub Attempt);

/// Empties the migrating slots on the target before their keys arrive (`SlotTransfers::prepare_import`).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<()>")]
pub struct PrepareImport(pub Attempt);

/// Applies commands from the source ([`Engine::import_requests`]).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<()>")]
pub struct Import(pub Attempt, pub Arc<(Vec<u8>, Batch)>);

/// Checks that the imported keys are durable (`SlotTransfers::confirm_import`).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<Confirmed>")]
pub struct ConfirmImport(pub Attempt, pub Checkpoint);

/// Returns the next commands for the quarantine file of a migration's target (`SlotTransfers::export_strays`).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<Chunk>")]
pub struct ExportStrays {
    pub is_first: bool,
    /// The migrations that have put copies on this node.
    pub started: Vec<MigrationId>,
}

/// Reports that the quarantine file is on disk (`SlotTransfers::release_strays`).
#[derive(Debug, Clone, Message)]
#[rtype(result = "TransferStep<()>")]
pub struct ReleaseStrays;

impl ShardActor {
    fn transfer_step<T>(
        &self,
        step: impl FnOnce(&mut Engine, Moment) -> TransferStep<T>,
    ) -> TransferStep<T> {
        let (result, _) = self.engine.with(|engine| {
            if !engine.core.is_serving() {
                return Ok(None);
            }
            let now = Moment::now();
            engine.start_batch(now);
            // The size of a step is fixed, because the target must apply it at once. Other work makes up for its time.
            let slice = engine.core.start_slice(Work::Migration, Priority::Normal);
            let result = step(engine, now);
            engine.core.end_slice(&slice, true);
            result
        });
        result
    }
}

impl Handler<Export> for ShardActor {
    type Result = TransferStep<Chunk>;

    fn handle(&mut self, Export(attempt, stage): Export, _: &mut Context<Self>) -> Self::Result {
        self.transfer_step(|engine, _| {
            engine
                .slot_transfers
                .export_step(&mut engine.core, attempt, stage)
        })
    }
}

impl Handler<AbandonExport> for ShardActor {
    type Result = ();

    fn handle(&mut self, AbandonExport(attempt): AbandonExport, _: &mut Context<Self>) {
        self.engine.with(|engine| {
            engine
                .slot_transfers
                .abandon_export(&mut engine.core, attempt)
        });
    }
}

impl Handler<PrepareImport> for ShardActor {
    type Result = TransferStep<()>;

    fn handle(
        &mut self,
        PrepareImport(attempt): PrepareImport,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.transfer_step(|engine, _| {
            engine
                .slot_transfers
                .prepare_import(&mut engine.core, attempt)
        })
    }
}

impl Handler<Import> for ShardActor {
    type Result = TransferStep<()>;

    fn handle(&mut self, Import(attempt, parsed): Import, _: &mut Context<Self>) -> Self::Result {
        let (buffer, batch) = &*parsed;
        self.transfer_step(|engine, now| {
            engine.import_requests(attempt, now, Requests { buffer, batch })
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
        self.transfer_step(|engine, _| {
            engine
                .slot_transfers
                .confirm_import(&mut engine.core, attempt, checkpoint)
        })
    }
}

impl Handler<ExportStrays> for ShardActor {
    type Result = TransferStep<Chunk>;

    fn handle(&mut self, message: ExportStrays, _: &mut Context<Self>) -> Self::Result {
        self.transfer_step(|engine, _| {
            engine
                .slot_transfers
                .exclude_copies_from_strays(&mut engine.core, &message.started);
            engine
                .slot_transfers
                .export_strays(&mut engine.core, message.is_first)
        })
    }
}

impl Handler<ReleaseStrays> for ShardActor {
    type Result = TransferStep<()>;

    fn handle(&mut self, _: ReleaseStrays, _: &mut Context<Self>) -> Self::Result {
        self.transfer_step(|engine, _| Ok(engine.slot_transfers.release_strays(&mut engine.core)))
    }
}
