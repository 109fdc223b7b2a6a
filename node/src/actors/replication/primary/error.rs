//! Why a link to the primary fails.

use std::{fmt, io};

use actix::MailboxError;
use almandine_cluster::dataset::{Divergence, SyncingNode};
use almandine_engine::replication::Incompatibility;
use almandine_engine::replication::verification::Malformed;

use crate::actors::shard::messages::ReplicaError;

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
    LacksData(Divergence, SyncingNode),
    /// A shard of a standby site may not start a full resync yet.
    Postponed(&'static str),
    /// The other site rejects a request of the handshake.
    Site(io::Error),
    /// The server at the primary's address is another node, or no member at all.
    WrongNode(String),
    /// The local data changed after it was compared with the primary's history, so a resync could discard writes that
    /// have not been quarantined.
    Unpreserved,
    /// The node has rewound its stream and may still be reloading the AOF.
    Rewinding,
    /// The data differs from the primary's, and must be quarantined before the full resync that is due.
    Differs,
    /// The resync that was to end a mismatch does not fit on the volume.
    HealingPostponed,
    /// Closed by CLIENT KILL.
    Killed,
    /// The role has changed.
    RoleChanged,
    /// The node is shutting down.
    ShuttingDown,
}

impl fmt::Display for LinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkError::Io(error) => write!(f, "{error}"),
            LinkError::LocalSampleTimes => write!(
                f,
                "a full resync replaces the times that this node gave to TS.INCRBY samples"
            ),
            LinkError::Timeout => write!(f, "timeout: no data nor PING received"),
            LinkError::NotReady(reply) => write!(f, "the primary is not ready: {reply}"),
            LinkError::Refused(reply) => write!(f, "unexpected reply: {reply}"),
            LinkError::Unauthorized(reply) => write!(
                f,
                "authentication failed; check masterauth and masteruser: {reply}"
            ),
            LinkError::Incompatible(cause) => {
                write!(f, "the primary's data is incompatible: {cause}")
            }
            LinkError::Disk(error) => write!(f, "cannot store the snapshot: {error}"),
            LinkError::Quarantine(error) => {
                write!(f, "cannot quarantine unreplicated writes: {error}")
            }
            LinkError::WrongNode(reply) => write!(
                f,
                "the server at the primary's address is not the primary: {reply}"
            ),
            LinkError::Postponed(reason) => f.write_str(reason),
            LinkError::Site(error) => write!(f, "the other site refuses the link: {error}"),
            LinkError::LacksData(_, SyncingNode::Mirror(_)) => f.write_str(
                "the source's history is unrelated to this standby's data; run `almandine standby promote` to keep the data, or repeat `almandine standby follow` to quarantine and replace it",
            ),
            LinkError::LacksData(divergence, _) => {
                match divergence {
                    Divergence::Suffix { from } => write!(
                        f,
                        "the primary lacks this group's writes after offset {from}"
                    )?,
                    _ => write!(f, "the primary's history is unrelated to this group's data")?,
                }
                f.write_str("; run REPLICAOF NO ONE to keep the data, or repeat REPLICAOF host port to quarantine and replace it")
            }
            LinkError::Unpreserved => write!(f, "the local data changed during the handshake"),
            LinkError::Rewinding => write!(f, "the node is rewinding its data"),
            LinkError::Differs => {
                write!(f, "the differing data is quarantined before a full resync")
            }
            LinkError::HealingPostponed => write!(f, "the resync is postponed"),
            LinkError::Killed => write!(f, "the connection was killed"),
            LinkError::RoleChanged => write!(f, "the role has changed"),
            LinkError::ShuttingDown => write!(f, "the node is shutting down"),
        }
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        LinkError::Io(error)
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
            ReplicaError::Unpreserved => LinkError::Unpreserved,
            ReplicaError::Refused(cause) => LinkError::Incompatible(cause),
        }
    }
}
