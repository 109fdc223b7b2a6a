//! Why a link to the primary fails.

use std::{fmt, io};

use actix::MailboxError;
use almandine_cluster::dataset::{Divergence, Source};
use almandine_cluster::site::REFUSES_LINK;
use almandine_journal::replication::Incompatibility;
use almandine_journal::replication::verification::Malformed;
use tokio::time::error::Elapsed;

use crate::actors::shard::messages::ReplicaError;

const SAMPLE_TIMES: &str =
    "a full resync replaces the times that this node gave to TS.INCRBY samples";
const UNAUTHORIZED: &str = "authentication failed; check masterauth and masteruser: ";
const WRONG_NODE: &str = "the server at the primary's address is not the primary: ";

/// The reason that a connection attempt ended.
#[derive(Debug)]
pub(super) enum LinkError {
    /// The connection failed.
    Io(io::Error),
    /// Nothing was received within `repl-timeout`.
    Timeout,
    /// This replica has closed the connection to take over its primary's sample times.
    LocalSampleTimes,
    /// The primary is temporarily unable to serve replicas.
    NotReady(String),
    /// The primary sent an error or an unexpected reply.
    Refused(String),
    /// The primary rejects the credentials, or needs some.
    Unauthorized(String),
    /// The stream or snapshot contains a command or key that this node cannot apply.
    Incompatible(Incompatibility),
    /// The snapshot could not be stored.
    Disk(io::Error),
    /// Unreplicated writes could not be quarantined.
    Quarantine(io::Error),
    /// A sync from this external server would discard data, and no operator has agreed to that.
    LacksData(String),
    /// A shard of a standby site may not start a full resync yet.
    Postponed(&'static str),
    /// The other site rejects a request of the handshake.
    Site(io::Error),
    /// The server at the primary's address is another node, or no member at all.
    WrongNode(String),
    /// The node has rewound its stream and may still be reloading the AOF.
    Rewinding,
    /// This replica has closed the connection for this reason, and connects again.
    Closed(&'static str),
    /// The role has changed.
    RoleChanged,
    /// The node is shutting down.
    ShuttingDown,
}

impl LinkError {
    pub(super) const DIFFERS: LinkError =
        LinkError::Closed("the differing data is quarantined before a full resync");

    pub(super) fn lacks(lost: Divergence, source: Source) -> LinkError {
        use Divergence::{Dataset, Suffix};
        let advice = "run REPLICAOF NO ONE to keep the data, or repeat REPLICAOF host port to quarantine and replace it";
        LinkError::LacksData(match (source, lost) {
            (Source::Foreign(_), Dataset) => "the source has a new replication ID as after a restart or a long outage; its data may be older or newer than this copy".to_owned(),
            (Source::Site(_), Dataset) => "the source's history is unrelated to this copy".to_owned(),
            (Source::Site(_) | Source::Foreign(_), _) => "the source has lost writes that this copy has".to_owned(),
            (_, Suffix { from }) => format!("the primary lacks this group's writes after offset {from}; {advice}"),
            _ => format!("the primary's history is unrelated to this group's data; {advice}"),
        })
    }

    /// Names the other site in its refusal of PSYNC.
    pub(super) fn at(self, source: Source) -> LinkError {
        let is_site = matches!(source, Source::Site(_) | Source::Foreign(_));
        match self {
            Self::Refused(it) | Self::Unauthorized(it) if is_site => {
                Self::Site(io::Error::other(it))
            }
            error => error,
        }
    }
}

impl fmt::Display for LinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (text, cause): (&str, &dyn fmt::Display) = match self {
            Self::Io(error) => ("", error),
            Self::LocalSampleTimes => (SAMPLE_TIMES, &""),
            Self::Timeout => ("timeout: no data nor PING received", &""),
            Self::NotReady(reply) => ("the primary is not ready: ", reply),
            Self::Refused(reply) => ("unexpected reply: ", reply),
            Self::Unauthorized(reply) => (UNAUTHORIZED, reply),
            Self::Incompatible(cause) => ("the primary's data is incompatible: ", cause),
            Self::Disk(error) => ("cannot store the snapshot: ", error),
            Self::Quarantine(error) => ("cannot quarantine unreplicated writes: ", error),
            Self::WrongNode(reply) => (WRONG_NODE, reply),
            Self::Postponed(reason) | Self::Closed(reason) => (reason, &""),
            Self::Site(error) => return write!(f, "{REFUSES_LINK}: {error}"),
            Self::LacksData(reason) => (reason, &""),
            Self::Rewinding => ("the node is rewinding its data", &""),
            Self::RoleChanged => ("the role has changed", &""),
            Self::ShuttingDown => ("the node is shutting down", &""),
        };
        write!(f, "{text}{cause}")
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        LinkError::Io(error)
    }
}

impl From<Elapsed> for LinkError {
    fn from(_: Elapsed) -> Self {
        LinkError::Timeout
    }
}

impl From<Malformed> for LinkError {
    fn from(error: Malformed) -> Self {
        LinkError::Refused(error.to_string())
    }
}

impl From<MailboxError> for LinkError {
    fn from(_: MailboxError) -> Self {
        LinkError::ShuttingDown
    }
}

impl From<ReplicaError> for LinkError {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::RoleChanged => LinkError::RoleChanged,
            ReplicaError::Unpreserved => {
                LinkError::Closed("the local data changed during the handshake")
            }
            ReplicaError::Refused(cause) => LinkError::Incompatible(cause),
        }
    }
}
