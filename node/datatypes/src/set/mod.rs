//! Set commands.

mod algebra;
mod members;
mod random;
#[cfg(test)]
mod tests;
pub mod ttl;

use almandine_catalog::{Acl, ArgNote, Flags, Group, KeyFlags, KeySpec};

use crate::{Command, Run};
use algebra::{
    sdiff, sdiffcard, sdiffstore, sinter, sintercard, sinterstore, sunion, sunioncard, sunionstore,
};
use members::{sadd, scard, sismember, smembers, smismember, smove, srem, sscan};
use random::{spop, srandmember};

const FAMILY: Command = Command {
    acl: Acl::SET,
    group: Group::Set,
    since: "1.0.0",
    ..Command::DEFAULTS
};

const STORE: Command = Command {
    arity: -3,
    flags: Flags::DENYOOM.union(Flags::WRITE),
    keys: &[
        KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE)),
        KeySpec::keys(2, -1, KeyFlags::RO_ACCESS),
    ],
    args: "destination:key key:key...",
    ..FAMILY
};

const COMBINE: Command = Command {
    arity: -2,
    flags: Flags::READONLY,
    keys: &[KeySpec::keys(1, -1, KeyFlags::RO_ACCESS)],
    args: "key:key...",
    tips: &["nondeterministic_output_order"],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "sadd",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::INSERT))],
        summary: "Adds members to a set, creating the set if needed.",
        complexity: "O(1) for each member",
        args: "key:key member...",
        run: Run::Keyspace(sadd),
        ..FAMILY
    },
    Command {
        name: "scard",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        summary: "Counts the members of a set.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(scard),
        ..FAMILY
    },
    Command {
        name: "sdiff",
        summary: "Returns the difference between the first set and the remaining sets.",
        complexity: "O(N) where N is the number of members of all sets",
        run: Run::Keyspace(sdiff),
        ..COMBINE
    },
    Command {
        name: "sdiffcard",
        arity: -3,
        flags: Flags::MOVABLEKEYS.union(Flags::READONLY),
        keys: &[KeySpec::counted(1, KeyFlags::RO_ACCESS)],
        since: "8.10.0",
        summary: "Returns the size of the difference between the first set and the remaining sets.",
        complexity: "O(N) where N is the number of members of all sets",
        args: "numkeys:integer key:key... [LIMIT limit:integer]",
        run: Run::Keyspace(sdiffcard),
        ..FAMILY
    },
    Command {
        name: "sdiffstore",
        summary: "Stores the difference between the first set and the remaining sets.",
        complexity: "O(N) where N is the number of members of all sets",
        run: Run::Keyspace(sdiffstore),
        ..STORE
    },
    Command {
        name: "sinter",
        summary: "Returns the intersection of the given sets.",
        complexity: "O(N*M) at worst, for M sets of which the smallest has N members",
        run: Run::Keyspace(sinter),
        ..COMBINE
    },
    Command {
        name: "sintercard",
        arity: -3,
        flags: Flags::MOVABLEKEYS.union(Flags::READONLY),
        keys: &[KeySpec::counted(1, KeyFlags::RO_ACCESS)],
        since: "7.0.0",
        summary: "Returns the size of the intersection of the given sets.",
        complexity: "O(N*M) at worst, for M sets of which the smallest has N members",
        args: "numkeys:integer key:key... [LIMIT limit:integer]",
        run: Run::Keyspace(sintercard),
        ..FAMILY
    },
    Command {
        name: "sinterstore",
        summary: "Stores the intersection of the given sets.",
        complexity: "O(N*M) at worst, for M sets of which the smallest has N members",
        run: Run::Keyspace(sinterstore),
        ..STORE
    },
    Command {
        name: "sismember",
        arity: -3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        summary: "Returns whether a set contains a member.",
        complexity: "O(1)",
        args: "key:key member [XX]",
        run: Run::Keyspace(sismember),
        ..FAMILY
    },
    Command {
        name: "smembers",
        arity: 2,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        summary: "Returns all members of a set.",
        complexity: "O(N) where N is the size of the set",
        args: "key:key",
        tips: &["nondeterministic_output_order"],
        run: Run::Keyspace(smembers),
        ..FAMILY
    },
    Command {
        name: "smismember",
        arity: -3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "6.2.0",
        summary: "Returns whether a set contains each of the given members.",
        complexity: "O(N) where N is the number of members checked",
        args: "key:key member...",
        run: Run::Keyspace(smismember),
        ..FAMILY
    },
    Command {
        name: "smove",
        arity: 4,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
            KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
        ],
        summary: "Atomically transfers a member between two sets.",
        complexity: "O(1)",
        args: "source:key destination:key member",
        run: Run::Keyspace(smove),
        ..FAMILY
    },
    Command {
        name: "spop",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE)],
        summary: "Removes and returns random members of a set.",
        complexity: "O(N) where N is the number of members removed",
        args: "key:key [count:integer]",
        tips: &["nondeterministic_output"],
        notes: &[ArgNote::on("count").since("3.2.0")],
        run: Run::Keyspace(spop),
        ..FAMILY
    },
    Command {
        name: "srandmember",
        arity: -2,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        summary: "Returns random members of a set.",
        complexity: "O(N) where N is the number of members returned",
        args: "key:key [count:integer]",
        tips: &["nondeterministic_output"],
        notes: &[ArgNote::on("count").since("2.6.0")],
        run: Run::Keyspace(srandmember),
        ..FAMILY
    },
    Command {
        name: "srem",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        summary: "Removes members from a set, and deletes the key if none remain.",
        complexity: "O(N) where N is the number of members to remove",
        args: "key:key member...",
        run: Run::Keyspace(srem),
        ..FAMILY
    },
    Command {
        name: "sscan",
        arity: -3,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.8.0",
        summary: "Reads a set in batches, using a cursor.",
        complexity: "O(1) for each call, O(N) for a full iteration over N members",
        args: "key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(sscan),
        ..FAMILY
    },
    Command {
        name: "sunion",
        summary: "Returns the union of the given sets.",
        complexity: "O(N) where N is the number of members of all sets",
        run: Run::Keyspace(sunion),
        ..COMBINE
    },
    Command {
        name: "sunioncard",
        arity: -3,
        flags: Flags::MOVABLEKEYS.union(Flags::READONLY),
        keys: &[KeySpec::counted(1, KeyFlags::RO_ACCESS)],
        since: "8.10.0",
        summary: "Returns the size of the union of the given sets.",
        complexity: "O(N) where N is the number of members of all sets",
        args: "numkeys:integer key:key... [APPROX] [LIMIT limit:integer]",
        run: Run::Keyspace(sunioncard),
        ..FAMILY
    },
    Command {
        name: "sunionstore",
        summary: "Stores the union of the given sets.",
        complexity: "O(N) where N is the number of members of all sets",
        run: Run::Keyspace(sunionstore),
        ..STORE
    },
];
