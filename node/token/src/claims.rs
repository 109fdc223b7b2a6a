//! The contents of a verified token.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Clone, Deserialize)]
#[serde(transparent)]
pub struct Claims(BTreeMap<String, Value>);

impl Claims {
    /// Returns `exp` as Unix time.
    pub fn expires_ms(&self) -> i64 {
        self.0.get("exp").and_then(milliseconds).unwrap_or(0)
    }

    /// Returns `nbf` as Unix time. One that is no number never arrives.
    pub(crate) fn starts_ms(&self) -> i64 {
        let start = self.0.get("nbf");
        start.map_or(0, |it| milliseconds(it).unwrap_or(i64::MAX))
    }

    pub fn subject(&self) -> &str {
        self.values("sub").next().unwrap_or_default()
    }

    /// Iterates over a claim's string, or over the strings in its array.
    pub fn values(&self, claim: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.elements(claim).iter().filter_map(Value::as_str)
    }

    /// Whether a claim is `value` or contains it. A number or a boolean is compared as JSON text.
    pub fn has(&self, claim: &str, value: &str) -> bool {
        self.elements(claim).iter().any(|element| match element {
            Value::String(text) => text == value,
            Value::Bool(it) => value.parse() == Ok(*it),
            Value::Number(it) => it.to_string() == value,
            _ => false,
        })
    }

    pub(crate) fn lacks(&self, claim: &str) -> bool {
        !self.0.contains_key(claim)
    }

    fn elements(&self, claim: &str) -> &[Value] {
        match self.0.get(claim) {
            Some(Value::Array(elements)) => elements,
            Some(value) => std::slice::from_ref(value),
            None => &[],
        }
    }
}

fn milliseconds(seconds: &Value) -> Option<i64> {
    Some((seconds.as_f64()? * 1000.0) as i64)
}
