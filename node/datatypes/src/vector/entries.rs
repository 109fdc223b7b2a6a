//! Command table entries for vector sets.

use almandine_catalog::{Flags, Group, KeyFlags, KeySpec};

use super::{read, write};
use crate::{Command, Run};

/// Defaults for all entries. Redis declares the key as read-write even for the read-only commands.
const VECTOR: Command = Command {
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    group: Group::Module,
    since: "8.0.0",
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "vadd",
        arity: -5,
        flags: Flags::MODULE.union(Flags::WRITE).union(Flags::DENYOOM),
        summary: "Adds an element to a vector set or updates its vector.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key [REDUCE reduce=(dim:integer)] format=<FP32|VALUES> vector element [CAS] [quant_type=<NOQUANT|BIN|Q8>] [EF build-exploration-factor:integer] [SETATTR attributes] [M numlinks:integer]",
        run: Run::Keyspace(write::vadd),
        ..VECTOR
    },
    Command {
        name: "vcard",
        arity: 2,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::FAST),
        summary: "Counts the elements of a vector set.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(read::vcard),
        ..VECTOR
    },
    Command {
        name: "vdim",
        arity: 2,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::FAST),
        summary: "Returns the number of dimensions of a vector set.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(read::vdim),
        ..VECTOR
    },
    Command {
        name: "vemb",
        arity: -3,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::FAST),
        summary: "Returns the vector of an element.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key element [RAW]",
        run: Run::Keyspace(read::vemb),
        ..VECTOR
    },
    Command {
        name: "vgetattr",
        arity: 3,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::FAST),
        summary: "Returns the attributes of an element.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key element",
        run: Run::Keyspace(read::vgetattr),
        ..VECTOR
    },
    Command {
        name: "vinfo",
        arity: 2,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::FAST),
        summary: "Returns the settings and statistics of a vector set.",
        complexity: "O(1)",
        args: "key:key",
        run: Run::Keyspace(read::vinfo),
        ..VECTOR
    },
    Command {
        name: "vismember",
        arity: 3,
        flags: Flags::MODULE.union(Flags::READONLY),
        since: "8.2.0",
        summary: "Returns whether an element is in a vector set.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key element",
        run: Run::Keyspace(read::vismember),
        ..VECTOR
    },
    Command {
        name: "vlinks",
        arity: -3,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::FAST),
        summary: "Returns an element's neighbours at each level of the HNSW graph.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key element [WITHSCORES]",
        run: Run::Keyspace(read::vlinks),
        ..VECTOR
    },
    Command {
        name: "vrandmember",
        arity: -2,
        flags: Flags::MODULE.union(Flags::READONLY),
        summary: "Returns random elements of a vector set.",
        complexity: "O(M*log(N)) where N is the number of elements and M is the number of those returned",
        args: "key:key [count:integer]",
        run: Run::Keyspace(read::vrandmember),
        ..VECTOR
    },
    Command {
        name: "vrange",
        arity: -4,
        flags: Flags::MODULE.union(Flags::READONLY),
        since: "8.4.0",
        summary: "Returns the elements of a vector set in a lexicographic range.",
        complexity: "O(log(N)+M) where N is the number of elements and M is the number of those returned",
        args: "key:key start end [count:integer]",
        run: Run::Keyspace(read::vrange),
        ..VECTOR
    },
    Command {
        name: "vrem",
        arity: 3,
        flags: Flags::MODULE.union(Flags::WRITE),
        summary: "Removes an element from a vector set.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key element",
        run: Run::Keyspace(write::vrem),
        ..VECTOR
    },
    Command {
        name: "vsetattr",
        arity: 4,
        flags: Flags::MODULE.union(Flags::WRITE).union(Flags::FAST),
        summary: "Sets or clears the JSON attributes of an element.",
        complexity: "O(log(N)) where N is the number of elements",
        args: "key:key element json",
        run: Run::Keyspace(write::vsetattr),
        ..VECTOR
    },
];
