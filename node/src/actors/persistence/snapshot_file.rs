//! Writes snapshots to disk.
//!
//! `PersistenceActor` starts `SnapshotFileActor` on a dedicated thread, so that the AOF never waits for a snapshot. It
//! owns the file being written and removes it on failure. It accepts `WriteSnapshot`, `WriteEmptySnapshot`,
//! `CancelSnapshotFile` and the command thread's `SnapshotPart`s. If it stops, the process exits.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message, Recipient};
use almandine_cluster::planted::Bug;
use almandine_engine::execution::snapshot::Purpose;
use almandine_engine::node::Node;
use almandine_engine::node::effects::EmptySnapshot;
use almandine_engine::node::file_locks::DataFile;
use almandine_storage::formats::disk::{Disk, DiskDir, DiskFile, RealDisk, parent};
use tracing::warn;

use super::Persistence;
use super::messages::{EmptySnapshotWritten, SnapshotWritten};
use super::saves::temporary_snapshot;
use super::write_behind::WriteBehind;
use crate::actors::exit_guard::ExitGuard;
use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::{
    AbortSnapshot, SnapshotAck, SnapshotPart, SnapshotPiece, TakeSnapshot,
};

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;

/// Takes a snapshot and writes it to a file. Sent by `PersistenceActor`, one at a time.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) struct WriteSnapshot {
    pub(super) id: u64,
    pub(super) purpose: Purpose,
    /// The path that is written to.
    pub(super) temporary: PathBuf,
    /// The final path, or `None` if the sender renames the file.
    pub(super) name: Option<PathBuf>,
    pub(super) incremental_fsync: bool,
}

/// Cancels a snapshot. Sent by `PersistenceActor`, which still receives a [`SnapshotWritten`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct CancelSnapshotFile(pub(super) u64);

/// Replaces the snapshot file with an empty one. Sent by `PersistenceActor` after it has cancelled any other snapshot
/// for that file.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct WriteEmptySnapshot {
    pub(super) snapshot: EmptySnapshot,
    pub(super) reply_to: Recipient<EmptySnapshotWritten>,
}

/// Writes one snapshot file at a time.
pub(super) struct SnapshotFileActor {
    node: Arc<Node>,
    shard: Addr<ShardActor>,
    reply_to: Recipient<SnapshotWritten>,
    /// The owner of the manifest.
    persistence: Weak<Mutex<Persistence>>,
    current: Option<Current>,
    _exit_guard: ExitGuard,
}

struct Current {
    request: WriteSnapshot,
    file: File,
    write_behind: WriteBehind,
    size: u64,
    /// The keyspace change count at the start of the snapshot.
    changes: u64,
}

impl SnapshotFileActor {
    pub(super) fn new(
        node: Arc<Node>,
        shard: Addr<ShardActor>,
        reply_to: Recipient<SnapshotWritten>,
        persistence: Weak<Mutex<Persistence>>,
        exit_guard: ExitGuard,
    ) -> Self {
        SnapshotFileActor {
            node,
            shard,
            reply_to,
            persistence,
            current: None,
            _exit_guard: exit_guard,
        }
    }

    fn reply(&self, id: u64, outcome: io::Result<(u64, u64)>) {
        let (outcome, changes) = match outcome {
            Ok((size, changes)) => (Ok(size), changes),
            Err(error) => (Err(error), 0),
        };
        self.reply_to.do_send(SnapshotWritten {
            id,
            outcome,
            changes,
        });
    }

    fn fail(&mut self, error: io::Error) {
        let Some(current) = self.current.take() else {
            return;
        };
        let id = current.request.id;
        self.shard.do_send(AbortSnapshot { id });
        if let Err(error) = RealDisk.remove(&current.request.temporary) {
            warn!(%error, file = %current.request.temporary.display(), "Cannot remove an incomplete snapshot file");
        }
        self.reply(id, Err(error));
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        DiskFile::write_all(&current.file, bytes)?;
        current.size += bytes.len() as u64;
        match current.request.incremental_fsync {
            true => current
                .write_behind
                .advance(&mut current.file, current.size),
            false => Ok(()),
        }
    }

    fn finish(&self) -> io::Result<()> {
        let Some(current) = &self.current else {
            return Ok(());
        };
        if !Bug::MissingFsync.is_planted() {
            current.file.sync()?;
        }
        match &current.request.name {
            Some(name) => self.install(&current.request.temporary, name),
            None => Ok(()),
        }
    }

    /// Renames a complete snapshot. The AOF's manifest learns of it first, so that it never passes for a copied one.
    fn install(&self, temporary: &Path, name: &Path) -> io::Result<()> {
        self.note(name, Some(temporary))?;
        rename_durably(temporary, name)?;
        // After a failure, the manifest merely knows the previous file too.
        let _ = self.note(name, None);
        Ok(())
    }

    fn note(&self, name: &Path, next: Option<&Path>) -> io::Result<()> {
        let stopped = || io::Error::other("the node is stopping");
        let persistence = self.persistence.upgrade().ok_or_else(stopped)?;
        let mut persistence = persistence.lock().map_err(|_| stopped())?;
        persistence.note_snapshot(&name.to_string_lossy(), next)
    }

    /// Creates the temporary file of a snapshot that is to become `dbfilename`.
    fn create_locked(&self, temporary: &Path) -> io::Result<File> {
        let locks = &self.node.file_locks;
        let locked = locks.acquire(DataFile::Snapshot, &self.node.params());
        locked.map_err(io::Error::other)?;
        RealDisk.create(temporary)
    }

    fn write_complete(&self, bytes: &[u8]) -> io::Result<()> {
        let params = self.node.params();
        let temporary = temporary_snapshot(&params);
        let file = self.create_locked(&temporary)?;
        let written = DiskFile::write_all(&file, bytes)
            .and_then(|()| file.sync())
            .and_then(|()| self.install(&temporary, Path::new(&params.dbfilename)));
        if written.is_err() {
            // The file is already renamed if only the directory fsync failed.
            let _ = RealDisk.remove(&temporary);
        }
        written
    }
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    let dir = RealDisk.open_dir(parent(to))?;
    RealDisk.rename(from, to)?;
    dir.sync_entries()
}

impl Handler<WriteEmptySnapshot> for SnapshotFileActor {
    type Result = ();

    fn handle(&mut self, request: WriteEmptySnapshot, _: &mut Context<Self>) {
        let WriteEmptySnapshot { snapshot, reply_to } = request;
        let outcome = self.write_complete(&snapshot.file);
        reply_to.do_send(EmptySnapshotWritten { snapshot, outcome });
    }
}

impl Actor for SnapshotFileActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
    }
}

impl Handler<WriteSnapshot> for SnapshotFileActor {
    type Result = ();

    fn handle(&mut self, request: WriteSnapshot, ctx: &mut Context<Self>) {
        let id = request.id;
        let created = match request.name {
            Some(_) => self.create_locked(&request.temporary),
            None => RealDisk.create(&request.temporary),
        };
        let file = match created {
            Ok(file) => file,
            Err(error) => return self.reply(id, Err(error)),
        };
        self.shard.do_send(TakeSnapshot {
            id,
            purpose: request.purpose,
            to: ctx.address().recipient(),
        });
        self.current = Some(Current {
            request,
            file,
            write_behind: WriteBehind::default(),
            size: 0,
            changes: 0,
        });
    }
}

impl Handler<SnapshotPart> for SnapshotFileActor {
    type Result = ();

    fn handle(&mut self, SnapshotPart { id, piece }: SnapshotPart, _: &mut Context<Self>) {
        let current = self.current.as_mut();
        let Some(current) = current.filter(|current| current.request.id == id) else {
            return;
        };
        let outcome = match piece {
            SnapshotPiece::Started { change_count, .. } => {
                current.changes = change_count;
                Ok(())
            }
            SnapshotPiece::Bytes(bytes) => {
                let outcome = self.append(&bytes);
                let bytes = bytes.len();
                self.shard.do_send(SnapshotAck { id, bytes });
                outcome
            }
            SnapshotPiece::Ended => {
                let done = (current.size, current.changes);
                let outcome = self.finish();
                if outcome.is_ok() {
                    self.current = None;
                    self.reply(id, Ok(done));
                }
                outcome
            }
            // A request to consume pending bytes at once, which concerns only snapshots for replicas.
            SnapshotPiece::Urgent(_) => Ok(()),
            SnapshotPiece::Failed(error) => Err(io::Error::other(error)),
            SnapshotPiece::Refused => Err(io::Error::other("the keys are not loaded yet")),
        };
        if let Err(error) = outcome {
            self.fail(error);
        }
    }
}

impl Handler<CancelSnapshotFile> for SnapshotFileActor {
    type Result = ();

    fn handle(&mut self, CancelSnapshotFile(id): CancelSnapshotFile, _: &mut Context<Self>) {
        let current = self.current.as_ref();
        if current.is_some_and(|current| current.request.id == id) {
            self.fail(io::Error::other("the snapshot was cancelled"));
        }
    }
}
