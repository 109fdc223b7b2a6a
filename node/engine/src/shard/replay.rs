//! Requests that have been run before: those of the primary's stream, of append-only files, and of the node itself. No check
//! is made but those that keep the data whole.
//!
//! Whoever has run a request first has changed its data by it: if it is refused here, both hold different data from then on.
//! So nothing may come after it.

use std::fmt;
use std::sync::atomic::Ordering;

use almandine_catalog::{Args, Fault, index};

use super::Shard;
use super::executor::execute;
use crate::clients::session::Session;
use crate::commands::{Command, table};

/// A request that was carried out elsewhere and cannot be here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    /// Its name and its first argument, which most often is the key.
    request: String,
    reason: String,
}

/// Bytes of a word that a refusal repeats.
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
    /// Runs a request in the database of `session`; `out` is room for its reply.
    ///
    /// # Errors
    /// Why it cannot be run here though it was elsewhere.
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
        // Neither files nor primaries change the cluster.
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

    /// Whether the request is one that can be run here: a transaction is better refused before the first of its requests.
    ///
    /// # Errors
    /// Why not.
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

/// The command, if it is one that can be run with so many arguments.
fn known(args: Args<'_>) -> Result<&'static Command, Fault> {
    let command = table::entry(table::index().resolve_written(args)?);
    index::check_arity(command, args.len())?;
    Ok(command)
}
