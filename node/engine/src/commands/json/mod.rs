//! JSON commands, compatible with RedisJSON.

mod array;
mod entries;
mod output;
mod read;
mod scalar;
#[cfg(test)]
mod tests;
mod typed;
mod write;

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_storage::json::{Budget, Edit, Edits, Match, Path};
use almandine_storage::{Db, Json};

pub use self::entries::COMMANDS;
use super::{Call, CommandResult};

const NO_KEY: CommandError =
    CommandError::new("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: CommandError = CommandError::new("ERR Path does not exist");
const NOT_JSON: CommandError = CommandError::new("Existing key has wrong Redis type");

/// The changes that a command intends to make.
type Plan<'a> = Vec<(Match<'a>, Edit)>;

fn document<'a>(db: &'a mut Db, key: &[u8]) -> Result<Option<&'a Json>, CommandError> {
    db.json(key).map_err(|_| NOT_JSON)
}

fn document_mut<'a>(db: &'a mut Db, key: &[u8]) -> Result<Option<&'a mut Json>, CommandError> {
    db.json_mut(key).map_err(|_| NOT_JSON)
}

/// Parses argument `i` as a path. The default is the legacy root.
fn path(args: Args<'_>, i: usize) -> Result<Path, CommandError> {
    Ok(Path::parse(args.get(i).unwrap_or(b"."))?)
}

/// Makes all the changes that `plan` returns, or none. Returns their number.
fn edit(
    document: &mut Json,
    budget: &mut Budget,
    plan: impl for<'a> FnOnce(&'a Json, &mut Budget) -> Result<Plan<'a>, CommandError>,
) -> Result<usize, CommandError> {
    let plan = plan(document, budget)?;
    Ok(Edits::new(document, plan, budget)?.apply(document))
}

/// Records a change to `key`. The event is named after the command.
fn modified(call: &mut Call<'_>, key: &[u8]) {
    call.changes
        .modified(call.db, key, Class::MODULE, call.command.name);
}
