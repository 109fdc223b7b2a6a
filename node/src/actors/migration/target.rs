//! The target of a slot migration: admits a connection, and carries out the effects of its state machine.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use almandine_cluster::id::NodeId;
use almandine_cluster::topology::Attempt;
use almandine_engine::execution::cluster::slot_transfer::{Checkpoint, TransferError};
use tokio::time::timeout;

use super::saves::{self, ShardSave};
use super::target_machine::{Effect, Event, Target};
use super::wire::{Message, unexpected};
use super::{KEEPALIVE_INTERVAL, Transfers, strays};
use crate::actors::bus::channel::{Channel, Incoming};
use crate::actors::shard::slot_transfer::{ConfirmImport, Import, PrepareImport};

/// How long a connection may take to name its attempt, and this node to see that attempt in the Raft log.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection if it belongs to a running attempt whose target is this node's shard.
pub(super) async fn accept(transfers: &Rc<Transfers>, incoming: Incoming) -> io::Result<()> {
    let peer = NodeId::new(incoming.peer());
    let mut channel = incoming.open()?;
    let first = timeout(BEGIN_TIMEOUT, Message::receive(&mut channel)).await??;
    let (attempt, save_offset) = match first {
        Message::Begin(attempt) => (attempt, None),
        Message::Save(attempt, offset) => (attempt, Some(offset)),
        _ => return Err(unexpected()),
    };
    let mut views = transfers.views.clone();
    let known = views.wait_for(|view| {
        let migration = view.topology.migrations().running(attempt);
        migration.is_some_and(|it| match save_offset {
            None => (it.source.primary, it.target.primary) == (peer, view.myself),
            Some(_) => it.target.primary == peer && view.primary() == Some(peer),
        })
    });
    timeout(BEGIN_TIMEOUT, known)
        .await?
        .map_err(io::Error::other)?;
    if let Some(offset) = save_offset {
        return saves::serve_primary(transfers, channel, attempt, offset).await;
    }
    // Keep the connection open until the attempt has ended. Otherwise the source would report a lost connection, hiding
    // the target's actual error.
    let importing = import(transfers, attempt, &mut channel);
    let work = async { importing.await.map(|()| None) };
    transfers.run(attempt, work).await;
    Ok(())
}

/// Receives the keys. A lost connection is not an error here, which could overwrite the cause that the source reports.
async fn import(
    transfers: &Rc<Transfers>,
    attempt: Attempt,
    channel: &mut Channel,
) -> Result<(), TransferError> {
    let mut target = Target::default();
    let mut save = None;
    let mut event = Event::Done;
    loop {
        for effect in target.step(std::mem::replace(&mut event, Event::Done))? {
            match effect {
                Effect::Send(message) => {
                    if message.send(channel).await.is_err() {
                        return Ok(());
                    }
                }
                Effect::Receive => match Message::receive(channel).await {
                    Ok(message) => event = Event::Received(message),
                    Err(_) => return Ok(()),
                },
                Effect::Prepare => {
                    let step = timeout(KEEPALIVE_INTERVAL, transfers.step(PrepareImport(attempt)));
                    event = Event::Prepared(step.await.ok().transpose()?.is_some());
                }
                Effect::RecordStart => strays::record_start(transfers, attempt.id).await,
                Effect::Apply(buffer, batch) => {
                    let requests = Arc::new((buffer, batch));
                    transfers.step(Import(attempt, requests)).await?;
                }
                Effect::CheckKeys => {
                    let step = transfers.try_step(ConfirmImport(attempt, Checkpoint::Keys));
                    event = Event::Replicated(step.await?);
                }
                Effect::AwaitChanges => {
                    let step = transfers.step(ConfirmImport(attempt, Checkpoint::Final));
                    event = Event::Replicated(Some(step.await?));
                }
                Effect::CheckSave => {
                    let save = save.get_or_insert_with(|| ShardSave::start(transfers, attempt));
                    event = Event::Saved(save.is_complete().await?);
                }
                Effect::ForgetSave => save = None,
                Effect::Finish => return Ok(()),
            }
        }
    }
}
