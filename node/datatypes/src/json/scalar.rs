//! Commands for strings, numbers and booleans.

use std::rc::Rc;

use almandine_catalog::CommandError;
use almandine_protocol::Version;
use almandine_storage::Json;
use almandine_storage::types::json::{Edit, JsonRef, Number, Path, Query, Type};

use super::editor::Editor;
use super::typed::{self, Read};
use super::{Call, CommandResult, NO_KEY, dialect, document_mut, modified, output, path};

const WANTS_STRING: CommandError =
    CommandError::new("WRONGTYPE wrong type of path value - expected string");
const NOT_STRING: CommandError = CommandError::new("ERR Path does not exist or not a string");
const NOT_BOOLEAN: CommandError = CommandError::new("ERR Path does not exist or not a bool");
const NOT_NUMBER: CommandError =
    CommandError::new("ERR Path does not exist or does not contains a number");

/// Parses the last argument. Unlike the other commands, these prefix syntax errors with `ERR`.
fn operand(call: &Call<'_>) -> Result<Json, CommandError> {
    Json::parse(call.args.at(call.args.len() - 1))
        .map_err(|error| CommandError::text(format!("ERR {error}")))
}

fn string_len(value: JsonRef<'_>, query: &mut Query<'_, '_>) -> Result<usize, CommandError> {
    Ok(query.string(value)?.ok_or(WANTS_STRING)?.len())
}

pub(super) fn strlen(call: &mut Call<'_>) -> CommandResult {
    Read::of(Type::String, WANTS_STRING).run(call, |value, output, query| {
        output.reply.length(string_len(value, query)?);
        Ok(())
    })
}

pub(super) fn strappend(call: &mut Call<'_>) -> CommandResult {
    let path = match call.args.len() {
        3 => Path::parse(b".", dialect(call))?,
        4 => path(call, 2)?,
        _ => return Err(call.command.wrong_arity()),
    };
    // As in RedisJSON, a bad operand is an error only if there is a string to append it to.
    let suffix = operand(call).map(Rc::new);
    typed::write(
        call,
        &path,
        (Type::String, NOT_STRING),
        |found, output, query| {
            let suffix = suffix.clone()?;
            output
                .reply
                .length(string_len(found.value, query)? + string_len(suffix.view(), query)?);
            Ok(Some(Edit::Append(suffix)))
        },
    )
}

pub(super) fn toggle(call: &mut Call<'_>) -> CommandResult {
    let path = path(call, 2)?;
    typed::write(
        call,
        &path,
        (Type::Boolean, NOT_BOOLEAN),
        |found, output, _| {
            let toggled = found.value.boolean() == Some(false);
            match path.is_legacy() {
                true => output.reply.bulk(toggled.to_string().as_bytes()),
                false => output.reply.integer(toggled.into()),
            }
            Ok(Some(Edit::Set(Rc::new(toggled.into()))))
        },
    )
}

pub(super) fn numincrby(call: &mut Call<'_>) -> CommandResult {
    arithmetic(call, i128::checked_add, |left, right| left + right)
}

pub(super) fn nummultby(call: &mut Call<'_>) -> CommandResult {
    arithmetic(call, i128::checked_mul, |left, right| left * right)
}

pub(super) fn numpowby(call: &mut Call<'_>) -> CommandResult {
    arithmetic(
        call,
        |base, exponent| base.checked_pow(exponent.try_into().ok()?),
        f64::powf,
    )
}

/// Applies `on_integers` where both numbers are integers, and `on_floats` otherwise.
fn arithmetic(
    call: &mut Call<'_>,
    on_integers: fn(i128, i128) -> Option<i128>,
    on_floats: fn(f64, f64) -> f64,
) -> CommandResult {
    let (key, path) = (call.args.at(1), path(call, 2)?);
    let operand = operand(call).and_then(|operand| {
        operand
            .view()
            .number()
            .ok_or(CommandError::new("bad input number"))
    });
    let calculate = |number| match (number, operand.clone()?) {
        (Number::Integer(left), Number::Integer(right)) => {
            // A signed integer does not grow into the unsigned range.
            let fits =
                |result: &i128| *result <= i64::MAX.into() || left.max(right) > i64::MAX.into();
            let result = on_integers(left, right)
                .filter(fits)
                .and_then(Number::integer);
            result.ok_or(CommandError::new("ERR numeric overflow"))
        }
        (left, right) => Number::float(on_floats(left.to_f64(), right.to_f64()))
            .ok_or(CommandError::new("ERR result is not a number")),
    };
    let mut editor = Editor::new(call);
    let document = document_mut(call.keys, key)?.ok_or(NO_KEY)?;
    let mut results = Vec::new();
    let count = editor.edit(call.changes, key, document, |query| {
        let matches = query.select(&path)?;
        let mut plan = Vec::with_capacity(matches.len());
        results.reserve_exact(matches.len());
        for found in matches {
            let result = found.value.number().map(calculate).transpose()?;
            plan.extend(result.map(|number| (found, Edit::Set(Rc::new(number.into())))));
            results.push(result);
        }
        Ok(plan)
    })?;
    if count > 0 {
        modified(call, key);
    }
    if call.reply.version() == Version::Resp3 {
        call.reply.array(results.len());
        results
            .into_iter()
            .for_each(|result| output::number(&mut call.reply, result));
    } else if path.is_legacy() {
        let last = results
            .into_iter()
            .flatten()
            .next_back()
            .ok_or(NOT_NUMBER)?;
        call.reply.bulk(last.to_string().as_bytes());
    } else {
        let mut text = Vec::with_capacity(2 + 8 * results.len());
        text.push(b'[');
        for result in results {
            text.extend((text.len() > 1).then_some(b','));
            match result {
                Some(number) => number.write(&mut text),
                None => text.extend(b"null"),
            }
        }
        text.push(b']');
        call.reply.bulk(&text);
    }
    Ok(())
}
