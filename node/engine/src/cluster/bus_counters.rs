//! Cluster bus counters: traffic, and drops by reason.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_cluster::version::UPGRADE_STEP;
use almandine_cluster::view::{Direction, Traffic};

/// The reason that a frame or connection was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropReason {
    /// The connection did not start with a bus handshake.
    Greeting,
    /// Unsupported protocol version.
    Version,
    /// A frame that is too short or too long.
    Length,
    /// Unknown frame type.
    Kind,
    /// The authentication tag does not match this connection and secret.
    Tag,
    /// The frame is replayed or out of sequence.
    Replay,
    /// The connection closed in the middle of a frame.
    Truncated,
    /// The frame is from another cluster. The link stays open.
    Cluster,
    /// The peer has an unexpected node ID.
    UnexpectedNode,
    /// The node connected to itself.
    SelfConnection,
    /// The link was idle for too long.
    IdleTimeout,
    /// Too many connections are waiting to authenticate.
    TooManyConnections,
    /// The send queue is full. The link stays open.
    Queue,
    /// There is no link to the destination.
    NoLink,
    /// The peer is on another host and there is no password or `cluster-secret`.
    Protected,
    /// The peer did not use TLS, which is required.
    Plaintext,
    /// Another running process has the same node ID.
    Duplicate,
    /// The cluster version of the peer is too low.
    Outdated,
}

impl DropReason {
    /// Every reason with its human-readable description.
    pub const ALL: [(DropReason, &'static str); 18] = [
        (DropReason::Greeting, "invalid cluster bus handshake"),
        (DropReason::Version, "unsupported protocol version"),
        (DropReason::Length, "invalid frame length"),
        (DropReason::Kind, "unknown frame type"),
        (
            DropReason::Tag,
            "frame authentication failed; check cluster-secret and the password",
        ),
        (DropReason::Replay, "frame is replayed or out of sequence"),
        (
            DropReason::Truncated,
            "connection closed in the middle of a frame",
        ),
        (DropReason::Cluster, "frame is from another cluster"),
        (DropReason::UnexpectedNode, "peer has an unexpected node ID"),
        (DropReason::SelfConnection, "node connected to itself"),
        (DropReason::IdleTimeout, "link timed out"),
        (
            DropReason::TooManyConnections,
            "too many unauthenticated connections",
        ),
        (DropReason::Queue, "send queue is full"),
        (DropReason::NoLink, "no link to the destination"),
        (
            DropReason::Protected,
            "peer is on another host and there is no password or cluster-secret",
        ),
        (DropReason::Plaintext, "peer does not use TLS"),
        (
            DropReason::Duplicate,
            "another process has the same node ID",
        ),
        (DropReason::Outdated, UPGRADE_STEP),
    ];
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = DropReason::ALL.iter().find(|(reason, _)| reason == self);
        f.write_str(found.map_or("", |(_, text)| text))
    }
}

#[derive(Debug, Default)]
pub struct BusCounters {
    sent: AtomicU64,
    received: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    drops: [AtomicU64; DropReason::ALL.len()],
    sent_by_kind: KindCounts,
    received_by_kind: KindCounts,
}

/// A linked list of counters in order of first use, which several threads can extend.
#[derive(Debug, Default)]
struct KindCounts(OnceLock<(&'static str, AtomicU64, Box<KindCounts>)>);

impl KindCounts {
    fn counter(&self, kind: &'static str) -> &AtomicU64 {
        let (first, count, rest) = self.0.get_or_init(|| (kind, 0.into(), Box::default()));
        if *first == kind {
            count
        } else {
            rest.counter(kind)
        }
    }

    fn read(&self) -> Vec<(&'static str, u64)> {
        std::iter::successors(self.0.get(), |(_, _, rest)| rest.0.get())
            .map(|(kind, count, _)| (*kind, count.load(Ordering::Relaxed)))
            .collect()
    }
}

impl BusCounters {
    /// Counts messages by type, for CLUSTER INFO.
    pub fn count_messages(&self, direction: Direction, kind: &'static str, count: u64) {
        let counts = match direction {
            Direction::To => &self.sent_by_kind,
            Direction::From => &self.received_by_kind,
        };
        counts.counter(kind).fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic {
            sent: self.sent_by_kind.read(),
            received: self.received_by_kind.read(),
            links_dropped: 0,
        }
    }

    /// Returns the number of drops for `reason`.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.drops[reason as usize].load(Ordering::Relaxed)
    }

    /// Returns the number of frames and bytes sent, including keepalives.
    pub fn sent(&self) -> (u64, u64) {
        let bytes = self.sent_bytes.load(Ordering::Relaxed);
        (self.sent.load(Ordering::Relaxed), bytes)
    }

    /// Returns the number of frames and body bytes accepted.
    pub fn received(&self) -> (u64, u64) {
        let bytes = self.received_bytes.load(Ordering::Relaxed);
        (self.received.load(Ordering::Relaxed), bytes)
    }

    pub fn record_drop(&self, reason: DropReason) {
        self.drops[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn record_sent(&self, bytes: usize) {
        self.sent.fetch_add(1, Ordering::Relaxed);
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn record_received(&self, bytes: usize) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.received_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_listed_in_order_of_first_use() {
        let counters = BusCounters::default();
        for kind in ["raft", "ping", "raft"] {
            counters.count_messages(Direction::To, kind, 2);
        }
        assert_eq!(counters.traffic().sent, [("raft", 4), ("ping", 2)]);
        assert_eq!(counters.traffic().received, []);
    }
}
