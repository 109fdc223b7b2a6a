//! Error replies. Libraries compare some of RediSearch's texts, most of which have no error code.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The text of an error reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error(pub String);

pub type Result<T, E = Error> = std::result::Result<T, E>;

macro_rules! error {
    ($($format:tt)+) => { $crate::error::Error(format!($($format)+)) };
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
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<almandine_storage::json::Error> for Error {
    fn from(error: almandine_storage::json::Error) -> Self {
        error!("Invalid JSONPath: {error}")
    }
}

impl From<almandine_storage::tier::Unreadable> for Error {
    fn from(error: almandine_storage::tier::Unreadable) -> Self {
        error!("IOERR {error}")
    }
}

/// Returns the start of a user's text, on one line.
pub(crate) fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(128)]).replace(char::is_control, " ")
}

pub(crate) fn unsupported(word: impl AsRef<[u8]>) -> Error {
    error!(
        "Unknown argument `{}`: it is misplaced or not supported",
        shown(word.as_ref())
    )
}

pub(crate) fn syntax(text: &[u8], at: usize) -> Error {
    let near = text[at.min(text.len().saturating_sub(1))..]
        .split(|it| *it == b' ')
        .next();
    error!(
        "Syntax error at offset {at} near {}",
        shown(near.unwrap_or_default())
    )
}
