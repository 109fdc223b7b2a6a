//! The syntax of paths.

mod expression;

use super::{Dialect, Expression, Lookup, Path, Projection, Selector};
use crate::types::json::{Error, PATH_MAX, quote, text};

/// What a path uses that [`Dialect::Journal`] lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Novelty {
    None,
    /// Both dialects accept the path, but may select different values.
    Meaning,
    Syntax,
}

#[derive(Clone)]
struct Parser<'a> {
    text: &'a str,
    at: usize,
    nesting: usize,
    dialect: Dialect,
    novelty: Novelty,
    /// Whether a `~` at the end of a path is the operator, not part of the last name.
    has_keys_operator: bool,
    /// Whether a string is a regular expression, which has different escapes.
    is_in_pattern: bool,
}

impl Path {
    pub fn parse(text: &[u8], dialect: Dialect) -> Result<Path, Error> {
        match Lookup::parse(text, dialect)? {
            Lookup::Path(path) => Ok(path),
            Lookup::Projection(_) => Err(Error::Projection),
        }
    }
}

impl Lookup {
    pub fn parse(text: &[u8], dialect: Dialect) -> Result<Lookup, Error> {
        if text.len() > PATH_MAX {
            return Err(Error::PathTooLong);
        }
        let is_client = dialect == Dialect::Client;
        let parser = Parser {
            text: str::from_utf8(text).map_err(|error| Error::Path {
                expected: "UTF-8",
                position: error.valid_up_to(),
            })?,
            at: 0,
            nesting: 0,
            dialect,
            novelty: Novelty::None,
            has_keys_operator: is_client,
            is_in_pattern: false,
        };
        // These would also pass as legacy paths.
        if is_client && matches!(text, b"$~" | [b'-' | b'+', b'$', b'.' | b'[', ..]) {
            return parser.projection();
        }
        let as_path = match parser.clone().path() {
            Ok(path) => return Ok(Lookup::Path(path)),
            Err(error) if !text.contains(&b'$') => return Err(error),
            Err(error) => error,
        };
        // The reading that got further is the one that was meant.
        parser.projection().map_err(|error| match (as_path, error) {
            (
                Error::Path {
                    position: first, ..
                },
                Error::Path { position, .. },
            ) if position > first => error,
            (_, Error::Path { .. }) => as_path,
            _ => error,
        })
    }
}

impl<'a> Parser<'a> {
    fn path(mut self) -> Result<Path, Error> {
        let is_legacy = !matches!(self.text.as_bytes(), [b'$'] | [b'$', b'.' | b'[', ..]);
        self.has_keys_operator &= !is_legacy;
        let mut selectors = Vec::new();
        if !is_legacy || self.text == "." {
            self.at = 1;
        } else if !self.text.starts_with('.') {
            selectors.push(self.after_dot()?);
        }
        let selectors = self.selectors(selectors)?;
        self.end("'.', '[' or the end of the path")?;
        Ok(self.into_path(selectors, is_legacy))
    }

    fn into_path(self, selectors: Vec<Selector>, is_legacy: bool) -> Path {
        let dialect = match self.novelty {
            Novelty::Syntax => Dialect::Client,
            Novelty::None | Novelty::Meaning => self.dialect,
        };
        Path {
            selectors,
            is_legacy,
            dialect,
            is_portable: self.novelty == Novelty::None,
        }
    }

    fn projection(mut self) -> Result<Lookup, Error> {
        self.note(Novelty::Syntax);
        let expression = match self.sum()? {
            Expression::Constant(inner) => *inner,
            other => other,
        };
        self.end("an operator or the end of the path")?;
        Ok(match expression {
            Expression::Absolute(selectors) => Lookup::Path(self.into_path(selectors, false)),
            other => Lookup::Projection(Projection(other)),
        })
    }

    fn end(&mut self, expected: &'static str) -> Result<(), Error> {
        self.rest()
            .is_empty()
            .then_some(())
            .ok_or(self.error(expected))
    }

    fn note(&mut self, novelty: Novelty) {
        self.novelty = self.novelty.max(novelty);
    }

    fn error(&self, expected: &'static str) -> Error {
        Error::Path {
            expected,
            position: self.at,
        }
    }

    /// Skips whitespace, and returns the unparsed text.
    fn rest(&mut self) -> &'a str {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token);
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    /// Consumes the next characters that satisfy `is_part`, if there are any and `convert` accepts them.
    fn word<T>(
        &mut self,
        mut is_part: impl FnMut(char) -> bool,
        convert: fn(&'a str) -> Option<T>,
    ) -> Option<T> {
        let word = self
            .rest()
            .split(|c| !is_part(c))
            .next()
            .filter(|word| !word.is_empty())?;
        let value = convert(word)?;
        self.at += word.len();
        Some(value)
    }

    /// Parses one item, or several that `combine` makes into one.
    fn joined<T>(
        &mut self,
        separator: &str,
        combine: fn(Vec<T>) -> T,
        item: fn(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (mut last, mut items) = (item(self)?, Vec::new());
        while self.take(separator) {
            items.push(std::mem::replace(&mut last, item(self)?));
        }
        if items.is_empty() {
            return Ok(last);
        }
        items.push(last);
        Ok(combine(items))
    }

    /// Appends the selectors that follow, up to a call such as `.length()`.
    fn selectors(&mut self, mut selectors: Vec<Selector>) -> Result<Vec<Selector>, Error> {
        loop {
            let (start, is_descent) = (self.at, self.take(".."));
            if is_descent {
                selectors.push(Selector::Descendants);
            } else if !self.take(".") && !self.rest().starts_with('[') {
                return Ok(selectors);
            }
            let selector = self.after_dot()?;
            if !is_descent && self.text[self.at..].starts_with('(') {
                self.at = start;
                return Ok(selectors);
            }
            selectors.push(selector);
        }
    }

    fn after_dot(&mut self) -> Result<Selector, Error> {
        if self.take("*") {
            return Ok(Selector::Children);
        }
        if self.take("[") {
            let selector = self.joined(",", Selector::Union, Self::in_brackets)?;
            if let Selector::Union(all) = &selector
                && !all.iter().all(|it| matches!(it, Selector::Name(_)))
                && !all.iter().all(|it| matches!(it, Selector::Index(_)))
            {
                self.note(Novelty::Syntax);
            }
            return self.take("]").then_some(selector).ok_or(self.error("']'"));
        }
        let is_part =
            |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || "-_`~+#%$^/:".contains(c);
        let mut name = self
            .word(is_part, Some)
            .ok_or(self.error("a name, '*' or '['"))?;
        if let Some(stem) = name.strip_suffix('~').filter(|stem| !stem.is_empty())
            && self.has_keys_operator
            && !self.text[self.at..].starts_with(['.', '['])
        {
            (name, self.at) = (stem, self.at - 1);
        }
        Ok(Selector::Name(quoted(name.as_bytes())))
    }

    fn in_brackets(&mut self) -> Result<Selector, Error> {
        if self.take("*") {
            return Ok(Selector::Children);
        }
        if self.take("?") {
            return self.filter().map(Selector::Filter);
        }
        if self.rest().starts_with(['"', '\'']) {
            return self.string().map(Selector::Name);
        }
        let start = self.index();
        if !self.take(":") {
            return start.map(Selector::Index);
        }
        let (start, end) = (start.ok(), self.index().ok());
        let step = if self.take(":") {
            self.index().unwrap_or(1)
        } else {
            1
        };
        match step {
            ..0 => self.note(Novelty::Syntax),
            0 => return Err(self.error("a step other than 0")),
            1.. => {}
        }
        Ok(Selector::Slice { start, end, step })
    }

    fn index(&mut self) -> Result<i64, Error> {
        let index = self.word(|c| c.is_ascii_digit() || c == '-', |word| word.parse().ok());
        index.ok_or(self.error("an index"))
    }

    /// Parses a string in single or double quotes, and returns it as canonical text. A backslash that starts no
    /// escape stands for itself, so that regular expressions need no doubled ones.
    fn string(&mut self) -> Result<Box<[u8]>, Error> {
        let &[delimiter @ (b'"' | b'\''), ..] = self.rest().as_bytes() else {
            return Err(self.error("a quoted name"));
        };
        let mut plain = Vec::new();
        loop {
            self.at += 1;
            match self.text.as_bytes()[self.at..] {
                [b'\\', escaped @ (b'\\' | b'"' | b'\''), ..] => {
                    plain.push(escaped);
                    self.at += 1;
                }
                [b'\\', ..] if self.dialect == Dialect::Client && !self.is_in_pattern => {
                    let (character, len) = self.escape()?;
                    plain.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    self.at += len - 1;
                    self.note(Novelty::Meaning);
                }
                [byte, ..] if byte == delimiter => break,
                [byte, ..] => plain.push(byte),
                [] => return Err(self.error("a closing quote")),
            }
        }
        self.at += 1;
        Ok(quoted(&plain))
    }

    /// Returns the character that the next escape stands for (RFC 9535), and the length of the escape.
    fn escape(&self) -> Result<(char, usize), Error> {
        let rest = &self.text.as_bytes()[self.at..];
        let unit = |at: usize| text::hex(rest.get(at..at + 6)?.strip_prefix(b"\\u")?);
        if let Some(decoded) = char::decode_utf16([0, 6].into_iter().map_while(unit)).next() {
            let character = decoded.map_err(|_| self.error("a complete surrogate pair"))?;
            return Ok((character, 6 * character.len_utf16()));
        }
        let short = rest.get(1).and_then(|&letter| {
            text::control_character(letter).or((letter == b'/').then_some(letter))
        });
        Ok(short.map_or(('\\', 1), |byte| (byte.into(), 2)))
    }
}

fn quoted(text: &[u8]) -> Box<[u8]> {
    let mut out = Vec::with_capacity(text.len() + 2);
    quote(text, &mut out);
    out.into()
}
