//! Runs commands on a dataset whose coldest values are on disk.
//!
//! ```text
//!   request with cold keys ──▶ reads start, with those of the rest of the batch ──▶ Stop::Fetching
//!   the same request again ──▶ thaw ──▶ the ordinary handler ──▶ undo the thaw, unless the key is hot or was written
//! ```
//!
//! The records belong to the session until then, so nothing needs to be locked: a key that has changed meanwhile no
//! longer refers to its record.

mod needs;
pub(in crate::execution) mod pressure;
pub(in crate::execution) mod spilling;

use std::collections::BTreeSet;
use std::time::Duration;

use almandine_catalog::{Args, CommandError, CommandId, Flags, OwnedRequest, ValueUse, keys};
use almandine_protocol::Reply;
use almandine_storage::Thawed;
use almandine_storage::keyspace::tier::{PartError, READ_MEMORY_MAX, Reads, Unreadable, Waiting};

use self::needs::{Lookahead, Need, for_each_cold};
use super::eviction::EvictionProgress;
use crate::clients::session::Session;
use crate::commands::{Command, table, unreadable};
use crate::execution::core::Outcome;
use crate::execution::{Caller, Core, Engine, Requests, Stop};

/// With more memory in reads, clients do not read ahead.
const READ_AHEAD_MEMORY_MAX: u64 = 16 << 20;
/// After this many waits, a request reads on the spot what has turned cold meanwhile.
const FETCHES_MAX: u8 = 8;
/// One in this many cold reads of a recently used key keeps its value in memory. That costs a write of another, which
/// two reads do not justify yet.
const HOT_ADMISSION: usize = 4;
/// The same for any other key, because not every policy tracks reads.
const RANDOM_ADMISSION: usize = 64;

/// The unchanged parts of one value that stay in memory between commands.
const PARTS_KEPT: usize = 16;

const STUCK: CommandError = CommandError::new("OOM the tier accepts no writes.");

#[inline]
fn declines_cold(command: &Command, session: &Session) -> bool {
    matches!(command.value_use, ValueUse::ReadsOrDeclines) && session.cold_reads.is_empty()
}

impl Engine {
    /// Decides whether the admitted request `i` must wait for the tier.
    #[inline]
    pub(in crate::execution) fn await_tier(
        &mut self,
        (id, command, args): (CommandId, &Command, Args<'_>),
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
    ) -> Result<Option<Stop>, CommandError> {
        if declines_cold(command, session)
            && self.core.stats.meter.can_join(id, || requests.size(i))
        {
            return Ok(None);
        }
        let is_blind = || match Need::of(command, args) {
            Need::Nothing => true,
            Need::Etag => self
                .core
                .node
                .tier
                .as_ref()
                .is_some_and(|it| it.store.counters.tagged.get() == 0),
            Need::Value => false,
        };
        if !self.core.tier.is_behind() && is_blind() {
            return Ok(None);
        }
        self.fetch((command, args), requests, i, session)
    }

    /// Starts the reads of request `i`, which has declined to run, unless its handler has.
    #[cold]
    pub(in crate::execution) fn fetch_declined(
        &mut self,
        command: &Command,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
    ) -> Stop {
        // Its lookups may have removed expired keys, which must be journalled before another client writes them.
        self.core.record_expired();
        self.core.notify_changes();
        if session.parts.is_used() {
            return Stop::Fetching;
        }
        // A read of one key is never refused. Without a cold key, the handler has found too many reads in progress.
        self.fetch((command, requests.args(i)), requests, i, session)
            .ok()
            .flatten()
            .unwrap_or(Stop::Paused)
    }

    #[inline(never)]
    fn fetch(
        &mut self,
        (command, args): (&Command, Args<'_>),
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
    ) -> Result<Option<Stop>, CommandError> {
        let core = &mut self.core;
        let is_hot = command.has_one_key()
            && !core.keyspace.dbs[session.db]
                .tables
                .is_cold(args.at(1), self.prefetcher.hash(i));
        if is_hot && !core.tier.is_behind() {
            return Ok(None);
        }
        if session.transaction.is_some() && !command.runs_transaction() {
            return Ok(None);
        }
        // Any write may thaw a value for good, and scripts are not throttled by eviction.
        let must_catch_up = core.tier.is_behind()
            && session.fetches == 0
            && core.scripting.has_any_flag(
                command,
                args,
                session,
                Flags::WRITE | Flags::SCRIPT_RUNNER,
            )
            && Need::of(command, args) != Need::Nothing;
        let is_stuck = match must_catch_up.then(|| core.catch_up_tier()) {
            Some(EvictionProgress::InProgress | EvictionProgress::Waiting) => {
                return Ok(Some(Stop::Paused));
            }
            progress => progress == Some(EvictionProgress::Exhausted),
        };
        let mut ahead = Lookahead::new(&core.keyspace.dbs, session.db);
        ahead.add(command, args);
        for queued in session.transaction.iter().flat_map(|it| &it.queued) {
            ahead.add(table::entry(queued.id), queued.request.args());
        }
        let fetches = std::mem::take(&mut session.fetches);
        if ahead.wanted.iter().all(|it| session.cold_reads.has(it))
            || (fetches >= FETCHES_MAX && !session.cold_reads.is_empty())
        {
            return Ok(None);
        }
        if is_stuck {
            return Err(STUCK);
        }
        if ahead.wanted.len() > 1 && core.params.maxmemory > 0 {
            let distinct = BTreeSet::from_iter(
                ahead
                    .wanted
                    .iter()
                    .map(|it| (std::ptr::from_ref(*it), it.read_memory() as u64)),
            );
            if distinct.iter().map(|(_, size)| size).sum::<u64>()
                > core.params.maxmemory.max(READ_MEMORY_MAX)
            {
                return Err(PartError::TooLarge.into());
            }
        }
        let tier = core.node.tier.as_ref().map(|tier| &tier.store);
        let staged = tier.map_or(0, |tier| tier.counters.staged.get());
        if fetches == 0 && tier.is_some_and(|tier| tier.has_too_many_reads()) {
            return Ok(Some(Stop::Paused));
        } else if staged < READ_AHEAD_MEMORY_MAX {
            ahead.extend(requests, i + 1);
        }
        session.cold_reads.request(ahead.wanted);
        session.fetches = fetches.saturating_add(1);
        Ok(Some(Stop::Fetching))
    }
}

impl Core {
    /// Starts reading the cold values of replayed requests, which follow the `queued` ones of an incomplete transaction.
    /// Returns how many of the requests that covers, at least one.
    pub(in crate::execution) fn read_ahead(
        &self,
        queued: &[OwnedRequest],
        requests: Requests<'_>,
        session: &mut Session,
    ) -> usize {
        let mut ahead = Lookahead::new(&self.keyspace.dbs, session.db);
        if (0..requests.len()).any(|i| !queued.is_empty() && requests.args(i).is(0, "exec")) {
            queued.iter().for_each(|it| ahead.add_unchecked(it.args()));
        }
        let count = match ahead.extend(requests, 0) {
            0 => requests.len(),
            count => count,
        };
        session.cold_reads.request(ahead.within(READ_MEMORY_MAX));
        count
    }

    pub fn has_cold_values(&self) -> bool {
        self.node.tier.as_ref().is_some_and(|it| it.store.is_used())
    }

    /// Reads the cold values of the next requests of the AOF together, and blocks until that is done.
    pub(in crate::execution) fn read_for_loading<'a>(
        &self,
        requests: impl Iterator<Item = Args<'a>>,
        session: &mut Session,
    ) {
        let mut ahead = Lookahead::new(&self.keyspace.dbs, session.db);
        requests.for_each(|args| ahead.add_unchecked(args));
        session.cold_reads.request(ahead.within(READ_MEMORY_MAX));
        session.cold_reads.wait(Duration::MAX);
    }

    /// [`Core::execute`] for a command that may name cold keys.
    #[inline(never)]
    pub(in crate::execution) fn execute_with_tier(
        &mut self,
        caller: Caller,
        command: &'static Command,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if caller != Caller::Client {
            spilling::bound_overshoot(self);
        }
        let db = session.db;
        let thawed = match self.thaw(db, command, args, &session.cold_reads) {
            Ok(thawed) => thawed,
            Err(error) => {
                let error = unreadable(error);
                Reply::new(out, session.version).error(error.text_bytes());
                self.stats.failed(command.name, error.code());
                return Outcome::Failed;
            }
        };
        if self.keyspace.origin.is_replay() {
            session.parts.waiting = Waiting::BlocksForAnySize;
        } else if caller != Caller::Client {
            session.parts.waiting = Waiting::Blocks;
        }
        let outcome = self.execute_warm(caller, command, args, session, out);
        self.release_parts(command, args, session);
        let is_read = command.flags.contains(Flags::READONLY)
            && !matches!(command.value_use, ValueUse::Converts)
            && self.keyspace.changes.is_unchanged();
        for value in thawed.into_iter().filter(|_| is_read) {
            let odds = if self.keyspace.dbs.is_hot(value.idleness) {
                HOT_ADMISSION
            } else {
                RANDOM_ADMISSION
            };
            let is_hot = self.keyspace.rng.below(odds) == 0;
            if session.no_touch || !spilling::has_room_for(self, is_hot) {
                self.keyspace.dbs[db].undo_thaw(value);
            }
        }
        outcome
    }

    /// Frees the parts that a command has loaded, except the last few, which the next command is likely to need.
    #[inline(never)]
    pub(in crate::execution) fn release_parts(
        &mut self,
        command: &Command,
        args: Args<'_>,
        session: &mut Session,
    ) {
        if session.parts.is_used() && !session.parts.is_declined() {
            // The spiller, which would free them when memory is short, stops while the tier is full or behind.
            let is_stopped = self
                .node
                .tier
                .as_ref()
                .is_some_and(|tier| tier.store.obstacle().is_some());
            let kept = if is_stopped && spilling::is_behind(self) {
                0
            } else {
                PARTS_KEPT
            };
            let db = &mut self.keyspace.dbs[session.db];
            let _ = keys::for_each(command, args, |key| {
                db.tables
                    .release_parts(args.get(key.at).unwrap_or_default(), kept)
            });
        }
        session.parts.finish();
    }

    fn thaw(
        &mut self,
        db: usize,
        command: &Command,
        args: Args<'_>,
        reads: &Reads,
    ) -> Result<Vec<Thawed>, Unreadable> {
        let (keys, mut names) = (&mut self.keyspace.dbs[db], Vec::new());
        // A script's commands thaw what they need. EXEC must end the transaction in any case.
        if !command.flags.contains(Flags::SCRIPT_RUNNER) {
            for_each_cold(keys, command, args, |name, _| names.push(name));
        }
        let results = names
            .into_iter()
            .filter_map(|name| keys.thaw(name, reads).transpose());
        results
            .filter(|it| it.is_ok() || !command.runs_transaction())
            .collect()
    }
}
