//! Why a link to the primary fails.

use std::io;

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
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    /// The connection failed.
    #[error("{0}")]
    Io(io::Error),
    /// Nothing was received within `repl-timeout`.
    #[error("timeout: no data nor PING received")]
    Timeout,
    /// This replica has closed the connection to take over its primary's sample times.
    #[error("{SAMPLE_TIMES}")]
    LocalSampleTimes,
    /// The primary is temporarily unable to serve replicas.
    #[error("the primary is not ready: {0}")]
    NotReady(String),
    /// The primary sent an error or an unexpected reply.
    #[error("unexpected reply: {0}")]
    Refused(String),
    /// The primary rejects the credentials, or needs some.
    #[error("{UNAUTHORIZED}{0}")]
    Unauthorized(String),
    /// The stream or snapshot contains a command or key that this node cannot apply.
    #[error("the primary's data is incompatible: {0}")]
    Incompatible(Incompatibility),
    /// The snapshot could not be stored.
    #[error("cannot store the snapshot: {0}")]
    Disk(io::Error),
    /// Unreplicated writes could not be quarantined.
    #[error("cannot quarantine unreplicated writes: {0}")]
    Quarantine(io::Error),
    /// A sync from this external server would discard data, and no operator has agreed to that.
    #[error("{0}")]
    LacksData(String),
    /// A shard of a standby site may not start a full resync yet.
    #[error("{0}")]
    Postponed(&'static str),
    /// The other site rejects a request of the handshake.
    #[error("{REFUSES_LINK}: {0}")]
    Site(io::Error),
    /// The server at the primary's address is another node, or no member at all.
    #[error("{WRONG_NODE}{0}")]
    WrongNode(String),
    /// The node has rewound its stream and may still be reloading the AOF.
    #[error("the node is rewinding its data")]
    Rewinding,
    /// This replica has closed the connection for this reason, and connects again.
    #[error("{0}")]
    Closed(&'static str),
    /// The role has changed.
    #[error("the role has changed")]
    RoleChanged,
    /// The node is shutting down.
    #[error("the node is shutting down")]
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
