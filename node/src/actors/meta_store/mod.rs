//! Persists the cluster metadata.
//!
//! `ConfigActor` starts `MetaStoreActor` on a dedicated thread, so that no other thread blocks on the disk. It owns the
//! metadata store, accepts `Commit` and `Export`, and sends `Persisted` once a commit is durable. Commits that arrive
//! while the disk is busy are written together and acknowledged in order.
//!
//! If the actor stops or a commit fails, the process exits: a vote or log entry must not be acknowledged unless it is
//! on disk, and retrying a failed fsync proves nothing.

pub mod messages;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::time::{Duration, Instant};
use std::{mem, slice};

use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient};
use almandine_storage::formats::disk::replace_file;
use almandine_storage::formats::meta_store::{Change, MetaStore, MetaStoreError};
use tracing::{error, warn};

use self::messages::{Commit, EXPORT_STAMP_KEY, Export, Persisted};
use super::exit_guard::ExitGuard;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;
/// Commits slower than this are logged, because they delay Raft votes.
const SLOW: Duration = Duration::from_secs(1);

/// Writes commits to the metadata store.
pub struct MetaStoreActor {
    store: MetaStore,
    reply_to: Recipient<Persisted>,
    /// The sequence numbers of the commits that have not been written yet.
    waiting: Vec<u64>,
    /// The changes of those commits, in order.
    changes: Vec<Change>,
    /// Whether the batch is a single commit that need not be atomic.
    are_independent: bool,
    /// Whether the store still holds the disk space that it set aside for commits on a full disk.
    has_reserved_space: bool,
    /// The last change that an export has committed.
    stamp: Option<Change>,
    _exit_guard: ExitGuard,
}

impl MetaStoreActor {
    /// Creates an actor that acknowledges each commit to `reply_to`.
    pub fn new(store: MetaStore, reply_to: Recipient<Persisted>, exit_guard: ExitGuard) -> Self {
        MetaStoreActor {
            has_reserved_space: store.has_reserved_space(),
            store,
            reply_to,
            waiting: Vec::new(),
            changes: Vec::new(),
            are_independent: false,
            stamp: None,
            _exit_guard: exit_guard,
        }
    }

    fn write_pending(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let changes = mem::take(&mut self.changes);
        let started = Instant::now();
        let outcome = match self.are_independent {
            true => self.store.commit_independent(&changes),
            false => self.store.commit(&changes),
        };
        if let Err(error) = outcome {
            fatal(&error);
        }
        let took = started.elapsed();
        if took > SLOW {
            let milliseconds = took.as_millis() as u64;
            warn!(
                milliseconds,
                "Slow disk: saving the cluster state took too long"
            );
        }
        if self.has_reserved_space && !self.store.has_reserved_space() {
            self.has_reserved_space = false;
            error!("The disk is full; the cluster state was saved in its reserved space");
        }
        for number in self.waiting.drain(..) {
            self.reply_to.do_send(Persisted { number });
        }
    }
}

/// Exits the process, because the state on disk is unknown.
fn fatal(error: &MetaStoreError) -> ! {
    let cause = error.source().map(ToString::to_string);
    error!(%error, cause, "Cannot save the cluster state; exiting");
    std::process::exit(1);
}

impl Actor for MetaStoreActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
    }
}

/// Writes the pending commits. The actor sends it to itself, so that commits already in the mailbox are batched.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
struct WritePending;

impl Handler<Commit> for MetaStoreActor {
    type Result = ();

    fn handle(&mut self, commit: Commit, ctx: &mut Context<Self>) {
        assert!(
            self.waiting.last().is_none_or(|last| *last < commit.number),
            "commits must arrive in order"
        );
        if self.waiting.is_empty() {
            ctx.notify(WritePending);
        }
        self.are_independent = commit.are_independent && self.waiting.is_empty();
        self.waiting.push(commit.number);
        self.changes.extend(commit.changes);
    }
}

impl Handler<WritePending> for MetaStoreActor {
    type Result = ();

    fn handle(&mut self, _: WritePending, _: &mut Context<Self>) {
        self.write_pending();
    }
}

impl Handler<Export> for MetaStoreActor {
    type Result = ();

    fn handle(&mut self, Export { path, text, stamp }: Export, _: &mut Context<Self>) {
        // The export must not be ahead of the metadata store.
        self.write_pending();
        let stamp = match replace_file(&path, &[text.as_bytes()]) {
            Ok(()) => Some(stamp),
            Err(error) => {
                warn!(%error, path = %path.display(), "Cannot write cluster-config-file");
                if path.exists() {
                    return;
                }
                None
            }
        };
        let change = (EXPORT_STAMP_KEY.to_vec(), stamp);
        if self.stamp.as_ref() != Some(&change) {
            if let Err(error) = self.store.commit(slice::from_ref(&change)) {
                fatal(&error);
            }
            self.stamp = Some(change);
        }
    }
}
