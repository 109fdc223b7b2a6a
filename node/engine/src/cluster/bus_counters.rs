//! Cluster bus counters: traffic, and drops by reason.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

/// The reason that a frame or connection was dropped. The lowercased variant names are exported as metric labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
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
    Stranger,
    /// The node connected to itself.
    Itself,
    /// The link was idle for too long.
    Silence,
    /// Too many connections are waiting to authenticate.
    Crowd,
    /// The send queue is full. The link stays open.
    Queue,
    /// There is no link to the destination.
    NoLink,
    /// The peer is on another host and no `cluster-secret` is set.
    Protected,
    /// The peer did not use TLS, which is required.
    Plain,
    /// Another running process has the same node ID.
    Duplicate,
}

impl Fault {
    /// Every reason with its human-readable description.
    pub const ALL: [(Fault, &'static str); 17] = [
        (Fault::Greeting, "it does not speak as a node"),
        (Fault::Version, "it speaks a version that we do not know"),
        (Fault::Length, "a frame is too short or too long"),
        (Fault::Kind, "a frame is of a kind that we do not know"),
        (Fault::Tag, "a frame is not made with our secret"),
        (Fault::Replay, "a frame is not the next one"),
        (Fault::Truncated, "it has ended within a frame"),
        (Fault::Cluster, "a frame is from another cluster"),
        (
            Fault::Stranger,
            "it is another node than the one expected there",
        ),
        (Fault::Itself, "it is this node itself"),
        (Fault::Silence, "nothing was heard for too long"),
        (Fault::Crowd, "too many wait to show who they are"),
        (Fault::Queue, "too much waits to be sent"),
        (Fault::NoLink, "there is no link"),
        (
            Fault::Protected,
            "it is on another machine, and there is no cluster-secret",
        ),
        (Fault::Plain, "it does not speak TLS"),
        (Fault::Duplicate, "another process has the same node ID"),
    ];
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Fault::ALL.iter().find(|(fault, _)| fault == self);
        f.write_str(found.map_or("", |(_, text)| text))
    }
}

#[derive(Debug, Default)]
pub struct BusCounters {
    sent: AtomicU64,
    received: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    faults: [AtomicU64; Fault::ALL.len()],
}

impl BusCounters {
    /// Returns the number of drops for `reason`.
    pub fn dropped(&self, fault: Fault) -> u64 {
        self.faults[fault as usize].load(Ordering::Relaxed)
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

    pub fn drop_for(&self, fault: Fault) {
        self.faults[fault as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn send(&self, bytes: usize) {
        self.sent.fetch_add(1, Ordering::Relaxed);
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn receive(&self, bytes: usize) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.received_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
