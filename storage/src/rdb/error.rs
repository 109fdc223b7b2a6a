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
    pub flaw: Flaw,
}

/// The reason why input could not be decoded.
#[derive(Debug)]
pub enum Flaw {
    Source(io::Error),
    Ended,
    /// The input lacks the RDB magic string.
    NotRdb,
    /// The RDB version is unsupported.
    Version(String),
    /// The checksum does not match.
    Checksum {
        stated: u64,
        computed: u64,
    },
    /// The data is malformed.
    Damaged(&'static str),
    /// A collection without elements, which no key can hold.
    Empty,
    /// The entire file is compressed with the named algorithm.
    Compressed(&'static str),
    /// Valid data that this server does not support, such as `a Bloom filter`.
    Foreign(Cow<'static, str>),
    /// The type byte is not used by any known server.
    UnknownType(u8),
}

impl Flaw {
    pub(crate) fn foreign(what: impl Into<Cow<'static, str>>) -> Self {
        Flaw::Foreign(what.into())
    }

    /// Describes the unsupported data, if that is the cause.
    fn foreign_value(&self) -> Option<Cow<'_, str>> {
        match self {
            Flaw::Foreign(what) => Some(Cow::Borrowed(what)),
            Flaw::UnknownType(number) => {
                Some(format!("a value of the unknown type {number}").into())
            }
            _ => None,
        }
    }
}

impl Error {
    /// Returns the message without the offset, so that repeated failures on one key compare equal.
    pub fn what(&self) -> String {
        let key = self.key.as_ref().map(|key| key.escape_ascii());
        let Some(what) = self.flaw.foreign_value() else {
            return match key {
                Some(key) => format!("{} in key \"{key}\"", self.flaw),
                None => self.flaw.to_string(),
            };
        };
        let subject = match key {
            Some(key) => format!("key \"{key}\" is"),
            None => "it holds".to_owned(),
        };
        match &self.writer {
            Some(writer) => {
                format!("{subject} {what}, which {writer} wrote and Almandine does not have")
            }
            None => format!("{subject} {what}, which Almandine does not have"),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, at byte {}", self.what(), self.offset)
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flaw::Source(_) => f.write_str("the input cannot be read"),
            Flaw::Ended => f.write_str("the input ends too early"),
            Flaw::NotRdb => f.write_str("the input is no RDB file"),
            Flaw::Version(version) => write!(f, "unknown RDB version {version}"),
            Flaw::Checksum { stated, computed } => {
                write!(f, "checksum {stated:016x} instead of {computed:016x}")
            }
            Flaw::Damaged(what) => f.write_str(what),
            Flaw::Empty => f.write_str("a collection without elements"),
            Flaw::Compressed(how) => write!(
                f,
                "the input is compressed as a whole ({how}), which only Valkey reads: have it written with \
                 `rdbcompression yes`"
            ),
            Flaw::Foreign(_) | Flaw::UnknownType(_) => {
                let what = self.foreign_value().unwrap_or_default();
                write!(f, "{what}, which Almandine does not have")
            }
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.flaw {
            Flaw::Source(error) => Some(error),
            _ => None,
        }
    }
}

impl From<io::Error> for Flaw {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Flaw::Ended,
            _ => Flaw::Source(error),
        }
    }
}
