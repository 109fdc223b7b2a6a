//! The replica's side of a full resync: receives, validates and installs the primary's snapshot, according to
//! `repl-diskless-load`.
//!
//! ```text
//!                        received into a file   validated  old data freed  loaded    installed
//!   disabled (with data) ●──────────────────────────●───────────●─────────────●─────────●
//!   swapdb                                                (loaded from the socket) ─────●
//!   flush-before-load                                ●─── (loaded from the socket) ─────●
//!   on-empty-db          flush-before-load if the dataset is empty, otherwise disabled
//! ```
//!
//! Except with `flush-before-load`, an incompatible snapshot loses nothing: the old data is served until the entire
//! snapshot is known to be valid. A completely received snapshot is installed even if the link breaks. With an AOF, the
//! snapshot becomes the new base atomically; until then the AOF holds the old data.
//!
//! `Preserved` proves that the data to be replaced is on the primary or has been saved to a file.

use std::fs::File;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_engine::execution::replica_stream::FullResync;
use almandine_engine::journal::History;
use almandine_engine::node::Node;
use almandine_engine::replication::{LinkState, RdbFraming};
use almandine_storage::aof::StartPosition;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};

use super::connection::Connection;
use super::load::{ChunkReader, Loaded, Work};
use super::{Link, LinkError};
use crate::actors::persistence::PersistenceActor;
use crate::actors::persistence::messages::{Replace, Resume, Suspend};
use crate::actors::planted::Bug;
use crate::actors::replication::disk::close_in_background;
use crate::actors::shard::ShardActor;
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
    link: &Link,
    connection: &mut Connection,
    (history, offset): (History, u64),
    mut preserved: Option<Preserved>,
) -> Result<(), LinkError> {
    link.set_state(LinkState::Sync);
    if Bug::EarlyPosition.is_planted() {
        link.node.journal.restart(history.clone(), offset);
        preserved = Some(Preserved { offset });
    }
    let line = connection.line().await?;
    let framing = RdbFraming::parse(&line)
        .ok_or_else(|| LinkError::Refused(format!("invalid snapshot header: {line}")))?;
    if let RdbFraming::Length(length) = &framing {
        link.node
            .replication
            .update_upstream(|it| it.transfer = (Some(*length), 0));
    }
    let replacement = Replacement {
        node: link.node.clone(),
        shard: link.shard.clone(),
        persistence: link.persistence.clone(),
        role_epoch: link.role_epoch,
        preserved,
        history,
        offset,
        file: TempFile::new(&link.node),
    };
    let is_healing = link.node.replication.verification.key_counts_differ()
        && link.node.params().quarantine_max_bytes > 0;
    // Without data to protect, the snapshot need not be checked before it is loaded.
    let mode = match link.node.params().repl_diskless_load {
        "disabled" if !link.shard.send(HasData).await? => "swapdb",
        // The tier is sized for one dataset.
        "swapdb" if link.node.tier.as_ref().is_some_and(|it| it.store.is_used()) => "disabled",
        // All replicas may be healing at once, and must not be left empty if the primary dies.
        "flush-before-load" if is_healing => "disabled",
        mode => mode,
    };
    let is_discarded = match mode {
        "swapdb" => {
            let loaded = load_from_socket(link, connection, framing, &replacement.file).await?;
            return finish(link, connection, replacement.install(loaded)).await;
        }
        "flush-before-load" => replacement.discard_dataset(DiscardMode::Always).await?,
        "on-empty-db" => replacement.discard_dataset(DiscardMode::IfEmpty).await?,
        _ => false,
    };
    if is_discarded {
        let loaded = load_from_socket(link, connection, framing, &replacement.file).await;
        return finish(link, connection, replacement.install_or_cancel(loaded)).await;
    }
    let validator = LoaderThread::spawn(Work::Validate(replacement.file.create()?), &link.node)?;
    transfer(link, connection, framing, validator).await?;
    finish(link, connection, replacement.replace()).await
}

/// The state needed to replace the dataset with the snapshot.
struct Replacement {
    node: Arc<Node>,
    shard: Addr<ShardActor>,
    persistence: Addr<PersistenceActor>,
    /// The node's count of role changes when the link was created.
    role_epoch: u64,
    preserved: Option<Preserved>,
    history: History,
    offset: u64,
    file: TempFile,
}

impl Replacement {
    /// Discards the old dataset and loads the complete, validated snapshot file.
    async fn replace(self) -> Result<(), LinkError> {
        self.discard_dataset(DiscardMode::Always).await?;
        let work = Work::Load(self.file.path.clone());
        let loaded = match LoaderThread::spawn(work, &self.node) {
            Ok(thread) => thread.loaded().await,
            Err(error) => Err(error),
        };
        self.install_or_cancel(loaded).await
    }

    /// Discards the dataset. Returns `false` if `mode` does not allow it.
    async fn discard_dataset(&self, mode: DiscardMode) -> Result<bool, LinkError> {
        let (role_epoch, preserved) = (self.role_epoch, self.preserved);
        Ok(self
            .shard
            .send(DiscardDataset {
                role_epoch,
                preserved,
                mode,
            })
            .await??)
    }

    /// Installs the loaded data after the old dataset was discarded, or cancels the resync on error.
    async fn install_or_cancel(self, loaded: Result<Loaded, LinkError>) -> Result<(), LinkError> {
        let (shard, role_epoch) = (self.shard.clone(), self.role_epoch);
        let installed = match loaded {
            Ok(loaded) => self.install(loaded).await,
            Err(error) => Err(error),
        };
        if installed.is_err() {
            shard.send(CancelFullResync { role_epoch }).await??;
        }
        installed
    }

    /// Replaces the dataset, in memory and on disk.
    async fn install(self, loaded: Loaded) -> Result<(), LinkError> {
        let (role_epoch, preserved, offset) = (self.role_epoch, self.preserved, self.offset);
        let db = loaded.stream_db.min(loaded.dbs.count() - 1);
        let dataset = Box::new(FullResync {
            dbs: loaded.dbs,
            history: self.history,
            offset,
            db,
            functions: loaded.functions,
            indexes: loaded.indexes,
            scripts: loaded.scripts,
        });
        // With `appendonly no` too: a backup or BGREWRITEAOF may have an append-only file open.
        self.persistence.send(Suspend).await?;
        let installed = self
            .shard
            .send(InstallDataset {
                role_epoch,
                preserved,
                dataset,
            })
            .await?;
        if installed.is_ok() {
            self.node.replication.consent.clear();
            let base = self.file.path.clone();
            let start = StartPosition { offset, db };
            self.persistence.send(Replace { base, start }).await?;
        } else {
            self.persistence.send(Resume).await?;
        }
        Ok(installed?)
    }
}

/// Runs `work` to completion even if the link stops. Suspended persistence must be resumed, the files must match the
/// dataset, and a discarded dataset must be replaced.
async fn finish(
    link: &Link,
    connection: &mut Connection,
    work: impl Future<Output = Result<(), LinkError>> + 'static,
) -> Result<(), LinkError> {
    let work = task::spawn(work);
    let done = async { work.await.map_err(|_| LinkError::ShuttingDown)? };
    wait(link, connection, done).await
}

/// Loads the snapshot directly from the socket.
async fn load_from_socket(
    link: &Link,
    connection: &mut Connection,
    framing: RdbFraming,
    file: &TempFile,
) -> Result<Loaded, LinkError> {
    let needs_file = link.node.params().appendonly;
    let tee = needs_file.then(|| file.create()).transpose()?;
    let load = LoaderThread::spawn(Work::Stream(tee), &link.node)?;
    let loaded = transfer(link, connection, framing, load).await?;
    loaded.ok_or(LinkError::ShuttingDown)
}

/// Streams the snapshot to the loader thread and waits for its result.
async fn transfer(
    link: &Link,
    connection: &mut Connection,
    framing: RdbFraming,
    mut thread: LoaderThread,
) -> Result<Option<Loaded>, LinkError> {
    let (mut received, mut last_read) = (0, Instant::now());
    let mut clock = interval(KEEPALIVE_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (chunk, is_last) = framing.take_payload(&mut connection.unread, received);
        received += chunk.len() as u64;
        if !chunk.is_empty() && thread.chunks.send(chunk).await.is_err() {
            // The thread has stopped early; return its error.
            return thread.join().await;
        }
        link.node
            .replication
            .update_upstream(|it| it.transfer.1 = received);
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
    let mut clock = interval(KEEPALIVE_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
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

    async fn loaded(self) -> Result<Loaded, LinkError> {
        self.join().await?.ok_or(LinkError::ShuttingDown)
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
            LinkError::Disk(io::Error::new(
                error.kind(),
                format!("{}: {error}", self.path.display()),
            ))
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
