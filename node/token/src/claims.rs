//! The contents of a verified token.

use serde::Deserialize;
use serde_json::{Map, Value};

/// The claims whose string is a list with spaces, as in OAuth. Any other may be a name that a user has chosen, such as
/// the group "not dba".
const SCOPES: [&str; 2] = ["scope", "scp"];

#[derive(Debug, Clone, Deserialize)]
#[serde(transparent)]
pub struct Claims(Map<String, Value>);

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
        if SCOPES.contains(&claim)
            && let Some(Value::String(scopes)) = self.0.get(claim)
        {
            return scopes.split(' ').any(|it| it == value);
        }
        self.elements(claim).iter().any(|element| match element {
            Value::String(text) => text == value,
            Value::Bool(it) => value.parse() == Ok(*it),
            Value::Number(it) => it.to_string() == value,
            _ => false,
        })
    }

    pub(crate) fn lacks(&self, claim: &str) -> bool {
        find(&self.0, claim).is_none()
    }

    fn elements(&self, claim: &str) -> &[Value] {
        match find(&self.0, claim) {
            Some(Value::Array(elements)) => elements,
            Some(value) => std::slice::from_ref(value),
            None => &[],
        }
    }
}

/// Returns the member with exactly this name, or else the nested one whose path it is. Names may contain dots, as in
/// `kubernetes.io.namespace`, so every dot is tried as a separator, the last one first.
fn find<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        path.rmatch_indices('.').find_map(|(at, _)| {
            let inner = object.get(&path[..at])?.as_object()?;
            find(inner, &path[at + 1..])
        })
    })
}

fn milliseconds(seconds: &Value) -> Option<i64> {
    Some((seconds.as_f64()? * 1000.0) as i64)
}
