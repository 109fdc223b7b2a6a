//! Values and operator semantics of FILTER expressions.

use almandine_protocol::number;

use super::tokens::Operator;
use super::{NUMBER_MAX, Text, json};

#[derive(Debug)]
pub(super) enum Value<'a> {
    /// A number or boolean; 0 is false.
    Number(f64),
    Text(Text<'a>),
    Null,
    /// A list literal.
    List(Vec<Value<'a>>),
    /// A borrowed list literal.
    ListRef(&'a [Value<'a>]),
    /// The raw text of a JSON array, including its brackets.
    Json(&'a [u8]),
}

impl From<bool> for Value<'_> {
    fn from(is_true: bool) -> Self {
        Value::Number(f64::from(u8::from(is_true)))
    }
}

impl Value<'_> {
    /// Returns a copy that borrows its contents from `self`.
    pub(super) fn borrowed(&self) -> Value<'_> {
        match self {
            Value::Number(number) => Value::Number(*number),
            Value::Text(text) => Value::Text(text.as_ref().into()),
            Value::Null => Value::Null,
            Value::List(items) => Value::ListRef(items),
            Value::ListRef(items) => Value::ListRef(items),
            Value::Json(list) => Value::Json(list),
        }
    }

    /// Returns the size in bytes or list items, for work accounting.
    pub(super) fn size(&self) -> usize {
        match self {
            Value::Number(_) | Value::Null => 1,
            Value::Text(text) => text.len(),
            Value::List(items) => items.len(),
            Value::ListRef(items) => items.len(),
            Value::Json(list) => list.len(),
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::Null => false,
            Value::List(_) | Value::ListRef(_) | Value::Json(_) => true,
        }
    }

    /// Coerces to a number. Non-numeric values become 0.
    fn number(&self) -> f64 {
        match self {
            Value::Number(number) => *number,
            Value::Text(text) if text.len() <= NUMBER_MAX => {
                number::parse_bound(text).unwrap_or(0.0)
            }
            _ => 0.0,
        }
    }

    fn equals(&self, other: &Value<'_>) -> bool {
        match (self, other) {
            (Value::Text(one), Value::Text(other)) => one == other,
            (Value::Null, Value::Null) => true,
            (Value::Null, _) | (_, Value::Null) => false,
            _ => self.number() == other.number(),
        }
    }

    /// Implements `in`: list membership or substring search.
    fn is_in(&self, other: &Value<'_>) -> bool {
        match (self, other) {
            (Value::Text(part), Value::Text(text)) => memchr::memmem::find(text, part).is_some(),
            (_, Value::List(items)) => items.iter().any(|item| self.equals(item)),
            (_, Value::ListRef(items)) => items.iter().any(|item| self.equals(item)),
            (_, Value::Json(list)) => json::items(list).any(|item| self.equals(&item)),
            _ => false,
        }
    }
}

impl Operator {
    /// Applies a binary operator.
    pub(super) fn apply(self, left: &Value<'_>, right: &Value<'_>) -> Value<'static> {
        let numbers = || (left.number(), right.number());
        let arithmetic = |operation: fn(f64, f64) -> f64| {
            let (left, right) = numbers();
            Value::Number(operation(left, right))
        };
        let compare = |operation: fn(&f64, &f64) -> bool| {
            let (left, right) = numbers();
            operation(&left, &right).into()
        };
        match self {
            Operator::Power => arithmetic(f64::powf),
            Operator::Multiply => arithmetic(|left, right| left * right),
            Operator::Divide => arithmetic(|left, right| left / right),
            Operator::Modulo => arithmetic(|left, right| left % right),
            Operator::Plus => arithmetic(|left, right| left + right),
            Operator::Minus => arithmetic(|left, right| left - right),
            Operator::Greater => compare(f64::gt),
            Operator::GreaterOrEqual => compare(f64::ge),
            Operator::Less => compare(f64::lt),
            Operator::LessOrEqual => compare(f64::le),
            Operator::Equal => left.equals(right).into(),
            Operator::Unequal => (!left.equals(right)).into(),
            Operator::In => left.is_in(right).into(),
            Operator::And => (left.is_true() && right.is_true()).into(),
            Operator::Or => (left.is_true() || right.is_true()).into(),
            Operator::Open | Operator::Close | Operator::Not => Value::Null,
        }
    }
}
