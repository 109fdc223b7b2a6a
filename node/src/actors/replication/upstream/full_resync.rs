//! The replica's side of a full resync: receives, validates and installs the primary's snapshot, according to
//! `repl-diskless-load`.
//!
//! Except with `flush-before-load`, an incompatible snapshot loses nothing: the old data is served until the entire
//! snapshot is known to be valid. A completely received snapshot is installed even if the link breaks. With an AOF, the
//! snapshot becomes the new base atomically; until then the AOF holds the old data.
//!
//! `Preserved` proves that the data to be replaced is on the primary or has been saved to a file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use almandine_cluster::dataset::Source;
use almandine_cluster::planted::Bug;
use almandine_cluster::topology::AckMode;
use almandine_engine::execution::replication::replica_stream::FullResync;
use almandine_engine::node::Node;
use almandine_journal::journal::History;
use almandine_journal::replication::{LinkState, RdbFraming};
use almandine_link::replacement::{Facts, LocalStep, Outcome, Replacement, Step};
use almandine_storage::formats::aof::StartPosition;
use tokio::sync::{mpsc, oneshot};

use super::connection::Connection;
use super::load::{ChunkReader, Loaded, Work};
use super::provenance::Incoming;
use super::{Link, LinkError, ticks};
use crate::actors::persistence::messages::{Replace, Resume, Suspend};
use crate::actors::replication::disk::close_in_background;
use crate::actors::replication::messages::ReplicationIdChanged;
use crate::actors::shard::messages::{
    CancelFullResync, DiscardDataset, DiscardMode, HasData, InstallDataset, Preserved,
};
use crate::actors::task;

/// The number of chunks queued between the socket and the loader thread.
const CHUNKS_MAX: usize = 16;
/// The interval between keepalives to the primary during loading.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Receives and installs a snapshot, after which the stream of `history` continues at `offset`.
pub(super) async fn receive(
    link: &Rc<Link>,
    connection: &mut Connection,
    (history, offset): (History, u64),
    mut preserved: Preserved,
    source: Source,
) -> Result<(), LinkError> {
    link.set_state(LinkState::Sync);
    if Bug::EarlyPosition.is_planted() {
        link.node.journal.restart(history.clone(), offset);
        preserved = Preserved { offset };
    }
    let line = connection.line().await?;
    let framing = RdbFraming::parse(&line)
        .ok_or_else(|| LinkError::Refused(format!("invalid snapshot header: {line}")))?;
    if let RdbFraming::Length(length) = &framing {
        (link.node.replication).update_upstream(|it| it.transfer.0 = Some(*length));
    }
    let view = link.view().filter(|_| source != Source::External);
    let shard = view.and_then(|it| it.shard_key());
    let mut resync = Resync {
        link: link.clone(),
        preserved,
        history,
        start: StartPosition { offset, db: 0 },
        file: TempFile::new(&link.node),
        loaded: None,
        incoming: None,
        machine: Replacement::default(),
        error: None,
        discard_mode: shard.map_or(DiscardMode::Always, DiscardMode::KeepingRole),
    };
    let node = &link.node;
    let params = node.params();
    let mut next = Some(Step::first(Facts {
        mode: params.repl_diskless_load,
        source,
        is_durable_copy: is_durable_copy(node),
        is_empty: !link.shard.send(HasData).await?,
        uses_tier: node.tier.as_ref().is_some_and(|tier| tier.store.is_used()),
        is_healing: node.replication.verification.key_counts_differ()
            && params.quarantine_max_bytes != Some(0),
    }));
    while let Some(step) = next {
        let result = match step {
            Step::Flush => resync.discard_dataset(DiscardMode::Always).await,
            Step::FlushIfEmpty => resync.discard_dataset(DiscardMode::IfEmpty).await,
            Step::LoadFromSocket | Step::Validate => resync.read(step, connection, &framing).await,
            Step::Local(_) => break,
        };
        next = resync.after(step, result)?;
    }
    // A separate task: the local steps must finish even if the link stops.
    let steps = task::spawn(async move {
        while let Some(step @ Step::Local(local)) = next {
            let result = resync.perform(local).await;
            next = resync.after(step, result)?;
        }
        Ok(())
    });
    let done = async { steps.await.map_err(|_| LinkError::ShuttingDown)? };
    wait(link, connection, done).await
}

/// The node's view of the in-sync set can be outdated, so this does not depend on it.
fn is_durable_copy(node: &Node) -> bool {
    node.cluster.as_ref().is_some_and(|cluster| {
        let mode = cluster.cluster_view().own_shard().map(|it| it.ack_mode);
        mode == Some(AckMode::Durable) && cluster.has_complete_dataset() == Some(true)
    })
}

/// Carries out the steps of a [`Replacement`].
struct Resync {
    link: Rc<Link>,
    preserved: Preserved,
    history: History,
    /// The position after the snapshot. Its database is known once the snapshot is loaded.
    start: StartPosition,
    file: TempFile,
    loaded: Option<Loaded>,
    incoming: Option<Incoming>,
    discard_mode: DiscardMode,
    machine: Replacement,
    /// The error to return after the steps that clean up.
    error: Option<LinkError>,
}

impl Resync {
    fn after(
        &mut self,
        step: Step,
        result: Result<bool, LinkError>,
    ) -> Result<Option<Step>, LinkError> {
        let outcome = match result {
            Ok(true) => Outcome::Done,
            Ok(false) => Outcome::Kept,
            Err(LinkError::ShuttingDown) => Outcome::ShuttingDown,
            Err(_) => Outcome::Failed,
        };
        self.error = result.err().or(self.error.take());
        let next = self.machine.after(step, outcome);
        self.error.take_if(|_| next.is_none()).map_or(Ok(next), Err)
    }

    /// Validates or loads the snapshot as it arrives.
    async fn read(
        &mut self,
        step: Step,
        connection: &mut Connection,
        framing: &RdbFraming,
    ) -> Result<bool, LinkError> {
        let work = if step == Step::Validate {
            Work::Validate(self.file.create()?)
        } else {
            let needs_file = self.link.node.params().appendonly;
            Work::Stream(needs_file.then(|| self.file.create()).transpose()?)
        };
        let thread = LoaderThread::spawn(work, &self.link.node)?;
        self.loaded = transfer(&self.link, connection, framing, thread).await?;
        Ok(true)
    }

    async fn perform(&mut self, step: LocalStep) -> Result<bool, LinkError> {
        let link = &self.link;
        let role_epoch = link.role_epoch;
        match step {
            LocalStep::Record => {
                self.incoming = Some(Incoming::record(link.clone(), self.history.id()).await)
            }
            LocalStep::Discard => return self.discard_dataset(self.discard_mode).await,
            LocalStep::LoadFile => {
                let work = Work::Load(self.file.path.clone());
                self.loaded = LoaderThread::spawn(work, &link.node)?.join().await?;
            }
            // With `appendonly no` too: a backup or BGREWRITEAOF may have an append-only file open.
            LocalStep::Suspend => link.persistence.send(Suspend).await?,
            LocalStep::Install => self.install().await?,
            LocalStep::DisconnectReplicas => link.supervisor.do_send(ReplicationIdChanged),
            LocalStep::ReplaceFiles => {
                let (base, start) = (self.file.path.clone(), self.start);
                link.persistence.send(Replace { base, start }).await?;
            }
            LocalStep::Resume => link.persistence.send(Resume).await?,
            LocalStep::Cancel => link.shard.send(CancelFullResync { role_epoch }).await??,
        }
        Ok(true)
    }

    /// Discards the dataset. Returns `false` if `mode` does not allow it.
    async fn discard_dataset(&self, mode: DiscardMode) -> Result<bool, LinkError> {
        let request = DiscardDataset {
            role_epoch: self.link.role_epoch,
            preserved: Some(self.preserved),
            mode,
        };
        Ok(self.link.shard.send(request).await??)
    }

    /// Replaces the dataset in memory.
    async fn install(&mut self) -> Result<(), LinkError> {
        let loaded = self.loaded.take().expect("the snapshot is loaded");
        self.start.db = loaded.stream_db.min(loaded.dbs.count() - 1);
        let dataset = Box::new(FullResync {
            dbs: loaded.dbs,
            history: self.history.clone(),
            offset: self.start.offset,
            db: self.start.db,
            functions: loaded.functions,
            indexes: loaded.indexes,
            scripts: loaded.scripts,
        });
        let request = InstallDataset {
            role_epoch: self.link.role_epoch,
            preserved: Some(self.preserved),
            dataset,
        };
        self.link.shard.send(request).await??;
        self.link.node.replication.clear_consent();
        Ok(())
    }
}

/// Streams the snapshot to the loader thread and waits for its result.
async fn transfer(
    link: &Link,
    connection: &mut Connection,
    framing: &RdbFraming,
    mut thread: LoaderThread,
) -> Result<Option<Loaded>, LinkError> {
    let (mut received, mut last_read) = (0, Instant::now());
    let mut clock = ticks(KEEPALIVE_INTERVAL);
    loop {
        let (chunk, is_last) = framing.take_payload(&mut connection.unread, received);
        received += chunk.len() as u64;
        if !chunk.is_empty() && thread.chunks.send(chunk).await.is_err() {
            // The thread has stopped early; return its error.
            return thread.join().await;
        }
        let progress = &link.node.replication.progress;
        progress.snapshot_bytes.store(received, Ordering::Relaxed);
        if is_last {
            return wait(link, connection, thread.join()).await;
        }
        tokio::select! {
            biased;
            ended = &mut thread.outcome => return ended.map_err(|_| LinkError::ShuttingDown)?,
            read = connection.read() => {
                read?;
                last_read = Instant::now();
                link.record_activity();
            }
            _ = clock.tick() => {
                if last_read.elapsed() > link.timeout() {
                    return Err(LinkError::Timeout);
                }
            }
        }
    }
}

/// Waits for `work`, sending keepalives to the primary for as long as the connection lasts.
async fn wait<T>(
    link: &Link,
    connection: &mut Connection,
    work: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let mut clock = ticks(KEEPALIVE_INTERVAL);
    tokio::pin!(work);
    let mut is_connected = true;
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = clock.tick(), if is_connected => {
                link.record_activity();
                is_connected = connection.send(b"\n").await.is_ok();
            }
        }
    }
}

/// A thread that validates or loads a snapshot.
struct LoaderThread {
    chunks: mpsc::Sender<Vec<u8>>,
    outcome: oneshot::Receiver<Result<Option<Loaded>, LinkError>>,
}

impl LoaderThread {
    fn spawn(work: Work, node: &Arc<Node>) -> Result<LoaderThread, LinkError> {
        let (chunks, received) = mpsc::channel(CHUNKS_MAX);
        let (report, outcome) = oneshot::channel();
        let node = node.clone();
        let run = move || {
            // The receiver is gone if the link has closed.
            let _ = report.send(work.run(ChunkReader::new(received), &node));
        };
        let thread = std::thread::Builder::new().name("full-sync".into());
        thread.spawn(run).map_err(LinkError::Disk)?;
        Ok(LoaderThread { chunks, outcome })
    }

    async fn join(self) -> Result<Option<Loaded>, LinkError> {
        drop(self.chunks);
        self.outcome.await.map_err(|_| LinkError::ShuttingDown)?
    }
}

/// A temporary file that is removed on drop unless it has been renamed.
struct TempFile {
    path: PathBuf,
}

impl TempFile {
    /// Chooses a path, in the AOF directory if there is one. The name is unique, because the link to the previous
    /// primary may still be running.
    fn new(node: &Node) -> Self {
        let params = node.params();
        let (process, number) = (std::process::id(), node.next_snapshot_id());
        let name = |file: &str| format!("temp-copy-{process}.{number}-{file}.rdb");
        // The directory is missing until the first rewrite if `appendonly` was turned on at run time.
        let path = if params.appendonly && Path::new(&params.appenddirname).is_dir() {
            PathBuf::from(&params.appenddirname).join(name(&params.appendfilename))
        } else {
            PathBuf::from(name(&params.dbfilename))
        };
        TempFile { path }
    }

    /// Creates the file. Doing this on the loader thread could race with its removal.
    fn create(&self) -> Result<File, LinkError> {
        File::create(&self.path).map_err(|error| {
            let text = format!("{}: {error}", self.path.display());
            LinkError::Disk(io::Error::new(error.kind(), text))
        })
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // Freeing a large file takes long. The kernel does it when the last descriptor closes, which is left to another thread.
        let Ok(file) = File::open(&self.path) else {
            return;
        };
        let _ = std::fs::remove_file(&self.path);
        close_in_background(file);
    }
}
