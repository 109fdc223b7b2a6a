//! The functions of expressions.

use std::borrow::Cow;

use chrono::Datelike;
use memchr::memmem;

use self::Function::{Calendar, Lenient, Math, Strict};
use super::{calendar, number};
use crate::error::{Result, ensure, error, shown};
use crate::place::Point;
use crate::text::lowercase;
use crate::value::Value;

/// Repeated calls of `format` could otherwise double a string each time.
const FORMATTED_MAX: usize = 1 << 20;
const MATCHED_TERMS_MAX: usize = 100;
const COMPARED_MAX: usize = 4 << 20;
const PARTS_MAX: usize = 1 << 16;

pub(super) type Arguments<'a> = &'a [Cow<'a, Value>];

#[derive(Debug, Clone, Copy)]
pub(super) enum Function {
    Math(fn(f64) -> f64),
    /// Called only if all arguments exist.
    Strict(fn(Arguments<'_>) -> Result<Value>),
    Lenient(fn(Arguments<'_>) -> Value),
    /// Yields null for invalid arguments.
    Calendar(fn(Arguments<'_>) -> Option<Value>),
}

impl Function {
    pub(super) const NOT: Function = Lenient(|it| (!it[0].is_true()).into());
    pub(super) const NEGATE: Function = Math(|it| -it);

    pub(super) fn find(name: &[u8], arguments: usize) -> Result<Function> {
        let name = shown(name).to_ascii_lowercase();
        let (arity, function) = match name.as_str() {
            "abs" => (1..=1, Math(f64::abs)),
            "ceil" => (1..=1, Math(f64::ceil)),
            "floor" => (1..=1, Math(f64::floor)),
            "sqrt" => (1..=1, Math(f64::sqrt)),
            "exp" => (1..=1, Math(f64::exp)),
            "log" => (1..=1, Math(f64::ln)),
            "log2" => (1..=1, Math(f64::log2)),
            "minute" => (1..=1, Math(|it| it - it.rem_euclid(60.0))),
            "hour" => (1..=1, Math(|it| it - it.rem_euclid(3600.0))),
            "day" => (1..=1, Math(|it| it - it.rem_euclid(86400.0))),
            "month" => (
                1..=1,
                Calendar(|time| calendar::part(time, calendar::start_of_month)),
            ),
            "year" => (1..=1, Calendar(|time| calendar::part(time, Datelike::year))),
            "monthofyear" => (
                1..=1,
                Calendar(|time| calendar::part(time, Datelike::month0)),
            ),
            "dayofmonth" => (1..=1, Calendar(|time| calendar::part(time, Datelike::day))),
            "dayofyear" => (
                1..=1,
                Calendar(|time| calendar::part(time, Datelike::ordinal0)),
            ),
            "dayofweek" => (
                1..=1,
                Calendar(|time| calendar::part(time, calendar::day_of_week)),
            ),
            "timefmt" => (1..=2, Calendar(calendar::format)),
            "parsetime" => (2..=2, Calendar(calendar::parse)),
            "matched_terms" => (1..=2, Strict(first_terms)),
            "to_number" => (1..=1, Math(|it| it)),
            "to_str" => (1..=1, Strict(|it| Ok(text(&it[0])?[..].into()))),
            "exists" => (1..=1, Lenient(|value| (*value[0] != Value::Missing).into())),
            "case" => (
                3..=3,
                Lenient(|it| Value::clone(&it[if it[0].is_true() { 1 } else { 2 }])),
            ),
            "lower" => (1..=1, Strict(|it| Ok(lowercase(&text(&it[0])?)[..].into()))),
            "upper" => (1..=1, Strict(upper)),
            "strlen" => (
                1..=1,
                Strict(|it| Ok(Value::Number(text(&it[0])?.len() as f64))),
            ),
            "startswith" => (
                2..=2,
                Strict(|it| Ok(text(&it[0])?.starts_with(&text(&it[1])?).into())),
            ),
            "contains" => (2..=2, Strict(occurrences)),
            "substr" => (3..=3, Strict(substring)),
            "split" => (1..=3, Strict(split)),
            "format" => (1..=32, Strict(format)),
            "geodistance" => (2..=4, Strict(|it| Ok(distance(it).into()))),
            _ => return Err(error!("Unknown function name '{name}'")),
        };
        ensure!(
            arity.contains(&arguments),
            "Invalid number of arguments for function '{name}'"
        );
        Ok(function)
    }

    pub(super) fn call(self, arguments: Arguments<'_>) -> Result<Value> {
        match self {
            Lenient(function) => Ok(function(arguments)),
            _ if !arguments.iter().all(|it| it.exists()) => Ok(Value::Missing),
            Math(function) => Ok(Value::Number(function(number(&arguments[0])?))),
            Strict(function) => function(arguments),
            Calendar(function) => Ok(function(arguments).unwrap_or(Value::Null)),
        }
    }
}

fn text(value: &Value) -> Result<Cow<'_, [u8]>> {
    value
        .text()
        .ok_or_else(|| error!("Could not convert value to a string"))
}

fn upper(arguments: Arguments<'_>) -> Result<Value> {
    let text = text(&arguments[0])?;
    Ok(Value::Text(str::from_utf8(&text).map_or_else(
        |_| text.to_ascii_uppercase(),
        |it| it.to_uppercase().into_bytes(),
    )))
}

/// Counts overlapping occurrences too.
fn occurrences(arguments: Arguments<'_>) -> Result<Value> {
    let whole = text(&arguments[0])?;
    let part = text(&arguments[1])?;
    let finder = memmem::Finder::new(&part);
    let starts = std::iter::successors(finder.find(&whole), |last| {
        Some(last + 1 + finder.find(whole.get(last + 1..)?)?)
    });
    // Each occurrence is compared in full, so overlaps could take quadratic time.
    let limit = (COMPARED_MAX + 4 * whole.len()) / part.len().max(1);
    let count = starts.take(limit + 1).count();
    ensure!(
        count <= limit,
        "contains is limited to {limit} overlapping occurrences of this string"
    );
    Ok(Value::Number(count as f64))
}

/// The parser supplies the terms as the first argument.
fn first_terms(arguments: Arguments<'_>) -> Result<Value> {
    let wanted = arguments.get(1).map_or(Ok(0.0), |count| number(count))? as usize;
    let count = if wanted == 0 {
        MATCHED_TERMS_MAX
    } else {
        wanted.min(MATCHED_TERMS_MAX)
    };
    Ok(Value::List(
        arguments[0].items().iter().take(count).cloned().collect(),
    ))
}

/// A negative offset or length counts from the end.
fn substring(arguments: Arguments<'_>) -> Result<Value> {
    let position = |at: f64, length: usize| {
        (if at < 0.0 { at + length as f64 } else { at } as usize).min(length)
    };
    let whole = text(&arguments[0])?;
    let rest = &whole[position(number(&arguments[1])?, whole.len())..];
    Ok(rest[..position(number(&arguments[2])?, rest.len())].into())
}

fn split(arguments: Arguments<'_>) -> Result<Value> {
    let set = |at: usize, default: &'static [u8]| {
        let mut set = [false; 256];
        for byte in arguments
            .get(at)
            .map_or(Ok(default.into()), |it| text(it))?
            .iter()
        {
            set[usize::from(*byte)] = true;
        }
        Result::<_>::Ok(move |byte: &u8| set[usize::from(*byte)])
    };
    let (whole, separates, pads) = (text(&arguments[0])?, set(1, b",")?, set(2, b" ")?);
    let parts = whole.split(separates).filter_map(|part| {
        Some(
            part[part.iter().position(|it| !pads(it))?..=part.iter().rposition(|it| !pads(it))?]
                .into(),
        )
    });
    let parts = Vec::from_iter(parts.take(PARTS_MAX + 1));
    ensure!(
        parts.len() <= PARTS_MAX,
        "The result of split is limited to {PARTS_MAX} parts"
    );
    Ok(Value::List(parts))
}

fn format(arguments: Arguments<'_>) -> Result<Value> {
    let (template, mut values, mut out) = (text(&arguments[0])?, arguments[1..].iter(), Vec::new());
    let mut bytes = template.iter();
    while let Some(&byte) = bytes.next() {
        match (byte == b'%').then(|| bytes.next()) {
            None | Some(Some(b'%')) => out.push(byte),
            Some(Some(b's')) => out.extend_from_slice(&text(
                values
                    .next()
                    .ok_or_else(|| error!("Not enough arguments for format"))?,
            )?),
            Some(_) => return Err(error!("Unknown format specifier passed")),
        }
        ensure!(
            out.len() <= FORMATTED_MAX,
            "The result of format is limited to {FORMATTED_MAX} bytes"
        );
    }
    Ok(Value::Text(out))
}

/// Each of the two points is one string or two numbers.
fn distance(arguments: Arguments<'_>) -> Option<f64> {
    let mut rest = arguments.iter();
    let mut point = || {
        let first = rest.next()?;
        match first.number() {
            Some(longitude) => Point::new(longitude, rest.next()?.number()?),
            None => Point::parse(&first.text()?),
        }
    };
    Some((point()?.metres_to(point()?) * 100.0).round() / 100.0)
}
