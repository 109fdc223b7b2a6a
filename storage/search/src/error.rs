//! Error replies. Libraries compare some of RediSearch's texts, most of which have no error code.

/// The reason why a command has failed. It displays as the text of the error reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A command or a document is invalid, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    #[error("Syntax error at offset {offset} near {near}")]
    Syntax { offset: usize, near: String },
    #[error("Unknown argument `{0}`: it is misplaced or not supported")]
    UnknownArgument(String),
    /// Queries and cursors need more than this many bytes.
    #[error("OOM queries and cursors need more than {0} bytes; see 'search-query-memory'")]
    QueryMemory(usize),
    /// The index does not fit into `maxmemory`.
    #[error(
        "OOM the index cannot be built within 'maxmemory'; \
         raise that, or drop the index without DD"
    )]
    IndexMemory,
    #[error("TRYAGAIN the index is still being built")]
    Building,
    #[error("TRYAGAIN the index was dropped or its keys were replaced")]
    Closed,
    /// Two nodes have different indexes of one name.
    #[error("TRYAGAIN the index was replaced")]
    Replaced,
    #[error("Timeout limit was reached")]
    Timeout,
    #[error("Cursor not found")]
    CursorNotFound,
    /// A value in the tier is damaged.
    #[error("IOERR {0}")]
    Unreadable(String),
    #[error("ERR invalid message from another node: {0}")]
    InvalidMessage(String),
    /// The error reply of another node, or the reason why it cannot be asked.
    #[error("{0}")]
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
