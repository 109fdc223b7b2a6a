//! Command table entries for JSON. Versions are those of RedisJSON.

use almandine_catalog::{Acl, BeginSearch, FindKeys, Flags, Group, KeyFlags, KeySpec};

use super::{array, read, scalar, write};
use crate::{Command, Run, help};

const READS: KeyFlags = KeyFlags::RO_ACCESS;
/// Every write also reads, because its reply shows whether a filter matched.
const WRITES: KeyFlags = KeyFlags::RW_ACCESS_UPDATE;

const LOOKUP: &str = "O(log(N)) per match where N is the size of the document";
const COPY: &str =
    "O(log(N)+M) per match where N is the size of the document and M is the size of the value";

const JSON: Command = Command {
    flags: Flags::MODULE,
    acl: Acl::JSON,
    group: Group::Module,
    since: "1.0.0",
    ..Command::DEFAULTS
};
const READ: Command = Command {
    flags: JSON.flags.union(Flags::READONLY),
    keys: &[KeySpec::key(1, READS)],
    ..JSON
};
const WRITE: Command = Command {
    flags: JSON.flags.union(Flags::WRITE),
    keys: &[KeySpec::key(1, WRITES)],
    ..JSON
};
const GROW: Command = Command {
    flags: WRITE.flags.union(Flags::DENYOOM),
    ..WRITE
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "json.arrappend",
        arity: -4,
        summary: "Appends values to JSON arrays.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the values",
        args: "key:key path value...",
        run: Run::Keyspace(array::arrappend),
        ..GROW
    },
    Command {
        name: "json.arrindex",
        arity: -4,
        summary: "Returns the index of a value in JSON arrays.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the array",
        args: "key:key path value [range=(start:integer [stop:integer])]",
        run: Run::Keyspace(array::arrindex),
        ..READ
    },
    Command {
        name: "json.arrinsert",
        arity: -5,
        summary: "Inserts values into JSON arrays.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the values",
        args: "key:key path index:integer value...",
        run: Run::Keyspace(array::arrinsert),
        ..GROW
    },
    Command {
        name: "json.arrlen",
        arity: -2,
        summary: "Returns the lengths of JSON arrays.",
        complexity: LOOKUP,
        args: "key:key [path]",
        run: Run::Keyspace(array::arrlen),
        ..READ
    },
    Command {
        name: "json.arrpop",
        arity: -2,
        summary: "Removes and returns an element of JSON arrays.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the element",
        args: "key:key [FORMAT format=<STRINGS|EXPAND1|EXPAND>] [element=(path [index:integer])]",
        run: Run::Keyspace(array::arrpop),
        ..WRITE
    },
    Command {
        name: "json.arrtrim",
        arity: 5,
        summary: "Trims JSON arrays to a range.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the removed elements",
        args: "key:key path start:integer stop:integer",
        run: Run::Keyspace(array::arrtrim),
        ..WRITE
    },
    Command {
        name: "json.clear",
        arity: -2,
        since: "2.0.0",
        summary: "Empties JSON arrays and objects, and sets numbers to zero.",
        complexity: COPY,
        args: "key:key [path]",
        run: Run::Keyspace(write::clear),
        ..WRITE
    },
    Command {
        name: "json.debug",
        arity: -2,
        summary: "A container for JSON debugging commands.",
        complexity: "Depends on subcommand.",
        run: Run::Container(DEBUG),
        ..JSON
    },
    Command {
        name: "json.del",
        arity: -2,
        summary: "Deletes JSON values.",
        complexity: COPY,
        args: "key:key [path]",
        run: Run::Keyspace(write::del),
        ..WRITE
    },
    Command {
        name: "json.forget",
        arity: -2,
        summary: "Deletes JSON values. An alias of JSON.DEL.",
        complexity: COPY,
        args: "key:key [path]",
        run: Run::Keyspace(write::del),
        ..WRITE
    },
    Command {
        name: "json.get",
        arity: -2,
        summary: "Returns JSON values as text.",
        complexity: COPY,
        args: "key:key [INDENT indent] [NEWLINE newline] [SPACE space] [NOESCAPE] [FORMAT format=<STRING|EXPAND1|EXPAND>] [path...]",
        run: Run::Keyspace(read::get),
        ..READ
    },
    Command {
        name: "json.merge",
        arity: -4,
        since: "2.6.0",
        summary: "Applies a merge patch to JSON values.",
        complexity: "O(M*log(N)) per match where N is the size of the document and M is the size of the patch",
        args: "key:key path value",
        run: Run::Keyspace(write::merge),
        ..GROW
    },
    Command {
        name: "json.mget",
        arity: -3,
        keys: &[KeySpec::keys(1, -2, READS)],
        summary: "Returns the values at a path in several JSON documents.",
        complexity: COPY,
        args: "key:key... path",
        run: Run::Keyspace(read::mget),
        ..READ
    },
    Command {
        name: "json.mset",
        arity: -4,
        keys: &[KeySpec {
            flags: WRITES,
            begin: BeginSearch::Index(1),
            find: FindKeys::Range {
                last: -1,
                step: 3,
                limit: 0,
            },
        }],
        since: "2.6.0",
        summary: "Sets values in several JSON documents.",
        complexity: COPY,
        args: "triplet=(key:key path value)...",
        run: Run::Keyspace(write::mset),
        ..GROW
    },
    Command {
        name: "json.numincrby",
        arity: 4,
        summary: "Adds to JSON numbers.",
        complexity: LOOKUP,
        args: "key:key path value:double",
        run: Run::Keyspace(scalar::numincrby),
        ..WRITE
    },
    Command {
        name: "json.nummultby",
        arity: 4,
        summary: "Multiplies JSON numbers.",
        complexity: LOOKUP,
        args: "key:key path value:double",
        run: Run::Keyspace(scalar::nummultby),
        ..WRITE
    },
    Command {
        name: "json.numpowby",
        arity: 4,
        summary: "Raises JSON numbers to a power.",
        complexity: LOOKUP,
        args: "key:key path value:double",
        run: Run::Keyspace(scalar::numpowby),
        ..WRITE
    },
    Command {
        name: "json.objkeys",
        arity: -2,
        summary: "Returns the member names of JSON objects.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the object",
        args: "key:key [path]",
        run: Run::Keyspace(read::objkeys),
        ..READ
    },
    Command {
        name: "json.objlen",
        arity: -2,
        summary: "Counts the members of JSON objects.",
        complexity: LOOKUP,
        args: "key:key [path]",
        run: Run::Keyspace(read::objlen),
        ..READ
    },
    Command {
        name: "json.resp",
        arity: -2,
        summary: "Returns JSON values as RESP types.",
        complexity: COPY,
        args: "key:key [path]",
        run: Run::Keyspace(read::resp),
        ..READ
    },
    Command {
        name: "json.set",
        arity: -4,
        summary: "Creates a JSON document or sets values in it.",
        complexity: COPY,
        args: "key:key path value [condition=<NX|XX>] [FPHA precision=<FP16|BF16|FP32|FP64>]",
        run: Run::Keyspace(write::set),
        ..GROW
    },
    Command {
        name: "json.strappend",
        arity: -3,
        summary: "Appends to JSON strings.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the string",
        args: "key:key [path] value",
        run: Run::Keyspace(scalar::strappend),
        ..GROW
    },
    Command {
        name: "json.strlen",
        arity: -2,
        summary: "Returns the lengths of JSON strings in bytes.",
        complexity: "O(log(N)+M) per match where N is the size of the document and M is the size of the string",
        args: "key:key [path]",
        run: Run::Keyspace(scalar::strlen),
        ..READ
    },
    Command {
        name: "json.toggle",
        arity: 3,
        since: "2.0.0",
        summary: "Negates JSON booleans.",
        complexity: LOOKUP,
        args: "key:key path",
        run: Run::Keyspace(scalar::toggle),
        ..WRITE
    },
    Command {
        name: "json.type",
        arity: -2,
        summary: "Returns the types of JSON values.",
        complexity: LOOKUP,
        args: "key:key [path]",
        run: Run::Keyspace(read::type_of),
        ..READ
    },
];

const DEBUG: &[Command] = &[
    Command {
        name: "json.debug|help",
        arity: 2,
        summary: "Lists the subcommands of JSON.DEBUG.",
        complexity: "O(1)",
        run: Run::Keyspace(|call| help::reply(call, COMMANDS)),
        ..JSON
    },
    Command {
        name: "json.debug|memory",
        arity: -3,
        keys: &[KeySpec::key(2, READS)],
        summary: "Returns the memory usage of JSON values.",
        complexity: LOOKUP,
        args: "key:key [path]",
        run: Run::Keyspace(read::debug_memory),
        ..READ
    },
];
