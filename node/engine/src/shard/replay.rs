//! Runs commands from the replication stream, the AOF or the node itself, without the admission checks for clients.
//!
//! A replayed command has already changed the data where it first ran. If it fails here, the datasets have diverged, so
//! the caller must not apply any later command.

use std::fmt;
use std::sync::atomic::Ordering;

use almandine_catalog::{Args, Fault, index};

use super::Shard;
use super::executor::execute;
use crate::clients::session::Session;
use crate::commands::{Command, table};

/// A command that succeeded elsewhere but fails on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The command name and its first argument, which is usually the key.
    request: String,
    reason: String,
}

/// Maximum bytes of an argument to include in the error.
const SHOWN: usize = 64;

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was refused: {}", self.request, self.reason)
    }
}

impl Refusal {
    fn new(args: Args<'_>, reason: &[u8]) -> Self {
        let shown = |word: &[u8]| word[..word.len().min(SHOWN)].escape_ascii().to_string();
        let name = args.get(0).map(shown).unwrap_or_default();
        Refusal {
            request: match args.get(1) {
                Some(first) => format!("{name} \"{}\"", shown(first)),
                None => name,
            },
            reason: reason.escape_ascii().to_string(),
        }
    }
}

impl Shard {
    /// Runs a command in the database of `session`. `out` is a scratch buffer for its reply.
    ///
    /// # Errors
    /// Fails if the command is unknown or returns an error.
    pub(super) fn replay(
        &mut self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let command = known(args).map_err(|fault| self.refuse_replay(args, fault.text_bytes()))?;
        let db = session.db;
        out.clear();
        let mut is_done = execute(&mut self.call(command, args, session, out));
        if self.program.is_some() {
            self.replay_program(session, out);
            is_done = out.first() != Some(&b'-');
        }
        self.waiting = None;
        // Replayed commands never change the cluster topology.
        if !self.cluster.is_idle() {
            self.cluster.take_changes();
        }
        self.settle(db, args);
        match is_done {
            true => Ok(()),
            false => {
                let reply = out.trim_ascii();
                Err(self.refuse_replay(args, reply.strip_prefix(b"-").unwrap_or(reply)))
            }
        }
    }

    /// Validates a command without running it, so that a transaction can be rejected before any of it is applied.
    ///
    /// # Errors
    /// Fails if the command is unknown or has the wrong arity.
    pub(super) fn knows(&self, args: Args<'_>) -> Result<(), Refusal> {
        let known = known(args).map(drop);
        known.map_err(|fault| self.refuse_replay(args, fault.text_bytes()))
    }

    fn refuse_replay(&self, args: Args<'_>, reason: &[u8]) -> Refusal {
        let counter = &self.node.replication.counters.unexpected;
        counter.fetch_add(1, Ordering::Relaxed);
        Refusal::new(args, reason)
    }
}

/// Looks up the command and checks its arity.
fn known(args: Args<'_>) -> Result<&'static Command, Fault> {
    let command = table::entry(table::index().resolve_written(args)?);
    index::check_arity(command, args.len())?;
    Ok(command)
}
