//! The functions of expressions.

use std::borrow::Cow;

use memchr::memmem;

use self::Function::{Lenient, Math, Strict};
use super::number;
use crate::error::{Result, ensure, error, shown};
use crate::geo::Point;
use crate::text::lowercase;
use crate::value::Value;

/// Repeated calls of `format` could otherwise double a string each time.
const FORMATTED_MAX: usize = 1 << 20;
const PARTS_MAX: usize = 1 << 16;

type Arguments<'a> = &'a [Cow<'a, Value>];

#[derive(Debug, Clone, Copy)]
pub(super) enum Function {
    Math(fn(f64) -> f64),
    /// Called only if all arguments exist.
    Strict(fn(Arguments<'_>) -> Result<Value>),
    Lenient(fn(Arguments<'_>) -> Value),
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
            "to_number" => (1..=1, Math(|it| it)),
            "to_str" => (1..=1, Strict(|it| Ok(text(&it[0])?[..].into()))),
            "exists" => (1..=1, Lenient(|it| it[0].exists().into())),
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

fn occurrences(arguments: Arguments<'_>) -> Result<Value> {
    Ok(Value::Number(
        memmem::find_iter(&text(&arguments[0])?, &text(&arguments[1])?).count() as f64,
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
