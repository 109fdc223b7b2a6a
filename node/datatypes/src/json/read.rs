//! Commands that read values of any type, or objects.

use std::collections::HashSet;

use almandine_catalog::CommandError;
use almandine_protocol::Version;
use almandine_storage::Json;
use almandine_storage::primitives::work::ELEMENT;
use almandine_storage::types::json::{Lookup, Number, Type, Values, quote};

use super::output::{Format, Output};
use super::printer::{Printer, Style};
use super::typed::Read;
use super::{Call, CommandResult, NO_PATH, dialect, document, evaluator, path};
use crate::work::Repeats;

const NOT_OBJECT: CommandError = CommandError::new("ERR Path does not exist or not an object");
const WANTS_OBJECT: CommandError =
    CommandError::new("WRONGTYPE wrong type of path value - expected object");

/// The arguments of JSON.GET, in which options and paths may alternate.
struct Get<'a> {
    style: Style<'a>,
    format: Format,
    /// Never empty. Each is parsed when it is needed, because parsed paths are much larger than their text.
    paths: Vec<&'a [u8]>,
    /// Whether the request has more than one path, counting repeated ones.
    has_several: bool,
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
        let has_several = paths.len() > 1;
        if paths.is_empty() {
            paths.push(b".");
        } else if has_several && format == Format::Text {
            let mut seen = HashSet::new();
            paths.retain(|path| seen.insert(*path));
        }
        Ok(Get {
            style,
            format,
            paths,
            has_several,
        })
    }

    /// Prints the result of the only path, or an object with the result of each.
    fn print(
        &self,
        printer: &mut Printer<'_>,
        results: &[Values<'_>],
        is_legacy: bool,
    ) -> CommandResult {
        if !self.has_several {
            return print_values(printer, &results[0], is_legacy);
        }
        let names = self.paths.iter().map(|path| {
            let mut name = Vec::new();
            quote(path, &mut name);
            name
        });
        printer.print_entries(Type::Object, names.zip(results), |printer, values| {
            print_values(printer, values, is_legacy)
        })
    }
}

fn print_values(printer: &mut Printer<'_>, values: &Values<'_>, is_legacy: bool) -> CommandResult {
    match is_legacy {
        true => printer.print(values.iter().next().ok_or(NO_PATH)?),
        false => printer.print_entries(
            Type::Array,
            values.iter().map(|it| ("", it)),
            Printer::print,
        ),
    }
}

fn reply_values(output: &mut Output<'_>, values: &Values<'_>, format: Format) -> CommandResult {
    output.reply.array(values.iter().count());
    values
        .iter()
        .try_for_each(|value| output.value(value, format))
}

pub(super) fn get(call: &mut Call<'_>) -> CommandResult {
    let (get, dialect, mut evaluator) = (Get::parse(call)?, dialect(call), evaluator(call));
    let Some(document) = document(call.keys, call.args.at(1))? else {
        call.reply.null();
        return Ok(());
    };
    let (mut output, mut query) = (Output::new(&mut call.reply), evaluator.on(document));
    output.style = get.style;
    let (mut results, mut is_legacy) = (Vec::with_capacity(get.paths.len()), true);
    for path in &get.paths {
        let lookup = Lookup::parse(path, dialect)?;
        let values = query.read(&lookup)?;
        output.prepare(&mut query, values.iter(), get.format)?;
        is_legacy &= lookup.is_legacy();
        results.push(values);
    }
    if get.format == Format::Text {
        return output.bulk(|printer| get.print(printer, &results, is_legacy));
    }
    output.reply.array(results.len());
    results
        .iter()
        .try_for_each(|values| reply_values(&mut output, values, get.format))
}

pub(super) fn mget(call: &mut Call<'_>) -> CommandResult {
    let count = call.args.len() - 2;
    let lookup = Lookup::parse(call.args.at(count + 1), dialect(call))?;
    let (mut evaluator, mut repeats) = (evaluator(call), Repeats::new(call.reply.position()));
    let mut output = Output::new(&mut call.reply);
    output.reply.array(count);
    for key in call.args.from(1).take(count) {
        let document = call.keys.get_as::<Json>(key).ok().flatten();
        let values = document
            .map(|it| evaluator.on(it).read(&lookup))
            .transpose()?;
        match values.filter(|it| !lookup.is_legacy() || it.iter().next().is_some()) {
            Some(values) => {
                output.bulk(|printer| print_values(printer, &values, lookup.is_legacy()))?
            }
            None => output.reply.null(),
        }
        repeats.record_written(key, &output.reply)?;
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
    let lookup = Lookup::parse(call.args.get(2).unwrap_or(b"."), dialect(call))?;
    let mut evaluator = evaluator(call);
    let Some(document) = document(call.keys, call.args.at(1))? else {
        call.reply.null();
        return Ok(());
    };
    let (mut output, mut query) = (Output::new(&mut call.reply), evaluator.on(document));
    let values = query.read(&lookup)?;
    output.prepare(&mut query, values.iter(), Format::Resp)?;
    match lookup.is_legacy() {
        true => output.value(values.iter().next().ok_or(NO_PATH)?, Format::Resp),
        false => reply_values(&mut output, &values, Format::Resp),
    }
}

pub(super) fn objkeys(call: &mut Call<'_>) -> CommandResult {
    let read = Read {
        legacy_no_match: None,
        ..Read::of(Type::Object, NOT_OBJECT)
    };
    read.run(call, |object, output, query| {
        query.spend(object.text_len() + ELEMENT * object.count())?;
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
        match path(call, 3)?.is_legacy() {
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
