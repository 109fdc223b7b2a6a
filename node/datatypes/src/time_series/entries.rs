//! The table entries.

use almandine_catalog::{Acl, BeginSearch, FindKeys, Flags, Group, KeyFlags, KeySpec, Traits};

use super::{info, join, links, read, write};
use crate::{Command, Run};

/// Defaults for the entries of commands that write.
const WRITER: Command = Command {
    flags: Flags::MODULE.union(Flags::WRITE).union(Flags::DENYOOM),
    acl: Acl::TIMESERIES,
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    group: Group::Module,
    since: "8.0.0",
    complexity: "O(1)",
    traits: Traits::FOLLOWS_RULES,
    ..Command::DEFAULTS
};

const READER: Command = Command {
    flags: Flags::MODULE.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    ..WRITER
};

const RANGE: Command = Command {
    name: "ts.range",
    arity: -4,
    summary: "Returns or aggregates the samples in a range of time.",
    complexity: "O(N) where N is the number of samples in the range",
    args: "key:key from to [LATEST] [FILTER_BY_TS timestamp:integer...] [FILTER_BY_VALUE values=(min:double max:double)] \
               [COUNT count:integer] [ALIGN align] [AGGREGATION aggregation=(aggregators duration:integer [BUCKETTIMESTAMP position] [EMPTY])]",
    run: Run::Keyspace(|call| read::range(call, false)),
    ..READER
};

const NRANGE: Command = Command {
    name: "ts.nrange",
    arity: -5,
    flags: READER.flags.union(Flags::MOVABLEKEYS),
    keys: &[KeySpec::counted(1, KeyFlags::RO_ACCESS)],
    since: "8.10.0",
    summary: "Joins ranges of several time series by time.",
    complexity: "O(N*K) for N rows and K keys",
    args: "numkeys:integer key:key... from to [LATEST] [FILTER_BY_TS timestamp:integer...] [FILTER_BY_VALUE values=(min:double max:double)] \
               [COUNT count:integer] [ALIGN align] [AGGREGATION aggregation=(aggregators... duration:integer [BUCKETTIMESTAMP position] [EMPTY])]",
    run: Run::Keyspace(|call| join::range(call, false)),
    ..READER
};

pub const COMMANDS: &[Command] = &[
    Command {
        name: "ts.alter",
        arity: -2,
        summary: "Changes the options or labels of a time series.",
        args: "key:key [RETENTION retention:integer] [CHUNK_SIZE size:integer] [DUPLICATE_POLICY policy] \
               [IGNORE ignore=(time:integer difference:double)] [LABELS labels=(label value)...]",
        run: Run::Keyspace(write::alter),
        ..WRITER
    },
    Command {
        name: "ts.createrule",
        arity: -6,
        keys: RULE_KEYS,
        summary: "Starts aggregating new samples into another time series.",
        args: "source:key destination:key AGGREGATION aggregator duration:integer [alignment:integer]",
        run: Run::Keyspace(links::create_rule),
        ..WRITER
    },
    Command {
        name: "ts.del",
        arity: 4,
        flags: Flags::MODULE.union(Flags::WRITE),
        summary: "Deletes the samples in a range of time.",
        complexity: "O(N) where N is the number of samples in the range",
        args: "key:key from to",
        run: Run::Keyspace(write::delete),
        ..WRITER
    },
    Command {
        name: "ts.deleterule",
        arity: 3,
        flags: Flags::MODULE.union(Flags::WRITE),
        keys: RULE_KEYS,
        summary: "Stops aggregating into another time series.",
        args: "source:key destination:key",
        run: Run::Keyspace(links::delete_rule),
        ..WRITER
    },
    Command {
        name: "ts.get",
        arity: -2,
        summary: "Returns the newest sample of a time series.",
        args: "key:key [LATEST]",
        run: Run::Keyspace(read::get),
        ..READER
    },
    Command {
        name: "ts.info",
        arity: -2,
        summary: "Describes a time series.",
        complexity: "O(N) where N is the number of chunks",
        args: "key:key [DEBUG]",
        run: Run::Keyspace(info::info),
        ..READER
    },
    Command {
        name: "ts.madd",
        arity: -4,
        keys: &[KeySpec {
            flags: KeyFlags::RW_ACCESS_UPDATE,
            begin: BeginSearch::Index(1),
            find: FindKeys::Range {
                last: -1,
                step: 3,
                limit: 0,
            },
        }],
        summary: "Adds samples to existing time series.",
        complexity: "O(N) where N is the number of samples",
        args: "sample=(key:key timestamp value:double)...",
        run: Run::Keyspace(write::add_many),
        ..WRITER
    },
    NRANGE,
    Command {
        name: "ts.nrevrange",
        arity: -5,
        summary: "Like TS.NRANGE, newest first.",
        run: Run::Keyspace(|call| join::range(call, true)),
        ..NRANGE
    },
    RANGE,
    Command {
        name: "ts.revrange",
        arity: -4,
        summary: "Like TS.RANGE, newest first.",
        run: Run::Keyspace(|call| read::range(call, true)),
        ..RANGE
    },
];

const RULE_KEYS: &[KeySpec] = &[
    KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE),
    KeySpec::key(2, KeyFlags::RW_ACCESS_UPDATE),
];
