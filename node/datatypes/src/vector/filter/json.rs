//! A minimal JSON reader for attributes, as lenient as Redis's. Only strings with escapes are copied.

use std::collections::HashMap;

use super::NUMBER_MAX;
use super::tokens::is_whitespace;
use super::value::Value;

/// Maximum nesting depth of arrays.
const DEPTH_MAX: usize = 128;

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
}

/// Stores the offset of each requested field's value. Stops at the first syntax error.
pub(super) fn find(text: &[u8], fields: &HashMap<&[u8], usize>, offsets: &mut [Option<usize>]) {
    let (mut reader, mut missing) = (Reader { text, at: 0 }, offsets.len());
    reader.skip_whitespace();
    if !reader.take(b'{') {
        return;
    }
    while missing > 0 {
        reader.skip_whitespace();
        let start = reader.at + 1;
        if reader.skip_string().is_none() {
            return;
        }
        let name = &text[start..reader.at - 1];
        reader.skip_whitespace();
        if !reader.take(b':') {
            return;
        }
        reader.skip_whitespace();
        // A field with an empty name cannot be selected.
        if let Some(number) = fields.get(name).filter(|_| !name.is_empty())
            && offsets[*number].is_none()
        {
            offsets[*number] = Some(reader.at);
            missing -= 1;
        }
        if reader.skip_value().is_none() {
            return;
        }
        reader.skip_whitespace();
        if !reader.take(b',') {
            return;
        }
    }
}

/// Parses the value at the start of `text`. Returns `None` for an object or invalid JSON.
pub(super) fn value(text: &[u8]) -> Option<Value<'_>> {
    Reader { text, at: 0 }.value(0)
}

/// Iterates over an array that [`value`] has validated.
pub(super) fn items(list: &[u8]) -> impl Iterator<Item = Value<'_>> {
    let mut reader = Reader { text: list, at: 1 };
    std::iter::from_fn(move || {
        reader.skip_whitespace();
        reader.take(b',');
        reader.value(0)
    })
}

impl<'a> Reader<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn take_while(&mut self, max_len: usize, is_part: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let end = rest.iter().take(max_len).position(|byte| !is_part(*byte));
        let part = &rest[..end.unwrap_or(rest.len().min(max_len))];
        self.at += part.len();
        part
    }

    fn skip_whitespace(&mut self) {
        self.take_while(usize::MAX, is_whitespace);
    }

    /// Skips a quoted string and returns whether it contains escapes.
    fn skip_string(&mut self) -> Option<bool> {
        let mut has_escapes = false;
        if !self.take(b'"') {
            return None;
        }
        loop {
            match self.peek()? {
                b'"' => break,
                b'\\' => {
                    has_escapes = true;
                    self.at += 2;
                }
                _ => self.at += 1,
            }
        }
        self.at += 1;
        Some(has_escapes)
    }

    /// Skips a value without validating its contents.
    fn skip_value(&mut self) -> Option<()> {
        match self.peek()? {
            b'"' => self.skip_string().map(drop),
            b'{' => self.skip_brackets(b'{', b'}'),
            b'[' => self.skip_brackets(b'[', b']'),
            b't' => self.word(b"true"),
            b'f' => self.word(b"false"),
            b'n' => self.word(b"null"),
            _ => (!self.take_while(usize::MAX, is_number_char).is_empty()).then_some(()),
        }
    }

    fn skip_brackets(&mut self, open: u8, close: u8) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            let byte = self.peek()?;
            if byte == b'"' {
                self.skip_string()?;
                continue;
            }
            self.at += 1;
            if byte == open {
                depth += 1;
            } else if byte == close {
                depth -= 1;
                if depth == 0 {
                    return Some(());
                }
            }
        }
    }

    fn word(&mut self, word: &[u8]) -> Option<()> {
        self.text[self.at..]
            .starts_with(word)
            .then(|| self.at += word.len())
    }

    fn value(&mut self, depth: usize) -> Option<Value<'a>> {
        self.skip_whitespace();
        match self.peek()? {
            b'"' => self.string(),
            b'[' => self.list(depth),
            b't' => self.literal(b"true", true.into()),
            b'f' => self.literal(b"false", false.into()),
            b'n' => self.literal(b"null", Value::Null),
            b'0'..=b'9' | b'-' | b'+' => self.number(),
            _ => None,
        }
    }

    fn string(&mut self) -> Option<Value<'a>> {
        let start = self.at + 1;
        let has_escapes = self.skip_string()?;
        let text = &self.text[start..self.at - 1];
        if !has_escapes {
            return Some(Value::Text(text.into()));
        }
        let (mut plain, mut rest) = (Vec::with_capacity(text.len()), text.iter());
        while let Some(byte) = rest.next() {
            plain.push(match byte {
                b'\\' => match rest.next()? {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    // Any other escaped character is literal; `\u` sequences are not decoded.
                    other => *other,
                },
                byte => *byte,
            });
        }
        Some(Value::Text(plain.into()))
    }

    fn number(&mut self) -> Option<Value<'a>> {
        let digits = self.take_while(NUMBER_MAX, is_number_char);
        let number = almandine_protocol::number::parse_bound(digits);
        number.map(Value::Number)
    }

    /// Parses a keyword, which must be followed by a delimiter or the end of the input.
    fn literal(&mut self, word: &[u8], value: Value<'a>) -> Option<Value<'a>> {
        self.word(word)?;
        let ends = |byte| is_whitespace(byte) || b",]}".contains(&byte);
        self.peek().is_none_or(ends).then_some(value)
    }

    /// Parses an array and validates every item.
    fn list(&mut self, depth: usize) -> Option<Value<'a>> {
        let start = self.at;
        self.at += 1;
        self.skip_whitespace();
        if !self.take(b']') {
            loop {
                if depth == DEPTH_MAX {
                    return None;
                }
                self.value(depth + 1)?;
                self.skip_whitespace();
                if self.take(b']') {
                    break;
                }
                if !self.take(b',') {
                    return None;
                }
            }
        }
        Some(Value::Json(&self.text[start..self.at]))
    }
}

fn is_number_char(byte: u8) -> bool {
    byte.is_ascii_digit() || b"-+.eE".contains(&byte)
}
