//! HCOLLECT and ZCOLLECT, which remove expired elements at once.

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{Flags, KeyFlags, KeySpec};
use almandine_storage::{Kind, WrongType};

use crate::commands::{Command, CommandResult, NodeCall};

pub(crate) const COMMAND: Command = Command {
    arity: -2,
    flags: Flags::WRITE,
    keys: &[KeySpec::keys(
        1,
        -1,
        KeyFlags::RW
            .union(KeyFlags::UPDATE)
            .union(KeyFlags::INCOMPLETE),
    )],
    key_parser: Some(KeyParser::Zcollect),
    since: "1.0.0",
    complexity: "O(N) where N is the number of expired elements",
    args: "key:key...",
    ..Command::DEFAULTS
};

/// `*` stands for all keys of the database, whatever their type.
pub(crate) fn run(call: &mut NodeCall<'_>, kind: Kind) -> CommandResult {
    let db = &mut call.dbs[call.db];
    for key in call.args.from(1) {
        // A writing command's lookup removes the expired elements.
        if key == b"*" {
            db.expire_all_fields();
        } else if db.get(key).is_some_and(|value| value.kind() != kind) {
            return Err(WrongType.into());
        }
    }
    call.reply.ok();
    Ok(())
}
