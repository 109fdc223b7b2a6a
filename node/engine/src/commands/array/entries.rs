//! Command table entries for arrays.

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};

use super::{insert, places, search, totals};
use crate::commands::{Command, Run};

/// Defaults for all array entries.
const ARRAY: Command = Command {
    acl: Acl::ARRAY,
    group: Group::Array,
    since: "8.8.0",
    ..Command::PLAIN
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "arcount",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Counts the elements of an array.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Shard(places::arcount),
        ..ARRAY
    },
    Command {
        name: "ardel",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        summary: "Deletes the elements at some places of an array.",
        complexity: "O(N) where N is the number of places",
        args: "key:key index:integer...",
        run: Run::Shard(places::ardel),
        ..ARRAY
    },
    Command {
        name: "ardelrange",
        arity: -4,
        flags: Flags::WRITE,
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        summary: "Deletes the elements in ranges of places of an array.",
        complexity: "O(N) where N is the number of elements deleted",
        args: "key:key range=(start:integer end:integer)...",
        run: Run::Shard(places::ardelrange),
        ..ARRAY
    },
    Command {
        name: "arget",
        arity: 3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Returns the element at a place of an array.",
        complexity: "O(1)",
        args: "key:key index:integer",
        run: Run::Shard(places::arget),
        ..ARRAY
    },
    Command {
        name: "argetrange",
        arity: 4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Returns what stands at each place of a range.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key start:integer end:integer",
        run: Run::Shard(places::argetrange),
        ..ARRAY
    },
    Command {
        name: "argrep",
        arity: -6,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Finds the elements of a range that meet conditions.",
        complexity: "O(N*M) where N is the number of elements in the range and M is the number of conditions",
        args: "key:key start end predicate=<exact=(EXACT string)|match=(MATCH string)|glob=(GLOB pattern)|re=(RE pattern)>... [options=<AND|OR|LIMIT limit:integer|WITHVALUES|NOCASE>...]",
        run: Run::Shard(search::argrep),
        ..ARRAY
    },
    Command {
        name: "arinfo",
        arity: -2,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Tells how an array is kept.",
        complexity: "O(1)",
        args: "key:key [FULL]",
        run: Run::Shard(places::arinfo),
        ..ARRAY
    },
    Command {
        name: "arinsert",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Puts elements at the next places of an array.",
        complexity: "O(N) where N is the number of elements to insert",
        args: "key:key value...",
        run: Run::Shard(insert::arinsert),
        ..ARRAY
    },
    Command {
        name: "arlastitems",
        arity: -3,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Returns the elements that were inserted last.",
        complexity: "O(N) where N is the number of elements returned",
        args: "key:key count:integer [REV]",
        run: Run::Shard(insert::arlastitems),
        ..ARRAY
    },
    Command {
        name: "arlen",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Returns the length of an array, which is the highest place in use plus one.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Shard(places::arlen),
        ..ARRAY
    },
    Command {
        name: "armget",
        arity: -3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Returns the elements at some places of an array.",
        complexity: "O(N) where N is the number of places",
        args: "key:key index:integer...",
        run: Run::Shard(places::armget),
        ..ARRAY
    },
    Command {
        name: "armset",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Puts elements at places of an array.",
        complexity: "O(N) where N is the number of elements",
        args: "key:key data=(index:integer value)...",
        run: Run::Shard(places::armset),
        ..ARRAY
    },
    Command {
        name: "arnext",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Tells where ARINSERT would put the next element.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Shard(insert::arnext),
        ..ARRAY
    },
    Command {
        name: "arop",
        arity: -5,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Adds up, compares, joins or counts the elements of a range.",
        complexity: "O(N) where N is the number of elements in the range",
        args: "key:key start:integer end:integer operation=<SUM|MIN|MAX|AND|OR|XOR|match=(MATCH value)|USED>",
        run: Run::Shard(totals::arop),
        ..ARRAY
    },
    Command {
        name: "arring",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Puts elements into a ring of a fixed size, over the oldest ones.",
        complexity: "O(N) where N is the number of elements to insert, and of all that stay where the size changes",
        args: "key:key size:integer value...",
        run: Run::Shard(insert::arring),
        ..ARRAY
    },
    Command {
        name: "arscan",
        arity: -4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        summary: "Returns the elements of a range with their places.",
        complexity: "O(N) where N is the number of elements returned",
        args: "key:key start:integer end:integer [LIMIT limit:integer]",
        run: Run::Shard(places::arscan),
        ..ARRAY
    },
    Command {
        name: "arseek",
        arity: 3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Says where the next element is to go that ARINSERT or ARRING brings.",
        complexity: "O(1)",
        args: "key:key index:integer",
        run: Run::Shard(insert::arseek),
        ..ARRAY
    },
    Command {
        name: "arset",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Puts elements side by side into an array, from a place on.",
        complexity: "O(N) where N is the number of elements",
        args: "key:key index:integer value...",
        run: Run::Shard(places::arset),
        ..ARRAY
    },
];
