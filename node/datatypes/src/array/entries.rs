//! Command table entries for arrays.

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};

use super::{access, aggregate, insert, search};
use crate::{Command, Run};

/// Defaults for all array entries.
const ARRAY: Command = Command {
    acl: Acl::ARRAY,
    group: Group::Array,
    since: "8.8.0",
    ..Command::DEFAULTS
};

const FAST_READ: Command = Command {
    flags: Flags::FAST.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    complexity: "O(1)",
    ..ARRAY
};

const READ: Command = Command {
    flags: Flags::READONLY,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    ..ARRAY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "arcount",
        arity: 2,
        summary: "Counts the elements of an array.",
        args: "key:key",
        run: Run::Keyspace(access::arcount),
        ..FAST_READ
    },
    Command {
        name: "ardel",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        summary: "Deletes the array elements at the given indexes.",
        complexity: "O(N) where N is the number of indexes",
        args: "key:key index:integer...",
        run: Run::Keyspace(access::ardel),
        ..ARRAY
    },
    Command {
        name: "ardelrange",
        arity: -4,
        flags: Flags::WRITE,
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        summary: "Deletes the array elements in the given index ranges.",
        complexity: "O(N) where N is the number of elements deleted",
        args: "key:key range=(start:integer end:integer)...",
        run: Run::Keyspace(access::ardelrange),
        ..ARRAY
    },
    Command {
        name: "arget",
        arity: 3,
        summary: "Returns the array element at an index.",
        args: "key:key index:integer",
        run: Run::Keyspace(access::arget),
        ..FAST_READ
    },
    Command {
        name: "argetrange",
        arity: 4,
        summary: "Returns the element at each index of a range, or null for unset indexes.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key start:integer end:integer",
        run: Run::Keyspace(access::argetrange),
        ..READ
    },
    Command {
        name: "argrep",
        arity: -6,
        summary: "Finds the elements of a range that match the given conditions.",
        complexity: "O(N*M) where N is the number of elements in the range and M is the number of conditions",
        args: "key:key start end predicate=<exact=(EXACT string)|match=(MATCH string)|glob=(GLOB pattern)|re=(RE pattern)>... [options=<AND|OR|LIMIT limit:integer|WITHVALUES|NOCASE>...]",
        run: Run::Keyspace(search::argrep),
        ..READ
    },
    Command {
        name: "arinfo",
        arity: -2,
        summary: "Returns details of an array's internal layout.",
        complexity: "O(1)",
        args: "key:key [FULL]",
        run: Run::Keyspace(access::arinfo),
        ..READ
    },
    Command {
        name: "arinsert",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Inserts elements at the insertion cursor of an array.",
        complexity: "O(N) where N is the number of elements to insert",
        args: "key:key value...",
        run: Run::Keyspace(insert::arinsert),
        ..ARRAY
    },
    Command {
        name: "arlastitems",
        arity: -3,
        summary: "Returns the elements that were inserted last.",
        complexity: "O(N) where N is the number of elements returned",
        args: "key:key count:integer [REV]",
        run: Run::Keyspace(insert::arlastitems),
        ..READ
    },
    Command {
        name: "arlen",
        arity: 2,
        summary: "Returns the length of an array: the highest index in use plus one.",
        args: "key:key",
        run: Run::Keyspace(access::arlen),
        ..FAST_READ
    },
    Command {
        name: "armget",
        arity: -3,
        summary: "Returns the array elements at the given indexes.",
        complexity: "O(N) where N is the number of indexes",
        args: "key:key index:integer...",
        run: Run::Keyspace(access::armget),
        ..FAST_READ
    },
    Command {
        name: "armset",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Sets the array elements at the given indexes.",
        complexity: "O(N) where N is the number of elements",
        args: "key:key data=(index:integer value)...",
        run: Run::Keyspace(access::armset),
        ..ARRAY
    },
    Command {
        name: "arnext",
        arity: 2,
        summary: "Returns the index that the next ARINSERT will use.",
        args: "key:key",
        run: Run::Keyspace(insert::arnext),
        ..FAST_READ
    },
    Command {
        name: "arop",
        arity: -5,
        summary: "Computes a sum, minimum, maximum, count or bitwise result over a range of elements.",
        complexity: "O(N) where N is the number of elements in the range",
        args: "key:key start:integer end:integer operation=<SUM|MIN|MAX|AND|OR|XOR|match=(MATCH value)|USED>",
        run: Run::Keyspace(aggregate::arop),
        ..READ
    },
    Command {
        name: "arring",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Inserts elements into a fixed-size ring buffer, overwriting the oldest ones.",
        complexity: "O(N) where N is the number of elements inserted, plus those retained if the size changes",
        args: "key:key size:integer value...",
        run: Run::Keyspace(insert::arring),
        ..ARRAY
    },
    Command {
        name: "arscan",
        arity: -4,
        summary: "Returns the elements of a range with their indexes.",
        complexity: "O(N) where N is the number of elements returned",
        args: "key:key start:integer end:integer [LIMIT limit:integer]",
        run: Run::Keyspace(access::arscan),
        ..READ
    },
    Command {
        name: "arseek",
        arity: 3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Moves the insertion cursor used by ARINSERT and ARRING.",
        complexity: "O(1)",
        args: "key:key index:integer",
        run: Run::Keyspace(insert::arseek),
        ..ARRAY
    },
    Command {
        name: "arset",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        summary: "Sets consecutive array elements, starting at an index.",
        complexity: "O(N) where N is the number of elements",
        args: "key:key index:integer value...",
        run: Run::Keyspace(access::arset),
        ..ARRAY
    },
];
