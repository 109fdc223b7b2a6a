//! JSON documents.
//!
//! A value is stored as *canonical text*: compact, with one spelling for each number and string, and no repeated member
//! names. An array or object longer than `PACKED_MAX` is split into pieces of that text, which a tree finds by position
//! and a hash index by name. Following a path therefore scans at most one piece per level.
//!
//! ```text
//!   parse.rs      JSON to canonical text          cbor.rs       CBOR to JSON
//!   text.rs       scanning and quoting            number.rs     numbers and float precisions
//!   view.rs       borrowed values                 container.rs  arrays and objects in pieces
//!   rope.rs       the tree of pieces              names.rs      the index of member names
//!   path/         JSONPath                        edit.rs       atomic changes
//! ```
//!
//! Results and limits depend only on a document's text, never on how it is split, so replicas agree with their primary.

mod cbor;
mod container;
mod edit;
mod names;
mod number;
mod parse;
mod path;
mod rope;
mod text;
mod view;

use std::fmt;

use self::container::Container;
pub use self::edit::{Edit, Edits};
pub use self::number::{Number, Precision};
pub use self::path::{Dialect, Evaluator, Lookup, Match, Path, Projection, Query, Target, Values};
pub use self::text::{quote, unquote};
pub use self::view::{JsonRef, Type};
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::work::Exhausted;

/// Maximum nesting of arrays and objects. RedisJSON cannot load deeper documents.
pub const DEPTH_MAX: usize = 127;
/// Maximum length of a document's text, so that it fits in one argument of a request.
pub const TEXT_MAX: usize = 512 << 20;
/// Maximum length of a path in bytes.
const PATH_MAX: usize = 128 << 10;
/// Maximum nesting of filters, parentheses, functions and literals.
const NESTING_MAX: usize = 32;
/// A command may always select this many values of a document, and beyond that as many as the document has.
const MATCHES_BASE: usize = 1 << 21;
/// Maximum length of a regular expression, and maximum size of its compiled form, in bytes.
const PATTERN_MAX: usize = 4 << 10;
const COMPILED_MAX: usize = 10 << 20;
/// Maximum length of text that is scanned to find an element or a member.
pub(crate) const PACKED_MAX: usize = 1024;

/// An owned JSON value.
#[derive(Debug, Clone)]
pub struct Json(Repr);

#[derive(Debug, Clone)]
enum Repr {
    /// A scalar of any length, or a container of at most [`PACKED_MAX`] bytes.
    Packed(Box<[u8]>),
    Split(Box<Container>),
}

/// The reason why input or an operation was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Error {
    /// Invalid JSON. Lines and columns count from 1.
    Syntax {
        problem: &'static str,
        line: usize,
        column: usize,
    },
    /// An invalid path, with the offset of the first unexpected byte.
    Path {
        expected: &'static str,
        position: usize,
    },
    /// CBOR that is malformed or has no JSON equivalent.
    Cbor,
    TooDeep,
    TooLarge,
    PathTooLong,
    PathTooDeep,
    PatternTooLarge,
    TooManyMatches,
    ExceedsMemory,
    Exhausted,
    /// A [`Projection`] where a [`Path`] is needed.
    Projection,
}

impl From<Exhausted> for Error {
    fn from(_: Exhausted) -> Self {
        Error::Exhausted
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Syntax {
                problem,
                line,
                column,
            } => write!(f, "{problem} at line {line} column {column}"),
            Error::Path { expected, position } => write!(
                f,
                "Error occurred at position {position}, expected {expected}"
            ),
            Error::Cbor => f.write_str("invalid CBOR"),
            Error::TooDeep => write!(f, "JSON document would exceed {DEPTH_MAX} levels"),
            Error::TooLarge => write!(f, "JSON text would exceed {} MiB", TEXT_MAX >> 20),
            Error::PathTooLong => write!(f, "JSON path is longer than {} KiB", PATH_MAX >> 10),
            Error::PathTooDeep => write!(
                f,
                "JSON path has more than {NESTING_MAX} levels of expressions or {} selectors",
                3 * DEPTH_MAX
            ),
            Error::PatternTooLarge => write!(
                f,
                "regular expression is longer than {} KiB or compiles to more than {} MiB",
                PATTERN_MAX >> 10,
                COMPILED_MAX >> 20
            ),
            Error::ExceedsMemory => f.write_str(
                "memory limit exceeded: the values that a path computes must fit in maxmemory",
            ),
            Error::TooManyMatches => write!(
                f,
                "match limit exceeded: a path may select {MATCHES_BASE} values more than the document has, as far as maxmemory allows"
            ),
            Error::Exhausted => Exhausted.fmt(f),
            Error::Projection => f.write_str(
                "only JSON.GET, JSON.MGET and JSON.RESP accept a path that computes values",
            ),
        }
    }
}

impl std::error::Error for Error {}

impl Default for Json {
    fn default() -> Self {
        Json::packed(b"null")
    }
}

impl From<bool> for Json {
    fn from(value: bool) -> Self {
        Json::packed(if value { b"true" } else { b"false" })
    }
}

impl From<Number> for Json {
    fn from(number: Number) -> Self {
        number.with_text(Json::packed)
    }
}

impl Json {
    /// Parses JSON text. A repeated member name keeps its first position and its last value.
    pub fn parse(text: &[u8]) -> Result<Json, Error> {
        Json::parse_rounded(text, None)
    }

    /// Like [`Json::parse`], and converts arrays that hold only numbers, including a float, to floats of a precision.
    /// A client gets the shortest decimals that identify them, and the journal their exact values.
    pub fn parse_rounded(
        text: &[u8],
        rounding: Option<(Precision, Dialect)>,
    ) -> Result<Json, Error> {
        Ok(Json::from_canonical(&parse::canonical(text, rounding)?))
    }

    /// Decodes CBOR, as Redis 8.8 and later save it.
    pub fn from_cbor(bytes: &[u8]) -> Result<Json, Error> {
        Json::parse(&cbor::to_json(bytes)?)
    }

    fn packed(text: &[u8]) -> Json {
        Json(Repr::Packed(text.into()))
    }

    /// Builds the value at the start of `text`.
    fn from_canonical(text: &[u8]) -> Json {
        match text::packed_len(text) {
            Some(len) => Json::packed(&text[..len]),
            None => Container::from_canonical(text).into(),
        }
    }
}

impl CompactInSteps for Json {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        match &mut self.0 {
            Repr::Packed(bytes) => {
                compactor.slice(bytes);
                true
            }
            Repr::Split(container) => {
                compactor.boxed(container);
                container.compact_step(at, compactor)
            }
        }
    }
}
