//! Hash commands.

mod read;
#[cfg(test)]
mod tests;
pub mod ttl;
mod write;

use almandine_catalog::{Acl, Deprecated, Flags, Group, KeyFlags, KeySpec};

use crate::{Command, Run};
use read::{hexists, hget, hgetall, hkeys, hlen, hmget, hrandfield, hscan, hstrlen, hvals};
use write::{hdel, hgetdel, hincrby, hincrbyfloat, hmset, hset, hsetnx};

const FAMILY: Command = Command {
    acl: Acl::HASH,
    group: Group::Hash,
    ..Command::DEFAULTS
};

const READ: Command = Command {
    flags: Flags::READONLY,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    since: "2.0.0",
    complexity: "O(N) where N is the size of the hash",
    tips: &["nondeterministic_output_order"],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "hdel",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        since: "2.0.0",
        summary: "Deletes fields from a hash, and the key if none remain.",
        complexity: "O(N) where N is the number of fields to delete",
        args: "key:key field...",
        run: Run::Keyspace(hdel),
        ..FAMILY
    },
    Command {
        name: "hexists",
        arity: 3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "2.0.0",
        summary: "Returns whether a hash has a field.",
        complexity: "O(1)",
        args: "key:key field",
        run: Run::Keyspace(hexists),
        ..FAMILY
    },
    Command {
        name: "hget",
        arity: 3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.0.0",
        summary: "Returns the value of a field of a hash.",
        complexity: "O(1)",
        args: "key:key field",
        run: Run::Keyspace(hget),
        ..FAMILY
    },
    Command {
        name: "hgetall",
        arity: 2,
        summary: "Returns all fields of a hash with their values.",
        args: "key:key",
        run: Run::Keyspace(hgetall),
        ..READ
    },
    Command {
        name: "hgetdel",
        arity: -5,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE)],
        since: "8.0.0",
        summary: "Deletes fields from a hash and returns their values.",
        complexity: "O(N) where N is the number of fields",
        args: "key:key FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(hgetdel),
        ..FAMILY
    },
    Command {
        name: "hincrby",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
        since: "2.0.0",
        summary: "Adds an integer to the value of a field.",
        complexity: "O(1)",
        args: "key:key field increment:integer",
        run: Run::Keyspace(hincrby),
        ..FAMILY
    },
    Command {
        name: "hincrbyfloat",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
        since: "2.6.0",
        summary: "Adds a floating point number to the value of a field.",
        complexity: "O(1)",
        args: "key:key field increment:double",
        run: Run::Keyspace(hincrbyfloat),
        ..FAMILY
    },
    Command {
        name: "hkeys",
        arity: 2,
        summary: "Returns all fields of a hash.",
        args: "key:key",
        run: Run::Keyspace(hkeys),
        ..READ
    },
    Command {
        name: "hlen",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "2.0.0",
        summary: "Counts the fields of a hash.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(hlen),
        ..FAMILY
    },
    Command {
        name: "hmget",
        arity: -3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.0.0",
        summary: "Returns the values of several fields of a hash.",
        complexity: "O(N) where N is the number of fields requested",
        args: "key:key field...",
        run: Run::Keyspace(hmget),
        ..FAMILY
    },
    Command {
        name: "hmset",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "2.0.0",
        summary: "Sets fields of a hash.",
        complexity: "O(N) where N is the number of fields set",
        args: "key:key data=(field value)...",
        deprecated: Deprecated::since("4.0.0", "`HSET` with multiple field-value pairs"),
        run: Run::Keyspace(hmset),
        ..FAMILY
    },
    Command {
        name: "hrandfield",
        arity: -2,
        since: "6.2.0",
        summary: "Returns random fields of a hash.",
        complexity: "O(N) where N is the number of fields returned",
        args: "key:key [options=(count:integer [WITHVALUES])]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(hrandfield),
        ..READ
    },
    Command {
        name: "hscan",
        arity: -3,
        since: "2.8.0",
        summary: "Iterates over the fields of a hash.",
        complexity: "O(1) for each call, O(N) for a full iteration over N fields",
        args: "key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [NOVALUES]",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(hscan),
        ..READ
    },
    Command {
        name: "hset",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "2.0.0",
        summary: "Sets fields of a hash, creating the hash if needed.",
        complexity: "O(1) for each field",
        args: "key:key data=(field value)...",
        run: Run::Keyspace(hset),
        ..FAMILY
    },
    Command {
        name: "hsetnx",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::INSERT))],
        since: "2.0.0",
        summary: "Sets a field of a hash unless it already exists.",
        complexity: "O(1)",
        args: "key:key field value",
        run: Run::Keyspace(hsetnx),
        ..FAMILY
    },
    Command {
        name: "hstrlen",
        arity: 3,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "3.2.0",
        summary: "Counts the bytes in a field's value.",
        complexity: "O(1)",
        args: "key:key field",
        run: Run::Keyspace(hstrlen),
        ..FAMILY
    },
    Command {
        name: "hvals",
        arity: 2,
        summary: "Returns all values of a hash.",
        args: "key:key",
        run: Run::Keyspace(hvals),
        ..READ
    },
];
