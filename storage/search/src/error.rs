//! Error replies. Libraries compare some of RediSearch's texts, most of which have no error code.

use std::fmt;

/// The reason why a command has failed. It displays as the text of the error reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// A command or a document is invalid, or exceeds a limit.
    Invalid(String),
    Syntax {
        offset: usize,
        near: String,
    },
    UnknownArgument(String),
    /// Queries and cursors need more than this many bytes.
    QueryMemory(usize),
    /// The index does not fit into `maxmemory`.
    IndexMemory,
    Building,
    Closed,
    /// Two nodes have different indexes of one name.
    Replaced,
    Timeout,
    CursorNotFound,
    /// A value in the tier is damaged.
    Unreadable(String),
    InvalidMessage(String),
    /// The error reply of another node, or the reason why it cannot be asked.
    Cluster(String),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

macro_rules! error {
    ($($format:tt)+) => { $crate::error::Error::Invalid(format!($($format)+)) };
}

macro_rules! ensure {
    ($condition:expr, $($format:tt)+) => {
        match $condition {
            true => {}
            false => return Err($crate::error::error!($($format)+)),
        }
    };
}

pub(crate) use {ensure, error};

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Invalid(text) | Error::Cluster(text) => f.write_str(text),
            Error::Syntax { offset, near } => {
                write!(f, "Syntax error at offset {offset} near {near}")
            }
            Error::UnknownArgument(word) => write!(
                f,
                "Unknown argument `{word}`: it is misplaced or not supported"
            ),
            Error::QueryMemory(limit) => write!(
                f,
                "OOM queries and cursors need more than {limit} bytes; see 'search-query-memory'"
            ),
            Error::IndexMemory => f.write_str(
                "OOM the index cannot be built within 'maxmemory'; \
                 raise that, or drop the index without DD",
            ),
            Error::Building => f.write_str("TRYAGAIN the index is still being built"),
            Error::Closed => {
                f.write_str("TRYAGAIN the index was dropped or its keys were replaced")
            }
            Error::Replaced => f.write_str("TRYAGAIN the index was replaced"),
            Error::Timeout => f.write_str("Timeout limit was reached"),
            Error::CursorNotFound => f.write_str("Cursor not found"),
            Error::Unreadable(cause) => write!(f, "IOERR {cause}"),
            Error::InvalidMessage(cause) => {
                write!(f, "ERR invalid message from another node: {cause}")
            }
        }
    }
}

impl std::error::Error for Error {}

impl From<almandine_storage::types::json::Error> for Error {
    fn from(error: almandine_storage::types::json::Error) -> Self {
        error!("Invalid JSONPath: {error}")
    }
}

impl From<almandine_storage::keyspace::tier::Unreadable> for Error {
    fn from(error: almandine_storage::keyspace::tier::Unreadable) -> Self {
        Error::Unreadable(error.to_string())
    }
}

/// Returns the start of a user's text, on one line.
pub(crate) fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(128)]).replace(char::is_control, " ")
}

pub(crate) fn unsupported(word: impl AsRef<[u8]>) -> Error {
    Error::UnknownArgument(shown(word.as_ref()))
}

pub(crate) fn syntax(text: &[u8], at: usize) -> Error {
    let near = text[at.min(text.len().saturating_sub(1))..]
        .split(|it| *it == b' ')
        .next();
    Error::Syntax {
        offset: at,
        near: shown(near.unwrap_or_default()),
    }
}
