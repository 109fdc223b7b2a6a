//! The values in the rows of a result.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::words;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) enum Value {
    /// Left out of replies.
    #[default]
    #[serde(rename = "m")]
    Missing,
    #[serde(rename = "0")]
    Null,
    #[serde(rename = "n")]
    Number(f64),
    #[serde(rename = "t")]
    Text(#[serde(with = "serde_bytes")] Vec<u8>),
    #[serde(rename = "l")]
    List(Vec<Value>),
}

/// One value for each column of a plan.
pub(crate) type Row = Vec<Value>;

/// Estimates the memory of a row, in bytes.
pub(crate) fn size_of_row(row: &[Value]) -> usize {
    row.iter().map(Value::size).sum()
}

impl Value {
    pub(crate) fn exists(&self) -> bool {
        !matches!(self, Value::Missing | Value::Null)
    }

    pub(crate) fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) => words::number(text),
            _ => None,
        }
    }

    pub(crate) fn text(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Value::Number(number) => Some(format_number(*number).into_bytes().into()),
            Value::Text(text) => Some(text.into()),
            _ => None,
        }
    }

    /// Returns the items of a list, or else the value itself.
    pub(crate) fn items(&self) -> &[Value] {
        match self {
            Value::List(items) => items,
            other => std::slice::from_ref(other),
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Value::Missing | Value::Null => false,
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
        }
    }

    pub(crate) fn size(&self) -> usize {
        size_of::<Value>()
            + match self {
                Value::Text(text) => text.len(),
                Value::List(items) => size_of_row(items),
                _ => 0,
            }
    }

    fn rank(&self) -> u8 {
        match self {
            Value::Null => 0,
            Value::Number(_) => 1,
            Value::Text(_) => 2,
            Value::List(_) => 3,
            Value::Missing => 4,
        }
    }
}

impl From<bool> for Value {
    fn from(holds: bool) -> Self {
        Value::Number(holds.into())
    }
}

impl From<&[u8]> for Value {
    fn from(text: &[u8]) -> Self {
        Value::Text(text.to_vec())
    }
}

impl From<Option<f64>> for Value {
    fn from(number: Option<f64>) -> Self {
        number.map_or(Value::Missing, Value::Number)
    }
}

impl Ord for Value {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Value::Number(left), Value::Number(right)) => (left + 0.0).total_cmp(&(right + 0.0)),
            (Value::Text(left), Value::Text(right)) => left.cmp(right),
            (Value::List(left), Value::List(right)) => left.cmp(right),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

/// Formats integers in full, and other numbers like C's `%.12g`.
fn format_number(number: f64) -> String {
    if number.abs() < i64::MAX as f64 && number.fract() == 0.0 {
        return (number as i64).to_string();
    }
    let rounded = format!("{number:.11e}");
    let Some((digits, exponent)) = rounded.split_once('e') else {
        return rounded.to_lowercase();
    };
    match exponent.parse().unwrap_or(0) {
        -4..12 => rounded.parse().unwrap_or(number).to_string(),
        exponent => format!(
            "{}e{exponent:+03}",
            digits.trim_end_matches('0').trim_end_matches('.')
        ),
    }
}
