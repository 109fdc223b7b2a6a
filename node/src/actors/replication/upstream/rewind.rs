//! On a replica, such as a demoted primary: undoes the writes at the end of its replication stream (the journal) that
//! its new primary never received, so that a partial resync can follow.
//!
//! The writes have already been copied to the `quarantine/` directory, as `Preserved` proves. The AOF is truncated at
//! the common offset and the command thread loads it again. A crash at any step leaves a prefix of the old stream on
//! disk.

use std::rc::Rc;

use almandine_journal::journal::Journal;
use tracing::info;

use super::{Link, LinkError};
use crate::actors::persistence::messages::{Resume, SuspendForRewind, Truncate};
use crate::actors::replication::{GETACK, PING};
use crate::actors::shard::messages::{Load, Preserved, Rewind, Undone};
use crate::actors::task;

/// The most bytes after the common offset that are checked for being only heartbeats (PING and REPLCONF GETACK).
const HEARTBEATS_MAX: usize = 1 << 20;

/// Rewinds the node to `offset`. Returns false, with nothing changed, if its files do not allow that.
pub(super) async fn rewind(
    link: &Rc<Link>,
    preserved: Preserved,
    offset: u64,
) -> Result<bool, LinkError> {
    let node = &link.node;
    if node.replication.is_failing_over() || node.replication.is_flushed_for_resync() {
        return Ok(false);
    }
    let undone = undone(&node.journal, offset);
    let link = link.clone();
    // A separate task: the steps must finish even if the link is closed.
    let steps = task::spawn(async move {
        let suspend = SuspendForRewind { offset, undone };
        if !link.persistence.send(suspend).await? {
            info!(
                offset,
                "Cannot rewind: no AOF reaches back to the common offset"
            );
            return Ok(false);
        }
        let rewind = Rewind {
            role_epoch: link.role_epoch,
            preserved,
            offset,
            undone,
        };
        if let Err(error) = link.shard.send(rewind).await? {
            link.persistence.do_send(Resume);
            return Err(error.into());
        }
        info!(
            from = preserved.offset,
            to = offset,
            undoes_writes = matches!(undone, Undone::Writes),
            "Rewinding"
        );
        link.persistence.send(Truncate { offset }).await?;
        if undone == Undone::Writes {
            link.shard.do_send(Load);
        }
        Ok(true)
    });
    steps.await.map_err(|_| LinkError::ShuttingDown)?
}

/// Returns whether the stream after `offset`, which is to be undone, has writes or only heartbeats.
pub(super) fn undone(journal: &Journal, offset: u64) -> Undone {
    let mut suffix = Vec::new();
    journal.read(offset, HEARTBEATS_MAX, &mut suffix);
    let mut rest = suffix.as_slice();
    while let Some(next) = rest.strip_prefix(PING).or(rest.strip_prefix(GETACK)) {
        rest = next;
    }
    match rest.is_empty() && offset + suffix.len() as u64 == journal.offset() {
        true => Undone::Heartbeats,
        false => Undone::Writes,
    }
}
