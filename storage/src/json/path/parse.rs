//! The syntax of paths.

use super::{Filter, Operand, Operator, Path, Selector};
use crate::json::{Error, Json, Number, quote};

/// Maximum length of a path in bytes.
const PATH_MAX: usize = 128 << 10;
/// Maximum nesting of filters and parentheses.
const NESTING_MAX: usize = 32;

/// An operator precedes those that are a prefix of it.
const OPERATORS: [(&str, Operator); 7] = [
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("=~", Operator::Matches),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

struct Parser<'a> {
    text: &'a str,
    at: usize,
    nesting: usize,
}

impl Path {
    /// Returns [`Path::is_legacy`] without parsing the path.
    pub fn is_legacy_syntax(text: &[u8]) -> bool {
        !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
    }

    pub fn parse(text: &[u8]) -> Result<Path, Error> {
        if text.len() > PATH_MAX {
            return Err(Error::TooComplex);
        }
        let is_legacy = Path::is_legacy_syntax(text);
        let text = str::from_utf8(text).map_err(|error| Error::Path {
            expected: "UTF-8",
            position: error.valid_up_to(),
        })?;
        let mut parser = Parser {
            text,
            at: 0,
            nesting: 0,
        };
        let mut selectors = Vec::new();
        if !is_legacy || text == "." {
            parser.at = 1;
        } else if !text.starts_with('.') {
            selectors.push(parser.after_dot()?);
        }
        let selectors = parser.selectors(selectors)?;
        match parser.rest() {
            "" => Ok(Path {
                selectors,
                is_legacy,
            }),
            _ => Err(parser.error("'.', '[' or the end of the path")),
        }
    }
}

impl<'a> Parser<'a> {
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
    fn word<T>(&mut self, is_part: fn(char) -> bool, convert: fn(&str) -> Option<T>) -> Option<T> {
        let word = self
            .rest()
            .split(|c| !is_part(c))
            .next()
            .filter(|word| !word.is_empty())?;
        let value = convert(word)?;
        self.at += word.len();
        Some(value)
    }

    fn list<T>(
        &mut self,
        separator: &str,
        item: fn(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Appends the selectors that follow.
    fn selectors(&mut self, mut selectors: Vec<Selector>) -> Result<Vec<Selector>, Error> {
        loop {
            if self.take("..") {
                selectors.push(Selector::Descendants);
            } else if !self.take(".") && !self.rest().starts_with('[') {
                return Ok(selectors);
            }
            selectors.push(self.after_dot()?);
        }
    }

    fn after_dot(&mut self) -> Result<Selector, Error> {
        if self.take("*") {
            return Ok(Selector::Children);
        }
        if self.take("[") {
            let selector = self.in_brackets()?;
            return self.take("]").then_some(selector).ok_or(self.error("']'"));
        }
        let is_part =
            |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || "-_`~+#%$^/:".contains(c);
        let name = self.word(is_part, |name| Some(quoted(name.as_bytes())));
        Ok(Selector::Names(vec![
            name.ok_or(self.error("a name, '*' or '['"))?,
        ]))
    }

    fn in_brackets(&mut self) -> Result<Selector, Error> {
        if self.take("*") {
            return Ok(Selector::Children);
        }
        if self.take("?") {
            return self.filter().map(Selector::Filter);
        }
        if self.rest().starts_with(['"', '\'']) {
            return self.list(",", Self::string).map(Selector::Names);
        }
        let at = self.at;
        let start = self.index().unwrap_or(0);
        if !self.take(":") {
            self.at = at;
            return self.list(",", Self::index).map(Selector::Indexes);
        }
        let end = self.index().unwrap_or(i64::MAX);
        let step = if self.take(":") {
            self.index().unwrap_or(1)
        } else {
            1
        };
        match usize::try_from(step) {
            Ok(step @ 1..) => Ok(Selector::Slice { start, end, step }),
            _ => Err(self.error("a positive step")),
        }
    }

    fn index(&mut self) -> Result<i64, Error> {
        let index = self.word(|c| c.is_ascii_digit() || c == '-', |word| word.parse().ok());
        index.ok_or(self.error("an index"))
    }

    /// Parses a string in single or double quotes, and returns it as canonical text. A backslash escapes only quotes
    /// and itself, so that regular expressions need no doubled ones.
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
                [byte, ..] if byte == delimiter => break,
                [byte, ..] => plain.push(byte),
                [] => return Err(self.error("a closing quote")),
            }
        }
        self.at += 1;
        Ok(quoted(&plain))
    }

    fn filter(&mut self) -> Result<Filter, Error> {
        if self.nesting == NESTING_MAX {
            return Err(Error::TooComplex);
        }
        self.nesting += 1;
        let any = self.list("||", |parser| {
            Ok(combine(parser.list("&&", Self::condition)?, Filter::All))
        })?;
        self.nesting -= 1;
        Ok(combine(any, Filter::Any))
    }

    fn condition(&mut self) -> Result<Filter, Error> {
        if self.take("(") {
            let filter = self.filter()?;
            return self.take(")").then_some(filter).ok_or(self.error("')'"));
        }
        let left = self.operand()?;
        Ok(
            match OPERATORS.into_iter().find(|(token, _)| self.take(token)) {
                Some((_, operator)) => Filter::Compare(left, operator, self.operand()?),
                None => Filter::Exists(left),
            },
        )
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        if self.take("@") {
            return self.selectors(Vec::new()).map(Operand::Relative);
        }
        if self.take("$") {
            return self.selectors(Vec::new()).map(Operand::Absolute);
        }
        if self.rest().starts_with(['"', '\'']) {
            return Ok(Operand::Literal(Json::packed(&self.string()?)));
        }
        let is_part = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
        let literal = self.word(is_part, |word| match word {
            "true" | "false" | "null" => Some(Json::packed(word.as_bytes())),
            _ => Number::parse(word.as_bytes()).map(Json::from),
        });
        literal
            .map(Operand::Literal)
            .ok_or(self.error("a path or a literal"))
    }
}

fn combine(mut filters: Vec<Filter>, several: fn(Vec<Filter>) -> Filter) -> Filter {
    match filters.len() {
        1 => filters.remove(0),
        _ => several(filters),
    }
}

fn quoted(text: &[u8]) -> Box<[u8]> {
    let mut out = Vec::with_capacity(text.len() + 2);
    quote(text, &mut out);
    out.into()
}
