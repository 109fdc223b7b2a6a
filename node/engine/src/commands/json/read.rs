//! Commands that read values of any type, or objects.

use std::collections::HashSet;

use almandine_catalog::CommandError;
use almandine_protocol::Version;
use almandine_storage::Json;
use almandine_storage::json::{Budget, Match, Number, Path, Type, quote};

use super::output::{Format, Output, Style};
use super::typed::Read;
use super::{Call, CommandResult, NO_PATH, document, path};
use crate::commands::help::help;

const NOT_OBJECT: CommandError = CommandError::new("ERR Path does not exist or not an object");
const WANTS_OBJECT: CommandError =
    CommandError::new("WRONGTYPE wrong type of path value - expected object");

/// The arguments of JSON.GET, in which options and paths may alternate.
struct Get<'a> {
    style: Style<'a>,
    format: Format,
    /// Never empty. Each is parsed when it is needed, because parsed paths are much larger than their text.
    paths: Vec<&'a [u8]>,
}

impl<'a> Get<'a> {
    fn parse(call: &Call<'a>) -> Result<Self, CommandError> {
        let (mut style, mut format, mut paths) = (Style::default(), Format::Text, Vec::new());
        let (args, mut indexes) = (call.args, 2..call.args.len());
        while let Some(i) = indexes.next() {
            let mut value = || indexes.next().ok_or_else(|| call.command.wrong_arity());
            match () {
                () if args.is(i, "indent") => style.indent = args.at(value()?),
                () if args.is(i, "newline") => style.newline = args.at(value()?),
                () if args.is(i, "space") => style.space = args.at(value()?),
                () if args.is(i, "format") => {
                    format = Format::parse(args, value()?, "string", call.reply.version())?
                }
                // Non-ASCII characters are never escaped.
                () if args.is(i, "noescape") => {}
                () => paths.push(args.at(i)),
            }
        }
        if paths.is_empty() {
            paths.push(b".");
        }
        Ok(Get {
            style,
            format,
            paths,
        })
    }

    /// Prints the result of the only path, or an object with the result of each.
    fn print(&self, document: &Json, output: &mut Output<'_>) -> CommandResult {
        let mut budget = Budget::default();
        let is_legacy = self.paths.iter().all(|path| Path::is_legacy_syntax(path));
        let mut print = |output: &mut Output<'_>, path: &[u8]| {
            let matches = Path::parse(path)?.select(document, &mut budget)?;
            print_matches(output, &matches, is_legacy)
        };
        if let [path] = self.paths[..] {
            return print(output, path);
        }
        let mut seen = HashSet::new();
        let members = self
            .paths
            .iter()
            .filter(|path| seen.insert(**path))
            .map(|path| {
                let mut name = Vec::new();
                quote(path, &mut name);
                (name, *path)
            });
        output.print_entries(Type::Object, members, print)
    }
}

fn print_matches(output: &mut Output<'_>, matches: &[Match<'_>], is_legacy: bool) -> CommandResult {
    if is_legacy {
        return output.print(matches.first().ok_or(NO_PATH)?.value);
    }
    let elements = matches.iter().map(|found| ("", found.value));
    output.print_entries(Type::Array, elements, Output::print)
}

pub(super) fn get(call: &mut Call<'_>) -> CommandResult {
    let get = Get::parse(call)?;
    let Some(document) = document(call.keys, call.args.at(1))? else {
        call.reply.null();
        return Ok(());
    };
    let mut output = Output::new(&mut call.reply);
    output.style = get.style;
    if get.format == Format::Text {
        return output.bulk(|output| get.print(document, output));
    }
    let mut budget = Budget::default();
    output.reply.array(get.paths.len());
    for path in get.paths {
        let matches = Path::parse(path)?.select(document, &mut budget)?;
        output.reply.array(matches.len());
        for found in matches {
            output.value(found.value, get.format)?;
        }
    }
    Ok(())
}

pub(super) fn mget(call: &mut Call<'_>) -> CommandResult {
    let count = call.args.len() - 2;
    let (path, mut budget) = (path(call.args, count + 1)?, Budget::default());
    let mut output = Output::new(&mut call.reply);
    output.reply.array(count);
    for key in call.args.from(1).take(count) {
        let document = call.keys.json(key).ok().flatten();
        let matches = document
            .map(|document| path.select(document, &mut budget))
            .transpose()?;
        match matches.filter(|matches| !(path.is_legacy() && matches.is_empty())) {
            Some(matches) => {
                output.bulk(|output| print_matches(output, &matches, path.is_legacy()))?
            }
            None => output.reply.null(),
        }
    }
    Ok(())
}

pub(super) fn type_of(call: &mut Call<'_>) -> CommandResult {
    if call.reply.version() == Version::Resp3 {
        call.reply.array(1);
    }
    let read = Read {
        legacy_no_match: None,
        ..Read::any()
    };
    read.run(call, |value, output, _| {
        output.reply.bulk(match value.kind() {
            Type::Null => b"null",
            Type::Boolean => b"boolean",
            Type::Number if matches!(value.number(), Some(Number::Integer(_))) => b"integer",
            Type::Number => b"number",
            Type::String => b"string",
            Type::Array => b"array",
            Type::Object => b"object",
        });
        Ok(())
    })
}

pub(super) fn resp(call: &mut Call<'_>) -> CommandResult {
    Read::any().run(call, |value, output, _| output.value(value, Format::Resp))
}

pub(super) fn objkeys(call: &mut Call<'_>) -> CommandResult {
    let read = Read {
        legacy_no_match: None,
        ..Read::of(Type::Object, NOT_OBJECT)
    };
    read.run(call, |object, output, budget| {
        budget.scan(object.text_len())?;
        output.reply.array(object.count());
        object
            .entries()
            .try_for_each(|(name, _)| output.string(name))
    })
}

pub(super) fn objlen(call: &mut Call<'_>) -> CommandResult {
    let read = Read {
        no_key: Some(NOT_OBJECT),
        legacy_no_match: None,
        ..Read::of(Type::Object, WANTS_OBJECT)
    };
    read.run(call, |object, output, _| {
        output.reply.length(object.count());
        Ok(())
    })
}

pub(super) fn debug_memory(call: &mut Call<'_>) -> CommandResult {
    if call.keys.kind(call.args.at(2)).is_none() {
        match path(call.args, 3)?.is_legacy() {
            true => call.reply.integer(0),
            false => call.reply.array(0),
        }
        return Ok(());
    }
    let read = Read {
        key_index: 2,
        ..Read::any()
    };
    read.run(call, |value, output, _| {
        output.reply.length(value.memory());
        Ok(())
    })
}

pub(super) fn debug_help(call: &mut Call<'_>) -> CommandResult {
    let memory = ["Return the memory usage of the values at <path>, in bytes."];
    help(
        &mut call.reply,
        "JSON.DEBUG",
        &[("MEMORY <key> [<path>]", &memory)],
    );
    Ok(())
}
