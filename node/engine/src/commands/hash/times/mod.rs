//! Command table entries for hash field TTLs, and the handlers of HGETEX and HSETEX.

mod getex;
mod setex;
#[cfg(test)]
mod tests;

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec};

use super::super::expiry::Form;
use super::super::lifetimes::{Parts::Fields, ask, expire};
use super::super::{Command, Run};
use getex::hgetex;
use setex::hsetex;

const CHANGE: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::HASH,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    group: Group::Hash,
    since: "7.4.0",
    complexity: "O(N) where N is the number of fields",
    ..Command::PLAIN
};

const ASK: Command = Command {
    arity: -5,
    flags: Flags::FAST.union(Flags::READONLY),
    acl: Acl::HASH,
    keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
    group: Group::Hash,
    since: "7.4.0",
    complexity: "O(N) where N is the number of fields",
    args: "key:key FIELDS fields=(numfields:integer field...)",
    ..Command::PLAIN
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "hexpire",
        arity: -6,
        summary: "Lets fields of a hash live for so many seconds.",
        args: "key:key seconds:integer [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Shard(|call| expire::expire(call, Fields, Form::Seconds)),
        ..CHANGE
    },
    Command {
        name: "hexpireat",
        arity: -6,
        summary: "Lets fields of a hash live until a time, Unix time in seconds.",
        args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Shard(|call| expire::expire(call, Fields, Form::UnixSeconds)),
        ..CHANGE
    },
    Command {
        name: "hexpiretime",
        summary: "Says when the time of fields of a hash is up, Unix time in seconds.",
        run: Run::Shard(|call| ask::until_second(call, Fields)),
        ..ASK
    },
    Command {
        name: "hgetex",
        arity: -5,
        keys: &[KeySpec::key(
            1,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE),
        )],
        since: "8.0.0",
        summary: "Returns the values of fields of a hash, and changes how long they live.",
        args: "key:key [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|PERSIST>] FIELDS fields=(numfields:integer field...)",
        run: Run::Shard(hgetex),
        ..CHANGE
    },
    Command {
        name: "hpersist",
        arity: -5,
        summary: "Lets fields of a hash live as long as the hash.",
        args: "key:key FIELDS fields=(numfields:integer field...)",
        run: Run::Shard(|call| expire::persist(call, Fields)),
        ..CHANGE
    },
    Command {
        name: "hpexpire",
        arity: -6,
        summary: "Lets fields of a hash live for so many milliseconds.",
        args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Shard(|call| expire::expire(call, Fields, Form::Millis)),
        ..CHANGE
    },
    Command {
        name: "hpexpireat",
        arity: -6,
        summary: "Lets fields of a hash live until a time, Unix time in milliseconds.",
        args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>] FIELDS fields=(numfields:integer field...)",
        run: Run::Shard(|call| expire::expire(call, Fields, Form::UnixMillis)),
        ..CHANGE
    },
    Command {
        name: "hpexpiretime",
        summary: "Says when the time of fields of a hash is up, Unix time in milliseconds.",
        run: Run::Shard(|call| ask::until_milli(call, Fields)),
        ..ASK
    },
    Command {
        name: "hpttl",
        summary: "Says for how many milliseconds fields of a hash will live.",
        tips: &["nondeterministic_output"],
        run: Run::Shard(|call| ask::millis_left(call, Fields)),
        ..ASK
    },
    Command {
        name: "hsetex",
        arity: -6,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        since: "8.0.0",
        summary: "Sets fields of a hash, and how long they live.",
        args: "key:key [condition=<FNX|FXX>] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>] FIELDS fields=(numfields:integer data=(field value)...)",
        run: Run::Shard(hsetex),
        ..CHANGE
    },
    Command {
        name: "httl",
        summary: "Says for how many seconds fields of a hash will live.",
        tips: &["nondeterministic_output"],
        run: Run::Shard(|call| ask::seconds_left(call, Fields)),
        ..ASK
    },
];
