//! Data type commands that can block, their non-blocking variants, and the argument parsing that they share.

pub(super) mod list_move;
pub(super) mod list_pop;
mod pop;
pub(super) mod sorted_set_move;
pub(super) mod sorted_set_pop;
pub(super) mod stream_read;

use std::collections::HashSet;

use almandine_catalog::{Args, CommandError};
use almandine_protocol::number::{self, LongDouble};
use almandine_storage::Kind;

use super::{CommandResult, NodeCall};
use crate::registries::wait::{Deadline, NullReply, Wait};

/// Converts the timeout at argument `i`, in fractional seconds, to a deadline. 0 means no timeout.
pub(super) fn deadline(args: Args<'_>, i: usize, now_ms: i64) -> Result<Deadline, CommandError> {
    let millis = millis(args.at(i)).ok_or(CommandError::new(
        "ERR timeout is not a float or out of range",
    ))?;
    deadline_after(millis, now_ms)
}

/// Returns the deadline `millis` from now; 0 means never.
pub(super) fn deadline_after(millis: i64, now_ms: i64) -> Result<Deadline, CommandError> {
    match millis {
        0 => Ok(Deadline::Never),
        ..0 => Err(CommandError::new("ERR timeout is negative")),
        1.. => now_ms
            .checked_add(millis)
            .map(Deadline::At)
            .ok_or(CommandError::new("ERR timeout is out of range")),
    }
}

/// Parses seconds as milliseconds, rounding up and saturating at the limits of `i64`.
fn millis(seconds: &[u8]) -> Option<i64> {
    if let Some(seconds) = number::parse_i64(seconds) {
        return Some(seconds.saturating_mul(1000));
    }
    if LongDouble::is_infinity(seconds) {
        let is_negative = seconds.starts_with(b"-");
        return Some(if is_negative { i64::MIN } else { i64::MAX });
    }
    LongDouble::parse(seconds).map(LongDouble::ceil_thousandths)
}

/// Blocks the client until one of `keys` holds a value of `kind`. `in_exec` is the null reply sent instead inside a
/// transaction or script, which cannot block.
pub(super) fn wait_for<'a>(
    call: &mut NodeCall<'_>,
    kind: Kind,
    keys: impl Iterator<Item = &'a [u8]>,
    deadline: Deadline,
    in_exec: NullReply,
) -> CommandResult {
    call.wait(Wait::Keys {
        keys: distinct(keys),
        kind,
        deadline,
        in_exec,
    })
}

/// Copies the keys in order, without repetitions.
fn distinct<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let mut seen = HashSet::new();
    keys.filter(|key| seen.insert(*key))
        .map(<[u8]>::to_vec)
        .collect()
}

/// Parses `numkeys key [key ...]` at argument `at`. Returns the number of keys and the index after the last one.
pub(super) fn counted_keys(args: Args<'_>, at: usize) -> Result<(usize, usize), CommandError> {
    let invalid = CommandError::new("ERR numkeys should be greater than 0");
    let count = args
        .integer(at)
        .ok()
        .filter(|count| *count > 0)
        .ok_or(invalid)?;
    let count = usize::try_from(count).map_err(|_| CommandError::SYNTAX)?;
    let end = count
        .checked_add(at + 1)
        .filter(|end| *end < args.len())
        .ok_or(CommandError::SYNTAX)?;
    Ok((count, end))
}

/// Parses a trailing `[COUNT count]` at argument `at`. Returns `default` if it is absent.
pub(super) fn pop_count(args: Args<'_>, at: usize, default: usize) -> Result<usize, CommandError> {
    let words = args.len().saturating_sub(at);
    if words == 0 {
        return Ok(default);
    }
    if words == 1 || !args.is(at, "count") {
        return Err(CommandError::SYNTAX);
    }
    // An invalid count is reported before any trailing arguments.
    let invalid = CommandError::new("ERR count should be greater than 0");
    let count = args.integer(at + 1).ok().filter(|count| *count > 0);
    let count = usize::try_from(count.ok_or(invalid)?).unwrap_or(usize::MAX);
    match words {
        2 => Ok(count),
        _ => Err(CommandError::SYNTAX),
    }
}
