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

use std::fs::File;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_engine::journal::History;
use almandine_engine::node::Node;
use almandine_engine::replication::{CopyEnd, LinkState};
use almandine_engine::shard::following::Copy;
use almandine_storage::aof::Beginning;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval};

use super::connection::Connection;
use super::load::{Loaded, Pieces, Work};
use super::{Link, LinkError};
use crate::actors::persistence::PersistenceActor;
use crate::actors::persistence::messages::{Replace, Resume, Suspend};
use crate::actors::replication::disk::close_elsewhere;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{Adopt, CancelCopy, HasData, MakeRoom, Preserved, Room};

/// The number of chunks queued between the socket and the loader thread.
const PIECES: usize = 16;
/// The interval between keepalives to the primary during loading.
const SIGN_OF_LIFE: Duration = Duration::from_secs(1);

/// Receives and installs a snapshot, after which the stream of `history` continues at `offset`.
pub(super) async fn receive(
    link: &Link,
    connection: &mut Connection,
    (history, offset): (History, u64),
    preserved: Option<Preserved>,
) -> Result<(), LinkError> {
    link.enter(LinkState::Sync);
    let line = connection.line().await?;
    let end = CopyEnd::announced(&line)
        .ok_or_else(|| LinkError::Refused(format!("the beginning of a copy: {line}")))?;
    if let (Some(upstream), CopyEnd::Length(length)) =
        (link.node.replication.upstream().as_mut(), &end)
    {
        upstream.copy = (Some(*length), 0);
    }
    let replacement = Replacement {
        node: link.node.clone(),
        shard: link.shard.clone(),
        persistence: link.persistence.clone(),
        changes: link.changes,
        preserved,
        history,
        offset,
        file: Temporary::new(&link.node),
    };
    // Without data to protect, the snapshot need not be checked before it is loaded.
    let mode = match link.node.params().repl_diskless_load {
        "disabled" if !link.shard.send(HasData).await? => "swapdb",
        mode => mode,
    };
    let has_room = match mode {
        "swapdb" => {
            let loaded = directly(link, connection, end, &replacement.file).await?;
            return finish(link, connection, replacement.adopt(loaded)).await;
        }
        "flush-before-load" => replacement.make_room(Room::Always).await?,
        "on-empty-db" => replacement.make_room(Room::IfEmpty).await?,
        _ => false,
    };
    if has_room {
        let loaded = directly(link, connection, end, &replacement.file).await;
        return finish(link, connection, replacement.fill(loaded)).await;
    }
    let examining = Thread::begin(Work::Examine(replacement.file.create()?), &link.node)?;
    transfer(link, connection, end, examining).await?;
    finish(link, connection, replacement.replace()).await
}

/// The state needed to replace the dataset with the snapshot.
struct Replacement {
    node: Arc<Node>,
    shard: Addr<ShardActor>,
    persistence: Addr<PersistenceActor>,
    /// The node's count of role changes when the link was created.
    changes: u64,
    preserved: Option<Preserved>,
    history: History,
    offset: u64,
    file: Temporary,
}

impl Replacement {
    /// Discards the old dataset and loads the complete, validated snapshot file.
    async fn replace(self) -> Result<(), LinkError> {
        self.make_room(Room::Always).await?;
        let work = Work::Load(self.file.path.clone());
        let loaded = match Thread::begin(work, &self.node) {
            Ok(thread) => thread.loaded().await,
            Err(error) => Err(error),
        };
        self.fill(loaded).await
    }

    /// Discards the dataset. Returns `false` if `mode` does not allow it.
    async fn make_room(&self, room: Room) -> Result<bool, LinkError> {
        let (changes, preserved) = (self.changes, self.preserved);
        Ok(self
            .shard
            .send(MakeRoom {
                changes,
                preserved,
                room,
            })
            .await??)
    }

    /// Installs the loaded data after the old dataset was discarded, or cancels the resync on error.
    async fn fill(self, loaded: Result<Loaded, LinkError>) -> Result<(), LinkError> {
        let (shard, changes) = (self.shard.clone(), self.changes);
        let adopted = match loaded {
            Ok(loaded) => self.adopt(loaded).await,
            Err(error) => Err(error),
        };
        if adopted.is_err() {
            shard.send(CancelCopy { changes }).await??;
        }
        adopted
    }

    /// Replaces the dataset, in memory and on disk.
    async fn adopt(self, loaded: Loaded) -> Result<(), LinkError> {
        let (changes, preserved, offset) = (self.changes, self.preserved, self.offset);
        let db = loaded.stream_db.min(loaded.dbs.count() - 1);
        let copy = Box::new(Copy {
            dbs: loaded.dbs,
            history: self.history,
            offset,
            db,
            functions: loaded.functions,
        });
        // With `appendonly no` too: a backup or BGREWRITEAOF may have an append-only file open.
        self.persistence.send(Suspend).await?;
        let adopted = self
            .shard
            .send(Adopt {
                changes,
                preserved,
                copy,
            })
            .await?;
        if adopted.is_ok() {
            let base = self.file.path.clone();
            let beginning = Beginning { offset, db };
            self.persistence.send(Replace { base, beginning }).await?;
        } else {
            self.persistence.send(Resume).await?;
        }
        Ok(adopted?)
    }
}

/// Runs `work` to completion even if the link stops. Suspended persistence must be resumed, the files must match the
/// dataset, and a discarded dataset must be replaced.
async fn finish(
    link: &Link,
    connection: &mut Connection,
    work: impl Future<Output = Result<(), LinkError>> + 'static,
) -> Result<(), LinkError> {
    let work = actix_rt::spawn(work);
    let done = async { work.await.map_err(|_| LinkError::Ending)? };
    wait(link, connection, done).await
}

/// Loads the snapshot directly from the socket.
async fn directly(
    link: &Link,
    connection: &mut Connection,
    end: CopyEnd,
    file: &Temporary,
) -> Result<Loaded, LinkError> {
    let is_kept = link.node.params().appendonly;
    let kept = is_kept.then(|| file.create()).transpose()?;
    let load = Thread::begin(Work::Take(kept), &link.node)?;
    let loaded = transfer(link, connection, end, load).await?;
    loaded.ok_or(LinkError::Ending)
}

/// Streams the snapshot to the loader thread and waits for its result.
async fn transfer(
    link: &Link,
    connection: &mut Connection,
    end: CopyEnd,
    mut thread: Thread,
) -> Result<Option<Loaded>, LinkError> {
    let (mut received, mut heard) = (0, Instant::now());
    let mut clock = interval(SIGN_OF_LIFE);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (piece, is_last) = end.cut(&mut connection.unread, received);
        received += piece.len() as u64;
        if !piece.is_empty() && thread.pieces.send(piece).await.is_err() {
            // The thread has stopped early; return its error.
            return thread.end().await;
        }
        if let Some(upstream) = link.node.replication.upstream().as_mut() {
            upstream.copy.1 = received;
        }
        if is_last {
            return wait(link, connection, thread.end()).await;
        }
        tokio::select! {
            biased;
            ended = &mut thread.outcome => return ended.map_err(|_| LinkError::Ending)?,
            read = connection.read() => {
                read?;
                heard = Instant::now();
                link.heard();
            }
            _ = clock.tick() => {
                if heard.elapsed() > link.timeout() {
                    return Err(LinkError::Silence);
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
    let mut clock = interval(SIGN_OF_LIFE);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tokio::pin!(work);
    let mut is_there = true;
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = clock.tick(), if is_there => {
                link.heard();
                is_there = connection.send(b"\n").await.is_ok();
            }
        }
    }
}

/// A thread that validates or loads a snapshot.
struct Thread {
    pieces: mpsc::Sender<Vec<u8>>,
    outcome: oneshot::Receiver<Result<Option<Loaded>, LinkError>>,
}

impl Thread {
    fn begin(work: Work, node: &Arc<Node>) -> Result<Thread, LinkError> {
        let (pieces, received) = mpsc::channel(PIECES);
        let (report, outcome) = oneshot::channel();
        let node = node.clone();
        let run = move || {
            // The receiver is gone if the link has closed.
            let _ = report.send(work.run(Pieces::new(received), &node));
        };
        let thread = std::thread::Builder::new().name("full-copy".into());
        thread.spawn(run).map_err(LinkError::Disk)?;
        Ok(Thread { pieces, outcome })
    }

    async fn end(self) -> Result<Option<Loaded>, LinkError> {
        drop(self.pieces);
        self.outcome.await.map_err(|_| LinkError::Ending)?
    }

    async fn loaded(self) -> Result<Loaded, LinkError> {
        self.end().await?.ok_or(LinkError::Ending)
    }
}

/// A temporary file that is removed on drop unless it has been renamed.
struct Temporary {
    path: PathBuf,
}

impl Temporary {
    /// Chooses a path, in the AOF directory if there is one. The name is unique, because the link to the previous
    /// primary may still be running.
    fn new(node: &Node) -> Self {
        let params = node.params();
        let (process, number) = (std::process::id(), node.next_snapshot());
        let name = format!("temp-copy-{process}-{number}.rdb");
        // The directory is missing until the first rewrite if `appendonly` was turned on at run time.
        let path = match params.appendonly && Path::new(&params.appenddirname).is_dir() {
            true => PathBuf::from(&params.appenddirname).join(name),
            false => PathBuf::from(name),
        };
        Temporary { path }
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

impl Drop for Temporary {
    fn drop(&mut self) {
        // Freeing a large file takes long. The kernel does it when the last descriptor closes, which is left to another thread.
        let Ok(file) = File::open(&self.path) else {
            return;
        };
        let _ = std::fs::remove_file(&self.path);
        close_elsewhere(file);
    }
}
