//! Parsing of stream IDs.

use almandine_catalog::CommandError;
use almandine_protocol::{before_nul, number};
use almandine_storage::types::stream::Id;

pub(super) const INVALID: CommandError =
    CommandError::new("ERR Invalid stream ID specified as stream command argument");

/// Maximum length of an ID argument, set by the size of Redis's buffer.
const ID_LEN_MAX: usize = 127;

/// The ID of a new entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`
    Auto,
    /// `<ms>-*`
    AutoSeq(u64),
    /// `<ms>-<seq>`
    Explicit(Id),
}

/// Parses `<ms>-<seq>`, or `<ms>` with sequence number 0.
pub fn parse(text: &[u8]) -> Result<Id, CommandError> {
    parse_with(text, 0)
}

/// Like [`parse`], but also accepts `-` and `+` for the minimum and maximum IDs.
pub(super) fn parse_any(text: &[u8]) -> Result<Id, CommandError> {
    parse_bound(text, 0)
}

/// Parses the ID argument of XADD.
pub(super) fn parse_new(text: &[u8]) -> Result<NewId, CommandError> {
    match before_nul(text) {
        b"*" => Ok(NewId::Auto),
        [ms @ .., b'-', b'*'] if text.len() <= ID_LEN_MAX && !ms.contains(&b'-') => {
            number::parse_u64(ms).map(NewId::AutoSeq).ok_or(INVALID)
        }
        _ => parse(text).map(NewId::Explicit),
    }
}

/// Parses the start of a range. A leading `(` makes it exclusive.
pub(super) fn parse_start(text: &[u8]) -> Result<Id, CommandError> {
    match text {
        [b'(', id @ ..] if !id.is_empty() => parse(id)?
            .next()
            .ok_or(CommandError::new("ERR invalid start ID for the interval")),
        _ => parse_bound(text, 0),
    }
}

/// Parses the end of a range. A leading `(` makes it exclusive.
pub(super) fn parse_stop(text: &[u8]) -> Result<Id, CommandError> {
    match text {
        [b'(', id @ ..] if !id.is_empty() => parse_with(id, u64::MAX)?
            .previous()
            .ok_or(CommandError::new("ERR invalid end ID for the interval")),
        _ => parse_bound(text, u64::MAX),
    }
}

fn parse_bound(text: &[u8], default_seq: u64) -> Result<Id, CommandError> {
    match before_nul(text) {
        _ if text.len() > ID_LEN_MAX => Err(INVALID),
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => parse_with(text, default_seq),
    }
}

fn parse_with(text: &[u8], default_seq: u64) -> Result<Id, CommandError> {
    if text.len() > ID_LEN_MAX {
        return Err(INVALID);
    }
    let text = before_nul(text);
    let (ms, seq) = match text.iter().position(|byte| *byte == b'-') {
        Some(dash) => (&text[..dash], number::parse_u64(&text[dash + 1..])),
        None => (text, Some(default_seq)),
    };
    match (number::parse_u64(ms), seq) {
        (Some(ms), Some(seq)) => Ok(Id { ms, seq }),
        _ => Err(INVALID),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(ms: u64, seq: u64) -> Id {
        Id { ms, seq }
    }

    #[test]
    fn parses_ids_like_redis() {
        for (text, expected) in [
            ("5-7", Some(id(5, 7))),
            ("5", Some(id(5, 0))),
            ("005-07", Some(id(5, 7))),
            (" 5-+7", Some(id(5, 7))),
            ("18446744073709551615-18446744073709551615", Some(Id::MAX)),
            ("18446744073709551616", None),
            ("-", None),
            ("+", None),
            ("5-", None),
            ("-5", None),
            ("5--7", None),
            ("5-7-9", None),
            ("5-*", None),
            ("", None),
        ] {
            assert_eq!(parse(text.as_bytes()).ok(), expected, "{text}");
        }
        assert!(parse(&[b'0'; 128]).is_err());
        assert_eq!(parse_new(b"5-*"), Ok(NewId::AutoSeq(5)));
        assert_eq!(parse_new(b"*"), Ok(NewId::Auto));
        assert_eq!(parse_new(b"5"), Ok(NewId::Explicit(id(5, 0))));
        assert!(parse_new(b"-*").is_err() && parse_new(b"5-5-*").is_err());
    }

    #[test]
    fn parses_inclusive_and_exclusive_bounds() {
        assert_eq!(parse_start(b"5").ok(), Some(id(5, 0)));
        assert_eq!(parse_stop(b"5").ok(), Some(id(5, u64::MAX)));
        assert_eq!(parse_start(b"(5").ok(), Some(id(5, 1)));
        assert_eq!(parse_stop(b"(5").ok(), Some(id(5, u64::MAX - 1)));
        assert_eq!(parse_stop(b"(5-0").ok(), Some(id(4, u64::MAX)));
        assert_eq!(
            (parse_start(b"-").ok(), parse_stop(b"+").ok()),
            (Some(Id::MIN), Some(Id::MAX))
        );
        for bad in [&b"("[..], b"(-", b"(+", b"x"] {
            assert_eq!(parse_start(bad), Err(INVALID));
        }
        assert!(parse_stop(b"(0-0").is_err());
    }
}
