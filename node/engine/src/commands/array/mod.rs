//! Commands for sparse arrays of strings.
//!
//! ```text
//!   access.rs     access by index: ARSET, ARGET, ARSCAN, ARDEL, ...
//!   insert.rs     sequential insertion: ARINSERT, ARRING, ...
//!   aggregate.rs  AROP
//!   search.rs     ARGREP
//!   pattern.rs    regular expressions for ARGREP
//! ```

mod entries;
mod insert;
mod pattern;
mod places;
mod search;
#[cfg(test)]
mod tests;
mod totals;

use std::ops::RangeInclusive;

use almandine_catalog::{Args, Fault};
use almandine_protocol::{Reply, number};
use almandine_storage::array::LAST;

pub use self::entries::COMMANDS;
use super::{Call, Outcome};

const BAD_PLACE: Fault = Fault::new("ERR invalid array index");
const BAD_LIMIT: Fault = Fault::new("ERR LIMIT must be positive");

/// Parses argument `i` as an array index.
fn place(args: Args<'_>, i: usize) -> Result<u64, Fault> {
    let place = args.get(i).and_then(number::parse_u64);
    place.filter(|place| *place <= LAST).ok_or(BAD_PLACE)
}

/// An inclusive range of indexes. If the client gives the higher bound first, it is traversed backwards.
struct IndexRange {
    places: RangeInclusive<u64>,
    is_backwards: bool,
}

impl IndexRange {
    fn new(from: u64, to: u64) -> Self {
        IndexRange {
            places: from.min(to)..=from.max(to),
            is_backwards: from > to,
        }
    }

    /// Parses arguments `i` and `i + 1`.
    fn parse(args: Args<'_>, i: usize) -> Result<Self, Fault> {
        Ok(IndexRange::new(place(args, i)?, place(args, i + 1)?))
    }

    /// Visits elements in the range's direction until `visit` returns `false`.
    fn each<'t>(
        &self,
        mut elements: impl DoubleEndedIterator<Item = (u64, &'t [u8])>,
        mut visit: impl FnMut(u64, &'t [u8]) -> bool,
    ) {
        let mut next = || match self.is_backwards {
            true => elements.next_back(),
            false => elements.next(),
        };
        while let Some((place, text)) = next() {
            if !visit(place, text) {
                return;
            }
        }
    }
}

/// Parses argument `i` as a positive LIMIT.
fn limit(args: Args<'_>, i: usize) -> Result<usize, Fault> {
    let limit = usize::try_from(args.integer(i)?).unwrap_or(0);
    if limit == 0 {
        Err(BAD_LIMIT)
    } else {
        Ok(limit)
    }
}

/// Writes an index or length, as a big number if it exceeds `i64::MAX`.
fn write_place(reply: &mut Reply<'_>, place: u64) {
    match i64::try_from(place) {
        Ok(place) => reply.integer(place),
        Err(_) => reply.big_number(place.to_string().as_bytes()),
    }
}
