//! Command table entries for HyperLogLog.

use almandine_catalog::{Acl, Flags, Group, KeyFlags, KeySpec, Traits};

use super::{debug, self_test};
use crate::{Command, Run};

const FAMILY: Command = Command {
    acl: Acl::HYPERLOGLOG,
    group: Group::Hyperloglog,
    since: "2.8.9",
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "pfadd",
        arity: -2,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::INSERT))],
        summary: "Adds elements to a HyperLogLog.",
        complexity: "O(1) for each element",
        args: "key:key [element...]",
        run: Run::Keyspace(super::pfadd),
        ..FAMILY
    },
    Command {
        name: "pfcount",
        arity: -2,
        flags: Flags::READONLY.union(Flags::MAY_REPLICATE),
        keys: &[KeySpec::keys(1, -1, KeyFlags::RW.union(KeyFlags::ACCESS))],
        summary: "Estimates the number of distinct elements in one or more HyperLogLogs.",
        complexity: "O(1) for one key, O(N) for N keys",
        args: "key:key...",
        run: Run::Keyspace(super::pfcount),
        ..FAMILY
    },
    Command {
        name: "pfdebug",
        arity: 3,
        flags: Flags::ADMIN.union(Flags::DENYOOM).union(Flags::WRITE),
        keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::ACCESS))],
        summary: "Inspects or converts the internal encoding of a HyperLogLog.",
        complexity: "O(1)",
        args: "subcommand key:key",
        traits: Traits::SYSTEM,
        run: Run::Keyspace(debug::pfdebug),
        ..FAMILY
    },
    Command {
        name: "pfmerge",
        arity: -2,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        keys: &[
            KeySpec::key(
                1,
                KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::INSERT),
            ),
            KeySpec::keys(2, -1, KeyFlags::RO_ACCESS),
        ],
        summary: "Writes the union of HyperLogLogs into the first one.",
        complexity: "O(N) for N keys",
        args: "destkey:key [sourcekey:key...]",
        run: Run::Keyspace(super::pfmerge),
        ..FAMILY
    },
    Command {
        name: "pfselftest",
        arity: 1,
        flags: Flags::ADMIN,
        summary: "Runs a self-test of the HyperLogLog implementation.",
        complexity: "O(1)",
        traits: Traits::SYSTEM,
        run: Run::Keyspace(self_test::pfselftest),
        ..FAMILY
    },
];
