//! Inline requests: whitespace-separated words on one line, as typed in telnet.
//!
//! ```text
//!   word         up to the next whitespace; a quote may open inside it
//!   "text"       \n \r \t \a \b \xHH; any other escaped byte is literal
//!   'text'       \' only
//! ```
//! A closing quote must be followed by whitespace or the end of the line.

use crate::errors::ProtocolError;
use crate::quoting::unquote;
use crate::request::Span;

/// Splits `line` (without its terminator) into words, appending their bytes to `text` and their ranges to `spans`.
/// After an error both may contain partial results.
pub(crate) fn split(
    line: &[u8],
    text: &mut Vec<u8>,
    spans: &mut Vec<Span>,
) -> Result<(), ProtocolError> {
    let mut rest = line;
    loop {
        let blanks = rest.iter().take_while(|byte| is_space(**byte)).count();
        rest = &rest[blanks..];
        if rest.is_empty() {
            return Ok(());
        }
        let start = text.len();
        rest = word(rest, text)?;
        spans.push(Span::new(start, text.len()));
    }
}

/// Appends the word at the beginning of `rest` to `text`; returns what follows it.
fn word<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Result<&'a [u8], ProtocolError> {
    while let Some((&first, after)) = rest.split_first() {
        match first {
            b' ' | b'\n' | b'\r' | b'\t' => break,
            b'"' | b'\'' => {
                return check_after_quote(
                    unquote(rest, text).ok_or(ProtocolError::UnbalancedQuotes)?,
                );
            }
            byte => text.push(byte),
        }
        rest = after;
    }
    Ok(rest)
}

/// Checks that a closing quote is followed by whitespace or the end of the line.
fn check_after_quote(rest: &[u8]) -> Result<&[u8], ProtocolError> {
    match rest.first() {
        Some(byte) if !is_space(*byte) => Err(ProtocolError::UnbalancedQuotes),
        _ => Ok(rest),
    }
}

/// C's `isspace`: unlike Rust's, the vertical tab counts.
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Result<Vec<String>, ProtocolError> {
        let (mut text, mut spans) = (Vec::new(), Vec::new());
        split(line.as_bytes(), &mut text, &mut spans)?;
        let word = |span: &Span| text[span.range()].escape_ascii().to_string();
        Ok(spans.iter().map(word).collect())
    }

    #[test]
    fn splits_on_whitespace_and_unquotes() {
        let table: &[(&str, &[&str])] = &[
            ("", &[]),
            (" \t\x0b\x0c\r\n", &[]),
            ("PING", &["PING"]),
            ("  GET   key ", &["GET", "key"]),
            ("a\tb\rc", &["a", "b", "c"]),
            ("a\x0bb", &[r"a\x0bb"]),
            ("\x0bb", &["b"]),
            (r#""" ''"#, &["", ""]),
            (r#"a"b c""#, &["ab c"]),
            (r"a'b c'", &["ab c"]),
            (r"a\x41", &[r"a\\x41"]),
            (
                r#""\x41\xfF\n\r\t\a\b\q\"\\""#,
                &[r#"A\xff\n\r\t\x07\x08q\"\\"#],
            ),
            (r#""\x4""#, &["x4"]),
            (r#""\xzz""#, &["xzz"]),
            (r"'a\'b\n'", &[r"a\'b\\n"]),
            ("'a'\x0b'b'", &["a", "b"]),
        ];
        for (line, expected) in table {
            let expected: Vec<String> = expected.iter().map(|word| word.to_string()).collect();
            assert_eq!(words(line), Ok(expected), "{line:?}");
        }
    }

    #[test]
    fn a_quote_must_be_closed_and_end_its_word() {
        for line in [
            r#"ECHO "a"#,
            "ECHO 'a",
            r#"ECHO "a"b"#,
            "ECHO 'a'b",
            r#"ECHO "a"'b'"#,
            r#"ECHO "a\"#,
            r#"ECHO "\"#,
            "'",
        ] {
            assert_eq!(
                words(line),
                Err(ProtocolError::UnbalancedQuotes),
                "{line:?}"
            );
        }
    }
}
