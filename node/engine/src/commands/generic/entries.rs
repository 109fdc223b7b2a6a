//! Command table entries for commands on keys of any type.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::keys::KeyParser;
use almandine_catalog::{
    Acl, ArgNote, BeginSearch, FindKeys, Flags, Group, KeyFlags, KeySpec, Traits, ValueUse,
};
use almandine_datatypes::help;

use super::{bless, dump, expire, migrate, sort};
use crate::commands::{Command, Run};

const FAMILY: Command = Command {
    group: Group::Generic,
    ..Command::DEFAULTS
};

const READ_TTL: Command = Command {
    arity: 2,
    flags: Flags::FAST.union(Flags::READONLY),
    acl: Acl::KEYSPACE,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    value_use: ValueUse::Ignores,
    complexity: "O(1)",
    args: "key:key",
    ..FAMILY
};

const SET_TTL: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::KEYSPACE,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    value_use: ValueUse::Ignores,
    complexity: "O(1)",
    ..FAMILY
};

const DELETE: Command = Command {
    arity: -2,
    acl: Acl::KEYSPACE,
    keys: &[KeySpec::keys(1, -1, KeyFlags::RM.union(KeyFlags::DELETE))],
    value_use: ValueUse::Ignores,
    args: "key:key...",
    tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
    ..FAMILY
};

pub static COMMANDS: &[Command] = &[
    bless::BLESS,
    Command {
        name: "copy",
        arity: -3,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        acl: Acl::KEYSPACE,
        keys: &[
            KeySpec::key(1, KeyFlags::RO_ACCESS),
            KeySpec::key(2, KeyFlags::OW.union(KeyFlags::UPDATE)),
        ],
        databases: DatabaseSpec::TargetOption,
        since: "6.2.0",
        summary: "Copies a value to another key.",
        complexity: "O(N) where N is the size of the value",
        args: "source:key destination:key [DB destination-db:integer] [REPLACE]",
        run: Run::Node(super::copy),
        ..FAMILY
    },
    Command {
        name: "del",
        flags: Flags::WRITE,
        since: "1.0.0",
        summary: "Deletes keys.",
        complexity: "O(N) for N keys and their members",
        run: Run::Keyspace(super::del),
        ..DELETE
    },
    Command {
        name: "dump",
        arity: 2,
        flags: Flags::READONLY,
        acl: Acl::KEYSPACE,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "2.6.0",
        summary: "Serializes a value for RESTORE.",
        complexity: "O(N) where N is the size of the value",
        args: "key:key",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(dump::dump),
        ..FAMILY
    },
    Command {
        name: "exists",
        arity: -2,
        flags: Flags::FAST.union(Flags::READONLY),
        acl: Acl::KEYSPACE,
        keys: &[KeySpec::keys(1, -1, KeyFlags::RO)],
        since: "1.0.0",
        value_use: ValueUse::Ignores,
        summary: "Counts how many of the given keys exist.",
        complexity: "O(N) for N keys",
        args: "key:key...",
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        run: Run::Keyspace(super::exists),
        ..FAMILY
    },
    Command {
        name: "expire",
        arity: -3,
        since: "1.0.0",
        summary: "Sets a key's TTL in seconds.",
        args: "key:key seconds:integer [condition=<NX|XX|GT|LT>]",
        notes: &[ArgNote::on("condition").since("7.0.0")],
        run: Run::Keyspace(expire::expire),
        ..SET_TTL
    },
    Command {
        name: "expireat",
        arity: -3,
        since: "1.2.0",
        summary: "Sets a key to expire at a Unix time in seconds.",
        args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>]",
        notes: &[ArgNote::on("condition").since("7.0.0")],
        run: Run::Keyspace(expire::expireat),
        ..SET_TTL
    },
    Command {
        name: "expiretime",
        since: "7.0.0",
        summary: "Returns the Unix time, in seconds, at which a key expires.",
        run: Run::Keyspace(expire::expiretime),
        ..READ_TTL
    },
    Command {
        name: "keys",
        arity: 2,
        flags: Flags::READONLY,
        acl: Acl::DANGEROUS.union(Acl::KEYSPACE),
        since: "1.0.0",
        summary: "Lists the keys that match a pattern.",
        complexity: "O(N) where N is the number of keys",
        args: "pattern:pattern",
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        run: Run::Keyspace(super::keys),
        ..FAMILY
    },
    migrate::MIGRATE,
    Command {
        name: "move",
        arity: -3,
        flags: Flags::FAST.union(Flags::WRITE),
        acl: Acl::KEYSPACE,
        keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
        databases: DatabaseSpec::TargetArgument,
        since: "1.0.0",
        summary: "Transfers a key to the given database.",
        complexity: "O(1)",
        args: "key:key db:integer [REPLACE]",
        run: Run::Node(super::move_),
        ..FAMILY
    },
    Command {
        name: "object",
        arity: -2,
        flags: Flags::empty(),
        since: "2.2.3",
        summary: "Groups the subcommands that inspect how values are stored and accessed.",
        complexity: "Depends on the subcommand.",
        run: Run::Container(&[
            Command {
                name: "object|encoding",
                arity: 3,
                flags: Flags::READONLY,
                acl: Acl::KEYSPACE,
                keys: &[KeySpec::key(2, KeyFlags::RO)],
                since: "2.2.3",
                summary: "Returns the internal encoding of a value.",
                complexity: "O(1)",
                args: "key:key",
                tips: &["nondeterministic_output"],
                run: Run::Keyspace(super::object_encoding),
                ..FAMILY
            },
            Command {
                name: "object|freq",
                arity: 3,
                flags: Flags::READONLY,
                acl: Acl::KEYSPACE,
                keys: &[KeySpec::key(2, KeyFlags::RO)],
                since: "4.0.0",
                value_use: ValueUse::Ignores,
                summary: "Returns a key's LFU access counter.",
                complexity: "O(1)",
                args: "key:key",
                tips: &["nondeterministic_output"],
                run: Run::Keyspace(super::object_freq),
                ..FAMILY
            },
            Command {
                name: "object|help",
                arity: 2,
                flags: Flags::LOADING.union(Flags::STALE),
                acl: Acl::KEYSPACE,
                since: "6.2.0",
                summary: "Describes the subcommands.",
                complexity: "O(1)",
                run: Run::Keyspace(|call| help::reply(call, COMMANDS)),
                ..FAMILY
            },
            Command {
                name: "object|idletime",
                arity: 3,
                flags: Flags::READONLY,
                acl: Acl::KEYSPACE,
                keys: &[KeySpec::key(2, KeyFlags::RO)],
                since: "2.2.3",
                value_use: ValueUse::Ignores,
                summary: "Returns the number of seconds since a key was last accessed.",
                complexity: "O(1)",
                args: "key:key",
                tips: &["nondeterministic_output"],
                run: Run::Keyspace(super::object_idletime),
                ..FAMILY
            },
            Command {
                name: "object|refcount",
                arity: 3,
                flags: Flags::READONLY,
                acl: Acl::KEYSPACE,
                keys: &[KeySpec::key(2, KeyFlags::RO)],
                since: "2.2.3",
                summary: "Returns the reference count of a value, which is always 1.",
                complexity: "O(1)",
                args: "key:key",
                tips: &["nondeterministic_output"],
                run: Run::Keyspace(super::object_refcount),
                ..FAMILY
            },
        ]),
        ..FAMILY
    },
    Command {
        name: "persist",
        arity: 2,
        since: "2.2.0",
        summary: "Removes a key's TTL.",
        args: "key:key",
        run: Run::Keyspace(expire::persist),
        ..SET_TTL
    },
    Command {
        name: "pexpire",
        arity: -3,
        since: "2.6.0",
        summary: "Sets a key's TTL in milliseconds.",
        args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>]",
        notes: &[ArgNote::on("condition").since("7.0.0")],
        run: Run::Keyspace(expire::pexpire),
        ..SET_TTL
    },
    Command {
        name: "pexpireat",
        arity: -3,
        since: "2.6.0",
        summary: "Sets a key to expire at a Unix time in milliseconds.",
        args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>]",
        notes: &[ArgNote::on("condition").since("7.0.0")],
        run: Run::Keyspace(expire::pexpireat),
        ..SET_TTL
    },
    Command {
        name: "pexpiretime",
        since: "7.0.0",
        summary: "Returns the Unix time, in milliseconds, at which a key expires.",
        run: Run::Keyspace(expire::pexpiretime),
        ..READ_TTL
    },
    Command {
        name: "pttl",
        since: "2.6.0",
        summary: "Returns a key's remaining TTL in milliseconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(expire::pttl),
        ..READ_TTL
    },
    Command {
        name: "randomkey",
        arity: 1,
        flags: Flags::READONLY,
        acl: Acl::KEYSPACE,
        since: "1.0.0",
        summary: "Returns a random key.",
        complexity: "O(1)",
        tips: &[
            "request_policy:all_shards",
            "response_policy:special",
            "nondeterministic_output",
        ],
        run: Run::Keyspace(super::randomkey),
        ..FAMILY
    },
    Command {
        name: "rename",
        arity: 3,
        flags: Flags::WRITE,
        acl: Acl::KEYSPACE,
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
            KeySpec::key(2, KeyFlags::OW.union(KeyFlags::UPDATE)),
        ],
        since: "1.0.0",
        summary: "Renames a key, replacing any key with the new name.",
        complexity: "O(1)",
        args: "key:key newkey:key",
        traits: Traits::FOLLOWS_RULES,
        run: Run::Keyspace(super::rename),
        ..FAMILY
    },
    Command {
        name: "renamenx",
        arity: 3,
        flags: Flags::FAST.union(Flags::WRITE),
        acl: Acl::KEYSPACE,
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
            KeySpec::key(2, KeyFlags::OW.union(KeyFlags::INSERT)),
        ],
        since: "1.0.0",
        summary: "Renames a key unless the new name exists.",
        complexity: "O(1)",
        args: "key:key newkey:key",
        traits: Traits::FOLLOWS_RULES,
        run: Run::Keyspace(super::renamenx),
        ..FAMILY
    },
    dump::RESTORE,
    dump::RESTORE_ASKING,
    Command {
        name: "scan",
        arity: -2,
        flags: Flags::READONLY,
        acl: Acl::KEYSPACE,
        since: "2.8.0",
        summary: "Iterates over the keys of the selected database.",
        complexity: "O(1) for every call",
        args: "cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [TYPE type]",
        tips: &[
            "nondeterministic_output",
            "request_policy:special",
            "response_policy:special",
        ],
        notes: &[ArgNote::on("type").since("6.0.0")],
        run: Run::Keyspace(super::scan),
        ..FAMILY
    },
    Command {
        name: "sort",
        arity: -2,
        flags: Flags::DENYOOM.union(Flags::MOVABLEKEYS).union(Flags::WRITE),
        acl: Acl::DANGEROUS
            .union(Acl::LIST)
            .union(Acl::SET)
            .union(Acl::SORTEDSET),
        keys: &[
            KeySpec::key(1, KeyFlags::RO_ACCESS),
            KeySpec {
                flags: KeyFlags::RO_ACCESS,
                begin: BeginSearch::Unknown,
                find: FindKeys::Unknown,
            },
            KeySpec {
                flags: KeyFlags::OW.union(KeyFlags::UPDATE),
                begin: BeginSearch::Unknown,
                find: FindKeys::Unknown,
            },
        ],
        key_parser: Some(KeyParser::Sort),
        since: "1.0.0",
        summary: "Sorts a list, set or sorted set and returns or stores the result.",
        complexity: "O(N+M*log(M)) for N elements and M results",
        args: "key:key [BY by-pattern:pattern] [LIMIT limit=(offset:integer count:integer)] [{GET get-pattern:pattern}...] [order=<ASC|DESC>] [sorting=ALPHA] [STORE destination:key]",
        notes: &[
            ArgNote::on("by-pattern").display("pattern").key_spec(1),
            ArgNote::on("get-pattern").display("pattern").key_spec(1),
            ArgNote::on("destination").key_spec(2),
        ],
        run: Run::Node(sort::sort),
        ..FAMILY
    },
    Command {
        name: "sort_ro",
        arity: -2,
        flags: Flags::MOVABLEKEYS.union(Flags::READONLY),
        acl: Acl::DANGEROUS
            .union(Acl::LIST)
            .union(Acl::SET)
            .union(Acl::SORTEDSET),
        keys: &[
            KeySpec::key(1, KeyFlags::RO_ACCESS),
            KeySpec {
                flags: KeyFlags::RO_ACCESS,
                begin: BeginSearch::Unknown,
                find: FindKeys::Unknown,
            },
        ],
        key_parser: Some(KeyParser::SortReadOnly),
        since: "7.0.0",
        value_use: ValueUse::Converts,
        summary: "Sorts a list, set or sorted set and returns the result.",
        complexity: "O(N+M*log(M)) for N elements and M results",
        args: "key:key [BY by-pattern:pattern] [LIMIT limit=(offset:integer count:integer)] [{GET get-pattern:pattern}...] [order=<ASC|DESC>] [sorting=ALPHA]",
        notes: &[
            ArgNote::on("by-pattern").display("pattern").key_spec(1),
            ArgNote::on("get-pattern").display("pattern").key_spec(1),
        ],
        run: Run::Node(sort::sort_ro),
        ..FAMILY
    },
    Command {
        name: "touch",
        arity: -2,
        flags: Flags::FAST.union(Flags::READONLY),
        acl: Acl::KEYSPACE,
        keys: &[KeySpec::keys(1, -1, KeyFlags::RO)],
        since: "3.2.1",
        value_use: ValueUse::Ignores,
        summary: "Updates the last access time of keys.",
        complexity: "O(N) for N keys",
        args: "key:key...",
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        run: Run::Keyspace(super::touch),
        ..FAMILY
    },
    Command {
        name: "ttl",
        since: "1.0.0",
        summary: "Returns a key's remaining TTL in seconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(expire::ttl),
        ..READ_TTL
    },
    Command {
        name: "type",
        arity: 2,
        flags: Flags::FAST.union(Flags::READONLY),
        acl: Acl::KEYSPACE,
        keys: &[KeySpec::key(1, KeyFlags::RO)],
        since: "1.0.0",
        value_use: ValueUse::Ignores,
        summary: "Returns the type of a key's value.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(super::type_),
        ..FAMILY
    },
    Command {
        name: "unlink",
        flags: Flags::FAST.union(Flags::WRITE),
        since: "4.0.0",
        summary: "Deletes keys and frees large values in the background.",
        complexity: "O(1) for each key",
        run: Run::Keyspace(super::unlink),
        ..DELETE
    },
];
