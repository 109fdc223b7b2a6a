//! Saves the data that only this node has in `quarantine/`, before a resync replaces it.
//!
//! A group does not even start such a resync from an external server, unless an operator has just requested it.

use std::io;
use std::sync::Arc;

use actix::{Actor, ActorContext, Addr, Context, Handler};
use almandine_cluster::dataset::{Divergence, Safeguard};
use almandine_cluster::id::NodeId;
use almandine_cluster::planted::Bug;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::journal::{FileCursor, History};
use almandine_engine::node::Node;
use almandine_engine::process::moment::now_ms;
use almandine_engine::quarantine::{DivergentRange, FileFormat, Outcome, Quarantine};
use tokio::sync::{mpsc, oneshot};
use tracing::{error, info, warn};

use super::comparison::Comparison;
use super::{Link, LinkError, rewind};
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{
    AbortSnapshot, HasData, Preserved, SnapshotAck, SnapshotPart, SnapshotPiece, TakeSnapshot,
    Undone,
};

/// Bytes read from the journal at a time.
const READ_SIZE: usize = 256 << 10;

/// Applies the node's [`Safeguard`] to the data that the primary lacks.
pub(super) async fn preserve(
    link: &Link,
    comparison: &Comparison,
    divergence: Divergence,
) -> Result<Preserved, LinkError> {
    let preserved = Preserved {
        offset: comparison.end,
    };
    match comparison
        .node
        .safeguard(link.node.replication.has_consent(), divergence)
    {
        _ if Bug::SkippedQuarantine.is_planted() => return Ok(preserved),
        Safeguard::Discard => return Ok(preserved),
        Safeguard::Refuse if loses_data(link, divergence).await? => {
            return Err(LinkError::LacksData(divergence, comparison.node));
        }
        Safeguard::Refuse | Safeguard::Quarantine => {}
    }
    match save_divergent(link, comparison, divergence).await {
        Err(LinkError::Quarantine(error)) if is_cache(&link.node) => {
            error!(%error, "Cannot quarantine data that the primary lacks; discarding it, because this node persists nothing");
        }
        result => result?,
    }
    Ok(preserved)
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
    let range_after = |from| DivergentRange {
        node: node_name(&link.node),
        replid: comparison.history.id(),
        from,
        to: comparison.end,
    };
    let unsaved = match divergence {
        Divergence::None => None,
        Divergence::Dataset => Some(range_after(0)),
        Divergence::Suffix { from } => {
            let node = link.node.clone();
            let suffix = range_after(from);
            let history = comparison.history.clone();
            let id_changes = comparison.id_changes;
            let is_saved =
                on_thread(move || save_commands(&node, suffix, id_changes, &history)).await?;
            (!is_saved).then(|| range_after(from))
        }
    };
    if let Some(range) = unsaved
        && link.shard.send(HasData).await?
    {
        save_snapshot(link, range).await?;
    }
    Ok(())
}

async fn loses_data(link: &Link, divergence: Divergence) -> Result<bool, LinkError> {
    let has_writes = match divergence {
        Divergence::None => false,
        Divergence::Suffix { from } => rewind::undone(&link.node.journal, from) == Undone::Writes,
        Divergence::Dataset => true,
    };
    // After an interrupted full resync, the node's files and its replicas still have the data.
    Ok(has_writes
        && (link.node.replication.is_flushed_for_resync() || link.shard.send(HasData).await?))
}

/// Returns the node ID for file names, which is all zeros on a standalone node.
fn node_name(node: &Node) -> String {
    let myself = node
        .cluster
        .as_ref()
        .map(|cluster| cluster.cluster_view().myself);
    myself.unwrap_or(NodeId::new([0; 20])).to_hex()
}

/// Quarantines the entire dataset, as when it differs from the primary's and either may be the wrong one.
pub(super) async fn preserve_dataset(link: &Link) -> Result<(), LinkError> {
    let (node, journal) = (&link.node, &link.node.journal);
    let all = DivergentRange {
        node: node_name(node),
        replid: journal.history().id(),
        from: 0,
        to: journal.offset(),
    };
    if link.shard.send(HasData).await? {
        save_snapshot(link, all).await?;
    }
    Ok(())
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
        }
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
        let written = write_snapshot(&node, &shard, id, pieces, suffix);
        shard.do_send(AbortSnapshot { id });
        written.and_then(|()| enforce_quarantine_limit(&node, FileFormat::Snapshot))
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
    let saved = quarantine.commit(file, suffix, FileFormat::Snapshot, time_ms())?;
    node.record_quarantine(&saved, None);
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
    let quarantine =
        Quarantine::default().keeping(node.replication.verification.first_quarantine());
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
