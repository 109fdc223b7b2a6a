//! Saves the data that only this node has in `quarantine/`, before a resync replaces it.

use std::io;
use std::sync::Arc;

use actix::{Actor, ActorContext, Addr, Context, Handler};
use almandine_cluster::dataset::Divergence;
use almandine_cluster::planted::Bug;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::node::Node;
use almandine_journal::quarantine::{DivergentRange, FileFormat, Outcome, Quarantine};
use almandine_link::attempt::Comparison;
use almandine_resources::moment::now_ms;
use tokio::sync::{mpsc, oneshot};
use tracing::{error, info, warn};

use super::{Link, LinkError, rewind};
use crate::actors::replication::key_states::{self, Capture};
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{
    AbortSnapshot, HasData, Preserved, SnapshotAck, SnapshotPart, SnapshotPiece, TakeSnapshot,
    Undone,
};

/// Bytes read from the journal at a time.
const READ_SIZE: usize = 256 << 10;

/// Saves the data that the primary lacks.
pub(super) async fn preserve(
    link: &Link,
    comparison: &Comparison,
    divergence: Divergence,
) -> Result<Preserved, LinkError> {
    let offset = comparison.end;
    let replication = &link.node.replication;
    replication.update_upstream(|it| it.is_quarantining = divergence != Divergence::None);
    let saved = save_divergent(link, comparison, divergence).await;
    replication.update_upstream(|it| it.is_quarantining = false);
    match saved {
        Err(LinkError::Quarantine(error)) if is_cache(&link.node) => {
            error!(%error, "Cannot quarantine data that the primary lacks; discarding it, because this node persists nothing");
        }
        result => result?,
    }
    Ok(Preserved { offset })
}

/// Whether the node is standalone and configured to lose its data at any restart. It may have no writable volume.
fn is_cache(node: &Node) -> bool {
    let params = node.params();
    node.cluster.is_none() && !params.appendonly && params.save.is_empty()
}

async fn save_divergent(
    link: &Link,
    comparison: &Comparison,
    divergence: Divergence,
) -> Result<(), LinkError> {
    let (replid, end) = (comparison.history.id(), comparison.end);
    let range_after = |from| link.node.divergent_range(replid, from, end);
    let unsaved = match divergence {
        _ if Bug::SkippedQuarantine.is_planted() => None,
        Divergence::None => None,
        Divergence::Dataset => Some(range_after(0)),
        Divergence::Suffix { from } => {
            let (node, suffix) = (link.node.clone(), range_after(from));
            let id_changes = link.id_changes.get();
            let (is_saved, capture) =
                on_thread(move || save_commands(&node, suffix, id_changes)).await?;
            if let Some(capture) = capture {
                capture.save_after(&link.node, &link.local).await;
                link.quarantined_keys.set(Some(capture));
            }
            (!is_saved).then(|| range_after(from))
        }
    };
    match unsaved {
        Some(range) => save_snapshot(link, range).await,
        None => Ok(()),
    }
}

pub(super) async fn has_data(link: &Link, divergence: Divergence) -> Result<bool, LinkError> {
    let has_writes = match divergence {
        Divergence::None => false,
        Divergence::Suffix { from } => rewind::undone(&link.node.journal, from) == Undone::Writes,
        Divergence::Dataset => true,
    };
    // After an interrupted full resync, the node's files and its replicas still have the data.
    Ok(has_writes
        && (link.node.replication.is_flushed_for_resync() || link.shard.send(HasData).await?))
}

/// Quarantines the entire dataset, as when it differs from the primary's and either may be the wrong one.
pub(super) async fn preserve_dataset(link: &Link) -> Result<(), LinkError> {
    let (replid, end) = (link.node.journal.history().id(), link.node.journal.offset());
    save_snapshot(link, link.node.divergent_range(replid, 0, end)).await
}

/// Runs blocking disk I/O on a separate thread.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, LinkError> {
    let (report, outcome) = oneshot::channel();
    // The receiver is gone if the link has closed.
    let run = move || drop(report.send(work()));
    let thread = std::thread::Builder::new().name("quarantine".into());
    thread.spawn(run).map_err(LinkError::Quarantine)?;
    match outcome.await.map_err(|_| LinkError::ShuttingDown)? {
        // `save_commands` uses this kind for a changed replication ID, which calls for a quick retry.
        Err(error) if error.kind() == io::ErrorKind::StaleNetworkFileHandle => Err(error.into()),
        outcome => outcome.map_err(LinkError::Quarantine),
    }
}

/// Saves the commands of `suffix`, the end of the stream that the primary lacks. Returns false if neither the backlog
/// nor the AOF has them any more.
fn save_commands(
    node: &Arc<Node>,
    suffix: DivergentRange,
    id_changes: u64,
) -> io::Result<(bool, Option<Capture>)> {
    let (from, to) = (suffix.from, suffix.to);
    let mut files = None;
    let read = |at, into: &mut Vec<u8>| {
        let read = node.journal.read_kept(&mut files, at, READ_SIZE, into);
        // After a change of replication ID, these offsets may belong to a different stream.
        if node.journal.id_changes() != id_changes {
            let kind = io::ErrorKind::StaleNetworkFileHandle;
            return Err(io::Error::new(kind, "the replication ID has changed"));
        }
        read.and_then(|()| into.first().map(drop).ok_or(io::ErrorKind::NotFound.into()))
    };
    let (mut keys, mut capture) = (key_states::affected_keys(), None);
    let checkpoint = node.journal.checkpoint_before(from);
    match Quarantine::default().save(suffix, checkpoint, now_ms().unsigned_abs(), &mut keys, read) {
        Ok(Outcome::Saved(saved, commands)) => {
            node.record_quarantine(&saved, Some(commands));
            warn!(
                file = saved.name(),
                bytes = saved.bytes,
                commands,
                from,
                to,
                "Quarantined writes that the primary never received"
            );
            capture = Capture::new(node, saved, keys);
        }
        Ok(Outcome::AlreadySaved(saved)) => {
            info!(file = saved.name(), "The writes are already in quarantine")
        }
        Ok(Outcome::NoWrites) => info!(
            from,
            to, "The unreplicated end of the stream holds no writes"
        ),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((false, None)),
        Err(error) => return Err(error),
    }
    node.shrink_quarantine(FileFormat::Commands)?;
    Ok((true, capture))
}

/// Saves all keys and functions as an RDB file.
async fn save_snapshot(link: &Link, suffix: DivergentRange) -> Result<(), LinkError> {
    if !link.shard.send(HasData).await? {
        return Ok(());
    } else if link.node.params().quarantine_max_bytes == Some(0) {
        warn!("Discarding data that the primary may not have, because quarantine-max-bytes is 0");
        return Ok(());
    }
    let verification = &link.node.replication.verification;
    let wanted = suffix.clone();
    if on_thread(move || Quarantine::default().find_range(&wanted))
        .await?
        .is_some_and(|file| !verification.predates_mismatch(file.time_ms))
    {
        return Ok(());
    }
    let (sender, pieces) = mpsc::unbounded_channel();
    let (node, shard) = (link.node.clone(), link.shard.clone());
    let id = node.next_snapshot_id();
    shard.do_send(TakeSnapshot {
        id,
        purpose: Purpose::Quarantine,
        to: SnapshotRelay(sender).start().recipient(),
    });
    on_thread(move || {
        let written = write_snapshot(&node, &shard, id, pieces, suffix);
        shard.do_send(AbortSnapshot { id });
        written.and_then(|()| node.shrink_quarantine(FileFormat::Snapshot))
    })
    .await
}

fn write_snapshot(
    node: &Node,
    shard: &Addr<ShardActor>,
    id: u64,
    mut pieces: mpsc::UnboundedReceiver<SnapshotPiece>,
    suffix: DivergentRange,
) -> io::Result<()> {
    let quarantine = Quarantine::default();
    let mut file = quarantine.create()?;
    loop {
        match pieces.blocking_recv() {
            Some(SnapshotPiece::Started { .. } | SnapshotPiece::Urgent(_)) => {}
            Some(SnapshotPiece::Bytes(bytes)) => {
                file.write(&bytes)?;
                let bytes = bytes.len();
                shard.do_send(SnapshotAck { id, bytes });
            }
            Some(SnapshotPiece::Ended) => break,
            Some(SnapshotPiece::Failed(error)) => return Err(io::Error::other(error)),
            Some(SnapshotPiece::Refused) | None => {
                return Err(io::Error::other("the snapshot was interrupted"));
            }
        }
    }
    let saved = quarantine.commit(file, suffix, FileFormat::Snapshot, now_ms().unsigned_abs())?;
    node.record_quarantine(&saved, None);
    key_states::save_history(node, &saved);
    warn!(
        file = saved.name(),
        bytes = saved.bytes,
        "Quarantined a snapshot of the dataset: the primary's history does not contain it"
    );
    Ok(())
}

/// Passes the parts of a snapshot to the thread that writes them. The command thread bounds how many bytes are in
/// flight.
struct SnapshotRelay(mpsc::UnboundedSender<SnapshotPiece>);

impl Actor for SnapshotRelay {
    type Context = Context<Self>;
}

impl Handler<SnapshotPart> for SnapshotRelay {
    type Result = ();

    fn handle(&mut self, part: SnapshotPart, ctx: &mut Context<Self>) {
        if self.0.send(part.piece).is_err() {
            ctx.stop();
        }
    }
}
