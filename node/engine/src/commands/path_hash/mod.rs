//! Path hash commands from Valkey 9.2. A path hash maps each of its paths to a hash of fields.
//!
//! ```text
//!   write.rs     PHSET, PHMSET, PHDEL, PHPATHDEL
//!   read.rs      lookups by path
//!   prefixes.rs  PHPREFIXES
//!   scan.rs      PHSCAN, PHPATHSCAN
//! ```

mod entries;
mod prefixes;
mod read;
mod scan;
#[cfg(test)]
mod tests;
mod write;

use std::ops::Range;

use almandine_catalog::{Args, Fault};

pub use self::entries::COMMANDS;
use super::{Call, Outcome};

/// Parses argument `i` as an integer of at least `min`.
fn number(args: Args<'_>, i: usize, least: usize) -> Result<usize, Fault> {
    if i >= args.len() {
        return Err(Fault::SYNTAX);
    }
    let number = usize::try_from(args.integer(i)?).ok();
    let number = number.filter(|number| *number >= least);
    number.ok_or(Fault::NOT_POSITIVE)
}

/// Parses `FIELDS n` at argument `i` and returns the range of the next `n * width` arguments.
fn listed(args: Args<'_>, i: usize, width: usize) -> Result<Range<usize>, Fault> {
    if !args.is(i, "fields") {
        return Err(Fault::SYNTAX);
    }
    let (count, first) = (number(args, i + 1, 1)?, i + 2);
    let end = count.checked_mul(width).and_then(|n| n.checked_add(first));
    match end {
        Some(end) if end <= args.len() => Ok(first..end),
        _ => Err(Fault::SYNTAX),
    }
}

/// Paths, each with the argument range of its fields.
type Groups<'a> = Vec<(&'a [u8], Range<usize>)>;

/// Parses repeated `path FIELDS n ...` groups, starting at argument 2.
fn groups(args: Args<'_>, width: usize) -> Result<Groups<'_>, Fault> {
    let (mut groups, mut i) = (Vec::new(), 2);
    while i < args.len() {
        let places = listed(args, i + 1, width)?;
        let path = args.at(i);
        i = places.end;
        groups.push((path, places));
    }
    Ok(groups)
}
