//! Saves the data that only this node has in `quarantine/`, before a resync replaces it.
//!
//! The decision depends only on the two replication histories (replication IDs with their end offsets), not on why the
//! node became a replica.

use std::io;
use std::sync::Arc;

use actix::{Actor, ActorContext, Addr, Context, Handler};
use almandine_cluster::dataset::Divergence;
use almandine_cluster::id::NodeId;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::journal::{FileCursor, History};
use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::quarantine::{DivergentRange, FileFormat, Outcome, Quarantine};
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use super::connection::Connection;
use super::{Link, LinkError, handshake};
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{
    AbortSnapshot, HasData, Preserved, SnapshotAck, SnapshotPart, SnapshotPiece, TakeSnapshot,
};

/// Bytes read from the journal at a time.
const READ_SIZE: usize = 256 << 10;

/// Compares histories with the primary and quarantines the data that it lacks. A standalone node keeps nothing, because
/// REPLICAOF explicitly requests that its data be replaced.
pub(super) async fn preserve(
    link: &Link,
    connection: &mut Connection,
) -> Result<Option<(Preserved, Divergence)>, LinkError> {
    let Some(view) = link.node.cluster.as_ref().map(|it| it.cluster_view()) else {
        return Ok(None);
    };
    let journal = &link.node.journal;
    let (id_changes, history, to) = (journal.id_changes(), journal.history(), journal.offset());
    let suffix = |from| DivergentRange {
        node: view.myself.to_hex(),
        replid: history.id(),
        from,
        to,
    };
    // While the journal is disabled, writes do not advance the offset, so the histories cannot be compared.
    let common = match journal.is_enabled() {
        true => common_offset(connection, &history, to, view.primary().is_some()).await?,
        false => None,
    };
    // A group that is configured to replicate from an outside server has requested that its data be replaced.
    let is_requested = view
        .own_shard()
        .is_some_and(|shard| shard.external_primary.is_some());
    let divergence = Divergence::of(to, common);
    let is_saved = match divergence {
        Divergence::None => true,
        Divergence::Dataset => is_requested,
        Divergence::Suffix { from } => {
            let (node, suffix, history) = (link.node.clone(), suffix(from), history.clone());
            on_thread(move || save_commands(&node, suffix, id_changes, &history)).await?
        }
    };
    if !is_saved && link.shard.send(HasData).await? {
        save_snapshot(link, suffix(common.unwrap_or(0))).await?;
    }
    Ok(Some((Preserved { offset: to }, divergence)))
}

/// Quarantines the entire dataset of a replica that differs from its primary, because either may be the wrong one.
pub(super) async fn preserve_differing(link: &Link) -> Result<(), LinkError> {
    let (node, journal) = (&link.node, &link.node.journal);
    let myself = node.cluster.as_ref().map(|it| it.cluster_view().myself);
    let all = DivergentRange {
        node: myself.unwrap_or(NodeId::new([0; 20])).to_hex(),
        replid: journal.history().id(),
        from: 0,
        to: journal.offset(),
    };
    if link.shard.send(HasData).await? {
        save_snapshot(link, all).await?;
    }
    Ok(())
}

/// Returns the last offset that the primary's stream shares with `history`, which ends at `end`.
async fn common_offset(
    connection: &mut Connection,
    history: &History,
    end: u64,
    is_member: bool,
) -> Result<Option<u64>, LinkError> {
    let ids = history.encode(end);
    connection
        .request(&[b"REPLCONF", b"history", ids.as_bytes()])
        .await?;
    let reply = connection.line().await?;
    match reply.strip_prefix('+') {
        Some(offset) => Ok(offset.parse().ok()),
        None if is_member => Err(handshake::refusal("REPLCONF", &reply)),
        None => Ok(None),
    }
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
    history: &History,
) -> io::Result<bool> {
    let (from, to) = (suffix.from, suffix.to);
    let mut files = None;
    let read = |at, into: &mut Vec<u8>| {
        read_stream(node, history, &mut files, at, into)?;
        // After a change of replication ID, these offsets may belong to a different stream.
        match node.journal.id_changes() == id_changes {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::StaleNetworkFileHandle,
                "the replication ID has changed",
            )),
        }
    };
    match Quarantine::default().save(
        suffix,
        node.journal.checkpoint_before(from),
        time_ms(),
        read,
    ) {
        Ok(Outcome::Saved(saved, commands)) => warn!(
            file = saved.name(),
            bytes = saved.bytes,
            commands,
            from,
            to,
            "Quarantined writes that the primary never received"
        ),
        Ok(Outcome::AlreadySaved(saved)) => {
            info!(file = saved.name(), "The writes are already in quarantine")
        }
        Ok(Outcome::NoWrites) => info!(
            from,
            to, "The unreplicated end of the stream holds no writes"
        ),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    }
    enforce_quarantine_limit(node, FileFormat::Commands)?;
    Ok(true)
}

/// Saves all keys and functions as an RDB file.
async fn save_snapshot(link: &Link, suffix: DivergentRange) -> Result<(), LinkError> {
    if link.node.params().quarantine_max_bytes == 0 {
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
    let (node, shard, id) = (
        link.node.clone(),
        link.shard.clone(),
        link.node.next_snapshot_id(),
    );
    shard.do_send(TakeSnapshot {
        id,
        purpose: Purpose::Quarantine,
        to: SnapshotRelay(sender).start().recipient(),
    });
    on_thread(move || {
        let written = write_snapshot(&shard, id, pieces, suffix);
        shard.do_send(AbortSnapshot { id });
        written.and_then(|()| enforce_quarantine_limit(&node, FileFormat::Snapshot))
    })
    .await
}

fn write_snapshot(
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
    let saved = quarantine.commit(file, suffix, FileFormat::Snapshot, time_ms())?;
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

fn enforce_quarantine_limit(node: &Node, format: FileFormat) -> io::Result<()> {
    let healed = node.replication.verification.healed();
    let quarantine = Quarantine::default().keeping(healed.and_then(|healed| healed.file));
    for saved in quarantine.shrink(format, node.params().quarantine_max_bytes)? {
        warn!(
            file = saved.name(),
            bytes = saved.bytes,
            "Removed a quarantine file to stay within quarantine-max-bytes"
        );
    }
    Ok(())
}

fn time_ms() -> u64 {
    u64::try_from(now_ms()).unwrap_or(0)
}

/// Reads part of the stream at offset `at`, from the backlog or the AOF.
fn read_stream(
    node: &Node,
    history: &History,
    files: &mut Option<FileCursor>,
    at: u64,
    into: &mut Vec<u8>,
) -> io::Result<()> {
    let journal = &node.journal;
    if !journal.read(at, READ_SIZE, into) {
        let file_cursor = match files {
            Some(file_cursor) => file_cursor,
            None => {
                let resumed = journal.resume_from_files(history.id(), at);
                files.insert(resumed.ok_or(io::ErrorKind::NotFound)?.1)
            }
        };
        file_cursor.read(journal, at, READ_SIZE, into)?;
    }
    match into.is_empty() {
        true => Err(io::ErrorKind::NotFound.into()),
        false => Ok(()),
    }
}
