//! Path hash commands from Valkey 9.2. A path hash maps each of its paths to a hash of fields.

mod entries;
mod prefixes;
mod read;
mod scan;
#[cfg(test)]
mod tests;
mod write;

use std::ops::Range;

use almandine_catalog::{Args, CommandError};

pub use self::entries::COMMANDS;
use crate::{Call, CommandResult};

/// Parses argument `i` as an integer of at least `min`.
fn number(args: Args<'_>, i: usize, min: usize) -> Result<usize, CommandError> {
    if i >= args.len() {
        return Err(CommandError::SYNTAX);
    }
    let number = usize::try_from(args.integer(i)?).ok();
    let number = number.filter(|number| *number >= min);
    number.ok_or(CommandError::NOT_POSITIVE)
}

/// Parses `FIELDS n` at argument `i` and returns the range of the next `n * width` arguments. `width` is 1 for field
/// names and 2 for field-value pairs.
fn parse_fields(args: Args<'_>, i: usize, width: usize) -> Result<Range<usize>, CommandError> {
    if !args.is(i, "fields") {
        return Err(CommandError::SYNTAX);
    }
    let (count, first) = (number(args, i + 1, 1)?, i + 2);
    let end = count.checked_mul(width).and_then(|n| n.checked_add(first));
    match end {
        Some(end) if end <= args.len() => Ok(first..end),
        _ => Err(CommandError::SYNTAX),
    }
}

/// Paths, each with the argument range of its fields.
type Groups<'a> = Vec<(&'a [u8], Range<usize>)>;

/// Parses repeated `path FIELDS n ...` groups, starting at argument 2.
fn groups(args: Args<'_>, width: usize) -> Result<Groups<'_>, CommandError> {
    let (mut groups, mut i) = (Vec::new(), 2);
    while i < args.len() {
        let arg_range = parse_fields(args, i + 1, width)?;
        let path = args.at(i);
        i = arg_range.end;
        groups.push((path, arg_range));
    }
    Ok(groups)
}
