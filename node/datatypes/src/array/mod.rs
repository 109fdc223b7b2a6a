//! Commands for sparse arrays of strings.

mod access;
mod aggregate;
mod entries;
mod insert;
mod pattern;
mod search;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use almandine_catalog::{Args, CommandError};
use almandine_protocol::{Reply, number};
use almandine_storage::types::array::MAX_INDEX;

pub use self::entries::COMMANDS;
use crate::{Call, CommandResult};

const BAD_INDEX: CommandError = CommandError::new("ERR invalid array index");
const BAD_LIMIT: CommandError = CommandError::new("ERR LIMIT must be positive");

/// Parses argument `i` as an array index.
fn index(args: Args<'_>, i: usize) -> Result<u64, CommandError> {
    let index = args.get(i).and_then(number::parse_u64);
    index.filter(|index| *index <= MAX_INDEX).ok_or(BAD_INDEX)
}

/// An inclusive range of indexes. If the client gives the higher bound first, it is traversed backwards.
struct IndexRange {
    indexes: RangeInclusive<u64>,
    is_backwards: bool,
}

impl IndexRange {
    fn new(from: u64, to: u64) -> Self {
        IndexRange {
            indexes: from.min(to)..=from.max(to),
            is_backwards: from > to,
        }
    }

    /// Parses arguments `i` and `i + 1`.
    fn parse(args: Args<'_>, i: usize) -> Result<Self, CommandError> {
        Ok(IndexRange::new(index(args, i)?, index(args, i + 1)?))
    }

    /// Visits elements in the range's direction until `visit` returns `false`.
    fn visit_while<'t>(
        &self,
        mut elements: impl DoubleEndedIterator<Item = (u64, &'t [u8])>,
        mut visit: impl FnMut(u64, &'t [u8]) -> bool,
    ) {
        let mut next = || match self.is_backwards {
            true => elements.next_back(),
            false => elements.next(),
        };
        while let Some((index, text)) = next() {
            if !visit(index, text) {
                return;
            }
        }
    }
}

/// Parses argument `i` as a positive LIMIT.
fn limit(args: Args<'_>, i: usize) -> Result<usize, CommandError> {
    let limit = usize::try_from(args.integer(i)?).unwrap_or(0);
    if limit == 0 {
        Err(BAD_LIMIT)
    } else {
        Ok(limit)
    }
}

/// Writes an index or length, as a big number if it exceeds `i64::MAX`.
fn write_index(reply: &mut Reply<'_>, index: u64) {
    match i64::try_from(index) {
        Ok(index) => reply.integer(index),
        Err(_) => reply.big_number(index.to_string().as_bytes()),
    }
}
