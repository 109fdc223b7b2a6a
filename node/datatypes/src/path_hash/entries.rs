//! Command table entries for path hashes, a Valkey type that maps paths (byte strings) to hashes.

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};

use super::{prefixes, read, scan, write};
use crate::{Command, Run};

/// Defaults for read-only commands.
const READ: Command = Command {
    flags: Flags::READONLY,
    acl: Acl::PATHHASH,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    group: Group::PathHash,
    since: "9.2.0",
    ..Command::DEFAULTS
};

/// Defaults for commands that delete.
const DELETE: Command = Command {
    flags: Flags::WRITE,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
    ..READ
};

/// Defaults for commands that set fields.
const SET: Command = Command {
    flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    complexity: "O(N*log(P)) where N is the number of fields set and P is the number of paths",
    ..READ
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "phdel",
        arity: -3,
        summary: "Deletes fields at a path in a path hash, or the path itself.",
        complexity: "O(N+log(P)) where N is the number of fields deleted and P is the number of paths",
        args: "key:key path [field...]",
        run: Run::Keyspace(write::phdel),
        ..DELETE
    },
    Command {
        name: "phget",
        arity: -4,
        flags: Flags::FAST.union(Flags::READONLY),
        summary: "Returns the values of fields at a path in a path hash.",
        complexity: "O(N+log(P)) where N is the number of fields requested and P is the number of paths",
        args: "key:key path field...",
        run: Run::Keyspace(read::phget),
        ..READ
    },
    Command {
        name: "phgetall",
        arity: 3,
        summary: "Returns all fields and values at a path in a path hash.",
        complexity: "O(N+log(P)) where N is the number of fields and P is the number of paths",
        args: "key:key path",
        tips: &["nondeterministic_output_order"],
        run: Run::Keyspace(read::phgetall),
        ..READ
    },
    Command {
        name: "phmget",
        arity: -6,
        flags: Flags::FAST.union(Flags::READONLY),
        summary: "Returns the values of fields at several paths in a path hash.",
        complexity: "O(N*log(P)) where N is the number of fields requested and P is the number of paths",
        args: "key:key group=(path FIELDS fields=(numfields:integer field...))...",
        run: Run::Keyspace(read::phmget),
        ..READ
    },
    Command {
        name: "phmset",
        arity: -7,
        summary: "Sets fields at several paths in a path hash.",
        args: "key:key group=(path FIELDS fields=(numfields:integer data=(field value)...))...",
        run: Run::Keyspace(write::phmset),
        ..SET
    },
    Command {
        name: "phpathcount",
        arity: -2,
        summary: "Counts the paths in a path hash, optionally only those with a prefix.",
        complexity: "O(1), or with PREFIX O(N+log(P)) where N is the number of paths counted and P is the total number of paths",
        args: "key:key [PREFIX prefix]",
        run: Run::Keyspace(read::phpathcount),
        ..READ
    },
    Command {
        name: "phpathdel",
        arity: -3,
        summary: "Deletes a path from a path hash; WITHSUBPATHS deletes all paths with that prefix.",
        complexity: "O(N*log(P)) where N is the number of paths deleted and P is the total number of paths",
        args: "key:key path [WITHSUBPATHS]",
        run: Run::Keyspace(write::phpathdel),
        ..DELETE
    },
    Command {
        name: "phpathexists",
        arity: 3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        summary: "Returns whether a path exists in a path hash.",
        complexity: "O(log(P)) where P is the number of paths",
        args: "key:key path",
        run: Run::Keyspace(read::phpathexists),
        ..READ
    },
    Command {
        name: "phpathscan",
        arity: -3,
        summary: "Iterates over the paths in a path hash in lexicographic order.",
        complexity: "O(N+log(P)) where N is the number of paths returned and P is the total number of paths",
        args: "key:key cursor [PREFIX prefix] [COUNT count:integer]",
        run: Run::Keyspace(scan::phpathscan),
        ..READ
    },
    Command {
        name: "phprefixes",
        arity: -3,
        summary: "Returns the paths in a path hash that are prefixes of a string, longest first.",
        complexity: "O(N*log(P)) where N is the number of paths examined and P is the total number of paths",
        args: "key:key query [LENGTHS] [payload=<WITHVALUES|fields=(FIELDS numfields:integer field...)>] [COUNT count:integer] [MAXPATHLEN length:integer] [EXCLUDESELF]",
        run: Run::Keyspace(prefixes::phprefixes),
        ..READ
    },
    Command {
        name: "phscan",
        arity: -4,
        summary: "Iterates over the fields at a path in a path hash.",
        complexity: "O(1) for each call, O(N) for a full iteration over N fields",
        args: "key:key path cursor:integer [MATCH pattern:pattern] [COUNT count:integer]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(scan::phscan),
        ..READ
    },
    Command {
        name: "phset",
        arity: -7,
        summary: "Sets fields at a path in a path hash.",
        args: "key:key path [condition=<FNX|FXX>] FIELDS fields=(numfields:integer data=(field value)...)",
        run: Run::Keyspace(write::phset),
        ..SET
    },
];
