//! Garnet's commands for the TTLs of sorted set members.

use almandine_catalog::{Flags, KeyFlags, KeySpec};

use super::FAMILY;
use crate::Command;
use crate::field_ttl::ElementKind::SortedMembers;
use crate::field_ttl::entries::member_ttl_commands;

const WRITE: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    since: "1.0.0",
    complexity: "O(N) where N is the number of members given",
    ..FAMILY
};

const EXPIRE: Command = Command {
    arity: -6,
    flags: WRITE.flags.union(Flags::DENYOOM),
    ..WRITE
};

pub static COMMANDS: &[Command] =
    member_ttl_commands!("z", "sorted set", SortedMembers, WRITE, EXPIRE);
