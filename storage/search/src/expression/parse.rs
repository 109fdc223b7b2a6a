//! Parses expressions by precedence climbing.

use std::cmp::Ordering;

use super::Operator::{And, Arithmetic, Comparison, Or};
use super::{Expression, Function, Node, Operand, Operator};
use crate::error::{Result, ensure, syntax};
use crate::text::{is_letter, span, unescape, unescape_punctuation};
use crate::value::Value;
use crate::words;

const LENGTH_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 64;

/// The precedence of `^`, which alone applies from right to left.
const POWER: u8 = 6;
/// The precedence of comparisons, which `!` includes in its operand.
const COMPARISON: u8 = 3;

const OPERATORS: [(&str, u8, Operator); 14] = [
    ("||", 1, Or),
    ("&&", 2, And),
    ("==", 3, Comparison(|it| it == Some(Ordering::Equal))),
    ("!=", 3, Comparison(|it| it != Some(Ordering::Equal))),
    ("<=", 3, Comparison(|it| it.is_some_and(Ordering::is_le))),
    (">=", 3, Comparison(|it| it.is_some_and(Ordering::is_ge))),
    ("<", 3, Comparison(|it| it == Some(Ordering::Less))),
    (">", 3, Comparison(|it| it == Some(Ordering::Greater))),
    ("+", 4, Arithmetic(|left, right| left + right)),
    ("-", 4, Arithmetic(|left, right| left - right)),
    ("*", 5, Arithmetic(|left, right| left * right)),
    ("/", 5, Arithmetic(|left, right| left / right)),
    (
        "%",
        5,
        Arithmetic(|left, right| left.trunc() % right.trunc()),
    ),
    ("^", POWER, Arithmetic(f64::powf)),
];

/// Returns the column of a property.
type Resolve<'a> = &'a mut dyn FnMut(Operand<'_>) -> Result<usize>;

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    resolve: Resolve<'a>,
}

impl Expression {
    pub(crate) fn parse(text: &[u8], resolve: Resolve<'_>) -> Result<Expression> {
        ensure!(
            text.len() <= LENGTH_MAX,
            "An expression is limited to {LENGTH_MAX} bytes"
        );
        let mut parser = Parser {
            text,
            at: 0,
            resolve,
        };
        let node = parser.chain(0, 0)?;
        match parser.rest() {
            [] => Ok(Expression(node)),
            _ => Err(syntax(text, parser.at)),
        }
    }
}

impl<'a> Parser<'a> {
    fn rest(&mut self) -> &'a [u8] {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn take(&mut self, token: &[u8]) -> bool {
        let is_next = self.rest().starts_with(token);
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn require(&mut self, token: &[u8]) -> Result<()> {
        self.take(token)
            .then_some(())
            .ok_or_else(|| syntax(self.text, self.at))
    }

    fn run(&mut self, accepts: impl Fn(u8) -> bool) -> &'a [u8] {
        let start = self.at;
        self.at += span(&self.text[start..], accepts);
        &self.text[start..self.at]
    }

    fn chain(&mut self, weakest: u8, depth: usize) -> Result<Node> {
        let (first, mut rest) = (self.operand(depth + 1)?, Vec::new());
        while let Some(&(_, precedence, operator)) = OPERATORS
            .iter()
            .find(|it| it.1 >= weakest && self.take(it.0.as_bytes()))
        {
            rest.push((
                operator,
                self.chain((precedence + 1).min(POWER), depth + 1)?,
            ));
        }
        Ok(if rest.is_empty() {
            first
        } else {
            Node::Chain(Box::new(first), rest)
        })
    }

    fn operand(&mut self, depth: usize) -> Result<Node> {
        ensure!(
            depth <= DEPTH_MAX,
            "An expression is limited to {DEPTH_MAX} levels"
        );
        let Some(&first) = self.rest().first().filter(|it| b"(!-+@'\"".contains(it)) else {
            return self.word(depth);
        };
        self.at += 1;
        Ok(match first {
            b'(' => {
                let inner = self.chain(0, depth)?;
                self.require(b")")?;
                inner
            }
            b'!' => Node::Call(Function::NOT, vec![self.chain(COMPARISON, depth)?]),
            b'-' => Node::Call(Function::NEGATE, vec![self.operand(depth + 1)?]),
            b'+' => self.operand(depth + 1)?,
            b'@' => {
                let name = unescape(self.run(is_letter));
                Node::Column((self.resolve)(Operand::Property(&name))?)
            }
            quote => {
                let text = unescape_punctuation(self.run(|it| it != quote));
                self.require(&[quote])?;
                Node::Literal(Value::Text(text))
            }
        })
    }

    /// Parses a number, NULL or a call.
    fn word(&mut self, depth: usize) -> Result<Node> {
        let start = self.at;
        let word = self.run(|it| is_letter(it) || it == b'.');
        if matches!(word, [b'0'..=b'9' | b'.', .., b'e' | b'E'])
            && (self.take(b"-") || self.take(b"+"))
        {
            self.run(is_letter);
        }
        if let Some(number) = words::number(&self.text[start..self.at]) {
            return Ok(Node::Literal(Value::Number(number)));
        } else if word == b"NULL" {
            return Ok(Node::Literal(Value::Null));
        }
        self.require(b"(")?;
        let mut arguments = Vec::new();
        while !self.take(b")") {
            if !arguments.is_empty() {
                self.require(b",")?;
            }
            arguments.push(self.chain(0, depth)?);
        }
        if word.eq_ignore_ascii_case(b"matched_terms") {
            arguments.insert(0, Node::Column((self.resolve)(Operand::MatchedTerms)?));
        }
        Ok(Node::Call(
            Function::find(word, arguments.len())?,
            arguments,
        ))
    }
}
