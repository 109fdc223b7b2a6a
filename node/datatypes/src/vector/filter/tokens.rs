//! The lexer for FILTER expressions.

use almandine_protocol::{before_nul, number};

use super::NUMBER_MAX;
use super::value::Value;

/// Length of the longest keyword.
const WORD_MAX: usize = 4;

/// Non-alphabetic characters that may appear in operators.
const SYMBOLS: &[u8] = b"+-*%/!()<>=|&";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Open,
    Close,
    Not,
    Power,
    Multiply,
    Divide,
    Modulo,
    Plus,
    Minus,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
    Equal,
    Unequal,
    In,
    And,
    Or,
}

/// Operator spellings and precedences. Higher values bind tighter.
const OPERATORS: [(&[u8], Operator, u8); 21] = [
    (b"(", Operator::Open, 7),
    (b")", Operator::Close, 7),
    (b"!", Operator::Not, 6),
    (b"not", Operator::Not, 6),
    (b"**", Operator::Power, 5),
    (b"*", Operator::Multiply, 4),
    (b"/", Operator::Divide, 4),
    (b"%", Operator::Modulo, 4),
    (b"+", Operator::Plus, 3),
    (b"-", Operator::Minus, 3),
    (b">", Operator::Greater, 2),
    (b">=", Operator::GreaterOrEqual, 2),
    (b"<", Operator::Less, 2),
    (b"<=", Operator::LessOrEqual, 2),
    (b"==", Operator::Equal, 2),
    (b"!=", Operator::Unequal, 2),
    (b"in", Operator::In, 2),
    (b"and", Operator::And, 1),
    (b"&&", Operator::And, 1),
    (b"or", Operator::Or, 0),
    (b"||", Operator::Or, 0),
];

impl Operator {
    fn precedence(self) -> u8 {
        let mut all = OPERATORS.iter();
        let found = all.find(|(_, operator, _)| *operator == self);
        found.map_or(0, |(_, _, precedence)| *precedence)
    }

    /// Returns whether this operator is applied before the following one. `**` is right-associative.
    pub(super) fn binds_before(self, next: Operator) -> bool {
        let (own, other) = (self.precedence(), next.precedence());
        self != Operator::Open && (own > other || (own == other && next != Operator::Power))
    }
}

#[derive(Debug)]
pub(super) enum Token<'f> {
    Value(Value<'f>),
    /// The name of a field.
    Field(&'f [u8]),
    Operator(Operator),
}

/// Lexer state. After a failure, `at` is the error position.
pub(super) struct Lexer<'f> {
    text: &'f [u8],
    at: usize,
}

impl<'f> Lexer<'f> {
    /// Returns all tokens, or the offset of an invalid one. A NUL byte ends the input.
    pub(super) fn read(text: &'f [u8]) -> Result<Vec<Token<'f>>, usize> {
        let text = before_nul(text);
        let (mut lexer, mut all) = (Lexer { text, at: 0 }, Vec::new());
        loop {
            lexer.skip_whitespace();
            if lexer.peek().is_none() {
                return Ok(all);
            }
            // After an operand, `-` is a subtraction instead of a sign.
            let is_sign = match all.last() {
                None => true,
                Some(Token::Operator(operator)) => *operator != Operator::Close,
                Some(_) => false,
            };
            all.push(lexer.token(is_sign).ok_or(lexer.at)?);
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn skip_whitespace(&mut self) {
        while self.peek().is_some_and(is_whitespace) {
            self.at += 1;
        }
    }

    fn take_while(&mut self, is_part: impl Fn(u8) -> bool) -> &'f [u8] {
        let rest = &self.text[self.at..];
        let end = rest.iter().position(|byte| !is_part(*byte));
        let part = &rest[..end.unwrap_or(rest.len())];
        self.at += part.len();
        part
    }

    fn token(&mut self, minus_is_sign: bool) -> Option<Token<'f>> {
        let (first, second) = (self.peek()?, self.text.get(self.at + 1).copied());
        match first {
            b'0'..=b'9' => self.number().map(Token::Value),
            b'-' if minus_is_sign && second.is_some_and(|byte| byte.is_ascii_digit()) => {
                self.number().map(Token::Value)
            }
            b'"' | b'\'' => self.string().map(Token::Value),
            b'.' if second.is_none_or(is_name_char) => {
                self.at += 1;
                Some(Token::Field(self.take_while(is_name_char)))
            }
            b'[' => self.list().map(Token::Value),
            _ if is_operator_char(first) => self.word(),
            _ => None,
        }
    }

    fn number(&mut self) -> Option<Value<'f>> {
        let start = self.at;
        while let Some(byte) = self.peek() {
            let is_sign = byte == b'-' && self.at == start;
            if !is_sign && !byte.is_ascii_digit() && !b".eE".contains(&byte) {
                break;
            }
            if self.at - start == NUMBER_MAX {
                return None;
            }
            self.at += 1;
        }
        number::parse_bound(&self.text[start..self.at]).map(Value::Number)
    }

    /// Reads a quoted string. Escapes are not decoded, but an escaped quote does not end the string.
    fn string(&mut self) -> Option<Value<'f>> {
        let quote = self.peek()?;
        self.at += 1;
        let start = self.at;
        while let Some(byte) = self.peek() {
            self.at += 1;
            if byte == quote {
                let text = &self.text[start..self.at - 1];
                return Some(Value::Text(text.into()));
            }
            if byte == b'\\' && self.peek().is_some() {
                self.at += 1;
            }
        }
        None
    }

    fn list(&mut self) -> Option<Value<'f>> {
        let mut items = Vec::new();
        self.at += 1;
        loop {
            self.skip_whitespace();
            match self.peek()? {
                b']' => break,
                b'0'..=b'9' | b'-' => items.push(self.number()?),
                b'"' | b'\'' => items.push(self.string()?),
                _ => return None,
            }
            self.skip_whitespace();
            match self.peek()? {
                b']' => break,
                b',' => self.at += 1,
                _ => return None,
            }
        }
        self.at += 1;
        Some(Value::List(items))
    }

    /// Reads the longest operator that starts the next run of operator characters, or `null` if that is the entire run.
    fn word(&mut self) -> Option<Token<'f>> {
        let rest = &self.text[self.at..];
        // Limit the lookahead, because the run may be as long as the input.
        let run = rest.iter().take(WORD_MAX + 1);
        let run = &rest[..run.take_while(|byte| is_operator_char(**byte)).count()];
        if run == b"null" {
            self.at += run.len();
            return Some(Token::Value(Value::Null));
        }
        let candidates = OPERATORS.iter();
        let candidates =
            candidates.filter(|(name, _, _)| name.first() == run.first() && run.starts_with(name));
        match candidates.max_by_key(|(name, _, _)| name.len()) {
            Some((name, operator, _)) => {
                self.at += name.len();
                Some(Token::Operator(*operator))
            }
            None => {
                self.take_while(is_operator_char);
                None
            }
        }
    }
}

/// Matches the same bytes as C's `isspace`.
pub(super) fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

fn is_name_char(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

fn is_operator_char(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || SYMBOLS.contains(&byte)
}
