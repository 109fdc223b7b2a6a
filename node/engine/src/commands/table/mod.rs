//! The command table. Its index is built once, by [`rename`] or on the first lookup.

#[cfg(test)]
mod keys;

use std::sync::{LazyLock, OnceLock};

use almandine_catalog::{Args, CommandError, CommandId, CommandIndex, Renames};
use almandine_datatypes as datatypes;

use crate::commands::{Command, DataPort};

/// The entries of one module.
enum List {
    Engine(&'static [Command]),
    DataType(&'static [datatypes::Command]),
}

impl List {
    /// Returns the entries in the table's type, so that dispatch treats all alike. Leaks the converted ones.
    fn entries(&self) -> &'static [Command] {
        let convert = |entry: &datatypes::Command| {
            entry.map_handlers::<DataPort>(|handler| handler, |never| match never {})
        };
        match self {
            List::Engine(entries) => entries,
            List::DataType(entries) => Vec::from_iter(entries.iter().map(convert)).leak(),
        }
    }
}

/// The commands of each module, in the order in which COMMAND lists them.
static COMMAND_LISTS: &[List] = &[
    List::Engine(super::acl::COMMANDS),
    List::DataType(datatypes::array::COMMANDS),
    List::DataType(datatypes::bitmap::COMMANDS),
    List::Engine(super::cluster::COMMANDS),
    List::Engine(super::connection::COMMANDS),
    List::Engine(super::generic::COMMANDS),
    List::DataType(datatypes::geo::COMMANDS),
    List::DataType(datatypes::hash::COMMANDS),
    List::Engine(super::hash_import::COMMANDS),
    List::Engine(&[super::collect::HCOLLECT]),
    List::DataType(datatypes::hash::ttl::COMMANDS),
    List::DataType(datatypes::hyperloglog::COMMANDS),
    List::Engine(super::blocking::list_pop::COMMANDS),
    List::DataType(datatypes::list::ends::COMMANDS),
    List::DataType(datatypes::list::access::COMMANDS),
    List::DataType(datatypes::list::search::COMMANDS),
    List::Engine(super::blocking::list_move::COMMANDS),
    List::DataType(datatypes::path_hash::COMMANDS),
    List::DataType(datatypes::probabilistic::bloom::COMMANDS),
    List::DataType(datatypes::probabilistic::count_min::COMMANDS),
    List::DataType(datatypes::probabilistic::cuckoo::COMMANDS),
    List::DataType(datatypes::probabilistic::t_digest::COMMANDS),
    List::DataType(datatypes::probabilistic::top_k::COMMANDS),
    List::Engine(super::suggestions::COMMANDS),
    List::Engine(super::time_series::COMMANDS),
    List::DataType(datatypes::time_series::COMMANDS),
    List::Engine(super::search::labels::COMMANDS),
    List::Engine(super::pubsub::COMMANDS),
    List::Engine(super::replication::COMMANDS),
    List::Engine(super::scripting::eval::COMMANDS),
    List::Engine(super::scripting::function::COMMANDS),
    List::Engine(super::scripting::script::COMMANDS),
    List::Engine(super::server::COMMANDS),
    List::DataType(datatypes::set::COMMANDS),
    List::DataType(datatypes::set::ttl::SADDEX),
    List::DataType(datatypes::set::ttl::COMMANDS),
    List::DataType(datatypes::string::etag::COMMANDS),
    List::Engine(&[super::collect::ZCOLLECT]),
    List::DataType(datatypes::sorted_set::ttl::COMMANDS),
    List::DataType(datatypes::sorted_set::add::COMMANDS),
    List::DataType(datatypes::sorted_set::range_ops::COMMANDS),
    List::DataType(datatypes::sorted_set::combine::COMMANDS),
    List::DataType(datatypes::sorted_set::members::COMMANDS),
    List::Engine(super::blocking::sorted_set_move::COMMANDS),
    List::Engine(super::blocking::sorted_set_pop::COMMANDS),
    List::DataType(datatypes::sorted_set::random::COMMANDS),
    List::DataType(datatypes::sorted_set::range::COMMANDS),
    List::DataType(datatypes::stream::add::COMMANDS),
    List::DataType(datatypes::stream::claim::COMMANDS),
    List::DataType(datatypes::stream::delete::COMMANDS),
    List::DataType(datatypes::stream::group::COMMANDS),
    List::DataType(datatypes::stream::info::COMMANDS),
    List::DataType(datatypes::stream::pending::COMMANDS),
    List::DataType(datatypes::stream::range::COMMANDS),
    List::Engine(super::blocking::stream_read::COMMANDS),
    List::DataType(datatypes::stream::trim::COMMANDS),
    List::DataType(datatypes::string::COMMANDS),
    List::Engine(super::transactions::COMMANDS),
    List::DataType(datatypes::json::COMMANDS),
    List::DataType(datatypes::vector::COMMANDS),
    List::Engine(&[super::vector_search::VSIM]),
    List::Engine(super::search::COMMANDS),
];

/// Finds a command by its original lowercase name. Bypasses the index, which is built from the renamed commands.
pub fn named(name: &[u8]) -> Option<&'static str> {
    let has_name = |command: &&Command| command.name.as_bytes() == name;
    all().find(has_name).map(|command| command.name)
}

/// All commands, without subcommands.
pub fn all() -> impl Iterator<Item = &'static Command> {
    static LISTS: LazyLock<Vec<&[Command]>> =
        LazyLock::new(|| COMMAND_LISTS.iter().map(List::entries).collect());
    LISTS.iter().copied().flatten()
}

/// Applies the `rename-command` directives for the life of the process. Returns `false` and has no effect if the index
/// was already built.
pub fn rename(renames: &Renames) -> bool {
    TABLE.set(CommandIndex::build(all(), renames)).is_ok()
}

/// Returns the index of command names and IDs, for callers that do not need handlers.
#[inline]
pub fn index() -> &'static CommandIndex {
    &table().0
}

/// Returns the table entry for `id`.
#[inline]
pub fn entry(id: CommandId) -> &'static Command {
    table().1[id.index()]
}

/// Like [`CommandIndex::resolve`], but also returns the entry, saving a second table access.
#[inline]
pub fn resolve_entry(args: Args<'_>) -> Result<(CommandId, &'static Command), CommandError> {
    let (index, entries) = table();
    let id = index.resolve(args)?;
    Ok((id, entries[id.index()]))
}

/// The index, and the entries ordered by ID.
type Table = (CommandIndex, Vec<&'static Command>);

static TABLE: OnceLock<Table> = OnceLock::new();

#[inline]
fn table() -> &'static Table {
    TABLE.get_or_init(|| CommandIndex::build(all(), &Renames::new(named)))
}

#[cfg(test)]
mod tests {
    use almandine_catalog::docs::{self, Argument};
    use almandine_catalog::index::check_arity;
    use almandine_protocol::Span;

    use super::*;

    fn resolved(words: &[&[u8]]) -> Result<&'static str, String> {
        let mut buffer = Vec::new();
        let mut spans = Vec::new();
        for word in words {
            let start = buffer.len() as u32;
            buffer.extend_from_slice(word);
            let end = buffer.len() as u32;
            spans.push(Span { start, end });
        }
        index()
            .resolve(Args::new(&buffer, &spans))
            .map(|id| entry(id).name)
            .map_err(|error| String::from_utf8_lossy(error.text_bytes()).into_owned())
    }

    #[test]
    fn lookup_is_case_insensitive() {
        for id in index().ids() {
            let name = entry(id).name;
            let mixed: String = name
                .char_indices()
                .map(|(i, c)| match i % 2 {
                    0 => c.to_ascii_uppercase(),
                    _ => c,
                })
                .collect();
            for spelling in [name, &name.to_ascii_uppercase(), &mixed] {
                assert_eq!(
                    index().find_full(spelling.as_bytes()),
                    Some(id),
                    "{spelling}"
                );
            }
        }
    }

    #[test]
    fn names_are_distinct_lower_case_and_carry_their_container() {
        let mut names: Vec<_> = index().ids().map(|id| entry(id).name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), index().count());
        for command in all() {
            assert_eq!(command.name, command.name.to_ascii_lowercase());
            for sub in command.subcommands() {
                let (container, own) = sub
                    .name
                    .split_once('|')
                    .expect("subcommand name should contain '|'");
                assert_eq!(container, command.name);
                assert!(!own.is_empty() && !own.contains('|'), "{}", sub.name);
            }
        }
    }

    #[test]
    fn one_changed_byte_makes_a_name_unknown() {
        for id in index().ids().filter(|id| !entry(*id).name.contains('|')) {
            let name = entry(id).name.as_bytes();
            for at in 0..name.len() {
                for byte in [0, b'@', b'[', b'`', b'{', b'~', b'\r', 0xc1, 0xff] {
                    let mut other = name.to_vec();
                    other[at] = byte;
                    assert_eq!(index().find(&other), None, "{other:?}");
                }
            }
            assert_eq!(index().find(&[name, b"\0"].concat()), None);
            assert_ne!(index().find(&name[..name.len() - 1]), Some(id));
        }
        assert_eq!(index().find(b""), None);
        assert_eq!(index().find(&[b'a'; 1000]), None);
    }

    /// Names of up to 8 bytes are looked up as one `u64` if the buffer allows an 8-byte load, which the extra argument
    /// ensures.
    #[test]
    fn word_sized_lookup_matches_bytewise_lookup() {
        for id in index().ids().filter(|id| !entry(*id).name.contains('|')) {
            let (name, more) = (entry(id).name.to_uppercase(), [b'|'; 8]);
            if entry(id).subcommands().is_empty() {
                let found = resolved(&[name.as_bytes(), &more]);
                assert_eq!(found, Ok(entry(id).name));
            }
            let longer = format!("{name}\0");
            assert!(resolved(&[longer.as_bytes(), &more]).is_err(), "{name}");
        }
        for unknown in ["", "\0", "g", "gets", "ge\0", "xxxxxxxx", "xxxxxxxxx"] {
            assert!(
                resolved(&[unknown.as_bytes(), &[b'|'; 8]]).is_err(),
                "{unknown}"
            );
        }
    }

    #[test]
    fn a_container_resolves_to_its_subcommand() {
        assert_eq!(resolved(&[b"CONFIG", b"GET", b"*"]), Ok("config|get"));
        assert_eq!(resolved(&[b"config"]), Ok("config"));
        assert_eq!(resolved(&[b"command"]), Ok("command"));
        assert_eq!(resolved(&[b"GeT", b"config"]), Ok("get"));
    }

    #[test]
    fn unknown_names_are_quoted_as_redis_does() {
        let error = |words: &[&[u8]]| resolved(words).expect_err("name should be unknown");
        assert_eq!(
            error(&[b"foo", b"a", b"b"]),
            "ERR unknown command 'foo', with args beginning with: 'a' 'b' "
        );
        assert_eq!(error(&[b"fo\0o"]), "ERR unknown command 'fo'");
        assert_eq!(
            error(&[b"fo\0o", b"a\0b"]),
            "ERR unknown command 'fo', with args beginning with: 'a' "
        );
        let long = error(&[&[b'F'; 200], &[b'a'; 100], &[b'b'; 100], b"c"]);
        assert_eq!(
            long,
            format!(
                "ERR unknown command '{}', with args beginning with: '{}' '{}' ",
                "F".repeat(128),
                "a".repeat(100),
                "b".repeat(25)
            )
        );
        assert_eq!(
            error(&[b"ClieNT", b"nope", b"x"]),
            "ERR unknown subcommand 'nope'. Try CLIENT HELP."
        );
    }

    #[test]
    fn arity_counts_the_name() {
        let lookup = |name: &[u8]| index().find(name).map(entry);
        let get = lookup(b"get").expect("GET");
        assert!(check_arity(get, 2).is_ok());
        assert_eq!(check_arity(get, 3), Err(CommandError::arity("get")));
        let mget = lookup(b"mget").expect("MGET should be in the table");
        assert_eq!(check_arity(mget, 1), Err(CommandError::arity("mget")));
        assert!(check_arity(mget, 200).is_ok());
    }

    #[test]
    fn entries_set_required_fields() {
        for command in index().ids().map(entry) {
            let is_runnable = command.has_handler() || !command.subcommands().is_empty();
            assert!(is_runnable && command.arity != 0, "{}", command.name);
            let texts = [command.since, command.summary, command.complexity];
            assert!(
                texts.iter().all(|text| !text.is_empty()),
                "{}",
                command.name
            );
        }
    }

    #[test]
    fn every_synopsis_parses() {
        for id in index().ids() {
            let command = entry(id);
            let parsed = docs::arguments(command.args);
            assert!(parsed.is_ok(), "{}: {parsed:?}", command.name);
            assert!(command.args.is_empty() || command.subcommands().is_empty());
        }
    }

    #[test]
    fn notes_refer_to_existing_arguments() {
        fn has(arguments: &[Argument], path: &str) -> bool {
            let (name, inner) = path.split_once('/').unwrap_or((path, ""));
            arguments.iter().any(|argument| {
                argument.name == name && (inner.is_empty() || has(&argument.parts, inner))
            })
        }
        for command in index().ids().map(entry) {
            let arguments = docs::arguments(command.args).expect(command.name);
            for note in command.notes {
                assert!(has(&arguments, note.path), "{} {}", command.name, note.path);
            }
        }
    }
}
