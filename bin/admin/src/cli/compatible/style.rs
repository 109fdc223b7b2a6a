//! Replies as redis-cli prints them, byte for byte.

use almandine_protocol::Value;
use almandine_protocol::quoting::quote;

use crate::cli::Words;
use crate::cli::format::elements;

/// Commands whose reply is text for people.
const REPORTS: [&str; 10] = [
    "info",
    "lolwut",
    "client info",
    "client list",
    "cluster info",
    "cluster nodes",
    "latency doctor",
    "latency graph",
    "memory doctor",
    "memory malloc-stats",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Formatted,
    Raw,
    Csv,
}

impl Style {
    pub(super) fn render(self, command: &Words, reply: &Value) -> Vec<u8> {
        let is_command = |name: &&str| {
            let mut words = command.0.iter();
            name.split(' ').all(|part| {
                words
                    .next()
                    .is_some_and(|it| it.eq_ignore_ascii_case(part.as_bytes()))
            })
        };
        let mut text = match self {
            _ if REPORTS.iter().any(is_command) => return raw(reply),
            Style::Formatted => formatted(reply, 0),
            Style::Raw => raw(reply),
            Style::Csv => csv(reply),
        };
        text.push(b'\n');
        text
    }
}

pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    quote(&mut text, bytes);
    String::from_utf8_lossy(&text).into_owned()
}

fn raw(value: &Value) -> Vec<u8> {
    match value {
        Value::Array(all) | Value::Set(all) | Value::Push(all) => {
            Vec::from_iter(all.iter().map(raw)).join(&b'\n')
        }
        Value::Map(pairs) => {
            let lines = pairs
                .iter()
                .map(|(name, value)| [raw(name), raw(value)].join(&b' '));
            Vec::from_iter(lines).join(&b'\n')
        }
        Value::Attribute(_, value) => raw(value),
        Value::Integer(number) => number.to_string().into(),
        Value::Boolean(value) => format!("({value})").into(),
        Value::Error(text) | Value::BulkError(text) => [text, &b"\n"[..]].concat(),
        _ => value.bytes().unwrap_or_default().to_vec(),
    }
}

fn csv(value: &Value) -> Vec<u8> {
    if let Some(all) = elements(value) {
        return Vec::from_iter(all.into_iter().map(csv)).join(&b',');
    }
    match value {
        Value::Attribute(_, value) => csv(value),
        Value::Integer(_) | Value::Double(_) | Value::BigNumber(_) => raw(value),
        Value::Boolean(value) => value.to_string().into(),
        Value::Error(text) | Value::BulkError(text) => format!("ERROR,{}", quoted(text)).into(),
        _ => value.bytes().map_or("NULL".to_owned(), quoted).into(),
    }
}

/// Lines after the first start with `indent` spaces.
fn formatted(value: &Value, indent: usize) -> Vec<u8> {
    let tagged = |tag: &str, text: &[u8]| [tag.as_bytes(), text].concat();
    match value {
        Value::Array(all) => numbered(all, ("array", ')'), indent, formatted),
        Value::Push(all) => numbered(all, ("push", ')'), indent, formatted),
        Value::Set(all) => numbered(all, ("set", '~'), indent, formatted),
        Value::Map(pairs) => numbered(pairs, ("hash", '#'), indent, |(name, value), indent| {
            let arrow = match spans_lines(value) {
                true => format!(" => \n{:indent$}", ""),
                false => " => ".to_owned(),
            };
            [formatted(name, indent), formatted(value, indent)].join(arrow.as_bytes())
        }),
        Value::Attribute(_, value) => formatted(value, indent),
        Value::Integer(_) => tagged("(integer) ", &raw(value)),
        Value::Double(text) => tagged("(double) ", text),
        Value::BigNumber(text) => tagged("(big number) ", text),
        Value::Error(text) | Value::BulkError(text) => tagged("(error) ", text),
        Value::Bulk(bytes) => quoted(bytes).into(),
        Value::NilBulk | Value::NilArray | Value::Null => "(nil)".into(),
        Value::Simple(_) | Value::Boolean(_) | Value::Verbatim(..) => raw(value),
    }
}

fn numbered<T>(
    items: &[T],
    (kind, mark): (&str, char),
    indent: usize,
    render: fn(&T, usize) -> Vec<u8>,
) -> Vec<u8> {
    if items.is_empty() {
        return format!("(empty {kind})").into();
    }
    let width = items.len().to_string().len();
    let lines = items.iter().zip(1_usize..).map(|(item, number)| {
        [
            format!("{number:width$}{mark} ").into_bytes(),
            render(item, indent + width + 2),
        ]
        .concat()
    });
    Vec::from_iter(lines).join(format!("\n{:indent$}", "").as_bytes())
}

fn spans_lines(value: &Value) -> bool {
    match value {
        Value::Array(all) | Value::Set(all) | Value::Push(all) => {
            all.len() > 1 || all.iter().any(spans_lines)
        }
        Value::Map(pairs) => pairs.len() > 1 || pairs.iter().any(|(_, it)| spans_lines(it)),
        _ => false,
    }
}
