//! Garnet's commands for the TTLs of sorted set members.

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::Kind;

use super::super::expiry::ExpiryUnit;
use super::super::field_ttl::{ElementKind::SortedMembers, collect, expire, query};
use super::super::{Command, Run};

const WRITE: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::SORTEDSET,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    group: Group::SortedSet,
    since: "1.0.0",
    complexity: "O(N) where N is the number of members given",
    ..Command::DEFAULTS
};

const EXPIRE: Command = Command {
    arity: -6,
    flags: WRITE.flags.union(Flags::DENYOOM),
    ..WRITE
};

const READ: Command = Command {
    arity: -5,
    flags: Flags::FAST.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
    args: "key:key MEMBERS members=(nummembers:integer member...)",
    ..WRITE
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "zcollect",
        acl: Acl::SORTEDSET,
        group: Group::SortedSet,
        summary: "Removes the expired members of sorted sets.",
        run: Run::Node(|call| collect::run(call, Kind::Zset)),
        ..collect::COMMAND
    },
    Command {
        name: "zexpire",
        summary: "Sets the TTL of sorted set members in seconds.",
        args: "key:key seconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, SortedMembers, ExpiryUnit::Seconds)),
        ..EXPIRE
    },
    Command {
        name: "zexpireat",
        summary: "Makes sorted set members expire at a Unix time in seconds.",
        args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, SortedMembers, ExpiryUnit::UnixSeconds)),
        ..EXPIRE
    },
    Command {
        name: "zexpiretime",
        summary: "Returns the Unix time, in seconds, at which sorted set members expire.",
        run: Run::Keyspace(|call| query::expiretime(call, SortedMembers)),
        ..READ
    },
    Command {
        name: "zpersist",
        arity: -5,
        summary: "Removes the TTL of sorted set members.",
        args: "key:key MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::persist(call, SortedMembers)),
        ..WRITE
    },
    Command {
        name: "zpexpire",
        summary: "Sets the TTL of sorted set members in milliseconds.",
        args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, SortedMembers, ExpiryUnit::Millis)),
        ..EXPIRE
    },
    Command {
        name: "zpexpireat",
        summary: "Makes sorted set members expire at a Unix time in milliseconds.",
        args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, SortedMembers, ExpiryUnit::UnixMillis)),
        ..EXPIRE
    },
    Command {
        name: "zpexpiretime",
        summary: "Returns the Unix time, in milliseconds, at which sorted set members expire.",
        run: Run::Keyspace(|call| query::pexpiretime(call, SortedMembers)),
        ..READ
    },
    Command {
        name: "zpttl",
        summary: "Returns the remaining TTL of sorted set members in milliseconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(|call| query::pttl(call, SortedMembers)),
        ..READ
    },
    Command {
        name: "zttl",
        summary: "Returns the remaining TTL of sorted set members in seconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(|call| query::ttl(call, SortedMembers)),
        ..READ
    },
];
