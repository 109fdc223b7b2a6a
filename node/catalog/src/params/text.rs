//! Decodes config files: UTF-8 or UTF-16, byte order marks, and LF, CRLF or CR line endings.

use std::borrow::Cow;
use std::fmt;

/// An encoding error. Its message includes the column.
#[derive(Debug, PartialEq, Eq)]
pub struct EncodingError {
    /// The text decoded before the error.
    before: Vec<u8>,
    reason: &'static str,
}

const NUL_BYTE: &str =
    "unexpected NUL byte; save the file as UTF-8, or restore it if a crash corrupted it";
const INCOMPLETE_UTF_16: &str = "incomplete UTF-16 character; save the file as UTF-8";
const UTF_32: &str = "UTF-32 is not supported; save the file as UTF-8";

/// Strips the byte order mark and converts UTF-16 to UTF-8. Invalid UTF-8 is preserved, because passwords may contain
/// it.
///
/// # Errors
/// Fails on NUL bytes, invalid UTF-16 and UTF-32.
pub fn decoded(text: &[u8]) -> Result<Cow<'_, [u8]>, EncodingError> {
    let error_at_start = |reason| EncodingError {
        before: Vec::new(),
        reason,
    };
    let text = match text {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(error_at_start(UTF_32)),
        [0xff, 0xfe, units @ ..] => Cow::Owned(from_utf16(units, u16::from_le_bytes)?),
        [0xfe, 0xff, units @ ..] => Cow::Owned(from_utf16(units, u16::from_be_bytes)?),
        [0xef, 0xbb, 0xbf, rest @ ..] => Cow::Borrowed(rest),
        text => Cow::Borrowed(text),
    };
    match text.iter().position(|byte| *byte == 0) {
        None => Ok(text),
        Some(zero) => Err(EncodingError {
            before: text[..zero].to_vec(),
            reason: NUL_BYTE,
        }),
    }
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Vec<u8>, EncodingError> {
    let (units, odd_byte) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    for character in char::decode_utf16(units.iter().copied().map(unit)) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(incomplete_utf16(text)),
        }
    }
    match odd_byte {
        [] => Ok(text.into_bytes()),
        _ => Err(incomplete_utf16(text)),
    }
}

fn incomplete_utf16(before: String) -> EncodingError {
    EncodingError {
        before: before.into_bytes(),
        reason: INCOMPLETE_UTF_16,
    }
}

/// Splits text at LF, CRLF or CR.
pub fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n').flat_map(|line| {
        let end = line.iter().rposition(|byte| *byte != b'\r');
        line[..end.map_or(0, |last| last + 1)].split(|byte| *byte == b'\r')
    })
}

/// Returns the one-based column of the character after the line prefix `before`.
pub fn column(before: &[u8]) -> usize {
    String::from_utf8_lossy(before).chars().count() + 1
}

impl EncodingError {
    /// Returns the error's line number and the part of that line before the error.
    pub fn line(&self) -> (usize, &[u8]) {
        let last = lines(&self.before).last().unwrap_or_default();
        (lines(&self.before).count(), last)
    }
}

impl fmt::Display for EncodingError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, before) = self.line();
        write!(out, "At column {}: {}", column(before), self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn handles_byte_order_marks() {
        let text = "port 7000\r\n# \u{e4}\u{1f600}\n";
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decoded(&bytes).as_deref(), Ok(text.as_bytes()));
        }
        let latin = b"requirepass \xe4\n";
        assert_eq!(decoded(latin).as_deref(), Ok(latin.as_slice()));
        assert_eq!(decoded(b"").as_deref(), Ok(b"".as_slice()));
    }

    #[test]
    fn encoding_errors_include_position() {
        let decode_error = |text: &[u8]| {
            let error = decoded(text).expect_err("decoding fails");
            (error.line().0, error.to_string())
        };
        let (line, message) = decode_error(b"a\r\n\xc3\xa4b\0");
        assert_eq!((line, message), (2, format!("At column 3: {NUL_BYTE}")));
        assert_eq!(decode_error(b"p\0o\0").0, 1);
        let mut truncated = utf16("a\nb", u16::to_le_bytes);
        truncated.push(b'c');
        assert_eq!(
            decode_error(&truncated),
            (2, format!("At column 2: {INCOMPLETE_UTF_16}"))
        );
        let lone = [0xff, 0xfe, b'a', 0, 0x00, 0xd8, b'b', 0];
        assert_eq!(
            decode_error(&lone),
            (1, format!("At column 2: {INCOMPLETE_UTF_16}"))
        );
        let (line, message) = decode_error(&[0xff, 0xfe, 0, 0, b'a', 0, 0, 0]);
        assert_eq!((line, message), (1, format!("At column 1: {UTF_32}")));
    }

    #[test]
    fn splits_on_all_line_endings() {
        let split = |text: &'static str| {
            let lines = lines(text.as_bytes()).map(|line| std::str::from_utf8(line).unwrap());
            lines.collect::<Vec<_>>()
        };
        for text in ["a\nb\n\nc", "a\r\nb\r\n\r\nc", "a\rb\r\rc"] {
            assert_eq!(split(text), ["a", "b", "", "c"], "{text:?}");
        }
        assert_eq!(split("a\r\r\nb"), ["a", "b"]);
        assert_eq!(split(""), [""]);
    }
}
