//! Runs commands from the replication stream, the AOF or the node itself, without the checks that apply to clients.
//!
//! A replayed command has already changed the data where it first ran. If it fails here, the datasets have diverged, so
//! a replica must not apply any later command. `loader::conflicts` says what happens in an AOF.

use std::sync::atomic::Ordering;

use almandine_catalog::{Args, CommandError, CommandId, index};

use crate::clients::session::Session;
use crate::commands::table;
use crate::execution::Caller;
use crate::execution::Core;
use crate::execution::core::Outcome;
use crate::execution::requests::compound::Compounds;

/// A command that succeeded elsewhere but fails on this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{request} was refused: {reason}")]
pub(in crate::execution) struct ReplayError {
    /// The command name and its first argument, which is usually the key.
    request: String,
    reason: String,
}

/// Maximum bytes of an argument to include in the error.
const EXCERPT_LEN: usize = 64;

impl ReplayError {
    pub(in crate::execution) fn reason(&self) -> &str {
        &self.reason
    }

    fn new(args: Args<'_>, reason: &[u8]) -> Self {
        let excerpt = |word: &[u8]| {
            word[..word.len().min(EXCERPT_LEN)]
                .escape_ascii()
                .to_string()
        };
        let name = args.get(0).map(excerpt).unwrap_or_default();
        ReplayError {
            request: match args.get(1) {
                Some(first) => format!("{name} \"{}\"", excerpt(first)),
                None => name,
            },
            reason: reason.escape_ascii().to_string(),
        }
    }
}

impl Compounds<'_> {
    /// Runs a command in the database of `session`. `out` is a scratch buffer for its reply.
    ///
    /// # Errors
    /// Fails if the command is unknown or returns an error.
    pub(in crate::execution) fn replay(
        &mut self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Result<(), ReplayError> {
        let id = check_replayable(self.core, args)?;
        self.replay_checked(id, args, session, out)
    }

    /// Like [`Compounds::replay`], for a request that has passed [`check_replayable`].
    pub(super) fn replay_checked(
        &mut self,
        id: CommandId,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Result<(), ReplayError> {
        if is_slot_notice(args) {
            return Ok(());
        }
        let command = table::entry(id);
        let db = session.db;
        out.clear();
        let mut succeeded = self
            .core
            .execute(Caller::Internal, command, args, session, out)
            == Outcome::Succeeded;
        if self.core.compound.is_some() {
            self.replay_compound(session, out);
            succeeded = out.first() != Some(&b'-');
        }
        self.core.pending_wait = None;
        // Replayed commands never change the cluster topology.
        if !self.core.cluster.is_idle() {
            self.core.cluster.take_changes();
            self.core.cluster.take_local_steps();
        }
        self.core.finish_command(db, args);
        match succeeded {
            true => Ok(()),
            false => {
                let reply = out.trim_ascii();
                Err(replay_error(
                    self.core,
                    args,
                    reply.strip_prefix(b"-").unwrap_or(reply),
                ))
            }
        }
    }
}

/// Validates a command without running it, so that a transaction can be rejected before any of it is applied.
///
/// # Errors
/// Fails if the command is unknown or has the wrong arity.
pub(super) fn check_replayable(core: &Core, args: Args<'_>) -> Result<CommandId, ReplayError> {
    resolve(args).map_err(|error| replay_error(core, args, error.text_bytes()))
}

fn replay_error(core: &Core, args: Args<'_>, reason: &[u8]) -> ReplayError {
    let counter = &core.node.replication.counters.unexpected_errors;
    counter.fetch_add(1, Ordering::Relaxed);
    ReplayError::new(args, reason)
}

/// Whether the request tells the replicas of a Redis or Valkey cluster about a slot migration. It changes no key.
#[inline]
fn is_slot_notice(args: Args<'_>) -> bool {
    args.is(0, "cluster") && (args.is(1, "syncslots") || args.is(1, "setslot"))
}

/// Looks up the command and checks its arity.
fn resolve(args: Args<'_>) -> Result<CommandId, CommandError> {
    if is_slot_notice(args) {
        return table::index()
            .find_canonical(b"cluster|setslot")
            .ok_or(CommandError::SYNTAX);
    }
    let id = table::index().resolve_with_original_names(args)?;
    index::check_arity(table::entry(id), args.len())?;
    Ok(id)
}
