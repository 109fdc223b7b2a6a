//! Error replies, worded exactly as in Redis.

use std::borrow::Cow;
use std::fmt::Display;

use almandine_protocol::before_nul;
use almandine_storage::WrongType;
use almandine_storage::keyspace::tier::PartError;
use almandine_storage::primitives::work::Exhausted;
use almandine_storage::types::json;

/// An error reply, starting with its code and without the leading dash. Stored as bytes because it may quote the
/// request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandError {
    text: Cow<'static, [u8]>,
    cause: Option<Cause>,
}

/// Why a node cannot run a valid request here or now. Whether the request waits or is repeated depends on this, and never
/// on the text of an error, which a script can choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Another shard owns this slot.
    Moved(u16),
    /// The key has left this slot, which is migrating.
    Ask(u16),
    /// The keys are in several slots.
    CrossSlot,
    /// Another node of the group is the primary.
    Redirect,
    /// A change is in progress.
    TryAgain,
    /// A slot has no primary, or the cluster has no quorum.
    ClusterDown,
    /// The dataset is not complete yet.
    Loading,
    /// The node's data may be stale.
    MasterDown,
    /// Too few replicas would confirm a write.
    NoReplicas,
    /// The node does not act as a primary.
    ReadOnly,
    /// An earlier attempt may have been applied.
    Uncertain,
}

impl Cause {
    /// Returns the error whose `message` follows the code, and the slot if there is one.
    #[cold]
    pub fn error(self, message: impl Display) -> CommandError {
        let code = match self {
            Cause::Moved(slot) => &format!("MOVED {slot}"),
            Cause::Ask(slot) => &format!("ASK {slot}"),
            Cause::CrossSlot => "CROSSSLOT",
            Cause::Redirect => "REDIRECT",
            Cause::TryAgain => "TRYAGAIN",
            Cause::ClusterDown => "CLUSTERDOWN",
            Cause::Loading => "LOADING",
            Cause::MasterDown => "MASTERDOWN",
            Cause::NoReplicas => "NOREPLICAS",
            Cause::ReadOnly => "READONLY",
            Cause::Uncertain => "UNCERTAIN",
        };
        CommandError::text(format!("{code} {message}")).because(self)
    }
}

impl CommandError {
    /// The key holds another type.
    pub const WRONG_TYPE: CommandError =
        CommandError::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    /// A write on a replica.
    pub const READ_ONLY: CommandError =
        CommandError::new("READONLY You can't write against a read only replica.")
            .because(Cause::ReadOnly);
    /// The node is still loading its dataset.
    pub const LOADING: CommandError =
        CommandError::new("LOADING Redis is loading the dataset in memory").because(Cause::Loading);
    /// A reply, or a result from which it is computed, cannot fit the client's limits.
    pub const REPLY_TOO_LARGE: CommandError = CommandError::new(
        "ERR reply limit exceeded: the result is too large for client-output-buffer-limit or maxmemory-clients",
    );
    /// Unknown or conflicting options.
    pub const SYNTAX: CommandError = CommandError::new("ERR syntax error");
    /// Not a 64-bit integer.
    pub const NOT_INTEGER: CommandError =
        CommandError::new("ERR value is not an integer or out of range");
    /// An integer that does not fit in 32 bits.
    pub const NOT_INT32: CommandError = CommandError::new(
        "ERR value is out of range, value must between -2147483648 and 2147483647",
    );
    /// Not a float.
    pub const NOT_FLOAT: CommandError = CommandError::new("ERR value is not a valid float");
    /// A number outside its range.
    pub const OUT_OF_RANGE: CommandError = CommandError::new("ERR value is out of range");
    /// A count of `i64::MIN`, which cannot be negated.
    pub const NOT_NEGATABLE: CommandError = CommandError::new(
        "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
    );
    /// A count must not be negative.
    pub const NOT_POSITIVE: CommandError =
        CommandError::new("ERR value is out of range, must be positive");
    /// A command such as RENAME or LSET was given a missing key.
    pub const NO_SUCH_KEY: CommandError = CommandError::new("ERR no such key");
    /// An LSET index is out of bounds.
    pub const INDEX_OUT_OF_RANGE: CommandError = CommandError::new("ERR index out of range");
    /// A database number is outside the range set by `databases`.
    pub const DB_OUT_OF_RANGE: CommandError = CommandError::new("ERR DB index is out of range");
    /// An integer increment overflows 64 bits.
    pub const INCREMENT_OVERFLOW: CommandError =
        CommandError::new("ERR increment or decrement would overflow");
    /// A float increment has a non-finite result.
    pub const INCREMENT_NAN: CommandError =
        CommandError::new("ERR increment would produce NaN or Infinity");
    /// APPEND or SETRANGE would exceed `proto-max-bulk-len`.
    pub const STRING_TOO_LONG: CommandError =
        CommandError::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

    /// Creates an error from a static message.
    pub const fn new(text: &'static str) -> Self {
        CommandError {
            text: Cow::Borrowed(text.as_bytes()),
            cause: None,
        }
    }

    /// Adds the cause to a constant error, whose text must start with its code. Others use [`Cause::error`].
    #[must_use]
    pub const fn because(mut self, cause: Cause) -> Self {
        self.cause = Some(cause);
        self
    }

    /// Returns the cause, unless the fault is the request's own.
    pub fn cause(&self) -> Option<Cause> {
        self.cause
    }

    /// Creates an error from an owned message.
    pub fn text(text: impl Into<String>) -> Self {
        CommandError {
            text: Cow::Owned(text.into().into_bytes()),
            cause: None,
        }
    }

    /// Creates an error that quotes request bytes. As in Redis, which uses `%s`, the quote stops at the first NUL and
    /// trailing line breaks are removed from the message.
    pub fn quoting(before: &str, quoted: &[u8], after: &str) -> Self {
        let mut text = [before.as_bytes(), before_nul(quoted), after.as_bytes()].concat();
        let last_non_newline = text.iter().rposition(|byte| !b"\r\n".contains(byte));
        text.truncate(last_non_newline.map_or(0, |last| last + 1));
        CommandError {
            text: Cow::Owned(text),
            cause: None,
        }
    }

    /// Returns the full message, including the code.
    pub fn text_bytes(&self) -> &[u8] {
        &self.text
    }

    /// Returns `ERR wrong number of arguments for 'x' command`. `name` is lowercase, such as `config|get`.
    pub fn arity(name: &str) -> Self {
        CommandError::text(format!(
            "ERR wrong number of arguments for '{name}' command"
        ))
    }

    /// Returns `ERR invalid expire time in 'x' command`.
    pub fn invalid_expire(name: &str) -> Self {
        CommandError::text(format!("ERR invalid expire time in '{name}' command"))
    }

    /// Returns whether this is a redirect or another cluster routing error.
    pub fn is_redirection(&self) -> bool {
        matches!(
            self.cause,
            Some(
                Cause::Moved(_)
                    | Cause::Ask(_)
                    | Cause::TryAgain
                    | Cause::CrossSlot
                    | Cause::ClusterDown
                    | Cause::Redirect
            )
        )
    }

    /// Returns the error code (the first word), by which INFO errorstats groups errors.
    pub fn code(&self) -> &str {
        let word = self.text.split(|byte| *byte == b' ').next();
        word.and_then(|word| std::str::from_utf8(word).ok())
            .unwrap_or("ERR")
    }
}

impl From<WrongType> for CommandError {
    fn from(WrongType: WrongType) -> Self {
        CommandError::WRONG_TYPE
    }
}

impl From<PartError> for CommandError {
    #[cold]
    fn from(error: PartError) -> Self {
        match error {
            PartError::Declined => Cause::TryAgain.error("the value has not been read"),
            PartError::TooLarge => CommandError::text(format!("OOM {error}")),
            PartError::Unreadable(_) => CommandError::text(format!("IOERR {error}")),
        }
    }
}

impl From<Exhausted> for CommandError {
    fn from(error: Exhausted) -> Self {
        CommandError::text(format!("ERR {error}"))
    }
}

impl From<json::Error> for CommandError {
    fn from(error: json::Error) -> Self {
        CommandError::text(match error {
            // RedisJSON sends these without an error code.
            json::Error::Syntax { .. } | json::Error::Path { .. } => error.to_string(),
            _ => format!("ERR {error}"),
        })
    }
}
