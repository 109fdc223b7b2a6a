//! Finds out how much of this node's replication history the primary has.
//!
//! Almandine reports that on request. Redis and Valkey reveal only their current replication ID and offset, in the reply
//! to PSYNC.

use almandine_cluster::dataset::{Divergence, SyncingNode};
use almandine_engine::journal::{History, Id};

use super::connection::Connection;
use super::handshake::{self, Primary};
use super::{Link, LinkError};

/// This node's stream at the time of a handshake, and what the primary has reported about it.
pub(super) struct Comparison {
    pub(super) node: SyncingNode,
    pub(super) history: History,
    /// The offset at which the stream ends.
    pub(super) end: u64,
    /// The journal's count of replication ID changes.
    pub(super) id_changes: u64,
    /// `None` if the primary does not compare histories.
    pub(super) reported: Option<Divergence>,
    pub(super) primary_history: Option<History>,
}

impl Comparison {
    pub(super) async fn request(
        link: &Link,
        connection: &mut Connection,
        primary: &Primary,
    ) -> Result<Comparison, LinkError> {
        let node = match &link.node.cluster {
            _ if let Some(state) = primary.mirror => SyncingNode::Mirror(state),
            None => SyncingNode::Standalone,
            Some(cluster) if cluster.cluster_view().primary().is_some() => SyncingNode::Member,
            Some(_) => SyncingNode::GroupPrimary,
        };
        let journal = &link.node.journal;
        let id_changes = journal.id_changes();
        let interrupted = link.interrupted_history.borrow().clone();
        let history = interrupted
            .filter(|_| node != SyncingNode::Member)
            .unwrap_or_else(|| journal.history());
        let end = journal.offset();
        let reported = if !journal.is_enabled() {
            // Writes have not advanced the offset, so the histories cannot be compared.
            Some(Divergence::Dataset)
        } else if let Some((theirs, offset)) = primary.mirror.and(primary.position.as_ref()) {
            Some(Divergence::of(
                end,
                theirs.common_offset(*offset, &history, end),
            ))
        } else if node == SyncingNode::Standalone && !primary.answers_probes {
            // Other servers see only the requests that a Redis replica sends.
            None
        } else {
            let reply = connection
                .call(&[b"REPLCONF", b"history", history.encode(end).as_bytes()])
                .await?;
            match reply.strip_prefix('+') {
                Some(common) => Some(Divergence::of(end, common.parse().ok())),
                None if node == SyncingNode::Member => {
                    return Err(handshake::refusal("REPLCONF", &reply));
                }
                None => None,
            }
        };
        Ok(Comparison {
            node,
            history,
            end,
            id_changes,
            reported,
            primary_history: primary.position.clone().map(|(history, _)| history),
        })
    }

    /// Returns the divergence to act on before PSYNC. A standalone node never rewinds, so it waits for the reply.
    pub(super) fn before_psync(&self) -> Option<Divergence> {
        self.reported
            .filter(|_| self.node != SyncingNode::Standalone)
    }

    /// Returns the divergence from a primary that has replied `+FULLRESYNC id offset`.
    pub(super) fn at_full_resync(&self, id: Id, offset: u64) -> Divergence {
        self.reported.unwrap_or_else(|| {
            let common = self
                .history
                .common_offset(self.end, &History::new(id), offset);
            Divergence::of(self.end, common)
        })
    }

    /// Returns the history after a full resync. Unless the primary has sent its own, the part that both
    /// streams share stays, so that this node's replicas quarantine only what the primary lacks.
    pub(super) fn history_after(&self, id: Id, offset: u64) -> History {
        if let Some(history) = self.primary_history.as_ref().filter(|sent| sent.id() == id) {
            return history.clone();
        }
        let common = match self.at_full_resync(id, offset) {
            Divergence::None => self.end,
            Divergence::Suffix { from } => from,
            Divergence::Dataset => return History::new(id),
        };
        if self.node == SyncingNode::Member || self.history.has(id) {
            return History::new(id);
        }
        let mut history = self.history.clone();
        history.switch_id(id, common);
        history
    }
}
