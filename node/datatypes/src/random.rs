//! Count parsing, sampling and the reply size limit for SRANDMEMBER and similar commands. PHPREFIXES uses the same
//! limit.

use std::collections::HashSet;

use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;
use almandine_storage::Rng;
use almandine_storage::primitives::work::{Budget, ELEMENT};

use crate::work::check_overflow;

/// The number of random elements requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    /// Sampling without replacement.
    Distinct(usize),
    /// Sampling with replacement.
    Repeated(usize),
}

/// Maximum reply size. With a negative count, even a small collection could produce an unbounded reply.
const REPLY_MAX_BYTES: usize = 1 << 30;
/// Encoded size of an empty bulk string.
const ELEMENT_MIN_BYTES: usize = 6;

const REPLY_TOO_LONG: CommandError =
    CommandError::new("ERR value is out of range, the reply would exceed 1 GiB");

impl Count {
    /// Parses argument `i`. A negative count allows repeats.
    pub(crate) fn parse(args: Args<'_>, i: usize) -> Result<Self, CommandError> {
        let count = args.integer(i)?;
        if count == i64::MIN {
            return Err(CommandError::NOT_NEGATABLE);
        }
        let size = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        Ok(if count < 0 {
            Count::Repeated(size)
        } else {
            Count::Distinct(size)
        })
    }

    /// Returns the absolute count.
    pub(crate) fn size(self) -> usize {
        match self {
            Count::Distinct(size) | Count::Repeated(size) => size,
        }
    }
}

/// Returns `count` distinct numbers below `length` in random order, using Floyd's algorithm. Requires `count <=
/// length`.
pub(crate) fn distinct_ranks(length: usize, count: usize, rng: &mut Rng) -> Vec<usize> {
    let mut chosen = HashSet::with_capacity(count);
    let mut ranks = Vec::with_capacity(count);
    for last in length - count..length {
        let rank = rng.below(last + 1);
        let rank = if chosen.insert(rank) { rank } else { last };
        chosen.insert(rank);
        ranks.push(rank);
    }
    for i in (1..ranks.len()).rev() {
        ranks.swap(i, rng.below(i + 1));
    }
    ranks
}

/// Calls `draw` `count` times for a collection of `population` elements, within the limits on work and reply size.
pub(crate) fn repeat<'r>(
    reply: &mut Reply<'r>,
    count: usize,
    population: usize,
    mut draw: impl FnMut(&mut Reply<'r>),
) -> Result<(), CommandError> {
    let start = reply.position();
    if count > REPLY_MAX_BYTES / ELEMENT_MIN_BYTES {
        return Err(REPLY_TOO_LONG);
    }
    let (mut budget, mut longest) = (Budget::default(), 0);
    budget.earn(ELEMENT * population);
    budget.spend(2 * ELEMENT * count)?;
    for drawn in 0..count {
        let before = reply.position();
        draw(reply);
        let bytes = reply.position() - before;
        // As many draws as there are elements stand for the collection itself.
        if drawn < population || bytes > longest {
            budget.earn(bytes);
            longest = longest.max(bytes);
        }
        budget.spend(bytes)?;
        check_length(reply, start)?;
    }
    Ok(())
}

/// Fails if the reply written since `start` exceeds the size limit, or that of the client.
pub(crate) fn check_length(reply: &Reply<'_>, start: usize) -> Result<(), CommandError> {
    check_overflow(reply)?;
    match reply.position() - start > REPLY_MAX_BYTES {
        true => Err(REPLY_TOO_LONG),
        false => Ok(()),
    }
}
