//! Lets a replica recover from a volume that has no space left for an AOF rewrite. It may delete its AOF and write a new
//! one from memory, but only while its primary has the same data on disk.

use std::convert::Infallible;
use std::time::Duration;

use tracing::debug;

use super::{Link, LinkError, handshake};
use crate::actors::persistence::messages::DiscardAof;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Offers `PersistenceActor` the primary's copy for as long as the volume is full.
pub(super) async fn watch(link: &Link) -> Infallible {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let aof = link.node.persistence.aof();
        let is_full = aof.is_some_and(|aof| aof.is_disk_full);
        if !is_full || link.node.cluster.is_none() || link.up_since.get().is_none() {
            continue;
        }
        match stored_on_primary(link).await {
            Ok(Some(stored_on_primary)) => link.persistence.do_send(DiscardAof {
                role_epoch: link.role_epoch,
                stored_on_primary,
            }),
            Ok(None) => {}
            // The replication link reports why the primary is unreachable.
            Err(reason) => debug!(%reason, "Cannot query the primary's AOF"),
        }
    }
}

/// Returns the offset of this node's stream up to which the primary has every acknowledged write on disk.
async fn stored_on_primary(link: &Link) -> Result<Option<u64>, LinkError> {
    let mut connection = super::login::connect(&link.node, &link.handshakes).await?;
    let primary = handshake::perform(&mut connection, &link.node).await?;
    let Some((history, _)) = primary.position else {
        return Ok(None);
    };
    handshake::confirm_process(&mut connection, &link.node).await?;
    let reply = connection.replconf("aof-offset", "*").await?;
    let stored = reply
        .strip_prefix('+')
        .and_then(|offset| offset.parse().ok());
    Ok(stored.filter(|_| history.id() == link.node.journal.history().id()))
}
