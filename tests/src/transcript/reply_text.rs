//! The text form of a reply, with nested elements indented by two spaces, and its comparison.

use super::words::{quote, quoted};
use crate::resp::{Protocol, Value};

/// An actual or expected reply: its first line and its nested elements.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyText {
    head: String,
    parts: Vec<ReplyText>,
}

/// How an expectation is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `<`: byte for byte.
    Exact,
    /// `<~`: the elements of each aggregate in any order, taken in groups of this size (`<~2`: pairs stay together).
    AnyOrder(usize),
    /// `<?`: lines may contain `{any}`, `{int}`, `{hex}` and `{num}`; a final `...` matches all remaining lines.
    Pattern,
}

impl ReplyText {
    /// Converts a reply received over `protocol`. A null from the wrong protocol gets a distinct name, so that it
    /// matches no expectation.
    pub fn of(value: &Value, protocol: Protocol) -> ReplyText {
        let nested = |values: &[Value]| values.iter().map(|v| ReplyText::of(v, protocol)).collect();
        let pairs = |pairs: &[(Value, Value)]| -> Vec<ReplyText> {
            pairs
                .iter()
                .flat_map(|(k, v)| [ReplyText::of(k, protocol), ReplyText::of(v, protocol)])
                .collect()
        };
        let leaf = |head: String| ReplyText {
            head,
            parts: Vec::new(),
        };
        match value {
            Value::Simple(text) => leaf(format!("+{}", plain(text))),
            Value::Error(text) => leaf(format!("-{}", plain(text))),
            Value::Integer(number) => leaf(format!(":{number}")),
            Value::Bulk(text) => leaf(quote(text)),
            Value::NilBulk if protocol == Protocol::Resp3 => leaf("(nil-of-resp2)".to_owned()),
            Value::Null if protocol == Protocol::Resp2 => leaf("(nil-of-resp3)".to_owned()),
            Value::NilBulk | Value::Null => leaf("(nil)".to_owned()),
            Value::NilArray => leaf("(nil-array)".to_owned()),
            Value::Double(text) => leaf(format!(",{}", plain(text))),
            Value::Boolean(value) => leaf(if *value { "#t" } else { "#f" }.to_owned()),
            Value::BigNumber(text) => leaf(format!("({}", plain(text))),
            Value::BulkError(text) => leaf(format!("!{}", quote(text))),
            Value::Verbatim(format, text) => {
                let text = quote(text);
                let text = &text[1..text.len() - 1];
                leaf(format!("={}:{text}", plain(format)))
            }
            Value::Array(values) => aggregate('*', values.len(), nested(values)),
            Value::Set(values) => aggregate('~', values.len(), nested(values)),
            Value::Push(values) => aggregate('>', values.len(), nested(values)),
            Value::Map(map) => aggregate('%', map.len(), pairs(map)),
            Value::Attribute(attributes, value) => {
                let mut parts = pairs(attributes);
                parts.push(ReplyText::of(value, protocol));
                aggregate('|', attributes.len(), parts)
            }
        }
    }

    /// Returns a leaf for a pseudo-reply such as `(closed)`.
    pub fn word(word: &str) -> ReplyText {
        ReplyText {
            head: word.to_owned(),
            parts: Vec::new(),
        }
    }

    /// Parses one reply from the start of `lines`, which have no `<` prefixes. Also returns the number of lines
    /// consumed.
    pub fn parse(lines: &[&str]) -> Result<(ReplyText, usize), String> {
        let mut used = 0;
        let reply_text = parse_at(lines, 0, &mut used)?;
        Ok((reply_text, used))
    }

    /// The lines of this reply.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        self.write(0, &mut lines);
        lines
    }

    /// Returns whether `actual` matches this expectation.
    pub fn accepts(&self, actual: &ReplyText, comparison: Comparison) -> bool {
        match comparison {
            Comparison::Exact => self == actual,
            Comparison::AnyOrder(group) => self.sorted(group) == actual.sorted(group),
            Comparison::Pattern => accepts_lines(&self.lines(), &actual.lines()),
        }
    }

    /// Returns the number of parts that follow an aggregate header, or `None` for a scalar. An `{int}` count is
    /// unbounded and ends at `...`.
    fn part_count(head: &str) -> Option<usize> {
        let count: usize = match head.get(1..)? {
            "{int}" => usize::MAX,
            count => count.parse().ok()?,
        };
        match head.as_bytes()[0] {
            b'*' | b'~' | b'>' => Some(count),
            b'%' => Some(count.saturating_mul(2)),
            b'|' => Some(count.saturating_mul(2).saturating_add(1)),
            _ => None,
        }
    }

    fn write(&self, indent: usize, lines: &mut Vec<String>) {
        lines.push(format!("{}{}", " ".repeat(indent), self.head));
        for part in &self.parts {
            part.write(indent + 2, lines);
        }
    }

    fn sorted(&self, group: usize) -> ReplyText {
        let mut parts: Vec<ReplyText> = self.parts.iter().map(|part| part.sorted(group)).collect();
        let group = match self.head.as_bytes().first() {
            Some(b'%') => 2,
            // An attribute's pairs and value keep their order.
            Some(b'|') => parts.len().max(1),
            // Only scalars are grouped; nested aggregates are sorted individually.
            _ if self.parts.iter().any(|part| !part.parts.is_empty()) => 1,
            _ => group,
        };
        let mut groups: Vec<Vec<ReplyText>> =
            parts.chunks(group).map(<[ReplyText]>::to_vec).collect();
        groups.sort();
        parts.clear();
        parts.extend(groups.into_iter().flatten());
        ReplyText {
            head: self.head.clone(),
            parts,
        }
    }
}

fn aggregate(sign: char, count: usize, parts: Vec<ReplyText>) -> ReplyText {
    ReplyText {
        head: format!("{sign}{count}"),
        parts,
    }
}

/// Formats unquoted text. Escapes unprintable bytes, and trailing spaces because editors strip them.
fn plain(text: &[u8]) -> String {
    let end = text.trim_ascii_end().len();
    let mut out = String::with_capacity(text.len());
    for (i, byte) in text.iter().enumerate() {
        match byte {
            b' ' if i >= end => out.push_str("\\x20"),
            b' '..=b'~' => out.push(char::from(*byte)),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out
}

fn parse_at(lines: &[&str], indent: usize, used: &mut usize) -> Result<ReplyText, String> {
    let Some(line) = lines.get(*used) else {
        return Err("the reply announces more elements than there are lines".to_owned());
    };
    let text = line.trim_start_matches(' ');
    let found = line.len() - text.len();
    if found != indent && text != "..." {
        return Err(format!(
            "{line:?} should be indented by {indent}, not by {found}"
        ));
    }
    *used += 1;
    let head = canonical(text)?;
    let mut parts = Vec::new();
    for _ in 0..ReplyText::part_count(&head).unwrap_or(0) {
        let part = parse_at(lines, indent + 2, used)?;
        let is_rest = part.head == "...";
        parts.push(part);
        if is_rest {
            break;
        }
    }
    Ok(ReplyText { head, parts })
}

/// Normalizes the quoting and escaping of a line.
fn canonical(text: &str) -> Result<String, String> {
    let canonical = match text.as_bytes().first() {
        None => return Err("an empty line where a reply should be".to_owned()),
        Some(b'"') => {
            let (word, rest) = quoted(text.as_bytes())?;
            if !rest.trim_ascii().is_empty() {
                return Err(format!("{text:?} continues after its closing quote"));
            }
            quote(&word)
        }
        Some(b'+' | b'-') => {
            let end = text.trim_end_matches(' ').len();
            format!("{}{}", &text[..end], "\\x20".repeat(text.len() - end))
        }
        Some(_) => text.trim_end().to_owned(),
    };
    Ok(canonical)
}

fn accepts_lines(pattern: &[String], actual: &[String]) -> bool {
    match (pattern, actual) {
        ([], []) => true,
        ([rest], _) if rest.trim() == "..." => true,
        ([first, pattern @ ..], [line, actual @ ..]) => {
            accepts_line(first, line) && accepts_lines(pattern, actual)
        }
        _ => false,
    }
}

/// Returns whether `text` matches `pattern` with its wildcards.
fn accepts_line(pattern: &str, text: &str) -> bool {
    let Some((wildcard, at)) = WILDCARDS
        .iter()
        .filter_map(|wildcard| Some((wildcard, pattern.find(wildcard.name)?)))
        .min_by_key(|(_, at)| *at)
    else {
        return pattern == text;
    };
    let (before, after) = (&pattern[..at], &pattern[at + wildcard.name.len()..]);
    let Some(text) = text.strip_prefix(before) else {
        return false;
    };
    let fitting = text
        .bytes()
        .take_while(|byte| (wildcard.matches)(*byte))
        .count();
    (wildcard.min_len..=fitting)
        .rev()
        .any(|end| text.is_char_boundary(end) && accepts_line(after, &text[end..]))
}

struct Wildcard {
    name: &'static str,
    min_len: usize,
    matches: fn(u8) -> bool,
}

const WILDCARDS: [Wildcard; 4] = [
    Wildcard {
        name: "{any}",
        min_len: 0,
        matches: |_| true,
    },
    Wildcard {
        name: "{int}",
        min_len: 1,
        matches: |byte| byte.is_ascii_digit() || byte == b'-',
    },
    Wildcard {
        name: "{hex}",
        min_len: 1,
        matches: |byte| byte.is_ascii_hexdigit(),
    },
    Wildcard {
        name: "{num}",
        min_len: 1,
        matches: |byte| byte.is_ascii_digit() || b"+-.e".contains(&byte),
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    fn reply_text(text: &str) -> ReplyText {
        let lines: Vec<&str> = text.lines().collect();
        let (reply_text, used) = ReplyText::parse(&lines).expect("valid reply_text");
        assert_eq!(used, lines.len());
        reply_text
    }

    fn reply() -> Value {
        Value::Array(vec![
            Value::bulk("b"),
            Value::Integer(1),
            Value::Map(vec![(Value::bulk("k"), Value::NilArray)]),
        ])
    }

    #[test]
    fn reply_round_trips() {
        let written = ReplyText::of(&reply(), Protocol::Resp2);
        let text = "*3\n  \"b\"\n  :1\n  %1\n    \"k\"\n    (nil-array)";
        assert_eq!(written.lines().join("\n"), text);
        assert_eq!(reply_text(text), written);
    }

    #[test]
    fn null_of_wrong_protocol_does_not_match() {
        let nil = reply_text("(nil)");
        assert_eq!(ReplyText::of(&Value::Null, Protocol::Resp3), nil);
        assert_eq!(ReplyText::of(&Value::NilBulk, Protocol::Resp2), nil);
        assert_ne!(ReplyText::of(&Value::Null, Protocol::Resp2), nil);
        assert_ne!(ReplyText::of(&Value::NilBulk, Protocol::Resp3), nil);
    }

    #[test]
    fn order_free_comparison_keeps_groups_together() {
        let given = reply_text("*4\n  \"a\"\n  \"1\"\n  \"b\"\n  \"2\"");
        let swapped = reply_text("*4\n  \"b\"\n  \"2\"\n  \"a\"\n  \"1\"");
        let torn = reply_text("*4\n  \"b\"\n  \"1\"\n  \"a\"\n  \"2\"");
        assert!(given.accepts(&swapped, Comparison::AnyOrder(2)));
        assert!(!given.accepts(&torn, Comparison::AnyOrder(2)));
        assert!(given.accepts(&torn, Comparison::AnyOrder(1)));
        assert!(!given.accepts(&swapped, Comparison::Exact));
    }

    #[test]
    fn patterns_match_wildcards() {
        let actual = ReplyText::of(&reply(), Protocol::Resp2);
        assert!(
            reply_text("*3\n  \"{any}\"\n  :{int}\n  ...").accepts(&actual, Comparison::Pattern)
        );
        assert!(
            !reply_text("*3\n  \"{any}\"\n  \"{int}\"\n  ...")
                .accepts(&actual, Comparison::Pattern)
        );
        assert!(reply_text("*{int}\n  \"b\"\n  ...").accepts(&actual, Comparison::Pattern));
        assert!(!reply_text("*{int}\n  \"c\"\n  ...").accepts(&actual, Comparison::Pattern));
        assert!(ReplyText::parse(&["*{int}", "  \"b\""]).is_err());
        assert!(!accepts_line("{int}", ""));
        assert!(accepts_line("a{hex}z{any}", "a0fz"));
    }

    #[test]
    fn escapes_trailing_spaces() {
        let error = Value::Error(b"ERR beginning with: ".to_vec());
        let written = ReplyText::of(&error, Protocol::Resp2);
        assert_eq!(written.lines(), ["-ERR beginning with:\\x20"]);
        assert_eq!(reply_text("-ERR beginning with: "), written);
    }
}
