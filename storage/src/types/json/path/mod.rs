//! JSONPath in the dialect of Redis 8.10, and its legacy paths.

mod comparison;
mod evaluator;
mod expression;
mod functions;
mod parse;
mod select;

use std::rc::Rc;

pub use self::evaluator::{Evaluator, Query};
use super::{Json, JsonRef};

/// The rules by which a request is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Client,
    /// The rules of RedisJSON 2.8, by which AOFs and replication streams have always been written: a backslash escapes
    /// only quotes and itself, `~` is part of a name, an operand has a value only if it selects exactly one, and `[1]`
    /// differs from `[1.0]`. A path with newer syntax comes from Redis 8.10, and compares as a client's does.
    Journal,
}

/// A parsed path that selects values of a document.
#[derive(Debug)]
pub struct Path {
    selectors: Vec<Selector>,
    is_legacy: bool,
    /// Decides how operands are compared.
    dialect: Dialect,
    /// Whether every replica reads the text as meaning the same.
    is_portable: bool,
}

/// The path argument of JSON.GET, JSON.MGET and JSON.RESP.
#[derive(Debug)]
pub enum Lookup {
    Path(Path),
    Projection(Projection),
}

/// An expression that computes values instead of selecting them, such as `$.a.length() + 1`.
#[derive(Debug)]
pub struct Projection(Expression);

/// Maps a value to any number of values.
#[derive(Debug)]
enum Selector {
    /// `.a` or `['a']`, quoted as in canonical text.
    Name(Box<[u8]>),
    /// `[-1]`
    Index(i64),
    /// `[start:end:step]`
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: i64,
    },
    /// `*`
    Children,
    /// `..`: the value and everything in it.
    Descendants,
    /// `[?filter]`
    Filter(Expression),
    /// `[0,'a',2:4]`
    Union(Vec<Selector>),
}

#[derive(Debug)]
enum Expression {
    Literal(Rc<Json>),
    /// A path from `@`.
    Relative(Vec<Selector>),
    /// A path from `$`.
    Absolute(Vec<Selector>),
    /// Does not depend on `@`, so it is evaluated once per document.
    Constant(Box<Expression>),
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Operator, Box<[Expression; 2]>),
    /// Operators of one precedence, from left to right.
    Arithmetic(Box<Expression>, Vec<(Arithmetic, Expression)>),
    Call(Function, Vec<Expression>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
    In,
    NotIn,
    SubsetOf,
    AnyOf,
    NoneOf,
    Size,
    Empty,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Function {
    Length,
    Count,
    Value,
    Keys,
    Match,
    Search,
    Concat,
    Abs,
    Ceiling,
    Floor,
    First,
    Last,
    Index,
    Append,
    Aggregate(Aggregate),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Min,
    Max,
    Sum,
    Average,
    Deviation,
}

/// A value and its place in the document.
#[derive(Debug, Clone, Copy)]
pub struct Match<'a> {
    pub value: JsonRef<'a>,
    /// Where the value starts in the document's text.
    pub(super) offset: u32,
    pub(super) parent_offset: u32,
    pub(super) depth: u8,
}

/// The result of a [`Lookup`].
#[derive(Debug)]
pub struct Values<'a> {
    selected: Vec<Match<'a>>,
    /// An array.
    computed: Option<Json>,
}

/// What a path refers to, whether or not the value exists.
#[derive(Debug)]
pub enum Target<'a> {
    Root,
    /// A member with this quoted name.
    Member(&'a [u8]),
    Element,
    /// The path can select more than one value.
    Several,
}

fn target(selectors: &[Selector]) -> Target<'_> {
    let mut target = Target::Root;
    for selector in selectors {
        target = match selector {
            Selector::Name(name) => Target::Member(name),
            Selector::Index(_) => Target::Element,
            _ => return Target::Several,
        };
    }
    target
}

impl Path {
    /// Whether the path does not start with the root `$`. Commands then reply with one result instead of an array.
    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.selectors.is_empty()
    }

    pub fn is_portable(&self) -> bool {
        self.is_portable
    }

    pub fn target(&self) -> Target<'_> {
        target(&self.selectors)
    }
}

impl Lookup {
    /// See [`Path::is_legacy`].
    pub fn is_legacy(&self) -> bool {
        matches!(self, Lookup::Path(path) if path.is_legacy)
    }
}

impl<'a> Match<'a> {
    fn root(value: JsonRef<'a>) -> Self {
        Match {
            value,
            offset: 0,
            parent_offset: 0,
            depth: 0,
        }
    }

    pub fn is_root(self) -> bool {
        self.depth == 0
    }

    fn child(self, offset: usize, value: JsonRef<'a>) -> Self {
        Match {
            value,
            offset: self.offset + offset as u32,
            parent_offset: self.offset,
            depth: self.depth + 1,
        }
    }

    /// Iterates over the elements or the members' values, starting at `position`.
    pub fn children_from(self, position: usize) -> impl Iterator<Item = Match<'a>> {
        let children = self.value.children_from(position);
        children.map(move |child| self.child(child.offset, child.value))
    }
}

impl Values<'_> {
    pub fn iter(&self) -> impl Iterator<Item = JsonRef<'_>> {
        let computed = self.computed.iter().flat_map(|array| array.view().values());
        self.selected
            .iter()
            .map(|found| found.value)
            .chain(computed)
    }
}
