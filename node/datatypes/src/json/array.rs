//! Commands for JSON arrays. A negative index counts from the end.

use std::rc::Rc;

use almandine_catalog::{Args, CommandError};
use almandine_storage::Json;
use almandine_storage::types::json::{Edit, Type};

use super::output::Format;
use super::typed::{self, Read};
use super::{Call, CommandResult, NO_PATH, path};

const NOT_ARRAY: CommandError = CommandError::new("ERR Path does not exist or not an array");
const WANTS_ARRAY: CommandError =
    CommandError::new("WRONGTYPE wrong type of path value - expected array");
const LEGACY_FORMAT: CommandError =
    CommandError::new("Legacy paths are supported only with FORMAT STRINGS");
const ARRAYS: (Type, CommandError) = (Type::Array, NOT_ARRAY);

fn index(args: Args<'_>, i: usize) -> Result<i64, CommandError> {
    args.integer(i)
        .map_err(|_| CommandError::new("Couldn't parse as integer"))
}

fn index_or(args: Args<'_>, i: usize, default: i64) -> Result<i64, CommandError> {
    args.get(i).map_or(Ok(default), |_| index(args, i))
}

/// Converts an index to a position, which may be past the end. Returns `None` if it is before the start.
fn position(index: i64, len: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + len as i64 } else { index }).ok()
}

/// Returns the position of the element nearest to `index`, or 0 for an empty array.
fn nearest(index: i64, len: usize) -> usize {
    position(index, len).unwrap_or(0).min(len.saturating_sub(1))
}

pub(super) fn arrlen(call: &mut Call<'_>) -> CommandResult {
    Read::of(Type::Array, NOT_ARRAY).run(call, |array, output, _| {
        output.reply.length(array.count());
        Ok(())
    })
}

pub(super) fn arrindex(call: &mut Call<'_>) -> CommandResult {
    if call.args.len() > 6 {
        return Err(call.command.wrong_arity());
    }
    let (start, stop) = (index_or(call.args, 4, 0)?, index_or(call.args, 5, 0)?);
    let wanted = Json::parse(call.args.at(3))?;
    let read = Read {
        no_key: Some(NO_PATH),
        legacy_no_key: Some(NO_PATH),
        ..Read::of(Type::Array, WANTS_ARRAY)
    };
    read.run(call, |array, output, query| {
        let len = array.count();
        let start = nearest(start, len);
        let stop = if stop == 0 {
            len
        } else {
            position(stop, len).unwrap_or(0)
        };
        for (position, element) in (start..stop).zip(array.values_from(start)) {
            if query.are_equal(element, wanted.view())? {
                output.reply.length(position);
                return Ok(());
            }
        }
        output.reply.integer(-1);
        Ok(())
    })
}

pub(super) fn arrappend(call: &mut Call<'_>) -> CommandResult {
    insert(call, 3, Some)
}

pub(super) fn arrinsert(call: &mut Call<'_>) -> CommandResult {
    let index = index(call.args, 3)?;
    insert(call, 4, |len| {
        position(index, len).filter(|position| *position <= len)
    })
}

/// Inserts the arguments from `first` on, at the position that `locate` derives from an array's length.
fn insert(
    call: &mut Call<'_>,
    first: usize,
    locate: impl Fn(usize) -> Option<usize>,
) -> CommandResult {
    let values: Result<Vec<_>, _> = call.args.from(first).map(Json::parse).collect();
    let (values, path) = (Rc::new(values?), path(call, 2)?);
    typed::write(call, &path, ARRAYS, |array, output, _| {
        let len = array.value.count();
        let position = locate(len).ok_or(CommandError::new("ERR index out of bounds"))?;
        output.reply.length(len + values.len());
        Ok(Some(Edit::Insert(position, values.clone())))
    })
}

pub(super) fn arrpop(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let (format, i) = match args.len() > 3 && args.is(2, "format") {
        // The request came over RESP3, but a replay has no protocol.
        true if call.origin.is_replay() => (Format::Text, 4),
        true => (Format::parse(args, 3, "strings", call.reply.version())?, 4),
        false => (Format::Text, 2),
    };
    if args.len() > i + 2 {
        return Err(call.command.wrong_arity());
    }
    let (path, index) = (path(call, i)?, index_or(args, i + 1, -1)?);
    if path.is_legacy() && format != Format::Text {
        return Err(LEGACY_FORMAT);
    }
    typed::write(call, &path, ARRAYS, |found, output, query| {
        let position = nearest(index, found.value.count());
        let Some(element) = found.children_from(position).next() else {
            output.reply.null();
            return Ok(None);
        };
        query.spend(element.value.text_len())?;
        output.prepare(query, [element.value].into_iter(), format)?;
        output.value(element.value, format)?;
        *found = element;
        Ok(Some(Edit::Delete))
    })
}

pub(super) fn arrtrim(call: &mut Call<'_>) -> CommandResult {
    let (start, stop) = (index(call.args, 3)?, index(call.args, 4)?);
    let path = path(call, 2)?;
    typed::write(call, &path, ARRAYS, |array, output, _| {
        let len = array.value.count();
        let kept = position(start, len).unwrap_or(0)..len.min(nearest(stop, len) + 1);
        output.reply.length(kept.len());
        Ok(Some(Edit::Trim(kept)))
    })
}
