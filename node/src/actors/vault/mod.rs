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
use std::mem;
use std::time::{Duration, Instant};

use actix::{Actor, AsyncContext, Context, Handler, Message, Recipient};
use almandine_storage::vault::{Change, Vault, VaultError, export};
use tracing::{error, warn};

use self::messages::{Commit, Export, Persisted};
use super::exit_guard::ExitGuard;

/// Mailbox capacity. Applies to `send` but not to `do_send`.
const MAILBOX: usize = 1024;
/// Commits slower than this are logged, because they delay Raft votes.
const SLOW: Duration = Duration::from_secs(1);

/// Writes commits to the metadata store.
pub struct VaultActor {
    vault: Vault,
    tell: Recipient<Persisted>,
    /// The sequence numbers of the commits that have not been written yet.
    waiting: Vec<u64>,
    /// The changes of those commits, in order.
    changes: Vec<Change>,
    /// Whether the batch is a single commit that need not be atomic.
    are_independent: bool,
    has_ballast: bool,
    _exit_guard: ExitGuard,
}

impl VaultActor {
    /// Creates an actor that acknowledges each commit to `reply_to`.
    pub fn new(vault: Vault, tell: Recipient<Persisted>, exit_guard: ExitGuard) -> Self {
        VaultActor {
            has_ballast: vault.has_ballast(),
            vault,
            tell,
            waiting: Vec::new(),
            changes: Vec::new(),
            are_independent: false,
            _exit_guard: exit_guard,
        }
    }

    fn write_down(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let changes = mem::take(&mut self.changes);
        let began = Instant::now();
        let outcome = match self.are_independent {
            true => self.vault.commit_independent(&changes),
            false => self.vault.commit(&changes),
        };
        if let Err(error) = outcome {
            give_up(&error);
        }
        let took = began.elapsed();
        if took > SLOW {
            let milliseconds = took.as_millis() as u64;
            warn!(
                milliseconds,
                "the disk is slow to save the state of the cluster"
            );
        }
        if self.has_ballast && !self.vault.has_ballast() {
            self.has_ballast = false;
            error!("the disk is full: the state of the cluster was saved in the room kept for it");
        }
        for number in self.waiting.drain(..) {
            self.tell.do_send(Persisted { number });
        }
    }
}

/// Exits the process, because the state on disk is unknown.
fn give_up(error: &VaultError) -> ! {
    let cause = error.source().map(ToString::to_string);
    error!(%error, cause, "the state of the cluster cannot be saved: the node stops");
    std::process::exit(1);
}

impl Actor for VaultActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX);
    }
}

/// Writes the pending commits. The actor sends it to itself, so that commits already in the mailbox are batched.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
struct WritePending;

impl Handler<Commit> for VaultActor {
    type Result = ();

    fn handle(&mut self, commit: Commit, ctx: &mut Context<Self>) {
        assert!(
            self.waiting.last().is_none_or(|last| *last < commit.number),
            "commits come in order"
        );
        if self.waiting.is_empty() {
            ctx.notify(WritePending);
        }
        self.are_independent = commit.are_independent && self.waiting.is_empty();
        self.waiting.push(commit.number);
        self.changes.extend(commit.changes);
    }
}

impl Handler<WritePending> for VaultActor {
    type Result = ();

    fn handle(&mut self, _: WritePending, _: &mut Context<Self>) {
        self.write_down();
    }
}

impl Handler<Export> for VaultActor {
    type Result = ();

    fn handle(&mut self, Export { path, text }: Export, _: &mut Context<Self>) {
        // The export must not be ahead of the metadata store.
        self.write_down();
        if let Err(error) = export(&path, &text) {
            let path = path.display();
            warn!(%error, %path, "the readable copy of the state of the cluster cannot be written");
        }
    }
}
