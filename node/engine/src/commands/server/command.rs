//! COMMAND: introspection of the command table.

use std::sync::{LazyLock, OnceLock};

use almandine_catalog::{
    Acl, Args, BeginSearch, CommandError, CommandId, FindKeys, Flags, Group, Handlers, KeyFlags,
    KeySpec, Module, docs, index, keys,
};
use almandine_datatypes::work::{Repeats, check_overflow};
use almandine_protocol::{Reply, Version};
use almandine_storage::primitives::glob::Glob;
use almandine_storage::primitives::work::Budget;

use crate::commands::{Command, CommandResult, NodeCall, Run, help, table};

/// Returns the top-level commands that clients can call.
fn commands() -> impl Iterator<Item = CommandId> {
    table::index()
        .callable()
        .filter(|id| !table::entry(*id).name.contains('|'))
}

/// Like [`describe`], but encodes each command only once. Cluster clients request all of them when they connect.
fn describe_cached(reply: &mut Reply<'_>, id: CommandId) {
    type ByVersion = [OnceLock<Box<[u8]>>; 2];
    static CACHE: LazyLock<Vec<ByVersion>> =
        LazyLock::new(|| vec![ByVersion::default(); table::index().count()]);
    let version = reply.version();
    reply.encoded(
        CACHE[id.index()][usize::from(version == Version::Resp3)].get_or_init(|| {
            let mut bytes = Vec::new();
            describe(&mut Reply::new(&mut bytes, version), table::entry(id));
            bytes.into()
        }),
    );
}

fn command_all(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.array(commands().count());
    commands().for_each(|id| describe_cached(&mut call.reply, id));
    Ok(())
}

fn command_count(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.length(commands().count());
    Ok(())
}

fn command_docs(call: &mut NodeCall<'_>) -> CommandResult {
    /// Per byte of the reply, for which a synopsis is parsed.
    const DOCS_STEPS: usize = 8;
    let all = call.args.len() == 2;
    let named = call
        .args
        .from(2)
        .filter_map(|name| table::index().find_full(name));
    let header = call.reply.reserve();
    let (mut pairs, mut budget) = (0, Budget::default());
    let mut document = |command: &Command| -> CommandResult {
        let start = call.reply.position();
        call.reply.bulk(command.header().display_name().as_bytes());
        docs::write(&mut call.reply, command);
        pairs += 1;
        check_overflow(&call.reply)?;
        Ok(budget.spend(DOCS_STEPS * (call.reply.position() - start))?)
    };
    if all {
        commands().map(table::entry).try_for_each(&mut document)?;
    } else {
        named.map(table::entry).try_for_each(document)?;
    }
    call.reply.fill_map(header, pairs);
    Ok(())
}

fn command_getkeys(call: &mut NodeCall<'_>) -> CommandResult {
    let request = call.args.tail(2);
    reply_keys(&mut call.reply, request, |reply, key| {
        reply.bulk(request.at(key.at));
    })
}

fn command_getkeysandflags(call: &mut NodeCall<'_>) -> CommandResult {
    let request = call.args.tail(2);
    reply_keys(&mut call.reply, request, |reply, key| {
        reply.array(2);
        reply.bulk(request.at(key.at));
        write_key_flags(reply, key.flags);
    })
}

fn command_info(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() == 2 {
        return command_all(call);
    }
    call.reply.array(call.args.len() - 2);
    let mut repeats = Repeats::new(call.reply.position());
    for name in call.args.from(2) {
        match table::index().find_full(name) {
            Some(id) => describe_cached(&mut call.reply, id),
            None => call.reply.null(),
        }
        repeats.record_written(name.to_ascii_lowercase(), &call.reply)?;
    }
    Ok(())
}

fn command_list(call: &mut NodeCall<'_>) -> CommandResult {
    let filter = Filter::parse(call.args)?;
    let header = call.reply.reserve();
    let mut count = 0;
    for command in table::index().callable().map(table::entry) {
        if filter.passes(command) {
            call.reply.bulk(command.header().display_name().as_bytes());
            count += 1;
        }
    }
    call.reply.fill_array(header, count);
    Ok(())
}

/// The FILTERBY option of COMMAND LIST.
pub enum Filter {
    All,
    Nothing,
    Module(Module),
    Category(Acl),
    /// A glob, lowercased to match command names.
    Pattern(Glob<'static>),
}

impl Filter {
    pub fn parse(args: Args<'_>) -> Result<Filter, CommandError> {
        if args.len() == 2 {
            return Ok(Filter::All);
        }
        if args.len() != 5 || !args.is(2, "filterby") {
            return Err(CommandError::SYNTAX);
        }
        let by = args.at(4).to_ascii_lowercase();
        match () {
            () if args.is(3, "module") => {
                Ok(Module::by_name(&by).map_or(Filter::Nothing, Filter::Module))
            }
            () if args.is(3, "aclcat") => {
                Ok(Acl::by_name(&by).map_or(Filter::Nothing, Filter::Category))
            }
            () if args.is(3, "pattern") => Ok(Filter::Pattern(Glob::new(by))),
            () => Err(CommandError::SYNTAX),
        }
    }

    pub fn passes<H: Handlers>(&self, command: &almandine_catalog::Command<H>) -> bool {
        match self {
            Filter::All => true,
            Filter::Nothing => false,
            Filter::Module(module) => command.module() == Some(*module),
            Filter::Category(category) => command.categories().contains(*category),
            Filter::Pattern(pattern) => pattern.matches(command.name.as_bytes()),
        }
    }
}

/// Replies with the keys of `request`, using `write` for each.
fn reply_keys(
    reply: &mut Reply<'_>,
    request: Args<'_>,
    mut write: impl FnMut(&mut Reply<'_>, keys::Key),
) -> CommandResult {
    let id = table::index()
        .resolve(request)
        .map_err(|_| CommandError::new("ERR Invalid command specified"))?;
    let command = table::entry(id);
    if !keys::has_keys(command) {
        return Err(CommandError::new("ERR The command has no key arguments"));
    }
    index::check_arity(command, request.len())
        .map_err(|_| CommandError::new("ERR Invalid number of arguments specified for command"))?;
    let header = reply.reserve();
    let mut count = 0;
    keys::for_each(command, request, |key| {
        write(reply, key);
        count += 1;
    })
    .map_err(|keys::InvalidKeyArgs| {
        CommandError::new("ERR Invalid arguments specified for command")
    })?;
    reply.fill_array(header, count);
    Ok(())
}

/// Writes the entry of `command` as COMMAND INFO does.
pub fn describe<H: Handlers>(reply: &mut Reply<'_>, command: &almandine_catalog::Command<H>) {
    reply.array(10);
    reply.bulk(command.header().display_name().as_bytes());
    reply.integer(i64::from(command.arity));
    write_names(
        reply,
        // Redis does not expose this flag.
        command
            .flags
            .difference(Flags::MAY_REPLICATE)
            .iter_names()
            .map(|(name, _)| name.to_ascii_lowercase()),
    );
    let (first, last, step) = command.key_range();
    for number in [first, last, step] {
        reply.integer(i64::from(number));
    }
    let categories = command.categories();
    write_names(
        reply,
        categories
            .iter_names()
            .map(|(name, _)| format!("@{}", name.to_ascii_lowercase())),
    );
    let tips = command.tips;
    reply.set(tips.len());
    tips.iter().for_each(|tip| reply.bulk(tip.as_bytes()));
    reply.set(command.keys.len());
    command
        .keys
        .iter()
        .for_each(|spec| write_key_spec(reply, spec));
    match command.subcommands() {
        [] => reply.set(0),
        subcommands => {
            reply.array(subcommands.len());
            subcommands
                .iter()
                .for_each(|subcommand| describe(reply, subcommand));
        }
    }
}

/// Writes a set of simple strings.
fn write_names(reply: &mut Reply<'_>, names: impl Iterator<Item = String>) {
    let header = reply.reserve();
    let mut count = 0;
    for name in names {
        reply.simple(&name);
        count += 1;
    }
    reply.fill_set(header, count);
}

fn write_key_flags(reply: &mut Reply<'_>, flags: KeyFlags) {
    let lower = |name: &str| match name {
        "RO" | "RW" | "OW" | "RM" => name.to_owned(),
        _ => name.to_ascii_lowercase(),
    };
    write_names(reply, flags.iter_names().map(|(name, _)| lower(name)));
}

fn write_key_spec(reply: &mut Reply<'_>, spec: &KeySpec) {
    reply.map(3);
    reply.bulk(b"flags");
    write_key_flags(reply, spec.flags);
    reply.bulk(b"begin_search");
    match spec.begin {
        BeginSearch::Index(index) => write_search(reply, "index", &[("index", index)]),
        BeginSearch::Keyword(keyword, from) => {
            reply.map(2);
            reply.bulk(b"type");
            reply.bulk(b"keyword");
            reply.bulk(b"spec");
            reply.map(2);
            reply.bulk(b"keyword");
            reply.bulk(keyword.as_bytes());
            reply.bulk(b"startfrom");
            reply.integer(i64::from(from));
        }
        BeginSearch::Unknown => write_search(reply, "unknown", &[]),
    }
    reply.bulk(b"find_keys");
    match spec.find {
        FindKeys::Range { last, step, limit } => write_search(
            reply,
            "range",
            &[("lastkey", last), ("keystep", step), ("limit", limit)],
        ),
        FindKeys::KeyNum { at, first, step } => write_search(
            reply,
            "keynum",
            &[("keynumidx", at), ("firstkey", first), ("keystep", step)],
        ),
        FindKeys::Unknown => write_search(reply, "unknown", &[]),
    }
}

fn write_search(reply: &mut Reply<'_>, kind: &str, spec: &[(&str, i32)]) {
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(kind.as_bytes());
    reply.bulk(b"spec");
    reply.map(spec.len());
    for (name, number) in spec {
        reply.bulk(name.as_bytes());
        reply.integer(i64::from(*number));
    }
}

const FAMILY: Command = Command {
    acl: Acl::CONNECTION,
    group: Group::Server,
    ..Command::DEFAULTS
};

pub(super) const COMMAND: Command = Command {
    name: "command",
    arity: -1,
    flags: Flags::LOADING.union(Flags::STALE),
    since: "2.8.13",
    summary: "Describes all commands.",
    complexity: "O(N) with N commands",
    tips: &["nondeterministic_output_order"],
    run: Run::ContainerOr(
        command_all,
        &[
            Command {
                name: "command|count",
                arity: 2,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "2.8.13",
                summary: "Counts the commands.",
                complexity: "O(1)",
                run: Run::Node(command_count),
                ..FAMILY
            },
            Command {
                name: "command|docs",
                arity: -2,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "7.0.0",
                summary: "Returns the documentation of one, several or all commands.",
                complexity: "O(N) with N commands described",
                args: "[command-name...]",
                tips: &["nondeterministic_output_order"],
                run: Run::Node(command_docs),
                ..FAMILY
            },
            Command {
                name: "command|getkeys",
                arity: -3,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "2.8.13",
                summary: "Returns the keys that a command would access.",
                complexity: "O(N) with N arguments of the request",
                args: "command [arg...]",
                run: Run::Node(command_getkeys),
                ..FAMILY
            },
            Command {
                name: "command|getkeysandflags",
                arity: -3,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "7.0.0",
                summary: "Returns the keys that a command would access, with their access flags.",
                complexity: "O(N) with N arguments of the request",
                args: "command [arg...]",
                run: Run::Node(command_getkeysandflags),
                ..FAMILY
            },
            Command {
                name: "command|help",
                arity: 2,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "5.0.0",
                summary: "Describes the subcommands.",
                complexity: "O(1)",
                run: Run::Node(help::reply),
                ..FAMILY
            },
            Command {
                name: "command|info",
                arity: -2,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "2.8.13",
                summary: "Describes one, several or all commands.",
                complexity: "O(N) with N commands described",
                args: "[command-name...]",
                tips: &["nondeterministic_output_order"],
                run: Run::Node(command_info),
                ..FAMILY
            },
            Command {
                name: "command|list",
                arity: -2,
                flags: Flags::LOADING.union(Flags::STALE),
                since: "7.0.0",
                summary: "Lists command names, optionally filtered.",
                complexity: "O(N) with N commands",
                args: "[FILTERBY filterby=<MODULE module-name|ACLCAT category|PATTERN pattern:pattern>]",
                tips: &["nondeterministic_output_order"],
                run: Run::Node(command_list),
                ..FAMILY
            },
        ],
    ),
    ..FAMILY
};

#[cfg(test)]
mod tests {
    use almandine_protocol::Version;

    use crate::commands::table;
    use crate::commands::testing::Fixture;

    #[test]
    fn count_and_all_agree() {
        let mut fixture = Fixture::new();
        let count = table::all().count();
        assert_eq!(fixture.run("COMMAND COUNT"), format!(":{count}\r\n"));
        assert!(
            fixture
                .run("COMMAND")
                .starts_with(&format!("*{count}\r\n*10\r\n"))
        );
        assert_eq!(fixture.run("COMMAND"), fixture.run("COMMAND INFO"));
        let docs = fixture.run("COMMAND DOCS");
        assert!(docs.starts_with(&format!("*{}\r\n", count * 2)));
    }

    #[test]
    fn info_uses_connection_protocol() {
        let mut fixture = Fixture::new();
        let index = "*6\r\n$5\r\nflags\r\n*2\r\n+RO\r\n+access\r\n\
            $12\r\nbegin_search\r\n*4\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n*2\r\n$5\r\nindex\r\n:1\r\n\
            $9\r\nfind_keys\r\n*4\r\n$4\r\ntype\r\n$5\r\nrange\r\n$4\r\nspec\r\n\
            *6\r\n$7\r\nlastkey\r\n:0\r\n$7\r\nkeystep\r\n:1\r\n$5\r\nlimit\r\n:0\r\n";
        let get = format!(
            "*2\r\n*10\r\n$3\r\nget\r\n:2\r\n*2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n\
             *3\r\n+@read\r\n+@string\r\n+@fast\r\n*0\r\n*1\r\n{index}*0\r\n$-1\r\n"
        );
        assert_eq!(fixture.run("COMMAND INFO GET nope"), get);
        fixture.version = Version::Resp3;
        let get = fixture.run("COMMAND INFO gEt nope");
        assert!(get.contains("~2\r\n+readonly\r\n+fast\r\n"), "{get}");
        assert!(
            get.contains("~0\r\n~1\r\n%3\r\n$5\r\nflags\r\n~2\r\n+RO\r\n"),
            "{get}"
        );
        assert!(get.ends_with("~0\r\n_\r\n"), "{get}");
    }

    #[test]
    fn info_reports_subcommands_nested_and_by_name() {
        let mut fixture = Fixture::new();
        let entry = fixture.run("COMMAND INFO memory|usage");
        let entry = entry
            .strip_prefix("*1\r\n")
            .expect("reply should have exactly one entry");
        assert!(
            entry.starts_with("*10\r\n$12\r\nmemory|usage\r\n:-3\r\n"),
            "{entry}"
        );
        assert!(fixture.run("COMMAND INFO memory").contains(entry));
        assert_eq!(fixture.run("COMMAND INFO memory|"), "*1\r\n$-1\r\n");
    }

    #[test]
    fn docs_name_deprecated_commands_and_their_arguments() {
        let mut fixture = Fixture::new();
        fixture.version = Version::Resp3;
        let docs = fixture.run("COMMAND DOCS nope getset");
        assert!(
            docs.starts_with("%1\r\n$6\r\ngetset\r\n%8\r\n$7\r\nsummary\r\n"),
            "{docs}"
        );
        assert!(
            docs.contains("$9\r\ndoc_flags\r\n~1\r\n+deprecated\r\n"),
            "{docs}"
        );
        assert!(
            docs.ends_with(
                "$9\r\narguments\r\n*2\r\n\
                 %4\r\n$4\r\nname\r\n$3\r\nkey\r\n$4\r\ntype\r\n$3\r\nkey\r\n\
                 $12\r\ndisplay_text\r\n$3\r\nkey\r\n$14\r\nkey_spec_index\r\n:0\r\n\
                 %3\r\n$4\r\nname\r\n$5\r\nvalue\r\n$4\r\ntype\r\n$6\r\nstring\r\n\
                 $12\r\ndisplay_text\r\n$5\r\nvalue\r\n"
            ),
            "{docs}"
        );
        assert_eq!(fixture.run("COMMAND DOCS nope x|y"), "%0\r\n");
    }

    #[test]
    fn list_applies_filter() {
        let mut fixture = Fixture::new();
        let all = fixture.run("COMMAND LIST");
        assert!(all.starts_with(&format!("*{}\r\n", table::index().count())));
        assert_eq!(fixture.run("COMMAND LIST FILTERBY MODULE x"), "*0\r\n");
        assert_eq!(fixture.run("COMMAND LIST FILTERBY ACLCAT nope"), "*0\r\n");
        let hashes = fixture.run("COMMAND LIST filterby aclcat HASH");
        assert!(hashes.contains("\r\nhget\r\n") && !hashes.contains("\r\nget\r\n"));
        for bad in [
            "x",
            "FILTERBY",
            "FILTERBY x y",
            "x PATTERN z",
            "FILTERBY ACLCAT hash x",
        ] {
            let reply = fixture.run(&format!("COMMAND LIST {bad}"));
            assert_eq!(reply, "-ERR syntax error\r\n", "{bad}");
        }
    }

    #[test]
    fn getkeys_checks_command_keys_and_arity_in_this_order() {
        let mut fixture = Fixture::new();
        for (request, reply) in [
            ("nope", "-ERR Invalid command specified\r\n"),
            ("config nope", "-ERR Invalid command specified\r\n"),
            ("ping x", "-ERR The command has no key arguments\r\n"),
            ("spublish a b", "-ERR The command has no key arguments\r\n"),
            (
                "get",
                "-ERR Invalid number of arguments specified for command\r\n",
            ),
            (
                "zunion 0 a",
                "-ERR Invalid arguments specified for command\r\n",
            ),
            ("zunionstore d 1 a", "*2\r\n$1\r\nd\r\n$1\r\na\r\n"),
            ("memory usage k", "*1\r\n$1\r\nk\r\n"),
        ] {
            assert_eq!(
                fixture.run(&format!("COMMAND GETKEYS {request}")),
                reply,
                "{request}"
            );
        }
        assert_eq!(
            fixture.run("COMMAND GETKEYSANDFLAGS SET k v GET"),
            "*1\r\n*2\r\n$1\r\nk\r\n*3\r\n+RW\r\n+access\r\n+update\r\n"
        );
    }
}
