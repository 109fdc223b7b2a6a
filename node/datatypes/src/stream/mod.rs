//! Stream commands.

pub mod add;
pub mod claim;
pub mod delete;
pub mod entries;
pub mod group;
pub mod ids;
pub mod info;
pub mod pending;
pub mod propagation;
pub mod range;
#[cfg(test)]
mod tests;
pub mod trim;

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, CommandError, Group};
use almandine_protocol::before_nul;
use almandine_resources::moment;
use almandine_storage::{Db, Stream};

use crate::{Call, Changes, Command};

const FAMILY: Command = Command {
    acl: Acl::STREAM,
    group: Group::Stream,
    ..Command::DEFAULTS
};

/// Returns the Unix time in milliseconds to record as a consumer's seen time. As in Redis, replicas use their own
/// clock.
pub fn seen_ms(call: &Call<'_>) -> i64 {
    match call.now_ms {
        0 => moment::now_ms(),
        now_ms => now_ms,
    }
}

/// Records a change that does not affect the entries. As in Redis, it does not invalidate WATCH.
pub fn metadata_changed(changes: &mut Changes, db: usize, key: &[u8], event: &'static str) {
    changes.notify(db, key, Class::STREAM, event);
    changes.dirty += 1;
}

/// Looks up the stream for writing, provided that it has the given group.
fn stream_with_group<'a>(
    keys: &'a mut Db,
    key: &[u8],
    group: &[u8],
) -> Result<Option<&'a mut Stream>, CommandError> {
    let stream = keys.get_mut::<Stream>(key)?;
    Ok(stream.filter(|stream| stream.group(group).is_some()))
}

/// Builds `NOGROUP No such key 'k' or consumer group 'g'`, followed by `rest`.
pub fn no_such_key_or_group(key: &[u8], group: &[u8], rest: &str) -> CommandError {
    let both = quoted(key, b"' or consumer group '", group);
    CommandError::quoting("NOGROUP No such key '", &both, &format!("'{rest}"))
}

/// `NOGROUP No such consumer group 'g' for key name 'k'`.
fn no_such_group(key: &[u8], group: &[u8]) -> CommandError {
    let both = quoted(group, b"' for key name '", key);
    CommandError::quoting("NOGROUP No such consumer group '", &both, "'")
}

/// Joins two names, truncating each at its first NUL byte as Redis does.
fn quoted(first: &[u8], between: &[u8], second: &[u8]) -> Vec<u8> {
    [before_nul(first), between, before_nul(second)].concat()
}
