//! HCOLLECT and ZCOLLECT, which remove expired elements at once.

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::{Kind, WrongType};

use crate::commands::{Command, CommandResult, NodeCall, Run};

const COMMAND: Command = Command {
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
fn run(call: &mut NodeCall<'_>, kind: Kind) -> CommandResult {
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

pub(super) const HCOLLECT: Command = Command {
    name: "hcollect",
    acl: Acl::HASH,
    group: Group::Hash,
    summary: "Removes the expired fields of hashes.",
    run: Run::Node(|call| run(call, Kind::Hash)),
    ..COMMAND
};

pub(super) const ZCOLLECT: Command = Command {
    name: "zcollect",
    acl: Acl::SORTEDSET,
    group: Group::SortedSet,
    summary: "Removes the expired members of sorted sets.",
    run: Run::Node(|call| run(call, Kind::Zset)),
    ..COMMAND
};
