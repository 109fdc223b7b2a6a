//! A record and its JSON.

use std::time::{Duration, UNIX_EPOCH};

use almandine_catalog::{Args, Command, Handlers};
use serde::Serialize;

use crate::arguments;

/// Longer names, keys and arguments are truncated.
const TEXT_MAX: usize = 256;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Event {
    Login,
    Denial,
    /// An administrative command that changes something.
    Admin,
    /// An administrative command that only reads, or that tools and nodes repeat.
    Inspection,
    Flush,
    /// A command that sends keys with their values to another process.
    Copy,
    #[default]
    Data,
    /// Records were lost.
    Dropped,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    #[default]
    Ok,
    Error,
    Denied,
    /// The command has blocked. Another record follows if it ends while the client is connected.
    Waiting,
}

/// The port that a client has used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Via {
    Data,
    Endpoint,
    Sentinel,
    Http,
}

/// `docs/reference/audit-log.md` describes the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Record {
    #[serde(skip)]
    pub at_ms: i64,
    pub event: Event,
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    pub client: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<Via>,
    pub command: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub db: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<&'static str>,
    pub result: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

impl Record {
    /// Adds a request. The arguments of a failed one are left out, because a mistyped request can have a password in any
    /// place.
    #[must_use]
    pub fn with_request(mut self, command: &Command<impl Handlers>, args: Args<'_>) -> Record {
        self.command = Some(command.name);
        let mut room = arguments::BYTES_MAX;
        let mut add = |list: &mut Vec<String>, word: &[u8]| {
            let text = (room > 0).then(|| text(word));
            self.truncated |= text.is_none() || word.len() > TEXT_MAX;
            room = room.saturating_sub(text.as_ref().map_or(0, |it| it.len() + 3));
            list.extend(text);
        };
        if matches!(self.result, Outcome::Ok | Outcome::Waiting) {
            arguments::for_each_safe(command.name, args, &mut |word| add(&mut self.args, word));
        }
        arguments::for_each_key(command, args, |key| add(&mut self.keys, key));
        self
    }

    /// Takes the result from the start of an encoded reply. Only an error's code is kept, because its text can quote values.
    #[must_use]
    pub fn with_reply(self, reply: &[u8]) -> Record {
        let Some(error) = reply.strip_prefix(b"-") else {
            return self;
        };
        let code = error.split(u8::is_ascii_whitespace).next();
        let is_code = |code: &&[u8]| code.len() <= 16 && code.iter().all(u8::is_ascii_uppercase);
        Record {
            result: Outcome::Error,
            reason: Some(text(code.filter(is_code).unwrap_or(b"ERR"))),
            ..self
        }
    }

    /// Returns one line, without its end.
    pub fn to_json(&self, node: &str, seq: u64) -> String {
        #[derive(Serialize)]
        struct Line<'a> {
            time: String,
            node: &'a str,
            seq: u64,
            #[serde(flatten)]
            record: &'a Record,
        }
        let time = UNIX_EPOCH + Duration::from_millis(self.at_ms.unsigned_abs());
        let line = Line {
            time: humantime::format_rfc3339_millis(time).to_string(),
            node,
            seq,
            record: self,
        };
        serde_json::to_string(&line).expect("a record serializes to JSON")
    }

    pub(crate) fn memory(&self) -> usize {
        let names = [&self.user, &self.subject, &self.client, &self.client_name];
        let texts = names
            .into_iter()
            .flatten()
            .chain(&self.args)
            .chain(&self.keys);
        let size = |it: &String| size_of::<String>() + it.len();
        size_of::<Record>() + texts.map(size).sum::<usize>()
    }
}

/// Returns a client's bytes as bounded text. Unless they are printable UTF-8, they are escaped as in `\x00`.
pub fn text(bytes: &[u8]) -> String {
    let is_unsafe = |it: char| it.is_control() || matches!(it, '\u{2028}'..='\u{202e}');
    let start = &bytes[..bytes.len().min(TEXT_MAX)];
    match std::str::from_utf8(start) {
        Ok(text) if !text.contains(is_unsafe) => text.to_owned(),
        _ => start
            .escape_ascii()
            .take(TEXT_MAX)
            .map(char::from)
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_breaks_a_line() {
        for name in [
            &b"a\n{\"user\":\"b\"}"[..],
            b"\xff\"",
            "a\u{2028}\u{85}".as_bytes(),
        ] {
            let user = Some(text(name));
            let line = Record {
                user,
                ..Record::default()
            }
            .to_json("n", 1);
            assert!(line.bytes().all(|it| it.is_ascii_graphic()), "{line}");
            let parsed: serde_json::Value = serde_json::from_str(&line).unwrap();
            assert_eq!(parsed["user"], name.escape_ascii().to_string());
        }
    }

    #[test]
    fn only_the_code_of_an_error_is_kept() {
        for (reply, code) in [("-WRONGTYPE value\r\n", "WRONGTYPE"), ("-value\r\n", "ERR")] {
            let record = Record::default().with_reply(reply.as_bytes());
            assert_eq!(record.reason.as_deref(), Some(code));
        }
    }
}
