//! Error replies. A task decides by their code, which is the first word, and never by the rest, except through [`Wording`].

use std::fmt;

use anyhow::Error;

/// The text of an error reply.
#[derive(Debug)]
pub(crate) struct ErrorReply(pub(crate) String);

impl ErrorReply {
    /// Returns the reply that caused `error`, or `None` if the server did not reply.
    pub(crate) fn of(error: &Error) -> Option<&str> {
        error
            .downcast_ref::<ErrorReply>()
            .map(|reply| reply.0.as_str())
    }

    pub(crate) fn code_of(error: &Error) -> Option<&str> {
        ErrorReply::of(error).map(error_code)
    }

    /// Whether the server refused the user, so that another attempt is pointless.
    pub(crate) fn is_denial(error: &Error) -> bool {
        matches!(
            ErrorReply::code_of(error),
            Some("WRONGPASS" | "NOAUTH" | "NOPERM")
        )
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match error_code(&self.0) {
            "NOAUTH" => write!(f, "{} Set REDISCLI_AUTH or pass --password.", self.0),
            _ => f.write_str(&self.0),
        }
    }
}

impl std::error::Error for ErrorReply {}

pub(crate) fn error_code(reply: &str) -> &str {
    reply.split_once(' ').map_or(reply, |(code, _)| code)
}

/// The errors to which Redis or another third-party server gives no distinct code. Almandine sends those of Redis byte
/// for byte, so it cannot add a code, but their text is stable. No text that Almandine has chosen belongs here.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wording {
    /// The only reply of a node that is at `maxclients`.
    TooManyClients,
    UnknownCommand,
    /// The user may not run the command with any key.
    DeniedCommand,
    NotAnInteger,
    /// WAIT or WAITAOF has reached a demoted primary.
    WaitOnReplica,
    /// CLUSTER FAILOVER has reached a primary.
    FailoverOnPrimary,
    /// BGSAVE has met another snapshot or an AOF rewrite.
    SaveIsBusy,
    LibraryExists,
    /// MIGRATE passes on the target's BUSYKEY.
    TargetHasKey,
    /// A phonetic query has named a field without PHONETIC.
    NoPhonetics,
    /// Garnet lacks the command in cluster mode.
    NotInClusterMode,
}

impl Wording {
    pub(crate) fn matches(self, reply: &str) -> bool {
        let reply = reply.to_ascii_lowercase();
        match self {
            Wording::TooManyClients => reply == "err max number of clients reached",
            Wording::UnknownCommand => {
                reply.starts_with("err unknown command")
                    || reply.starts_with("err unsupported command")
                    || reply.starts_with("err command is not available")
            }
            Wording::DeniedCommand => {
                error_code(&reply) == "noperm"
                    && reply.contains("permissions to run the")
                    && !reply.contains("to access")
            }
            Wording::NotAnInteger => reply.contains("not an integer"),
            Wording::WaitOnReplica => reply.contains("cannot be used with replica instances"),
            Wording::FailoverOnPrimary => reply.contains("send cluster failover to a replica"),
            Wording::SaveIsBusy => {
                reply.contains("in progress") || reply.contains("bgsave schedule")
            }
            Wording::LibraryExists => reply.contains("already exists"),
            Wording::TargetHasKey => reply.contains("busykey"),
            Wording::NoPhonetics => reply.contains("does not support phonetics"),
            Wording::NotInClusterMode => reply.contains("cluster mode"),
        }
    }

    /// Whether a reply with this wording has caused `error`.
    pub(crate) fn caused(self, error: &Error) -> bool {
        ErrorReply::of(error).is_some_and(|reply| self.matches(reply))
    }
}
