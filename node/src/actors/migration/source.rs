//! The source of a slot migration: sends the keys for one attempt at the migration.

use std::io;
use std::time::{Duration, Instant};

use almandine_cluster::topology::{Attempt, Confirmed, MigrationChange};
use almandine_engine::execution::slot_transfer::{Checkpoint, ExportStage, TransferError};
use tokio::time::{sleep, timeout};

use super::wire::{Connection, Message, unexpected};
use super::{POLL, Transfers};
use crate::actors::planted::Bug;
use crate::actors::shard::slot_transfer::Export;

/// The most bytes in one message, which the target applies without serving clients in between.
const MESSAGE_MAX: usize = 256 << 10;
/// The attempt is interrupted if the target takes no data, or sends no reply, for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Replaces `STALL_TIMEOUT` while writes are paused. It does not bound the pause: on timeout the node proposes to end
/// the attempt, and writes resume only once Raft has committed that.
const PAUSED_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the target may take to replicate and save the keys, which can take two snapshots of its dataset.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3600);
/// How often the target saves again because the source has. The limit keeps frequent snapshots from stalling a migration.
const SAVE_REPEATS_MAX: u32 = 2;
/// Writes are paused after a round of catching up that took at most this long, or after this many slower ones.
const QUICK_ROUND: Duration = Duration::from_millis(3);
const ROUNDS_MAX: u32 = 8;

/// The source's side of one attempt.
struct Source<'a> {
    transfers: &'a Transfers,
    attempt: Attempt,
    connection: Connection,
    time_limit: Duration,
}

fn link_error(error: io::Error) -> TransferError {
    TransferError::Temporary(format!("the connection to the target failed: {error}"))
}

async fn within<T>(
    limit: Duration,
    io: impl Future<Output = io::Result<T>>,
) -> Result<T, TransferError> {
    let stalled = |_| {
        TransferError::Temporary(format!(
            "the target did not respond for {} s",
            limit.as_secs()
        ))
    };
    timeout(limit, io)
        .await
        .map_err(stalled)?
        .map_err(link_error)
}

/// Transfers the keys, and returns the Raft log entry that transfers their ownership.
pub(super) async fn send(
    transfers: &Transfers,
    attempt: Attempt,
) -> Result<MigrationChange, TransferError> {
    let topology = transfers.views.borrow().topology.clone();
    let migration = topology.migrations().running(attempt);
    let migration = migration.ok_or_else(|| link_error(io::ErrorKind::AddrNotAvailable.into()))?;
    let connection = transfers.dial(migration.target.primary).await;
    let connection = connection.map_err(link_error)?;
    let mut source = Source {
        transfers,
        attempt,
        connection,
        time_limit: STALL_TIMEOUT,
    };
    source.begin().await?;
    while !source.send_chunk(ExportStage::Copying).await? {}
    if !Bug::EarlyDeletion.is_planted() {
        source.await_saves().await?;
    }

    let paused_at = Instant::now();
    source.time_limit = PAUSED_TIMEOUT;
    source.send_chunk(ExportStage::Paused).await?;
    let confirmed = source
        .confirm(Checkpoint::Final)
        .await?
        .ok_or_else(|| link_error(unexpected()))?;
    // No more changes need to be sent: since the pause, keys can only have expired or been evicted, and the target
    // expires and evicts keys itself.
    transfers
        .step(Export(attempt, ExportStage::Committing))
        .await?;
    Ok(MigrationChange::Finish {
        attempt,
        confirmed,
        pause_ms: paused_at.elapsed().as_millis() as u64,
    })
}

impl Source<'_> {
    async fn send(&mut self, message: Message) -> Result<(), TransferError> {
        within(self.time_limit, self.connection.send(message)).await
    }

    async fn receive(&mut self) -> Result<Message, TransferError> {
        within(self.time_limit, self.connection.receive()).await
    }

    async fn begin(&mut self) -> Result<(), TransferError> {
        self.send(Message::Begin(self.attempt)).await?;
        loop {
            match self.receive().await? {
                Message::NotYet => {}
                Message::Ready => return Ok(()),
                _ => return Err(link_error(unexpected())),
            }
        }
    }

    /// Sends the pending changes and the next keys. Returns whether all keys have been sent.
    async fn send_chunk(&mut self, stage: ExportStage) -> Result<bool, TransferError> {
        let chunk = self.transfers.step(Export(self.attempt, stage)).await?;
        if (1..=MESSAGE_MAX).contains(&chunk.bytes.len()) {
            self.send(Message::Commands(chunk.bytes)).await?;
        } else {
            for part in chunk.bytes.chunks(MESSAGE_MAX) {
                self.send(Message::Commands(part.to_vec())).await?;
            }
        }
        Ok(chunk.is_complete)
    }

    /// Catches up until the target's files are at least as recent as this node's last snapshot.
    async fn await_saves(&mut self) -> Result<(), TransferError> {
        for _ in 0..SAVE_REPEATS_MAX {
            let requested = Some(Instant::now());
            self.catch_up().await?;
            let latest = {
                let state = self.transfers.node.persistence.lock();
                state.snapshot.started.max(state.saved_until)
            };
            if latest < requested || !self.connection.supports_saves() {
                return Ok(());
            }
            self.send_chunk(ExportStage::CatchingUp(0)).await?;
            self.send(Message::SaveAgain).await?;
        }
        self.catch_up().await
    }

    /// Sends changes until the keys are replicated and saved on the target and so few changes remain that the pause
    /// will be short.
    async fn catch_up(&mut self) -> Result<(), TransferError> {
        let (deadline, mut slow_rounds) = (Instant::now() + CONFIRM_TIMEOUT, 0);
        while slow_rounds < ROUNDS_MAX {
            let started = Instant::now();
            self.send_chunk(ExportStage::CatchingUp(slow_rounds))
                .await?;
            match self.confirm(Checkpoint::Keys).await? {
                Some(_) if started.elapsed() <= QUICK_ROUND => break,
                Some(_) => slow_rounds += 1,
                None if started < deadline => sleep(POLL).await,
                None => {
                    return Err(TransferError::Temporary(
                        "the target did not replicate and save the keys in time".to_owned(),
                    ));
                }
            }
        }
        Ok(())
    }

    async fn confirm(
        &mut self,
        checkpoint: Checkpoint,
    ) -> Result<Option<Confirmed>, TransferError> {
        self.send(Message::Confirm(checkpoint)).await?;
        match self.receive().await? {
            Message::NotYet => Ok(None),
            Message::Confirmed(confirmed) => Ok(Some(confirmed)),
            _ => Err(link_error(unexpected())),
        }
    }
}
