//! JSON commands, compatible with RedisJSON.

mod array;
mod editor;
mod entries;
mod migrations;
mod output;
mod printer;
mod read;
mod scalar;
#[cfg(test)]
mod tests;
mod typed;
mod write;

use almandine_catalog::events::Class;
use almandine_catalog::{CommandError, Flags};
use almandine_storage::types::json::{Dialect, Edit, Evaluator, Match, Path};
use almandine_storage::{Db, Json};

pub use self::entries::COMMANDS;
use crate::{Call, CommandResult, work};

const NO_KEY: CommandError =
    CommandError::new("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: CommandError = CommandError::new("ERR Path does not exist");
const NOT_JSON: CommandError = CommandError::new("Existing key has wrong Redis type");

/// The temporary memory for a value that a read or a write selects.
const MATCH_BYTES: usize = 48;
const EDIT_BYTES: usize = 160;

/// The changes that a command intends to make.
type Plan<'a> = Vec<(Match<'a>, Edit)>;

fn document<'a>(db: &'a mut Db, key: &[u8]) -> Result<Option<&'a Json>, CommandError> {
    db.get_as::<Json>(key).map_err(|_| NOT_JSON)
}

fn document_mut<'a>(db: &'a mut Db, key: &[u8]) -> Result<Option<&'a mut Json>, CommandError> {
    db.get_mut::<Json>(key).map_err(|_| NOT_JSON)
}

fn dialect(call: &Call<'_>) -> Dialect {
    if call.origin.is_replay() {
        Dialect::Journal
    } else {
        Dialect::Client
    }
}

fn evaluator(call: &Call<'_>) -> Evaluator {
    let mut evaluator = Evaluator::new(dialect(call), work::budget(call));
    if call.params.maxmemory > 0 {
        let bytes = if call.command.flags.contains(Flags::WRITE) {
            EDIT_BYTES
        } else {
            MATCH_BYTES
        };
        evaluator.limit_matches(call.params.maxmemory as usize / bytes);
    }
    if let Some(bytes) = call.intermediate_bytes_max() {
        evaluator.limit_memory(bytes);
    }
    evaluator
}

/// Parses argument `i` as a path. The default is the legacy root.
fn path(call: &Call<'_>, i: usize) -> Result<Path, CommandError> {
    Ok(Path::parse(
        call.args.get(i).unwrap_or(b"."),
        dialect(call),
    )?)
}

/// Records a change to `key`. The event is named after the command.
fn modified(call: &mut Call<'_>, key: &[u8]) {
    call.changes
        .modified(call.db, key, Class::MODULE, call.command.name);
}
