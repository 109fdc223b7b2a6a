//! Command table entries for search.

use almandine_catalog::{Acl, Flags, Group, Traits};
use almandine_search::Operation;

use super::{config, definitions, queries, vocabulary};
use crate::commands::{Command, Run};

const READ: Command = Command {
    flags: Flags::MODULE.union(Flags::READONLY),
    acl: Acl::SEARCH,
    group: Group::Module,
    since: "8.0.0",
    complexity: "O(N) with N matching documents",
    args: "index query [option...]",
    ..Command::DEFAULTS
};

const CHANGE: Command = Command {
    flags: Flags::MODULE.union(Flags::WRITE),
    complexity: "O(N) with N indexes",
    run: Run::Node(definitions::change),
    ..READ
};

const CREATE: Command = Command {
    name: "ft.create",
    arity: -5,
    flags: CHANGE.flags.union(Flags::DENYOOM),
    summary: "Creates a search index on hashes or JSON documents.",
    args: "index [option...] SCHEMA field...",
    run: Run::Node(definitions::create),
    ..CHANGE
};

const ALTER: Command = Command {
    name: "ft.alter",
    arity: -6,
    flags: CREATE.flags,
    summary: "Adds fields to a search index.",
    args: "index [SKIPINITIALSCAN] SCHEMA ADD field...",
    ..CHANGE
};

pub(crate) const DROPINDEX: Command = Command {
    name: "ft.dropindex",
    arity: -2,
    acl: Acl::SEARCH.union(Acl::DANGEROUS),
    summary: "Drops a search index, and with DD deletes its documents.",
    complexity: "O(N) with N indexes, or with DD, N documents",
    args: "index [DD]",
    run: Run::Node(definitions::drop_index),
    ..CHANGE
};

const ALIASADD: Command = Command {
    name: "ft.aliasadd",
    arity: 3,
    summary: "Adds an alias for a search index.",
    args: "alias index",
    run: Run::Node(definitions::set_alias),
    ..CHANGE
};
const ALIASUPDATE: Command = Command {
    name: "ft.aliasupdate",
    summary: "Adds an alias, or moves it to another search index.",
    ..ALIASADD
};
const ALIASDEL: Command = Command {
    name: "ft.aliasdel",
    arity: 2,
    summary: "Removes an alias of a search index.",
    args: "alias",
    ..CHANGE
};

const SYNUPDATE: Command = Command {
    name: "ft.synupdate",
    arity: -4,
    flags: CREATE.flags,
    summary: "Adds words to a synonym group of a search index.",
    complexity: "O(N) with N words",
    args: "index group [SKIPINITIALSCAN] word...",
    run: Run::Node(vocabulary::update_synonyms),
    ..CHANGE
};
const DICTADD: Command = Command {
    name: "ft.dictadd",
    arity: -3,
    summary: "Adds words to a spelling dictionary.",
    args: "dictionary word...",
    run: Run::Node(vocabulary::change_dictionary),
    ..SYNUPDATE
};
const DICTDEL: Command = Command {
    name: "ft.dictdel",
    flags: CHANGE.flags,
    summary: "Removes words from a spelling dictionary.",
    ..DICTADD
};

/// A name under which Redis Stack or Redis 8 replicates a command.
const fn replicated(name: &'static str, command: Command) -> Command {
    Command {
        name,
        traits: Traits::SYSTEM,
        summary: "Changes a search index in a replication stream.",

        ..command
    }
}

pub static COMMANDS: &[Command] = &[
    CREATE,
    ALTER,
    DROPINDEX,
    ALIASADD,
    ALIASUPDATE,
    ALIASDEL,
    Command {
        name: "ft.aliaslist",
        arity: 2,
        since: "8.10.0",
        summary: "Lists the aliases of a search index.",
        complexity: "O(N) with N aliases",
        args: "index",
        run: Run::Node(definitions::list_aliases),
        ..READ
    },
    Command {
        name: "ft._list",
        arity: 1,
        summary: "Lists the search indexes.",
        complexity: CHANGE.complexity,
        args: "",
        run: Run::Node(definitions::list),
        ..READ
    },
    Command {
        name: "ft.search",
        arity: -3,
        summary: "Returns the documents that match a query.",
        run: Run::Node(|call| queries::read(call, Operation::Search)),
        ..READ
    },
    Command {
        name: "ft.aggregate",
        arity: -3,
        summary: "Groups, transforms and sorts the documents that match a query.",
        run: Run::Node(|call| queries::read(call, Operation::Aggregate)),
        ..READ
    },
    Command {
        name: "ft.hybrid",
        arity: -7,
        traits: Traits::FEIGNS_KEY,
        since: "8.4.0",
        summary: "Combines the results of a text search and a vector search.",
        args: "index SEARCH query VSIM field vector [option...]",
        run: Run::Node(|call| queries::read(call, Operation::Hybrid)),
        ..READ
    },
    Command {
        name: "ft.explain",
        arity: -3,
        summary: "Shows how a query is parsed.",
        complexity: "O(N) with N clauses",
        run: Run::Node(|call| queries::read(call, Operation::Explain)),
        ..READ
    },
    Command {
        name: "ft.info",
        arity: 2,
        summary: "Returns the definition and the size of a search index.",
        complexity: "O(N) with N fields",
        args: "index",
        run: Run::Node(|call| queries::read(call, Operation::Info)),
        ..READ
    },
    Command {
        name: "ft.tagvals",
        arity: 3,
        summary: "Returns the distinct tags of a field.",
        complexity: "O(N) with N tags",
        args: "index field",
        run: Run::Node(|call| queries::read(call, Operation::TagValues)),
        ..READ
    },
    Command {
        name: "ft.cursor",
        arity: -4,
        summary: "Reads or closes a cursor of FT.AGGREGATE.",
        complexity: "O(N) with N returned rows",
        args: "action=<READ|DEL> index cursor:integer [COUNT count:integer]",
        run: Run::Node(queries::cursor),
        ..READ
    },
    Command {
        name: "ft.explaincli",
        arity: -3,
        summary: "Shows how a query is parsed, as a list of lines.",
        complexity: "O(N) with N clauses",
        run: Run::Node(|call| queries::read(call, Operation::ExplainLines)),
        ..READ
    },
    Command {
        name: "ft.profile",
        arity: -5,
        summary: "Runs a query, and reports the time that its parts take.",
        args: "index subject=<SEARCH|AGGREGATE|HYBRID> [LIMITED] QUERY query [option...]",
        run: Run::Node(|call| queries::read(call, Operation::Profile)),
        ..READ
    },
    Command {
        name: "ft.spellcheck",
        arity: -3,
        summary: "Offers similar words for the unknown words of a query.",
        complexity: "O(N) with N terms, for each unknown word",
        run: Run::Node(|call| queries::read(call, Operation::SpellCheck)),
        ..READ
    },
    Command {
        name: "ft.config",
        arity: -3,
        flags: Flags::MODULE.union(Flags::ADMIN).union(Flags::NOSCRIPT),
        summary: "Gets or sets a search parameter by its name in Redis Stack.",
        complexity: "O(1)",
        args: "action=<GET|SET> option [value]",
        run: Run::Node(config::run),
        ..READ
    },
    SYNUPDATE,
    Command {
        name: "ft.syndump",
        arity: 2,
        summary: "Lists the synonyms of a search index with their groups.",
        complexity: SYNUPDATE.complexity,
        args: "index",
        run: Run::Node(vocabulary::dump_synonyms),
        ..READ
    },
    DICTADD,
    DICTDEL,
    Command {
        name: "ft.dictdump",
        arity: 2,
        summary: "Lists the words of a spelling dictionary.",
        complexity: SYNUPDATE.complexity,
        args: "dictionary",
        run: Run::Node(vocabulary::dump_dictionary),
        ..READ
    },
    replicated("_ft.synupdate", SYNUPDATE),
    replicated("_ft.dictadd", DICTADD),
    replicated("_ft.dictdel", DICTDEL),
    replicated("ft._createifnx", CREATE),
    replicated("_ft._createifnx", CREATE),
    replicated("ft._alterifnx", ALTER),
    replicated("_ft._alterifnx", ALTER),
    replicated("ft._dropindexifx", DROPINDEX),
    replicated("_ft._dropindexifx", DROPINDEX),
    replicated("ft._dropifx", DROPINDEX),
    replicated("_ft._dropifx", DROPINDEX),
    replicated("ft._aliasaddifnx", ALIASADD),
    replicated("_ft._aliasaddifnx", ALIASADD),
    replicated("ft._aliasdelifx", ALIASDEL),
    replicated("_ft._aliasdelifx", ALIASDEL),
    replicated("_ft.aliasupdate", ALIASUPDATE),
];
