//! Errors from decoding RDB files and DUMP payloads.

use std::borrow::Cow;
use std::{fmt, io};

/// A decode error with its location.
#[derive(Debug)]
pub struct Error {
    /// Input offset at which the error was detected.
    pub offset: u64,
    /// The key whose value was being read.
    pub key: Option<Vec<u8>>,
    /// The server that wrote the input, if recorded, such as `Redis 8.10.2`.
    pub writer: Option<String>,
    pub cause: DecodeError,
}

/// The reason why input could not be decoded.
#[derive(Debug)]
pub enum DecodeError {
    Io(io::Error),
    UnexpectedEof,
    /// The input lacks the RDB magic string.
    NotRdb,
    /// The RDB version is unsupported.
    Version(String),
    /// The checksum does not match.
    Checksum {
        stored: u64,
        computed: u64,
    },
    /// The data is malformed.
    Corrupt(&'static str),
    /// A collection without elements, which no key can hold.
    Empty,
    /// The frame of a compressed file cannot be decoded.
    Decompression(io::Error),
    /// Valid data that this server does not support, such as `a Bloom filter`.
    Unsupported(Cow<'static, str>),
    /// The type byte is not used by any known server.
    UnknownType(u8),
}

impl DecodeError {
    pub(crate) fn unsupported(description: impl Into<Cow<'static, str>>) -> Self {
        DecodeError::Unsupported(description.into())
    }

    /// Describes the unsupported data, if that is the cause.
    fn unsupported_value(&self) -> Option<Cow<'_, str>> {
        match self {
            DecodeError::Unsupported(description) => Some(Cow::Borrowed(description)),
            DecodeError::UnknownType(number) => {
                Some(format!("a value of unknown type {number}").into())
            }
            _ => None,
        }
    }
}

impl Error {
    /// Returns the message without the offset, so that repeated failures on one key compare equal.
    pub fn description(&self) -> String {
        let key = self.key.as_ref().map(|key| key.escape_ascii());
        let Some(description) = self.cause.unsupported_value() else {
            return match key {
                Some(key) => format!("{} in key \"{key}\"", self.cause),
                None => self.cause.to_string(),
            };
        };
        let subject = match key {
            Some(key) => format!("key \"{key}\" is"),
            None => "the input contains".to_owned(),
        };
        match &self.writer {
            Some(writer) => {
                format!(
                    "{subject} {description}, which Almandine does not support (written by {writer})"
                )
            }
            None => format!("{subject} {description}, which Almandine does not support"),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, at byte {}", self.description(), self.offset)
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::Io(_) => f.write_str("the input cannot be read"),
            DecodeError::UnexpectedEof => f.write_str("unexpected end of input"),
            DecodeError::NotRdb => f.write_str("not an RDB file"),
            DecodeError::Version(version) => write!(f, "unknown RDB version {version}"),
            DecodeError::Checksum { stored, computed } => {
                write!(
                    f,
                    "checksum mismatch: stored {stored:016x}, computed {computed:016x}"
                )
            }
            DecodeError::Corrupt(description) => f.write_str(description),
            DecodeError::Empty => f.write_str("empty collection"),
            DecodeError::Decompression(error) => write!(f, "cannot decompress the input: {error}"),
            DecodeError::Unsupported(_) | DecodeError::UnknownType(_) => {
                let description = self.unsupported_value().unwrap_or_default();
                write!(f, "{description}, which Almandine does not support")
            }
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.cause {
            DecodeError::Io(error) => Some(error),
            _ => None,
        }
    }
}

impl From<io::Error> for DecodeError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => DecodeError::UnexpectedEof,
            _ => DecodeError::Io(error),
        }
    }
}
