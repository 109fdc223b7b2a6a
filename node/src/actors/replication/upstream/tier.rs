//! Paces a replica's stream to its tier, and replaces damaged values with the primary's.

use std::io;
use std::time::Duration;

use almandine_engine::execution::Requests;
use almandine_engine::execution::memory::eviction::EvictionProgress;
use almandine_resources::moment::Moment;

use super::{Link, LinkError};

const BUSY_RETRY: Duration = Duration::from_millis(1);

/// Waits until memory is available and cold values have been read. Returns how many of the requests may be applied.
pub(super) async fn prepare(link: &Link, requests: Requests<'_>) -> Result<usize, LinkError> {
    loop {
        let progress = link.local.if_role_unchanged(link.role_epoch, |engine| {
            engine.start_batch(Moment::now());
            Ok(engine.core.catch_up_tier())
        })?;
        match progress {
            EvictionProgress::WithinLimit => break,
            EvictionProgress::InProgress => tokio::task::yield_now().await,
            EvictionProgress::Waiting => tokio::time::sleep(BUSY_RETRY).await,
            EvictionProgress::Exhausted => {
                return Err(io::Error::other("the tier accepts no writes").into());
            }
        }
    }
    let (count, reads) = link.local.if_role_unchanged(link.role_epoch, |engine| {
        Ok(engine.read_ahead_in_stream(requests))
    })?;
    reads.await;
    Ok(count)
}

/// Ends the link if a value is damaged. The next one asks for a full resync, and keeps the data until that has arrived.
pub(super) fn replace_damaged(link: &Link) -> Result<(), LinkError> {
    match link.node.has_damaged_values() {
        true => Err(io::Error::other(
            "a value in the tier is unreadable, so a full resync replaces the data",
        )
        .into()),
        false => Ok(()),
    }
}
