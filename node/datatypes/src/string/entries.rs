//! Command table entries for strings.

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{
    Acl, ArgNote, BeginSearch, Deprecated, FindKeys, Flags, Group, KeyFlags, KeySpec, Traits,
    ValueUse,
};

use super::{condition, increx, lcs, set};
use crate::{Command, Run};

const FAMILY: Command = Command {
    acl: Acl::STRING,
    group: Group::String,
    ..Command::DEFAULTS
};

const UPDATE: Command = Command {
    flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    complexity: "O(1)",
    since: "1.0.0",
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "append",
        arity: 3,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::INSERT))],
        since: "2.0.0",
        summary: "Appends bytes to a string.",
        complexity: "O(1) amortized",
        args: "key:key value",
        run: Run::Keyspace(super::append),
        ..FAMILY
    },
    Command {
        name: "decr",
        arity: 2,
        summary: "Decrements a key's integer value by one.",
        args: "key:key",
        run: Run::Keyspace(super::decr),
        ..UPDATE
    },
    Command {
        name: "decrby",
        arity: 3,
        summary: "Decrements a key's integer value by a given amount.",
        args: "key:key decrement:integer",
        run: Run::Keyspace(super::decrby),
        ..UPDATE
    },
    Command {
        name: "delex",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(
            1,
            KeyFlags::RW
                .union(KeyFlags::DELETE)
                .union(KeyFlags::VARIABLE_FLAGS),
        )],
        key_parser: Some(KeyParser::Delex),
        since: "8.4.0",
        summary: "Deletes a key, optionally only if its value or digest meets a condition.",
        complexity: "O(1), with a digest O(N) where N is the length of the value",
        args: "key:key [condition=<IFEQ ifeq-value|IFNE ifne-value|IFDEQ ifdeq-digest|IFDNE ifdne-digest>]",
        run: Run::Keyspace(condition::delex),
        ..FAMILY
    },
    Command {
        name: "delifeq",
        arity: 3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RM.union(KeyFlags::DELETE))],
        since: "9.0.0",
        summary: "Deletes a string key if it has the given value.",
        complexity: "O(1)",
        args: "key:key value",
        run: Run::Keyspace(condition::delifeq),
        ..FAMILY
    },
    Command {
        name: "digest",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "8.4.0",
        summary: "Returns the XXH3 hash of a string.",
        complexity: "O(N) where N is the length of the string",
        args: "key:key",
        run: Run::Keyspace(condition::digest),
        ..FAMILY
    },
    Command {
        name: "get",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "1.0.0",
        value_use: ValueUse::ReadsOrDeclines,
        summary: "Returns the value of a key.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(super::get),
        ..FAMILY
    },
    Command {
        name: "getdel",
        arity: 2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE)],
        since: "6.2.0",
        summary: "Returns the value of a key and removes the key.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(set::getdel),
        ..FAMILY
    },
    Command {
        name: "getex",
        arity: -2,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
        since: "6.2.0",
        summary: "Returns the value of a key and optionally changes its TTL.",
        complexity: "O(1)",
        args: "key:key [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|PERSIST>]",
        run: Run::Keyspace(set::getex),
        ..FAMILY
    },
    Command {
        name: "getrange",
        arity: 4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.4.0",
        summary: "Returns a byte range of a string.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key start:integer end:integer",
        run: Run::Keyspace(super::getrange),
        ..FAMILY
    },
    Command {
        name: "getset",
        arity: 3,
        summary: "Sets a key and returns its old value.",
        args: "key:key value",
        deprecated: Deprecated::since("6.2.0", "`SET` with the `!GET` argument"),
        run: Run::Keyspace(set::getset),
        ..UPDATE
    },
    Command {
        name: "incr",
        arity: 2,
        summary: "Increments a key's integer value by one.",
        args: "key:key",
        run: Run::Keyspace(super::incr),
        ..UPDATE
    },
    Command {
        name: "incrby",
        arity: 3,
        summary: "Increments a key's integer value by a given amount.",
        args: "key:key increment:integer",
        run: Run::Keyspace(super::incrby),
        ..UPDATE
    },
    Command {
        name: "incrbyfloat",
        arity: 3,
        since: "2.6.0",
        summary: "Increments a key's numeric value by a floating-point amount.",
        args: "key:key increment:double",
        run: Run::Keyspace(super::incrbyfloat),
        ..UPDATE
    },
    Command {
        name: "increx",
        arity: -2,
        since: "8.8.0",
        summary: "Increments a key's numeric value, with optional bounds and TTL.",
        args: "key:key [increment=<BYFLOAT float:double|BYINT integer:integer>] [condition=<NX|XX>] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|PERSIST>] [ENX]",
        run: Run::Keyspace(increx::increx),
        ..UPDATE
    },
    Command {
        name: "lcs",
        arity: -3,
        flags: Flags::READONLY,
        keys: &[KeySpec::keys(1, 1, KeyFlags::RO_ACCESS)],
        since: "7.0.0",
        summary: "Finds the longest common subsequence of two strings.",
        complexity: "O(N*M) where N and M are the lengths",
        args: "key1:key key2:key [LEN] [IDX] [MINMATCHLEN min-match-len:integer] [WITHMATCHLEN]",
        run: Run::Keyspace(lcs::lcs),
        ..FAMILY
    },
    Command {
        name: "mget",
        arity: -2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::keys(1, -1, KeyFlags::RO_ACCESS)],
        since: "1.0.0",
        summary: "Returns the values of keys.",
        complexity: "O(N) for N keys",
        args: "key:key...",
        tips: &["request_policy:multi_shard"],
        traits: Traits::GETS_STRINGS,
        run: Run::Keyspace(super::mget),
        ..FAMILY
    },
    Command {
        name: "mset",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec {
            flags: KeyFlags::OW.union(KeyFlags::UPDATE),
            begin: BeginSearch::Index(1),
            find: FindKeys::Range {
                last: -1,
                step: 2,
                limit: 0,
            },
        }],
        since: "1.0.1",
        value_use: ValueUse::Replaces,
        summary: "Sets the values of several keys.",
        complexity: "O(N) for N keys",
        args: "data=(key:key value)...",
        tips: &[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ],
        run: Run::Keyspace(set::mset),
        ..FAMILY
    },
    Command {
        name: "msetex",
        arity: -4,
        flags: Flags::DENYOOM.union(Flags::MOVABLEKEYS).union(Flags::WRITE),
        keys: &[KeySpec {
            flags: KeyFlags::OW.union(KeyFlags::UPDATE),
            begin: BeginSearch::Index(1),
            find: FindKeys::KeyNum {
                at: 0,
                first: 1,
                step: 2,
            },
        }],
        since: "8.4.0",
        value_use: ValueUse::Replaces,
        summary: "Sets the values of several keys, optionally with a shared TTL.",
        complexity: "O(N) for N keys",
        args: "numkeys:integer data=(key:key value)... [condition=<NX|XX>] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>]",
        tips: &[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ],
        run: Run::Keyspace(set::msetex),
        ..FAMILY
    },
    Command {
        name: "msetnx",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec {
            flags: KeyFlags::OW.union(KeyFlags::INSERT),
            begin: BeginSearch::Index(1),
            find: FindKeys::Range {
                last: -1,
                step: 2,
                limit: 0,
            },
        }],
        since: "1.0.1",
        value_use: ValueUse::Ignores,
        summary: "Sets keys if none of them exists.",
        complexity: "O(N) for N keys",
        args: "data=(key:key value)...",
        run: Run::Keyspace(set::msetnx),
        ..FAMILY
    },
    Command {
        name: "psetex",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE))],
        since: "2.6.0",
        value_use: ValueUse::Replaces,
        summary: "Sets a key's value with a TTL in milliseconds.",
        complexity: "O(1)",
        args: "key:key milliseconds:integer value",
        deprecated: Deprecated::since("2.6.12", "`SET` with the `PX` argument"),
        run: Run::Keyspace(set::psetex),
        ..FAMILY
    },
    Command {
        name: "set",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(
            1,
            KeyFlags::RW_ACCESS_UPDATE.union(KeyFlags::VARIABLE_FLAGS),
        )],
        key_parser: Some(KeyParser::Set),
        since: "1.0.0",
        value_use: ValueUse::ReplacesOrReads(super::set::reads_value),
        summary: "Sets a key to a string, replacing any existing value.",
        complexity: "O(1)",
        args: "key:key value [condition=<NX|XX|IFEQ ifeq-value|IFNE ifne-value|IFDEQ ifdeq-digest|IFDNE ifdne-digest>] [GET] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>]",
        notes: &[
            ArgNote::on("condition").since("2.6.12"),
            ArgNote::on("get").since("6.2.0"),
            ArgNote::on("expiration/seconds").since("2.6.12"),
            ArgNote::on("expiration/milliseconds").since("2.6.12"),
            ArgNote::on("expiration/unix-time-seconds").since("6.2.0"),
            ArgNote::on("expiration/unix-time-milliseconds").since("6.2.0"),
            ArgNote::on("expiration/keepttl").since("6.0.0"),
            ArgNote::on("condition/ifeq-value").since("8.4.0"),
            ArgNote::on("condition/ifne-value").since("8.4.0"),
            ArgNote::on("condition/ifdeq-digest").since("8.4.0"),
            ArgNote::on("condition/ifdne-digest").since("8.4.0"),
        ],
        run: Run::Keyspace(set::set),
        ..FAMILY
    },
    Command {
        name: "setex",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::OW.union(KeyFlags::UPDATE))],
        since: "2.0.0",
        value_use: ValueUse::Replaces,
        summary: "Sets a key's value with a TTL in seconds.",
        complexity: "O(1)",
        args: "key:key seconds:integer value",
        deprecated: Deprecated::since("2.6.12", "`SET` with the `EX` argument"),
        run: Run::Keyspace(set::setex),
        ..FAMILY
    },
    Command {
        name: "setnx",
        arity: 3,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::OW.union(KeyFlags::INSERT))],
        since: "1.0.0",
        value_use: ValueUse::Ignores,
        summary: "Sets a key if it does not exist.",
        complexity: "O(1)",
        args: "key:key value",
        deprecated: Deprecated::since("2.6.12", "`SET` with the `NX` argument"),
        run: Run::Keyspace(set::setnx),
        ..FAMILY
    },
    Command {
        name: "setrange",
        arity: 4,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "2.2.0",
        summary: "Overwrites part of a string, starting at an offset.",
        complexity: "O(N) where N is the number of bytes written",
        args: "key:key offset:integer value",
        traits: Traits::PADS_VALUE,
        run: Run::Keyspace(super::setrange),
        ..FAMILY
    },
    Command {
        name: "strlen",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "2.2.0",
        summary: "Returns the length of a string.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(super::strlen),
        ..FAMILY
    },
    Command {
        name: "substr",
        arity: 4,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "1.0.0",
        summary: "Returns a byte range of a string.",
        complexity: "O(N) where N is the length of the range",
        args: "key:key start:integer end:integer",
        deprecated: Deprecated::since("2.0.0", "`GETRANGE`"),
        run: Run::Keyspace(super::getrange),
        ..FAMILY
    },
];
