//! Time series commands that name their keys. The engine has the entries of those that can create a key or block.

mod creation;
mod entries;
mod info;
mod join;
mod links;
mod options;
mod query;
mod range_options;
mod read;
mod write;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::{Reply, Version, number};
use almandine_storage::types::time_series::{Labels, Sample, format_value};
use almandine_storage::{TimeSeries, WrongType};

pub use self::entries::COMMANDS;
pub use self::links::{open_bucket, rename_links};
pub use self::query::Rows;
pub use self::range_options::RangeOptions;
pub use self::read::{ReadOptions, write_from};
pub use self::write::{add, create, decrement, increment};
use crate::Call;

const NO_KEY: CommandError = CommandError::new("ERR TSDB: the key does not exist");
/// Unlike the other types, Redis's module puts ERR first.
const WRONG_TYPE: CommandError =
    CommandError::new("ERR WRONGTYPE Operation against a key holding the wrong kind of value");
const INVALID_TIME: CommandError = CommandError::new("ERR TSDB: invalid timestamp");

/// Returns the series that a lookup must have found.
fn existing<T>(lookup: Result<Option<T>, WrongType>) -> Result<T, CommandError> {
    lookup.map_err(|_| WRONG_TYPE)?.ok_or(NO_KEY)
}

fn series_mut<'c>(call: &'c mut Call<'_>, key: &[u8]) -> Result<&'c mut TimeSeries, CommandError> {
    existing(call.keys.get_mut(key))
}

fn modified(call: &mut Call<'_>, key: &[u8], event: &'static str) {
    call.changes.modified(call.db, key, Class::MODULE, event);
}

/// Parses a time or duration.
fn parse_time(text: &[u8]) -> Option<u64> {
    number::parse_i64(text)?.try_into().ok()
}

/// Writes a value. `scratch` saves an allocation for each.
fn write_value(reply: &mut Reply<'_>, value: f64, scratch: &mut Vec<u8>) {
    if reply.version() == Version::Resp3 {
        return reply.double(value);
    }
    scratch.clear();
    format_value(value, scratch);
    reply.simple(scratch);
}

/// Writes a time and a value, or an empty array.
pub fn write_sample(reply: &mut Reply<'_>, sample: Option<Sample>) {
    let Some(sample) = sample else {
        return reply.array(0);
    };
    reply.array(2);
    reply.integer(sample.time.cast_signed());
    write_value(reply, sample.value, &mut Vec::new());
}

/// Writes a map, or an array of pairs in RESP2.
pub fn write_labels(reply: &mut Reply<'_>, labels: &Labels) {
    let is_map = reply.version() == Version::Resp3;
    if is_map {
        reply.map(labels.iter().len());
    } else {
        reply.array(labels.iter().len());
    }
    for (name, value) in labels.iter() {
        if !is_map {
            reply.array(2);
        }
        reply.bulk(name);
        reply.bulk(value);
    }
}
