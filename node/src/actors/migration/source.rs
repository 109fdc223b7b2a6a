//! The source of a slot migration: carries out the effects of its state machine for one attempt.

use std::io;
use std::time::{Duration, Instant};

use almandine_cluster::topology::{Attempt, MigrationChange};
use almandine_engine::execution::cluster::slot_transfer::TransferError;
use tokio::time::{sleep, timeout};

use super::source_machine::{Effect, Event, Source, link_error};
use super::wire::Message;
use super::{POLL, Transfers};
use crate::actors::shard::slot_transfer::Export;

async fn within<T>(
    limit: Duration,
    io: impl Future<Output = io::Result<T>>,
) -> Result<T, TransferError> {
    let Ok(result) = timeout(limit, io).await else {
        let reason = format!("the target did not respond for {} s", limit.as_secs());
        return Err(TransferError::Temporary(reason));
    };
    result.map_err(link_error)
}

/// Transfers the keys, and returns the Raft log entry that transfers their ownership.
pub(super) async fn send(
    transfers: &Transfers,
    attempt: Attempt,
) -> Result<MigrationChange, TransferError> {
    let topology = transfers.views.borrow().topology.clone();
    let migration = topology.migrations().running(attempt);
    let migration = migration.ok_or_else(|| link_error(io::ErrorKind::AddrNotAvailable.into()))?;
    let channel = transfers.dial(migration.target.primary).await;
    let mut channel = channel.map_err(link_error)?;
    let mut source = Source::new(attempt);
    let mut event = Event::Done;
    loop {
        let effects = source.step(Instant::now(), event)?;
        let limit = source.time_limit();
        event = Event::Done;
        for effect in effects {
            match effect {
                Effect::Send(message) => within(limit, message.send(&mut channel)).await?,
                Effect::Receive => {
                    event = Event::Received(within(limit, Message::receive(&mut channel)).await?);
                }
                Effect::Export(stage) => {
                    event = Event::Exported(transfers.step(Export(attempt, stage)).await?);
                }
                Effect::ReadSnapshotTime => {
                    let state = transfers.node.persistence.lock();
                    event = Event::SnapshotTime(state.snapshot.started.max(state.saved_until));
                }
                Effect::Sleep => sleep(POLL).await,
                Effect::Finish(change) => return Ok(change),
            }
        }
    }
}
