//! Commands for filters and sketches. As in Redis, they raise no keyspace events, and many errors lack the ERR prefix.

pub mod bloom;
pub mod count_min;
pub mod cuckoo;
mod filter;
pub mod t_digest;
pub mod top_k;

use std::cell::Cell;
use std::ops::RangeInclusive;

use almandine_catalog::{Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_protocol::{Reply, number};
use almandine_storage::Value;
use almandine_storage::types::probabilistic::{Grid, Refusal};

use crate::{Call, Command, Memory};

const READ_KEY: KeyFlags = KeyFlags::RO_ACCESS;
const WRITTEN_KEY: KeySpec = KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE);
const MERGED_KEYS: &[KeySpec] = &[WRITTEN_KEY, KeySpec::counted(2, READ_KEY)];

/// Defaults for the entries of read-only commands.
const READER: Command = Command {
    flags: Flags::MODULE.union(Flags::READONLY),
    keys: &[KeySpec::key(1, READ_KEY)],
    group: Group::Module,
    since: "8.0.0",
    ..Command::DEFAULTS
};

/// Defaults for the entries of commands that write.
const WRITER: Command = Command {
    flags: Flags::MODULE.union(Flags::WRITE).union(Flags::DENYOOM),
    keys: &[WRITTEN_KEY],
    ..READER
};

/// Like any other write, a command that has been admitted may exceed `maxmemory` a little.
const OVERSHOOT_BYTES: usize = 64 << 10;
/// `maxmemory` divided by this may be allocated ahead of eviction.
const EVICTION_CREDIT_DIVISOR: usize = 4;

/// The memory that a command may allocate. Admission judges a request by its length, but these requests can allocate
/// gigabytes with a few bytes.
struct Budget<'a> {
    memory: Memory<'a>,
    /// The highest memory usage after an allocation, or `None` if nothing is limited.
    used_max: Option<usize>,
    /// The largest value that fits once all other keys are evicted.
    value_max: usize,
}

impl<'a> Budget<'a> {
    fn of(call: &Call<'a>) -> Self {
        let limit = call.params.maxmemory.max(call.memory.inherited_limit) as usize;
        let credit = if call.params.allows_eviction() || call.params.has_tier() {
            limit / EVICTION_CREDIT_DIVISOR
        } else {
            0
        };
        Budget {
            memory: call.memory,
            used_max: (limit > 0 && !call.origin.is_replay())
                .then_some(limit.saturating_add(credit)),
            value_max: limit.saturating_sub(call.memory.at_startup),
        }
    }

    /// Returns the allocation check for a value that has `size` bytes already.
    fn quota(self, size: usize) -> impl Fn(usize) -> bool + use<'a> {
        let allocated = Cell::new(0);
        move |bytes| {
            allocated.set(allocated.get() + bytes);
            let Some(used_max) = self.used_max.filter(|_| allocated.get() > OVERSHOOT_BYTES) else {
                return true;
            };
            size + allocated.get() <= self.value_max && self.memory.heap.used() + bytes <= used_max
        }
    }
}

/// Returns the allocation check for a new value.
fn quota<'a>(call: &Call<'a>) -> impl Fn(usize) -> bool + use<'a> {
    Budget::of(call).quota(0)
}

fn refused(refusal: Refusal) -> CommandError {
    CommandError::new(match refusal {
        Refusal::Full => "ERR non scaling filter is full",
        Refusal::TooLarge => "ERR the value would exceed the size limit of its type",
        Refusal::OutOfMemory => "OOM not enough free memory for a value of this size",
        Refusal::Malformed => "ERR received bad data",
    })
}

/// Returns the work of hashing every `step`th argument after the key into a sketch.
fn hashing_steps(grid: Grid, args: Args<'_>, step: usize) -> usize {
    args.from(2)
        .step_by(step)
        .map(|item| grid.lookup_steps(item))
        .sum()
}

/// Records a change to the command's first key.
fn changed(call: &mut Call<'_>) {
    call.changes.dirty += 1;
    call.changes.touch(call.db, call.args.at(1));
}

/// Stores a new value under the command's first key.
fn create(call: &mut Call<'_>, value: Value) {
    call.keys.insert(call.args.at(1), value, None);
    changed(call);
}

/// Parses argument `i`, which may be missing, as an integer.
fn integer(args: Args<'_>, i: usize, error: &'static str) -> Result<i64, CommandError> {
    integer_in(args, i, i64::MIN..=i64::MAX, error)
}

/// Parses argument `i`, which may be missing, as an integer in `range`.
fn integer_in<T: TryFrom<i64> + PartialOrd>(
    args: Args<'_>,
    i: usize,
    range: RangeInclusive<T>,
    error: &'static str,
) -> Result<T, CommandError> {
    let number = args
        .get(i)
        .and_then(number::parse_i64)
        .and_then(|number| T::try_from(number).ok());
    number
        .filter(|number| range.contains(number))
        .ok_or(CommandError::new(error))
}

/// Parses argument `i`, which may be missing, as a number other than NaN.
fn double(args: Args<'_>, i: usize, error: &'static str) -> Result<f64, CommandError> {
    let number = args.get(i).and_then(number::parse_double);
    number
        .filter(|number| !number.is_nan())
        .ok_or(CommandError::new(error))
}

/// Parses argument `i`, which may be missing, as a number strictly between 0 and 1.
fn probability(args: Args<'_>, i: usize, error: &'static str) -> Result<f64, CommandError> {
    let number = double(args, i, error)?;
    (number > 0.0 && number < 1.0)
        .then_some(number)
        .ok_or(CommandError::new(error))
}

fn reply_count(reply: &mut Reply<'_>, count: u64) {
    reply.integer(count.try_into().unwrap_or(i64::MAX));
}

/// Writes the pairs of an INFO reply, after the caller has started the map.
fn reply_fields(reply: &mut Reply<'_>, fields: &[(&str, u64)]) {
    for (name, count) in fields {
        reply.simple(name);
        reply_count(reply, *count);
    }
}
