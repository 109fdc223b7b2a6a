//! Replies as text.

use almandine_protocol::Value;
use almandine_protocol::quoting::quote;
use serde_json::json;

use crate::client::Address;
use crate::output::printable;

#[derive(Clone, Copy)]
pub(super) enum Format {
    /// Like that of redis-cli. Control characters are escaped.
    Readable,
    Raw,
    Json,
}

impl Format {
    /// Returns complete lines.
    pub(super) fn render(self, reply: &Value) -> Vec<u8> {
        let mut text = match self {
            Format::Readable => readable(reply).into(),
            Format::Raw => raw(reply),
            Format::Json => json(reply).to_string().into(),
        };
        text.push(b'\n');
        text
    }

    /// Like [`Format::render`], but every line names the node.
    pub(super) fn render_for(self, node: &Address, reply: &Value) -> Vec<u8> {
        if let Format::Json = self {
            return format!("{}\n", json!({ "node": node, "reply": json(reply) })).into();
        }
        let (prefix, text) = (
            format!("{}: ", printable(&node.to_string())),
            self.render(reply),
        );
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        lines
            .flat_map(|line| [prefix.as_bytes(), line].concat())
            .collect()
    }
}

/// Returns the elements of an aggregate; those of a map alternate between names and values.
pub(super) fn elements(value: &Value) -> Option<Vec<&Value>> {
    match value {
        Value::Array(all) | Value::Set(all) | Value::Push(all) => Some(all.iter().collect()),
        Value::Map(pairs) => Some(
            pairs
                .iter()
                .flat_map(|(name, value)| [name, value])
                .collect(),
        ),
        _ => None,
    }
}

fn raw(value: &Value) -> Vec<u8> {
    match (value, elements(value)) {
        (_, Some(all)) => Vec::from_iter(all.into_iter().map(raw)).join(&b'\n'),
        (Value::Attribute(_, value), _) => raw(value),
        (Value::Integer(number), _) => number.to_string().into(),
        (Value::Boolean(value), _) => value.to_string().into(),
        _ => value.bytes().unwrap_or_default().to_vec(),
    }
}

fn readable(value: &Value) -> String {
    let text = || String::from_utf8_lossy(&raw(value)).into_owned();
    match (value, elements(value)) {
        (_, Some(all)) if all.is_empty() => "(empty array)".to_owned(),
        (_, Some(all)) => {
            let width = all.len().to_string().len();
            let indent = format!("\n{:width$}  ", "");
            let numbered = all
                .iter()
                .zip(1..)
                .map(|(it, n)| format!("{n:width$}) {}", readable(it).replace('\n', &indent)));
            Vec::from_iter(numbered).join("\n")
        }
        (Value::Attribute(_, value), _) => readable(value),
        (Value::Integer(number), _) => format!("(integer) {number}"),
        // Reports such as INFO and CLUSTER NODES.
        (Value::Bulk(bytes) | Value::Verbatim(_, bytes), _) if is_report(bytes) => {
            Vec::from_iter(text().lines().map(printable)).join("\n")
        }
        (Value::Bulk(bytes), _) => {
            let mut quoted = Vec::new();
            quote(&mut quoted, bytes);
            String::from_utf8_lossy(&quoted).into_owned()
        }
        _ if value.is_null() => "(nil)".to_owned(),
        _ if value.is_error() => format!("(error) {}", printable(&text())),
        _ => printable(&text()),
    }
}

fn is_report(bytes: &[u8]) -> bool {
    bytes.ends_with(b"\n") && bytes.trim_ascii().contains(&b'\n') && str::from_utf8(bytes).is_ok()
}

fn json(value: &Value) -> serde_json::Value {
    match (value, elements(value)) {
        (_, Some(all)) => all.into_iter().map(json).collect(),
        (Value::Attribute(_, value), _) => json(value),
        (Value::Integer(number), _) => json!(number),
        (Value::Boolean(value), _) => json!(value),
        _ if value.is_null() => json!(null),
        _ if value.is_error() => json!({ "error": value.text() }),
        _ => match String::from_utf8(raw(value)) {
            Ok(text) => json!(text),
            Err(error) => json!({ "bytes": error.as_bytes() }),
        },
    }
}
