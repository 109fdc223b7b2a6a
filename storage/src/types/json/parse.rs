//! Validates JSON (RFC 8259) and rewrites it as canonical text. The error messages are those of RedisJSON.

use super::{DEPTH_MAX, Dialect, Error, Number, Precision, TEXT_MAX, text};

const EOF_IN_VALUE: &str = "EOF while parsing a value";
const EOF_IN_STRING: &str = "EOF while parsing a string";
const EOF_IN_OBJECT: &str = "EOF while parsing an object";
const INVALID_NUMBER: &str = "invalid number";
const INVALID_ESCAPE: &str = "invalid escape";
const CONTROL_CHARACTER: &str = "control character (\\u0000-\\u001F) found while parsing a string";
/// Integers with at most this many characters are in range.
const SHORT_INTEGER: usize = 18;

struct Parser<'a> {
    input: &'a [u8],
    /// The same, once it is known to be UTF-8.
    text: &'a str,
    at: usize,
    out: Vec<u8>,
    /// The members of the objects that are still open.
    members: Vec<Member>,
    rounding: Option<(Precision, Dialect)>,
}

/// Offsets of a member in the output.
#[derive(Clone, Copy)]
struct Member {
    start: u32,
    colon: u32,
    end: u32,
}

pub(super) fn canonical(
    input: &[u8],
    rounding: Option<(Precision, Dialect)>,
) -> Result<Vec<u8>, Error> {
    let mut parser = Parser {
        input,
        text: "",
        at: 0,
        out: Vec::with_capacity(input.len()),
        members: Vec::new(),
        rounding,
    };
    parser.text = str::from_utf8(input).map_err(|error| {
        parser.at = error.valid_up_to() + 1;
        parser.error("invalid UTF-8")
    })?;
    parser.value(0)?;
    match parser.token() {
        None => Ok(parser.out),
        Some(_) => Err(parser.error("trailing characters")),
    }
}

impl Parser<'_> {
    /// Returns an error located at the last byte that was consumed.
    fn error(&self, problem: &'static str) -> Error {
        let mut lines = self.input[..self.at].rsplit(|byte| *byte == b'\n');
        let column = lines.next().map_or(0, <[u8]>::len);
        Error::Syntax {
            problem,
            line: 1 + lines.count(),
            column,
        }
    }

    fn byte(&mut self) -> Option<u8> {
        let byte = *self.input.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    /// Consumes the next byte if it is one of `choices`.
    #[inline(always)]
    fn take(&mut self, choices: &[u8]) -> bool {
        let is_next = self
            .input
            .get(self.at)
            .is_some_and(|byte| choices.contains(byte));
        self.at += usize::from(is_next);
        is_next
    }

    fn skip_while(&mut self, is_skipped: impl Fn(u8) -> bool) {
        let rest = &self.input[self.at..];
        self.at += rest
            .iter()
            .position(|byte| !is_skipped(*byte))
            .unwrap_or(rest.len());
    }

    fn skip_whitespace(&mut self) {
        self.skip_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
    }

    /// Consumes the next byte that is not whitespace.
    fn token(&mut self) -> Option<u8> {
        self.skip_whitespace();
        self.byte()
    }

    fn value(&mut self, depth: usize) -> Result<(), Error> {
        match self.token() {
            Some(b'[' | b'{') if depth == DEPTH_MAX => Err(self.error("recursion limit exceeded")),
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            Some(b'"') => self.string(),
            Some(b't') => self.word(b"true"),
            Some(b'f') => self.word(b"false"),
            Some(b'n') => self.word(b"null"),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(_) => Err(self.error("expected value")),
            None => Err(self.error(EOF_IN_VALUE)),
        }?;
        match self.out.len() {
            0..=TEXT_MAX => Ok(()),
            _ => Err(Error::TooLarge),
        }
    }

    fn word(&mut self, word: &[u8]) -> Result<(), Error> {
        for expected in &word[1..] {
            if self.byte().ok_or_else(|| self.error(EOF_IN_VALUE))? != *expected {
                return Err(self.error("expected ident"));
            }
        }
        self.out.extend_from_slice(word);
        Ok(())
    }

    fn digits(&mut self) -> Result<(), Error> {
        match self.byte() {
            Some(b'0'..=b'9') => {
                let (words, _) = self.input[self.at..].as_chunks::<8>();
                self.at += 8 * words
                    .iter()
                    .take_while(|word| text::are_digits(word))
                    .count();
                self.skip_while(|byte| byte.is_ascii_digit());
            }
            Some(_) => return Err(self.error(INVALID_NUMBER)),
            None => return Err(self.error(EOF_IN_VALUE)),
        }
        Ok(())
    }

    fn number(&mut self) -> Result<(), Error> {
        self.at -= 1;
        let start = self.at;
        self.take(b"-");
        if !self.take(b"0") {
            self.digits()?;
        } else if self.take(b"0123456789") {
            return Err(self.error(INVALID_NUMBER));
        }
        let integer_end = self.at;
        if self.take(b".") {
            self.digits()?;
        }
        let fraction_end = self.at;
        if self.take(b"eE") {
            self.take(b"+-");
            self.digits()?;
        }
        let text = &self.input[start..self.at];
        let is_canonical = match self.at == integer_end {
            true => text.len() <= SHORT_INTEGER && text != b"-0",
            false => self.at == fraction_end && is_shortest_decimal(text),
        };
        if is_canonical {
            self.out.extend_from_slice(text);
        } else {
            let number = if self.at == integer_end {
                Number::parse(text)
            } else {
                self.text[start..self.at]
                    .parse()
                    .ok()
                    .and_then(Number::float)
            };
            let number = number.ok_or_else(|| self.error("number out of range"))?;
            number.write(&mut self.out);
        }
        Ok(())
    }

    fn string(&mut self) -> Result<(), Error> {
        self.out.push(b'"');
        loop {
            let start = self.at;
            self.skip_while(|byte| !matches!(byte, b'"' | b'\\' | 0..0x20));
            self.out.extend_from_slice(&self.input[start..self.at]);
            match self.byte() {
                Some(b'"') => break,
                Some(b'\\') => {
                    let character = self.escape()?;
                    text::escape(character.encode_utf8(&mut [0; 4]).as_bytes(), &mut self.out);
                }
                Some(_) => return Err(self.error(CONTROL_CHARACTER)),
                None => return Err(self.error(EOF_IN_STRING)),
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    fn escape(&mut self) -> Result<char, Error> {
        match self.byte().ok_or_else(|| self.error(EOF_IN_STRING))? {
            byte @ (b'"' | b'\\' | b'/') => Ok(byte.into()),
            b'u' => {
                let mut units = [self.code_unit()?, 0];
                if (0xd800..0xdc00).contains(&units[0]) {
                    if self.byte() != Some(b'\\') || self.byte() != Some(b'u') {
                        return Err(self.error("unexpected end of hex escape"));
                    }
                    units[1] = self.code_unit()?;
                }
                let character = char::decode_utf16(units).next().and_then(Result::ok);
                character.ok_or_else(|| self.error("lone leading surrogate in hex escape"))
            }
            letter => text::control_character(letter)
                .map(char::from)
                .ok_or_else(|| self.error(INVALID_ESCAPE)),
        }
    }

    fn code_unit(&mut self) -> Result<u16, Error> {
        let mut digits = [0; 4];
        for digit in &mut digits {
            *digit = self.byte().ok_or_else(|| self.error(EOF_IN_STRING))?;
        }
        text::hex(&digits).ok_or_else(|| self.error(INVALID_ESCAPE))
    }

    /// Parses comma-separated entries, up to and including `close`, which is not written.
    fn entries(
        &mut self,
        close: u8,
        entry: impl Fn(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (eof, expected) = match close {
            b']' => ("EOF while parsing a list", "expected `,` or `]`"),
            _ => (EOF_IN_OBJECT, "expected `,` or `}`"),
        };
        match self.token() {
            Some(byte) if byte == close => return Ok(()),
            Some(_) => self.at -= 1,
            None => return Err(self.error(eof)),
        }
        loop {
            entry(self)?;
            match self.token() {
                Some(b',') => self.out.push(b','),
                Some(byte) if byte == close => return Ok(()),
                Some(_) => return Err(self.error(expected)),
                None => return Err(self.error(eof)),
            }
            self.skip_whitespace();
            if self.take(&[close]) {
                return Err(self.error("trailing comma"));
            }
        }
    }

    fn array(&mut self, depth: usize) -> Result<(), Error> {
        self.out.push(b'[');
        let start = self.out.len();
        self.entries(b']', |parser| parser.value(depth))?;
        if let Some((precision, dialect)) = self.rounding {
            self.round(start, precision, dialect)?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// Rounds the elements from `start` on, if all are numbers and one is a float.
    fn round(&mut self, start: usize, precision: Precision, dialect: Dialect) -> Result<(), Error> {
        let elements = &self.out[start..];
        let is_numeric = elements.iter().all(|byte| b"0123456789-.e,".contains(byte));
        if !is_numeric || !elements.iter().any(|byte| b".e".contains(byte)) {
            return Ok(());
        }
        for element in self.out.split_off(start).split(|byte| *byte == b',') {
            let rounded =
                Number::parse(element).and_then(|number| precision.round(number.to_f64()));
            let rounded = rounded.ok_or_else(|| self.error("value out of range for FPHA type"))?;
            let stored = match dialect {
                Dialect::Client => precision.shorten(rounded),
                Dialect::Journal => rounded,
            };
            Number::Float(stored).write(&mut self.out);
            self.out.push(b',');
        }
        self.out.pop();
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<(), Error> {
        self.out.push(b'{');
        let first = self.members.len();
        self.entries(b'}', |parser| parser.member(depth))?;
        resolve_duplicates(&mut self.members[first..], &mut self.out);
        self.members.truncate(first);
        self.out.push(b'}');
        Ok(())
    }

    fn member(&mut self, depth: usize) -> Result<(), Error> {
        let start = self.out.len() as u32;
        if self.token().ok_or_else(|| self.error(EOF_IN_VALUE))? != b'"' {
            return Err(self.error("key must be a string"));
        }
        self.string()?;
        let colon = self.out.len() as u32;
        if self.token().ok_or_else(|| self.error(EOF_IN_OBJECT))? != b':' {
            return Err(self.error("expected `:`"));
        }
        self.out.push(b':');
        self.value(depth)?;
        let end = self.out.len() as u32;
        self.members.push(Member { start, colon, end });
        Ok(())
    }
}

/// Returns whether a number with a fraction and no exponent is known to be printed just as it is written.
fn is_shortest_decimal(text: &[u8]) -> bool {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    // No two decimals of this length have the same double.
    digits.len() <= 1 + f64::DIGITS as usize
        && (!digits.ends_with(b"0") || digits.ends_with(b".0"))
        && !digits.starts_with(b"0.00000")
}

/// Rewrites the members at the end of `out` so that a repeated name has its first position and its last value.
fn resolve_duplicates(members: &mut [Member], out: &mut Vec<u8>) {
    let text = out.as_slice();
    let name = |member: &Member| &text[member.start as usize..member.colon as usize];
    members.sort_unstable_by_key(|member| (name(member), member.start));
    let groups = || members.chunk_by(|left, right| name(left) == name(right));
    if groups().count() == members.len() {
        return;
    }
    let mut kept: Vec<_> = groups()
        .map(|group| (group[0].start, group[group.len() - 1]))
        .collect();
    kept.sort_unstable_by_key(|(position, _)| *position);
    let mut rewritten = Vec::new();
    for (_, member) in &kept {
        rewritten.push(b',');
        rewritten.extend_from_slice(&text[member.start as usize..member.end as usize]);
    }
    out.truncate(kept[0].0 as usize);
    out.extend_from_slice(&rewritten[1..]);
}
