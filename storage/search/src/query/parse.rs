//! Parses the operators of a query by recursive descent.
//!
//! | | dialect 1 | later dialects |
//! |---|---|---|
//! | binds tightest | adjacent words, then `\|` | adjacent clauses |
//! | `-` and `~` cover | the rest of the group, up to the next such sign | one clause |
//! | `@field:` covers | words and their alternatives | one clause |

use super::{Dialect, Node, Options, Query};
use crate::error::{Error, Result, ensure, syntax};
use crate::id::FieldId;
use crate::schema::Definition;
use crate::text::{is_letter, span};

/// Includes each use of a parameter.
const BYTES_MAX: usize = 1 << 20;
const CLAUSES_MAX: usize = 4096;
const DEPTH_MAX: usize = 128;

/// `None` stands for stop words, which their parent leaves out.
pub(super) type Parsed = Result<Option<Node>>;

pub(super) struct Parser<'a> {
    pub(super) text: &'a [u8],
    pub(super) at: usize,
    pub(super) definition: &'a Definition,
    pub(super) options: &'a Options<'a>,
    pub(super) query: Query,
    /// The TEXT fields in which words are searched.
    pub(super) fields: Vec<FieldId>,
    /// Whether `@field:` has chosen them.
    pub(super) has_named_fields: bool,
    bytes: usize,
    clauses: usize,
    depth: usize,
}

impl Query {
    pub(crate) fn parse(
        text: &[u8],
        definition: &Definition,
        options: &Options<'_>,
    ) -> Result<Query> {
        let fields = definition
            .text_fields()
            .filter(|field| options.searches(&definition.fields[*field].name));
        let mut parser = Parser {
            text,
            at: 0,
            definition,
            options,
            query: Query::default(),
            fields: fields.collect(),
            has_named_fields: false,
            bytes: 0,
            clauses: 0,
            depth: 0,
        };
        parser.charge(text.len())?;
        if !options.fields.is_empty() {
            parser.query.last_named = parser.fields.last().copied();
        }
        if !parser.rest().is_empty() {
            let root = parser.group()?.unwrap_or_default();
            parser.query.root = root.brought_close(options.proximity);
        }
        if parser.take("=>") {
            ensure!(
                options.dialect != Dialect::One,
                "{}: KNN needs DIALECT 2",
                parser.error()
            );
            parser.nearest()?;
        }
        match parser.rest() {
            [] => Ok(parser.query),
            _ => Err(parser.error()),
        }
    }
}

pub(super) fn combine(mut nodes: Vec<Node>, operator: fn(Vec<Node>) -> Node) -> Option<Node> {
    if nodes.len() > 1 {
        Some(operator(nodes))
    } else {
        nodes.pop()
    }
}

impl<'a> Parser<'a> {
    pub(super) fn error(&self) -> Error {
        syntax(self.text, self.at)
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        ensure!(
            self.bytes <= BYTES_MAX,
            "A query with its parameters is limited to {BYTES_MAX} bytes"
        );
        Ok(())
    }

    pub(super) fn count_clause(&mut self) -> Result<()> {
        self.clauses += 1;
        ensure!(
            self.clauses <= CLAUSES_MAX,
            "A query is limited to {CLAUSES_MAX} clauses"
        );
        Ok(())
    }

    pub(super) fn substitute(&mut self, word: &'a [u8]) -> Result<&'a [u8]> {
        let value = self.options.substitute(word)?;
        self.charge(value.len().saturating_sub(word.len()))?;
        Ok(value)
    }

    /// Skips spaces and punctuation without a meaning, and returns what follows.
    pub(super) fn rest(&mut self) -> &'a [u8] {
        loop {
            let follows_word = self.text[..self.at].last().is_some_and(|it| is_letter(*it));
            match &self.text[self.at..] {
                [b'-', b'0'..=b'9', ..] if follows_word => {}
                [b'\'', rest @ ..] if follows_word || !rest.contains(&b'\'') => {}
                [b'$' | b'\'', ..] if self.options.dialect == Dialect::One => {}
                rest @ ([] | [b'=', b'>', ..] | [b'\\', _, ..]) => return rest,
                rest @ [byte, ..] if is_letter(*byte) || b"()[]{}|-~@:;*%$'\"".contains(byte) => {
                    return rest;
                }
                _ => {}
            }
            self.at += 1;
        }
    }

    pub(super) fn skip_spaces(&mut self) -> &'a [u8] {
        let rest = self.text[self.at..].trim_ascii_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    /// Skips `token` if it comes next, after any spaces.
    pub(super) fn take(&mut self, token: &str) -> bool {
        self.skip_spaces();
        self.take_adjacent(token)
    }

    pub(super) fn take_adjacent(&mut self, token: &str) -> bool {
        let is_next = self.text[self.at..]
            .get(..token.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(token.as_bytes()));
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    pub(super) fn require(&mut self, token: &str) -> Result<()> {
        self.take(token).then_some(()).ok_or_else(|| self.error())
    }

    /// Reads accepted and escaped bytes.
    pub(super) fn run(&mut self, accepts: impl Fn(u8) -> bool) -> &'a [u8] {
        let start = self.at;
        self.at += span(&self.text[start..], accepts);
        &self.text[start..self.at]
    }

    pub(super) fn group(&mut self) -> Parsed {
        match self.options.dialect {
            Dialect::One => self.sequence(Parser::field_operand, b""),
            _ => self.alternatives(|it| it.sequence(Parser::unary, b"")),
        }
    }

    /// Parses what `@field:` applies to.
    pub(super) fn field_operand(&mut self) -> Parsed {
        match self.options.dialect {
            Dialect::One => self.alternatives(Parser::adjacent_words),
            _ => self.unary(),
        }
    }

    fn alternatives(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut nodes = Vec::from_iter(operand(self)?);
        while self.rest().starts_with(b"|") {
            self.at += 1;
            nodes.extend(operand(self)?);
        }
        Ok(combine(nodes, Node::Or))
    }

    /// Parses operands until the group ends, or one starts with one of the bytes `stops`.
    fn sequence(&mut self, operand: fn(&mut Self) -> Parsed, stops: &[u8]) -> Parsed {
        let mut nodes = Vec::from_iter(operand(self)?);
        while self
            .rest()
            .first()
            .is_some_and(|next| !b")|=".contains(next) && !stops.contains(next))
        {
            nodes.extend(operand(self)?);
        }
        Ok(combine(nodes, Node::And))
    }

    fn is_at_plain_word(&mut self) -> bool {
        let rest = self.rest();
        let length = span(rest, is_letter);
        length > 0 && rest.get(length) != Some(&b'*')
    }

    fn adjacent_words(&mut self) -> Parsed {
        let mut nodes = Vec::new();
        loop {
            let is_word = self.is_at_plain_word();
            nodes.extend(self.unary()?);
            if !is_word || !self.is_at_plain_word() {
                return Ok(combine(nodes, Node::And));
            }
        }
    }

    fn unary(&mut self) -> Parsed {
        self.count_clause()?;
        ensure!(
            self.depth < DEPTH_MAX,
            "A query is limited to {DEPTH_MAX} levels"
        );
        self.depth += 1;
        let node = match self.rest() {
            [sign @ (b'-' | b'~'), ..] => {
                self.at += 1;
                let operand = match (self.options.dialect, sign) {
                    (Dialect::One, b'-') => self.sequence(Parser::field_operand, b"-~\"")?,
                    (Dialect::One, _) => self.sequence(Parser::field_operand, b"~")?,
                    _ => self.unary()?,
                };
                operand.map(Box::new).map(if *sign == b'-' {
                    Node::Not
                } else {
                    Node::Optional
                })
            }
            _ => {
                let first_leaf = self.query.leaves.len();
                let clause = self.clause()?;
                self.with_attributes(clause, first_leaf)?
            }
        };
        self.depth -= 1;
        Ok(node)
    }
}
