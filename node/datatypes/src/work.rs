//! Applies the work limit to commands whose cost a short request can multiply. Replayed commands are exempt.

use std::collections::HashSet;
use std::hash::Hash;

use almandine_catalog::CommandError;
use almandine_protocol::Reply;
use almandine_storage::primitives::work::{Budget, ELEMENT, FACTOR};
use almandine_storage::{Stored, ValueRef};

use crate::{Call, CommandResult};

/// A reply may have this size whatever it consists of, and as much again from repeated names.
const UNCHECKED_BYTES: usize = 64 << 20;
/// Elements that are sampled to estimate the size of a collection.
pub const SAMPLES: usize = 8;

const TOO_REPETITIVE: CommandError = CommandError::new(
    "ERR repeat limit exceeded: names that a request repeats may add 128 MiB to its reply",
);

/// Returns the budget of a command, with the share that its arguments earn.
#[inline]
pub fn budget(call: &Call<'_>) -> Budget {
    if call.origin.is_replay() {
        return Budget::UNLIMITED;
    }
    let mut budget = Budget::default();
    budget.earn(call.args.from(1).map(|it| ELEMENT + it.len()).sum());
    budget
}

/// Refuses a command that reads the same values over and over. `steps` returns the cost of reading one.
#[inline]
pub fn check_sources<'k>(
    call: &Call<'_>,
    keys: impl Iterator<Item = &'k [u8]>,
    steps: impl Fn(ValueRef<'_>) -> usize,
) -> CommandResult {
    if call.args.len() <= FACTOR || call.origin.is_replay() {
        return Ok(());
    }
    let (mut budget, mut seen, mut total) = (Budget::default(), HashSet::new(), 0_usize);
    for key in keys {
        let steps = match call.keys.view_stored(key) {
            Some(Stored::Warm(value)) => steps(value),
            Some(Stored::Compressed(compressed)) => steps(compressed.expand().as_value_ref()),
            Some(Stored::Cold(_)) | None => 0,
        };
        total = total.saturating_add(steps);
        if seen.insert(key) {
            budget.earn(steps);
        }
    }
    Ok(budget.spend(total)?)
}

/// Returns the cost of reading a value element by element, and of looking each up or replying with it.
pub fn traversal_steps(value: ValueRef<'_>) -> usize {
    let elements = match value {
        ValueRef::Set(set) => set.len(),
        ValueRef::Zset(zset) => zset.len(),
        _ => 0,
    };
    value.memory(SAMPLES) + 2 * ELEMENT * elements
}

/// Stops a read whose reply has exceeded the client's limit. The reply no longer grows then, so a limit on its length
/// would never end the work. A write must not call this after it has changed anything.
#[inline]
pub fn check_overflow(reply: &Reply<'_>) -> CommandResult {
    match reply.has_overflowed() {
        true => Err(CommandError::REPLY_TOO_LARGE),
        false => Ok(()),
    }
}

/// Bounds a reply that has a part for each name in the request. Distinct names are never refused.
pub struct Repeats<N> {
    /// The reply's position after the last part, and the one from which names are remembered.
    end: usize,
    checked_from: usize,
    seen: Option<HashSet<N>>,
    /// Bytes that repeated names may still add.
    allowance: usize,
}

impl<N: Hash + Eq> Repeats<N> {
    #[inline]
    pub fn new(start: usize) -> Self {
        Repeats {
            end: start,
            checked_from: start + UNCHECKED_BYTES,
            seen: None,
            allowance: UNCHECKED_BYTES,
        }
    }

    /// Records that the part for `name` has been written to `reply`.
    #[inline]
    pub fn record_written(&mut self, name: N, reply: &Reply<'_>) -> CommandResult {
        check_overflow(reply)?;
        self.record(name, reply.position())
    }

    /// Records that the part for `name` ends at position `end`.
    #[inline]
    pub fn record(&mut self, name: N, end: usize) -> CommandResult {
        let start = std::mem::replace(&mut self.end, end);
        if end <= self.checked_from {
            Ok(())
        } else {
            self.check(name, end - start)
        }
    }

    #[cold]
    fn check(&mut self, name: N, bytes: usize) -> CommandResult {
        self.allowance = match self.seen.get_or_insert_default().insert(name) {
            true => self.allowance + bytes,
            false => self.allowance.checked_sub(bytes).ok_or(TOO_REPETITIVE)?,
        };
        Ok(())
    }
}
