//! Fast failover when a process is known to have exited: neither the timeout nor the lease is waited for.
//!
//! ```text
//!   its host closed the link and refuses a new one ──▶ ProcessExited ──▶ suspected at once; this voter's grant is dropped
//! ```
//!
//! The rest is a normal failover: a quorum suspects and fences the primary (stops renewing its lease), and the
//! promotion is committed. Each voter relies on its own observation, so a single false positive causes no failover.
//!
//! **If a whole quorum is wrong**, the primary is alive but gets no more grants, and stops within
//! [`LEASE_MS`](crate::failover::LEASE_MS). Until then two nodes may serve. The old one may return stale reads and acknowledge
//! writes that are later lost, though no more than a partitioned primary can lose anyway. `ack-mode durable` loses
//! nothing, because replicas of the new primary acknowledge nothing to the old one.

use crate::failover::Context;
use crate::id::{NodeId, ShardId};

/// How long after the last contact with a primary its replicas may still receive buffered data.
const DRAIN_MS: u64 = 300;

/// Returns whether a replica may still be receiving the stream of a failed primary. The primary's kernel sends
/// buffered data after the process exits, so an offset is final only once the link has closed.
pub(super) fn is_stream_in_flight(shard: ShardId, last_seen_at: u64, cx: &Context<'_>) -> bool {
    let is_linked = |node: NodeId| cx.reported_data(node).is_some_and(|data| data.is_linked);
    let mut replicas = cx.local.replicas(shard);
    cx.now < last_seen_at + DRAIN_MS
        && replicas.any(|node| is_linked(node) && !cx.detector.suspects_node(node))
}
