//! Functions on Unix times, in UTC. They return `None` for an invalid time or format.

use std::fmt::Write;

use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Datelike, Timelike, Utc};

use super::functions::Arguments;
use crate::value::Value;

const FORMAT_MAX: usize = 1024;
const SECONDS_PER_DAY: i64 = 86_400;

fn time(value: &Value) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(
        value
            .number()
            .filter(|seconds| seconds.is_finite())?
            .floor() as i64,
        0,
    )
}

fn pattern(value: &Value) -> Option<String> {
    String::from_utf8(
        value
            .text()
            .filter(|text| text.len() <= FORMAT_MAX)?
            .into_owned(),
    )
    .ok()
}

pub(super) fn part<T: Into<f64>>(
    arguments: Arguments<'_>,
    of: fn(&DateTime<Utc>) -> T,
) -> Option<Value> {
    Some(Value::Number(of(&time(&arguments[0])?).into()))
}

pub(super) fn start_of_month(time: &DateTime<Utc>) -> f64 {
    (time.timestamp()
        - i64::from(time.num_seconds_from_midnight())
        - i64::from(time.day0()) * SECONDS_PER_DAY) as f64
}

pub(super) fn day_of_week(time: &DateTime<Utc>) -> u32 {
    time.weekday().num_days_from_sunday()
}

pub(super) fn format(arguments: Arguments<'_>) -> Option<Value> {
    let pattern = arguments
        .get(1)
        .map_or_else(|| Some("%FT%TZ".into()), |value| pattern(value))?;
    let mut text = String::new();
    write!(text, "{}", time(&arguments[0])?.format(&pattern)).ok()?;
    Some(Value::Text(text.into_bytes()))
}

pub(super) fn parse(arguments: Arguments<'_>) -> Option<Value> {
    let mut parsed = Parsed::new();
    parse_and_remainder(
        &mut parsed,
        str::from_utf8(&arguments[0].text()?).ok()?,
        StrftimeItems::new(&pattern(&arguments[1])?),
    )
    .ok()?;
    if let Some(seconds) = parsed.timestamp() {
        return Some(Value::Number(seconds as f64));
    }
    // These supply what the format lacks. Setting a part that has been parsed fails, and keeps it.
    if parsed.to_naive_date().is_err() {
        let _ = (parsed.set_month(1), parsed.set_day(1));
    }
    let _ = (
        parsed.set_ampm(false),
        parsed.set_hour12(12),
        parsed.set_minute(0),
        parsed.set_offset(0),
    );
    Some(Value::Number(parsed.to_datetime().ok()?.timestamp() as f64))
}
