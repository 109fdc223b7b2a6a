//! Command table entries for hash field TTLs, and the handlers of HGETEX and HSETEX.

mod getex;
mod setex;
#[cfg(test)]
mod tests;

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};

use crate::expiry::ExpiryUnit;
use crate::field_ttl::{ElementKind::Fields, expire, query};
use crate::{Command, Run};
use getex::hgetex;
use setex::hsetex;

const WRITE: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::HASH,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    group: Group::Hash,
    since: "7.4.0",
    complexity: "O(N) where N is the number of fields",
    ..Command::DEFAULTS
};

const READ: Command = Command {
    arity: -5,
    flags: Flags::FAST.union(Flags::READONLY),
    acl: Acl::HASH,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    group: Group::Hash,
    since: "7.4.0",
    complexity: "O(N) where N is the number of fields",
    args: "key:key FIELDS fields=(numfields:integer field...)",
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "hexpire",
        arity: -6,
        summary: "Sets the TTL of hash fields in seconds.",
        args: "key:key seconds:integer [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(|call| expire::expire(call, Fields, ExpiryUnit::Seconds)),
        ..WRITE
    },
    Command {
        name: "hexpireat",
        arity: -6,
        summary: "Sets hash fields to expire at a Unix time in seconds.",
        args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(|call| expire::expire(call, Fields, ExpiryUnit::UnixSeconds)),
        ..WRITE
    },
    Command {
        name: "hexpiretime",
        summary: "Returns the Unix time, in seconds, at which hash fields expire.",
        run: Run::Keyspace(|call| query::expiretime(call, Fields)),
        ..READ
    },
    Command {
        name: "hgetex",
        arity: -5,
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
        since: "8.0.0",
        summary: "Returns the values of hash fields and optionally changes their TTL.",
        args: "key:key [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|PERSIST>] FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(hgetex),
        ..WRITE
    },
    Command {
        name: "hpersist",
        arity: -5,
        summary: "Removes the TTL of hash fields.",
        args: "key:key FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(|call| expire::persist(call, Fields)),
        ..WRITE
    },
    Command {
        name: "hpexpire",
        arity: -6,
        summary: "Sets the TTL of hash fields in milliseconds.",
        args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(|call| expire::expire(call, Fields, ExpiryUnit::Millis)),
        ..WRITE
    },
    Command {
        name: "hpexpireat",
        arity: -6,
        summary: "Sets hash fields to expire at a Unix time in milliseconds.",
        args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Keyspace(|call| expire::expire(call, Fields, ExpiryUnit::UnixMillis)),
        ..WRITE
    },
    Command {
        name: "hpexpiretime",
        summary: "Returns the Unix time, in milliseconds, at which hash fields expire.",
        run: Run::Keyspace(|call| query::pexpiretime(call, Fields)),
        ..READ
    },
    Command {
        name: "hpttl",
        summary: "Returns the remaining TTL of hash fields in milliseconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(|call| query::pttl(call, Fields)),
        ..READ
    },
    Command {
        name: "hsetex",
        arity: -6,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        since: "8.0.0",
        summary: "Sets hash fields, optionally with a TTL.",
        args: "key:key [condition=<FNX|FXX>] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>] FIELDS fields=(numfields:integer data=(field value)...)",
        run: Run::Keyspace(hsetex),
        ..WRITE
    },
    Command {
        name: "httl",
        summary: "Returns the remaining TTL of hash fields in seconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(|call| query::ttl(call, Fields)),
        ..READ
    },
];
